// The output of `snapshot diff`, which is printed in parts.

import Base
import MartletAdmin
import MartletKit
import Testing
import VolumeTools

@Test("The parts of a diff join to one document", arguments: [0, 1, 7], [0, 1 << 10, 1 << 20])
func differenceInParts(count: Int, memory: Int) throws {
    let changes = SpillList<PathChange>(SpillSpace(memory: memory))
    for number in 0..<count {
        var writer = ByteWriter()
        writer.put(PathChange.Action.renamed.rawValue, FileKind.directory.rawValue)
        writer.put("/new\(number)", "/old")
        var reader = ByteReader(writer.bytes)
        try changes.append(PathChange(from: &reader))
    }
    var (text, json) = ("", "")
    try DifferenceReport(changes).writeText({ $0 }, to: { text += $0 + "\n" })
    try DifferenceReport(changes).writeJSON { json += $0 + "\n" }
    #expect(text == (0..<count).map { "R /old/ -> /new\($0)/\n" }.joined())
    let rows = (0..<count).map {
        JSON(["id": "/new\($0)", "change": "renamed", "kind": "directory", "old_path": "/old"])
    }
    #expect(json == JSON(["schema": 1, "changes": rows]).encoded(indented: true) + "\n")
}
