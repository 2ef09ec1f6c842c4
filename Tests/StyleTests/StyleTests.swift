// The rules of the house, checked on the text of the repository.

import Testing

/// Modules that do no I/O, and so need nothing of the system.
private let pureModules: Set<String> = [
    "Base", "Consensus", "FileTree", "MasterState", "Placement", "Replication", "Blocks",
    "LogStore", "Wire", "Master", "Supervisor", "ChunkServer", "S3Protocol", "ClientPure",
]
/// The only files of these modules that connect a core to the system.
private let shellFiles: Set<String> = [
    "Sources/Servers/Chunks/ChunkServer/ChunkServer.swift",
    "Sources/Servers/Masters/Master/MasterServer.swift",
    "Sources/Servers/Masters/Master/Restore/MasterFolder.swift",
]
/// Who may speak to the system directly.
private let systemModules: Set<String> = [
    "Platform", "DiskIO", "Transport", "Node", "Mount", "MartletKit", "MartletAdmin",
    "VolumeTools", "martlet", "CSIDriver", "martlet-csi", "S3Gateway",
]

/// Who may use FoundationEssentials (decision 0042).
private let plumbingModules: Set<String> = [
    "MartletKit", "S3Protocol", "S3Gateway", "CSIDriver", "MartletAdmin", "VolumeTools", "martlet",
    "martlet-csi",
]

private func isPure(_ file: TextFile) -> Bool {
    pureModules.contains(Repository.target(of: file)?.name ?? "") && !shellFiles.contains(file.path)
}

private func imports(_ file: TextFile) -> [String] {
    let pattern =
        /^(?:@\w+ )?(?:\w+ )?import (?:(?:struct|enum|class|func|typealias|let|var) )?(\w+)/
    return file.code.filter { $0.mentions("import ") }.compactMap {
        $0.firstMatch(of: pattern).map { String($0.1) }
    }
}

private func expectNone(_ violations: [String]) {
    #expect(violations.isEmpty, "\(violations.count):\n\(violations.joined(separator: "\n"))")
}

/// `path:line` of every line of code for which `isBad` holds.
private func places(_ files: [TextFile], _ isBad: (String) -> Bool) -> [String] {
    files.flatMap { file in
        file.code.enumerated().filter { isBad($0.element) }.map { number, _ in
            "\(file.path):\(number + 1): \(file.lines[number])"
        }
    }
}

@Test("A module imports only what the package description gives it")
func importsAreDeclared() {
    var violations: [String] = []
    #expect(Repository.targets.count > 15, "the package description was not understood")
    for target in Repository.targets {
        let folder = target.path + "/"
        let isTest = folder.hasPrefix("Tests/")
        for file in Repository.swift where file.path.hasPrefix(folder) {
            for name in imports(file) {
                let isSystem =
                    name == "Glibc"
                    && (systemModules.contains(target.name) || folder.hasPrefix("tools/"))
                    || name == "Synchronization" && !(folder.hasPrefix("Sources/") && isPure(file))
                let isForTests =
                    isTest && ["Testing", "Foundation", "Glibc", "Synchronization"].contains(name)
                // `foundation` checks who may import it.
                let isPlumbing = name == "FoundationEssentials"
                if !target.dependencies.contains(name), !isSystem, !isPlumbing, !isForTests {
                    violations.append("\(file.path): \(name)")
                }
            }
        }
    }
    expectNone(violations)
}

@Test("Every Swift file belongs to a target")
func filesHaveTargets() {
    expectNone(Repository.swift.filter { Repository.target(of: $0) == nil }.map(\.path))
}

@Test("Sources import no more of Foundation than its essentials, and cores import none of it")
func foundation() {
    var violations: [String] = []
    for file in Repository.sources {
        let isAllowed = plumbingModules.contains(Repository.target(of: file)?.name ?? "")
        for name in imports(file) where name.hasPrefix("Foundation") {
            if name != "FoundationEssentials" || !isAllowed {
                violations.append("\(file.path): \(name)")
            }
        }
    }
    expectNone(violations)
}

