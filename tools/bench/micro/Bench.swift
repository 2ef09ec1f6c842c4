// bench: measures parts of Martlet alone. Each prints figures for PERFORMANCE.md; none is a
// test.
//   bench namespace [MILLIONS]             memory and time of the masters' state
//   bench rights [CLIENTS]                 of that with directories that clients have (1,000)
//   bench metadata KEYFILE HOST:PORT,… DIR creates and stats of a running cell; DIR: on its disk
//   bench clients KEYFILE HOST:PORT,… [CLIENTS]
//                                          a running cell with so many clients (1,000)
//   bench library KEYFILE HOST:PORT,… DIR FILES
//                                          MartletKit's calls in an empty directory of the cell
//   bench saturate martlet KEYFILE HOST:PORT,… NAMES, bench saturate moosefs ADDRESS PORT NAMES
//                                          the load generator of tools/bench/leader
//   bench store-start [--stored GB] [--block KIB] [--file KIB] [--tail MIB] DIR|--hard-disk
//                                          starts of the store of a disk with so much data (100)
//   bench cell [A|B] [OPTIONS] [EVENT…]    the leader of a modelled cell of 1 PB (A) or 10 PB (B)

import ClientSessions
@preconcurrency import Glibc
import MartletKit
import NIOCore
import Platform
import Transport

@main
enum Program {
    static func main() throws {
        Platform.Memory.keepFreed()
        setvbuf(stdout, nil, _IOLBF, 0)
        let words = Array(CommandLine.arguments.dropFirst())
        switch words.first {
        case "namespace" where words.count <= 2:
            guard let millions = Int(words.last ?? "") ?? (words.count == 1 ? 1 : nil),
                (1...100).contains(millions)
            else { return usage() }
            NamespaceBench.run(files: millions * 1_000_000)
        case "rights" where words.count <= 2:
            guard let clients = Int(words.last ?? "") ?? (words.count == 1 ? 1_000 : nil),
                (1...10_000).contains(clients)
            else { return usage() }
            NamespaceBench.run(clients: clients)
        case "metadata" where words.count == 4:
            signal(SIGPIPE, SIG_IGN)
            try MetadataBench(target(keyFile: words[1], masters: words[2])).run(disk: words[3])
        case "clients" where (3...4).contains(words.count):
            guard let count = words.count == 4 ? Int(words[3]) : 1_000, count > 0 else {
                return usage()
            }
            signal(SIGPIPE, SIG_IGN)
            try ClientsBench(target(keyFile: words[1], masters: words[2]), count: count).run()
        case "library" where words.count == 5:
            guard let files = Int(words[4]), files > 0 else { return usage() }
            let hosts = words[2].split(separator: ",").map(String.init)
            let cell = try Cell.connect(to: .hosts(hosts, keyFile: words[1]))
            try LibraryBench.run(cell, in: words[3], files: files)
        case "saturate" where words.count == 5:
            guard let names = Int(words[4]), names > 0 else { return usage() }
            signal(SIGPIPE, SIG_IGN)
            let connect: Saturation.Connect
            if words[1] == "moosefs", let port = Int(words[3]) {
                connect = MooseSession.connector(to: try .init(ipAddress: words[2], port: port))
            } else if words[1] == "martlet" {
                let cell = target(keyFile: words[2], masters: words[3])
                connect = try MartletSession.connector(to: cell)
            } else {
                return usage()
            }
            try Saturation(connect).run(names: names)
        case "store-start":
            guard let start = StoreStart(words.dropFirst()) else { return usage() }
            start.run()
        case "cell":
            guard let cell = CellBench(words.dropFirst()) else { return usage() }
            if !cell.run() { exit(1) }
        default: usage()
        }
    }

    private static func target(keyFile: String, masters: String) -> CellTarget {
        let hosts = masters.split(separator: ",").map(String.init)
        do { return try CellAddress.hosts(hosts, key: keyFile).target() } catch {
            fail(error.message)
        }
    }

    private static func usage() {
        print(
            "usage: bench namespace [MILLIONS] | bench rights [CLIENTS] | "
                + "bench metadata KEYFILE HOST:PORT,… DIR | "
                + "bench library KEYFILE HOST:PORT,… DIR FILES | "
                + "bench clients KEYFILE HOST:PORT,… [CLIENTS] | bench "
                + "store-start [--stored GB] [--block KIB] [--file KIB] [--tail MIB] "
                + "DIR|--hard-disk | "
                + CellBench.usage)
        exit(2)
    }
}
