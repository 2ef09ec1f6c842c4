// Messages and log commands keep their bytes, their meaning and their bounds.
//
// A line of Vectors/messages.txt has a type, the cases that it covers, the two digests of
// `VectorCoding`, and the bytes in hexadecimal. The bytes of a released message never change.

import Base
import Foundation
import Testing

@Test("Recorded messages and commands decode, encode and fail as they did when recorded")
func recordedVectors() throws {
    let file = URL(fileURLWithPath: #filePath).deletingLastPathComponent()
        .deletingLastPathComponent().appendingPathComponent("Vectors/messages.txt")
    let rows = try String(contentsOf: file, encoding: .utf8).split(separator: "\n")
        .map { $0.split(separator: " ").map(String.init) }
    let codings = VectorCoding.byName
    #expect(Set(rows.map { $0[0] }) == Set(codings.keys))
    for row in rows {
        let coding = try #require(codings[row[0]])
        let digits = row[4].compactMap(\.hexDigitValue)
        let bytes = (0..<digits.count / 2).map { UInt8(digits[2 * $0] * 16 + digits[2 * $0 + 1]) }
        var reader = ByteReader(bytes)
        let decoded = try coding.decode(&reader)
        let name: Comment = "\(row[0]) \(row[1])"
        #expect(reader.remaining == 0, name)
        // The last layer of this vector has the flag that protocol 9 ignores and clears.
        var expected = bytes
        if row[1].hasSuffix(".retiredFlag") { expected[bytes.count - 2] = 0 }
        #expect(decoded.bytes == expected, name)
        #expect(VectorCoding.valueDigest(decoded.value) == row[2], name)
        #expect(coding.verdictDigest(bytes) == row[3], name)
    }
}
