// The S3 credentials of a client key.

import Base
import Testing
import Wire

@Test("An access key names its client key, and the secret is an HMAC of that key")
func accessKeys() throws {
    #expect(CellKey.s3AccessKey(0xAB) == "MART00000000000000AB")
    #expect(CellKey.clientID(ofS3AccessKey: CellKey.s3AccessKey(.max)) == .max)
    let others = [
        "", "MARTAB", "MART00000000000000ab", "MART+0000000000000AB", "AKIA00000000000000AB",
        "MART0000000000000000",
    ]
    for text in others { #expect(CellKey.clientID(ofS3AccessKey: text) == nil, "\(text)") }
    let key = try #require(CellKey(hexadecimal: String(repeating: "aB", count: 32)))
    #expect(key.s3Secret == "d3021257ebf34236fe8bf450bced0f024dd52e09")
    for text in ["a", "ag", "+1", "ａｂ"] { #expect([UInt8](hexadecimal: text) == nil, "\(text)") }
}