@Test("A module imports only from its own folder of Sources, and from the layers below it")
func importDirection() {
    let levels = [
        "Shared": 0, "Metadata": 1, "Servers": 2, "Client": 3, "Frontends": 4, "Operations": 4,
        "Programs": 5,
    ]
    func folder(_ path: String) -> String { String(path.split(separator: "/")[1]) }
    #expect(Set(Repository.files(in: "Sources").map { folder($0.path) }) == Set(levels.keys))

    var violations: [String] = []
    for file in Repository.sources {
        let own = folder(file.path)
        for name in imports(file) {
            guard let target = Repository.targets.first(where: { $0.name == name }) else {
                continue
            }
            let other = folder(target.path)
            if levels[other] ?? .max > levels[own] ?? 0 || (own, other) == ("Client", "Servers") {
                violations.append("\(file.path): \(name) is in \(other)")
            }
        }
    }
    expectNone(violations)
}

@Test("Only Rules.swift compares log formats")
func formatComparisons() {
    // The second file compares the format of cell.json.
    let files = Repository.sources.filter {
        !["Rules.swift", "CellFolder.swift"].contains($0.name)
    }
    let comparison = /\bformat (?:[<>]=?|[=!]=) | (?:[<>]=?|[=!]=) (?:\w[\w.]*\.)?format\b/
    expectNone(places(files) { $0.mentions("format") && $0.contains(comparison) })
}

