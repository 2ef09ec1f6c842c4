// Names as texts and back, as a terminal shows them; sizes as people type them.

import Base
import Testing

@Suite struct NameTextTests {
    /// Bytes that are no UTF-8, in part or as a whole, and those that stand for such bytes.
    private static let odd: [[UInt8]] = [
        [], [0xFF], [0x63, 0xE9], [0xE2, 0x80], [0xE2, 0x80, 0x41], [0xED, 0xB3, 0xA9],
        [0xF4, 0x8D, 0xB3, 0xA9], [0xF4, 0x8D, 0xB3, 0xA9, 0xE9], [0xF4, 0x90, 0x80, 0x80],
        [0xC0, 0xAF], [0x0A, 0x1B, 0x7F], Array("한국 🔯 e\u{301}".utf8), [0x61, 0xCC],
    ]

    @Test("Any bytes come back, and no two names have one text")
    func reversible() {
        var random = SeededRandom(seed: 5)
        let some = (0..<2_000).map { _ in
            // Few different bytes, so that whole and broken characters come up.
            let bytes: [UInt8] = [0x41, 0x0A, 0xC3, 0xA9, 0xF4, 0x8D, 0xB3, 0xA9, 0xE2, 0x80, 0xFF]
            return (0..<random.below(9)).map { _ in bytes[random.below(bytes.count)] }
        }
        let names = Set(Self.odd + some)
        for name in names {
            #expect(String(path: name).pathBytes == name)
            #expect(String(name: name).pathBytes == name)
        }
        #expect(Set(names.map { Array(String(path: $0).unicodeScalars) }).count == names.count)
        #expect(Set(names.map { Array(String(name: $0).unicodeScalars) }).count == names.count)
    }

    @Test("What is UTF-8 stays as it is; a newline in a name ends no line")
    func plain() {
        #expect(String(path: Array("/a b/ä\n".utf8)) == "/a b/ä\n")
        #expect(String(name: Array("/a b/ä".utf8)) == "/a b/ä")
        #expect(!String(name: Array("a\nb".utf8)).contains("\n"))
        #expect(String(name: Array("a\nb".utf8)).printable == "a\\nb")
        #expect("a\tb\u{1B}[31m\n\u{9B}".printable == "a\tb\\033[31m\n\\302\\233")
        #expect(String(path: [0x63, 0xE9]).printable == "c\\351")
    }

    @Test("Names are quoted as ls(1) of coreutils 9.1 does it")
    func quoting() {
        let cases: [(String, String)] = [
            ("a", "a"), ("-r", "-r"), ("a#", "a#"), ("x~", "x~"), ("a%+,:]@b", "a%+,:]@b"),
            ("{a", "{a"), ("{", "'{'"), ("}", "'}'"), ("#a", "'#a'"), ("~x", "'~x'"), ("", "''"),
            ("a b", "'a b'"), ("a!b", "'a!b'"), ("a=b", "'a=b'"), ("a?b", "'a?b'"),
            ("a[b", "'a[b'"), ("a\\b", "'a\\b'"), ("a^b", "'a^b'"), ("a`b", "'a`b'"),
            ("'", "\"'\""), ("a'b", "\"a'b\""), ("a'b c", "\"a'b c\""), ("é'b", "\"é'b\""),
            ("#'", "\"#'\""), ("a'@", "\"a'@\""), ("a'~", "'a'\\''~'"), ("a'{", "'a'\\''{'"),
            ("a'b\"c", "'a'\\''b\"c'"), ("a'=", "'a'\\''='"), ("한국 🔯", "'한국 🔯'"),
            ("a\nb", "'a'$'\\n''b'"), ("\na", "''$'\\n''a'"), ("a\n", "'a'$'\\n'"),
            ("a\n\tb", "'a'$'\\n\\t''b'"), ("a\u{1B}'b", "'a'$'\\033'\\''b'"),
            ("\u{7F}", "''$'\\177'"), ("\u{85}", "''$'\\302\\205'"),
            ("\u{2028}", "''$'\\342\\200\\250'"),
        ]
        for (name, quoted) in cases {
            #expect(String(name: Array(name.utf8)).shellQuoted == quoted)
            #expect(String(path: Array(name.utf8)).shellQuoted == quoted)
        }
        let broken = Array("caf".utf8) + [0xE9] + Array(".txt".utf8)
        #expect(String(name: broken).shellQuoted == "'caf'$'\\351''.txt'")
    }
}

@Suite struct ByteSizeTests {
    @Test("Sizes are read as people type them")
    func sizes() throws {
        let cases: [(String, Int)] = [
            ("0", 0), ("4096", 4_096), ("12b", 12), ("10g", 10 << 30), ("10G", 10 << 30),
            ("10GiB", 10 << 30), ("10Gi", 10 << 30), ("10GB", 10_000_000_000),
            ("10gb", 10_000_000_000), ("1.5G", 3 << 29), ("1.5GiB", 3 << 29), ("1.25k", 1_280),
            ("0.1KB", 100), ("2T", 2 << 40), ("1P", 1 << 50), ("1.G", 1 << 30),
            ("0.333333333333K", 341), ("7.999999999P", 9_007_199_253_615_092),
        ]
        for (text, bytes) in cases { #expect(try ByteSize(text).bytes == bytes, "\(text)") }
    }

    @Test("What is no size says why")
    func problems() {
        let cases = [
            ("", "number"), ("G", "number"), (".5G", "number"), ("1,5G", "1.5G"), ("10x", "'x'"),
            ("10 G", "' G'"), ("10GG", "'GG'"), ("1.5.5G", "'.5G'"), ("-1", "negative"),
            ("9999999999999999999", "too large"), ("9000P", "too large"), ("١G", "number"),
        ]
        for (text, word) in cases {
            #expect {
                _ = try ByteSize(text)
            } throws: { error in
                "\(error)".contains(word)
            }
        }
    }
}
