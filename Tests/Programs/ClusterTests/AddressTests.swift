// Masters and chunk servers that are started by hand, and get other addresses than they had.

import Base
import Glibc
import Testing

@Suite(.serialized) struct AddressTests {
    /// Processes of a cell at ports from `first` on.
    private struct Hosts {
        let cell: Cell
        var masters: [Int: Running] = [:]
        var chunkServer: Running?

        private var key: [String] { ["--key", cell.folder + "/key", "--segment-size", "8MiB"] }
        static func peers(_ ports: [Int]) -> String {
            ports.enumerated().map { "\($0.offset + 1)=127.0.0.1:\($0.element)" }
                .joined(separator: ",")
        }
        mutating func start(master id: Int, _ ports: [Int]) throws {
            masters[id] = try cell.start(
                [
                    "master", "serve", "--dir", "\(cell.folder)/m\(id)", "--id", "\(id)",
                    "--listen", "127.0.0.1:\(ports[id - 1])", "--peers", Self.peers(ports),
                    "--goal", "1", "--log", "\(cell.folder)/m\(id).log",
                ] + key)
        }
        mutating func startChunkServer(at port: Int, _ ports: [Int]) throws {
            chunkServer = try cell.start(
                [
                    "chunkserver", "serve", "--dir", cell.folder + "/c", "--listen",
                    "127.0.0.1:\(port)", "--masters", Self.peers(ports), "--log",
                    cell.folder + "/c.log",
                ] + key)
        }
        func end(_ running: Running?) throws {
            running?.signal(SIGTERM)
            _ = try running?.wait(limit: 20)
        }
        /// A command that knows one master only.
        func run(_ words: [String], at port: Int) throws -> Outcome {
            try cell.attempt(
                words + [
                    "--cell", "127.0.0.1:\(port)", "--key", cell.folder + "/key", "--deadline",
                    "20",
                ])
        }
        /// Waits until the log has these addresses.
        func settle(_ ports: [Int]) throws {
            try eventually("the masters are at \(ports)") {
                let list = try run(["master", "list"], at: ports[2])
                return list.status == 0 && ports.allSatisfy { list.output.contains(":\($0) ") }
            }
        }
    }

    @Test("A command names the master that has another key")
    func strayKey() throws {
        let (cell, other) = (try Cell(), try Cell())
        defer { for each in [cell, other] { each.remove() } }
        let ports = [27_484, 27_485, 27_486]
        var (own, stray) = (Hosts(cell: cell), Hosts(cell: other))
        for folder in [cell.folder, other.folder] {
            try run([
                Cell.program, "init", "--masters", "127.0.0.1:27484", "--key", folder + "/key",
            ])
        }
        try own.start(master: 1, ports)
        try stray.start(master: 2, ports)
        let words = [
            "status", "--cell", "127.0.0.1:27484,127.0.0.1:27485", "--key", cell.folder + "/key",
        ]
        try eventually("it is named") {
            let errors = try cell.attempt(words).errors
            return errors.contains("only some masters accept this key")
                && errors.contains(/27485.*refuses the connection/)
        }
        for running in [own.masters[1], stray.masters[2]] { try own.end(running) }
    }

    @Test("Masters and chunk servers get new addresses, one by one or all at once; data stays")
    func moved() throws {
        let cell = try Cell()
        defer { cell.remove() }
        try run([
            Cell.program, "init", "--masters", "127.0.0.1:27481", "--key", cell.folder + "/key",
        ])
        var hosts = Hosts(cell: cell)
        var ports = [27_481, 27_482, 27_483]
        for id in 1...3 { try hosts.start(master: id, ports) }
        try hosts.startChunkServer(at: 27_489, ports)
        let data = noise(300_000, seed: 9)
        try writeFile(cell.folder + "/data", data)
        try eventually("it can be written") {
            try hosts.run(["put", cell.folder + "/data", "/data"], at: ports[0]).status == 0
        }

        // One host moves; the others know nothing of it.
        try hosts.end(hosts.masters[1])
        ports[0] = 27_484
        try hosts.start(master: 1, ports)
        try hosts.settle(ports)

        // All of them, and nobody is where the log says.
        for id in 1...3 { try hosts.end(hosts.masters[id]) }
        try hosts.end(hosts.chunkServer)
        ports = [27_485, 27_486, 27_487]
        for id in 1...3 { try hosts.start(master: id, ports) }
        try hosts.startChunkServer(at: 27_488, ports)
        try hosts.settle(ports)
        try eventually("the data is there") {
            unlink(cell.folder + "/got")
            return try hosts.run(["get", "/data", cell.folder + "/got"], at: ports[1]).status == 0
        }
        #expect(readBytes(cell.folder + "/got") == data)
        for running in Array(hosts.masters.values) + [hosts.chunkServer] { try hosts.end(running) }
    }
}
