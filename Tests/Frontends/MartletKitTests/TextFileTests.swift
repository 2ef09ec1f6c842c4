// The encodings of configuration files, and the reading of cell.json.

import Base
import Glibc
import MartletKit
import Testing

@Suite struct TextFileTests {
    private static let text = "\u{FEFF}# Büro\r\n\r\ncell = café\r\n"
    private static let littleEndian = text.utf16.flatMap { [UInt8($0 & 0xFF), UInt8($0 >> 8)] }
    private static let bigEndian = text.utf16.flatMap { [UInt8($0 >> 8), UInt8($0 & 0xFF)] }

    private func read(_ bytes: [UInt8], fromPipe: Bool = false) throws -> TextFile {
        var ends: [Int32] = [0, 0]
        try #require(pipe(&ends) == 0)
        try #require(write(ends[1], bytes, bytes.count) == bytes.count && close(ends[1]) == 0)
        defer { close(ends[0]) }
        let path = "/tmp/martlet-\(UInt64.random(in: 0 ... .max)).conf"
        try LocalFile.write(bytes, to: path)
        defer { unlink(path) }
        return try TextFile(reading: fromPipe ? "/dev/fd/\(ends[0])" : path, failure: .usage)
    }

    @Test("A byte order mark and Windows line ends change no line", arguments: [false, true])
    func marks(fromPipe: Bool) throws {
        let utf8 = Array(Self.text.utf8)
        for bytes in [utf8, Array(utf8.dropFirst(3)), Self.littleEndian, Self.bigEndian] {
            let lines = try read(bytes, fromPipe: fromPipe).lines
            #expect(lines.map(\.content) == ["cell = café"] && lines.map(\.number) == [3])
        }
        #expect(try read([], fromPipe: fromPipe).lines.isEmpty)
        #expect(try TextFile(reading: "/proc/self/status").text.contains("VmRSS:"))
    }

    @Test("An undecodable file is refused with the cause and the remedy")
    func undecodable() {
        let unmarked = "cell = a\n".utf8.flatMap { byte -> [UInt8] in [byte, 0] }
        for bytes in [Array("caf".utf8) + [0xE9], unmarked, Self.littleEndian + [0x0A]] {
            let error = #expect(throws: MartletError.self) { try read(bytes) }
            #expect(error?.status == .usage)
            #expect(error?.message.contains(".conf is neither UTF-8 text nor UTF-16") == true)
            #expect(error?.message.hasSuffix("save it as UTF-8") == true)
        }
    }

    @Test("cell.json keeps paths that are not UTF-8, and its errors name the damage")
    func cellDescription() throws {
        let latin = String(path: Array("/tmp/caf".utf8) + [0xE9])
        let folder = CellFolder("\(latin)-\(getpid())")
        try LocalFile.makeDirectories(folder.path)
        defer {
            for path in [folder.descriptionPath, folder.path] {
                #expect(remove(path.pathBytes.map { CChar(bitPattern: $0) } + [0]) == 0)
            }
        }
        let members = [Member(id: 4, name: "master-4", address: "127.0.0.1:1", hasJoined: true)]
        let written = CellDescription(
            cell: CellID(high: 1, low: 2), goal: 2, segmentSize: 4_096, disks: 3, capacity: 1 << 40,
            masters: members, chunkServers: [],
            mount: MountRecord(path: latin + "\n", options: ["ro"]),
            s3Port: 9_000)
        try folder.write(written)
        let text = written.json.encoded()
        #expect(try folder.description().json.encoded() == text)

        let damages = [
            (String(text.dropLast()), "not JSON"), (text.replacing("goal", with: "x"), "no 'goal'"),
            (text.replacing("9000", with: "true"), "wrong type"),
            ("{\"format\": 2}", "has format 2"),
        ]
        for (damaged, reason) in damages {
            try LocalFile.write(Array(damaged.utf8), to: folder.descriptionPath)
            let error = #expect(throws: MartletError.self) { try folder.description() }
            #expect(error?.message.contains(reason) == true, "\(reason)")
        }
    }
}
