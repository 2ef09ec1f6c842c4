// Every alert of tools/monitoring is fired by its fault, in a real Prometheus, and by nothing
// before.

import Base
import Glibc
import Testing

/// A Prometheus that watches a cell, with the rules at a hundredth of their patience.
private final class Watch {
    private static let rules = sources + "/tools/monitoring/alerts.yml"
    private let address: String
    private let process: Running
    /// Those that fired at some time.
    private(set) var fired: Set<String> = []

    static let programs = ["prometheus", "promtool"]
    static let isInstalled = programs.allSatisfy { program in
        String(cString: getenv("PATH")).split(separator: ":").contains {
            access("\($0)/\(program)", X_OK) == 0
        }
    }

    static func freePort() throws -> Int {
        let script = """
            import socket
            print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])
            """
        return Int(try run(["python3", "-c", script]).output.dropLast())!
    }

    init(_ targets: [String], folder: String) throws {
        let quick = readText(Self.rules)
            .replacing("[5m]", with: "[5s]").replacing("[10m]", with: "[10s]")
            .split(separator: "\n").map { $0.hasPrefix("        for: ") ? "        for: 1s" : $0 }
        try writeFile(folder + "/alerts.yml", Array(quick.joined(separator: "\n").utf8))
        let configuration = """
            global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}
            rule_files: [alerts.yml]
            scrape_configs:
              - job_name: martlet
                static_configs:
                  - targets: [\(targets.map { "'\($0)'" }.joined(separator: ", "))]
            """
        try writeFile(folder + "/prometheus.yml", Array(configuration.utf8))
        address = "127.0.0.1:\(try Self.freePort())"
        process = try Running([
            "prometheus", "--config.file=\(folder)/prometheus.yml",
            "--storage.tsdb.path=\(folder)/measures", "--web.listen-address=\(address)",
        ])
        // Four samples take longer than the patience of any rule.
        try eventually("Prometheus has watched all of the cell", limit: 60) {
            try ask("count(sum_over_time(up[1m]) >= 4)").contains("=> \(targets.count) @")
        }
    }
    deinit { process.signal(SIGKILL) }

    private func ask(_ expression: String) throws -> String {
        try Running(["promtool", "query", "instant", "http://\(address)", expression])
            .wait(limit: 10).output
    }

    func firing() throws -> Set<String> {
        let names = Self.names(
            after: "alertname=\"", in: try ask("ALERTS{alertstate='firing'}"))
        fired.formUnion(names)
        return names
    }

    static var all: Set<String> { names(after: "- alert: ", in: readText(rules)) }

    private static func names(after word: String, in text: String) -> Set<String> {
        var names: Set<String> = []
        for line in text.split(separator: "\n") {
            guard let range = line.firstRange(of: word) else { continue }
            names.insert(String(line[range.upperBound...].prefix { $0 != "\"" }))
        }
        return names
    }

    /// What a fault does is told; before it all is quiet.
    func expect(_ alerts: String..., by fault: () throws -> Void) throws {
        let expected = Set(alerts.map { "Martlet" + $0 })
        try eventually("\(alerts) are quiet", limit: 60) {
            try firing().isDisjoint(with: expected)
        }
        try fault()
        try eventually("\(alerts) fire", limit: 60) { try firing().isSuperset(of: expected) }
    }
}

@Suite(.serialized) struct AlertTests {
    @Test(
        "Each alert is fired by its fault",
        .enabled(if: Watch.isInstalled && geteuid() == 0, "needs Prometheus, and root"))
    func alerts() throws {
        let metrics = "127.0.0.1:\(try Watch.freePort())"
        let options = ["--capacity", "96MiB", "-o", "writeback,metrics=\(metrics)"]
        try Cell.with(options) { cell in
            let servers = ["chunkserver-1", "chunkserver-2", "chunkserver-3"]
            try cell.makeSmall(["master-1"], mebibytes: 800)
            try cell.makeLossy(servers)
            try cell.settled()
            let members = cell.members.filter { $0 != "mount" }
            let watch = try Watch(
                members.compactMap { cell.address(of: $0) } + [metrics], folder: cell.folder)
            try eventually("all is quiet", limit: 60) { try watch.firing().isEmpty }

            try lose(cell, watch)
            try watch.expect("SlowDisk") {
                try cell.tellDisk(of: servers[0], "delay sync 1500")
                for name in 0..<4 { try writeFile("\(cell.mount)/\(name)", [1], sync: true) }
            }
            try cell.tellDisk(of: servers[0], "delay sync 0")
            try watch.expect("MasterDiskNearlyFull") {
                try run(["fallocate", "-l", "350M", "\(cell.path)/master-1/disk/ballast"])
            }
            unlink("\(cell.path)/master-1/disk/ballast")
            try watch.expect("ChangesLost") { try cell.loseChanges() }
            try watch.expect("Damage") {
                try writeFile(cell.mount + "/rotten", noise(4 << 20, seed: 1), sync: true)
                for server in servers { try cell.tellDisk(of: server, "rot 3000 1") }
                try cell.martlet("scrub", "start")
            }
            for server in servers { try cell.tellDisk(of: server, "rot 0 0") }
            try watch.expect("NearlyFull", "DiskRefusesData") {
                #expect(throws: TestFailure.self) {
                    try writeFile(cell.mount + "/large", noise(200 << 20, seed: 2), sync: true)
                }
            }
            try eventually("a critical finding fires", limit: 60) {
                try watch.firing().contains("MartletHealthCritical")
            }
            #expect(watch.fired == Watch.all)
        }
    }

    /// Servers go one after the other, and come back.
    private func lose(_ cell: Cell, _ watch: Watch) throws {
        try watch.expect("MasterDown", "HealthWarning") { try cell.kill("master-2") }
        try watch.expect("NoLeader") { try cell.kill("master-3") }
        try cell.up()
        try watch.expect("ChunkServerDown", "TooFewCopies") { try cell.kill("chunkserver-3") }
        try watch.expect("WritesWait") { try cell.kill("chunkserver-2") }
        try cell.up()
        try cell.settled()
    }
}