@Test("Sources use Locked, because threads queue behind a contended Synchronization.Mutex")
func noPriorityInheritance() {
    expectNone(places(Repository.sources) { $0.mentions("Mutex") && $0.contains(/\bMutex[<(]/) })
}

@Test("Pure modules and server cores have no classes, tasks, locks or clocks (T1)")
func pureCode() {
    let banned =
        #/
        \bclass\b | \basync\b | \bawait\b | \bactor\b | import\ Glibc | SystemRandom
        | \bDate\((?!timeIntervalSince1970) | \bDate\.now\b | SinceNow\b
        | \bMutex\b | \bAtomic< | \bTask\s*[.{(] | ContinuousClock | SuspendingClock | UUID\(
        | import\ (?:Platform|DiskIO|Transport)\b
        /#
    expectNone(shellFiles.filter { Repository.file($0) == nil })
    expectNone(places(Repository.sources.filter(isPure)) { $0.contains(banned) })
}

@Test("Pure code decides nothing with floating point (T3)")
func noFloats() {
    // Intervals turn into seconds for people, and JSON prints them. S3's dates are whole seconds.
    let exempt = [
        "Sources/Shared/Base/Core/Instant.swift", "Sources/Shared/Base/Core/JSON.swift",
        "Sources/Frontends/S3Protocol/Text/DateText.swift",
    ]
    let files = Repository.sources.filter { isPure($0) && !exempt.contains($0.path) }
    expectNone(
        places(files) {
            $0.mentions("Double", "Float") && $0.contains(/\b(Double|Float|CGFloat)\b/)
        })
}

@Test("Lines are at most 100 columns")
func sizes() {
    var violations: [String] = []
    for file in Repository.swift where !file.isGenerated {
        for (number, line) in file.lines.enumerated() where line.count > 100 {
            violations.append("\(file.path):\(number + 1): \(line.count) columns")
        }
    }
    expectNone(violations)
}

/// The number of lines in the first switch at `indent`. A coder's switch is not split, because the
/// compiler could then no longer report a forgotten case.
private func switchLength(_ lines: ArraySlice<some StringProtocol>, _ indent: Int) -> Int {
    let margin = String(repeating: " ", count: indent)
    return lines.drop { !$0.hasPrefix(margin + "switch ") }.prefix { $0 != margin + "}" }.count
}

@Test("Functions are at most 70 lines, apart from the switch of a coder")
func functionLengths() {
    let start =
        #/
        ^(\ *)(?:@[\w()]+\ )*
        (?:(?:public|package|private|fileprivate|internal|static|mutating|nonmutating
        |consuming|borrowing|override|final|convenience|required|isolated|nonisolated
        |prefix|infix|postfix)\ )*
        (?:func|init|deinit|subscript)\b
        /#
    var violations: [String] = []
    for file in Repository.swift where !file.isGenerated {
        for (number, line) in file.lines.enumerated() {
            guard line.mentions("func", "init", "subscript"), let match = line.firstMatch(of: start)
            else { continue }
            if line.contains("{") && line.hasSuffix("}") { continue }
            let indent = match.1.count
            var end: Int?
            for (offset, later) in file.lines[(number + 1)...].enumerated() where !later.isEmpty {
                let depth = later.prefix { $0 == " " }.count
                if depth < indent { break }
                if depth == indent, !later.dropFirst(indent).hasPrefix(")") {
                    if later.dropFirst(indent).hasPrefix("}") { end = offset + 2 }
                    break
                }
                if depth == indent, later.hasSuffix("}") { break }
            }
            guard let end, end > 70 else { continue }
            let isCoder = line.contains("func encode(into") || line.contains("from reader:")
            let cases = isCoder ? switchLength(file.lines[number..<number + end], indent + 4) : 0
            if end - cases > 70 { violations.append("\(file.path):\(number + 1): \(end) lines") }
        }
    }
    expectNone(violations)
}

@Test("A file starts by saying what it is")
func headers() {
    expectNone(
        Repository.swift.filter { !($0.lines.first ?? "").hasPrefix("// ") }.map(\.path))
}

@Test("Names say what things are")
func names() {
    let banned = /(Utils|Util|Helpers|Helper|Manager|Common)\b/
    let types = /\b(?:struct|enum|class|actor|protocol|typealias|extension) (\w+)/
    var violations: [String] = []
    for file in Repository.swift {
        if file.name.replacing(".swift", with: "").contains(banned) { violations.append(file.path) }
        for (number, line) in file.code.enumerated()
        where line.mentions("Util", "Helper", "Manager", "Common") {
            if let match = line.firstMatch(of: types), match.1.contains(banned) {
                violations.append("\(file.path):\(number + 1): \(match.1)")
            }
        }
    }
    expectNone(violations)
}

@Test("Nothing is left for later, and nothing points outside the repository")
func bannedWords() {
    // In two parts, so that this file passes.
    let words = ["TO" + "DO", "FIX" + "ME", "../" + "shared", "/work" + "/", "/tmp/" + "mini"]
    var violations: [String] = []
    for file in Repository.everything {
        for (number, line) in file.lines.enumerated() {
            for word in words where line.mentions(word) {
                violations.append("\(file.path):\(number + 1): \(word)")
            }
        }
    }
    expectNone(violations)
}

@Test("Cluster and client tests wait for conditions, and never for a time")
func noSleeps() {
    let tests = Repository.tests.filter { file in
        ["Tests/Programs/ClusterTests/", "Tests/Client/ClientTests/"].contains(
            where: file.path.hasPrefix)
            && file.name != "Waiting.swift"
    }
    expectNone(places(tests) { $0.mentions("sleep(") })
    // The loads of mount restarts pace themselves.
    let programs = Repository.files(in: "Tests/Programs/Scripts").filter {
        !["support.py", "loads.py"].contains($0.name)
    }
    expectNone(places(programs) { $0.mentions("sleep(") })
}

@Test("Every rule that code cites is stated in RULES.md")
func rules() {
    let stated = Set(
        (Repository.file("docs/internals/RULES.md")?.lines ?? []).compactMap { line in
            line.firstMatch(of: /^- \*\*([SMCKTAVGELQH][0-9]+)\*\*/).map { String($0.1) }
        })
    #expect(stated.count > 50)
    var violations: [String] = []
    for file in Repository.sources {
        for (number, comment) in file.comments.enumerated()
        where comment.contains(where: \.isNumber) {
            for match in comment.matches(of: /\b[SMCKTAVGELQH][0-9]{1,2}\b/)
            where !stated.contains(String(match.0)) {
                violations.append("\(file.path):\(number + 1): \(match.0)")
            }
        }
    }
    expectNone(violations)
}

@Test("Only MartletKit is public, and tests see what other modules see")
func nothingPublic() {
    let others = Repository.swift.filter { !$0.path.hasPrefix("Sources/Frontends/MartletKit/") }
    expectNone(
        places(others) {
            $0.mentions("public", "open")
                && $0.contains(/^\s*(?:public|open)\s+(?:final\s+)?[a-z]+\s/)
        })
    expectNone(
        places(Repository.swift) { $0.mentions("@testable") && $0.contains(/@testable\simport/) })
}
