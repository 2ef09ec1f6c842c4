// The address of a cell, and how an option, a variable or a configuration file selects it.

package import Base
package import Client
import Glibc
import Transport
import Wire

/// Which cell is meant, and who says so.
package struct CellChoice {
    /// A value, and the option, variable or file that has it.
    package struct Told {
        package var value: String
        package var from: String
    }
    package let cell: Told
    /// Nil: that of the folder.
    package let key: Told?
    package let address: CellAddress

    /// A CELL as it is written on a command line: a folder if it starts with `/` or `.` or has a
    /// cell; with a key hosts, else the name of a cell that a file has.
    package init(_ text: String, from: String = "", key: String?) throws(MartletError) {
        if text.hasPrefix("/") || text.hasPrefix(".") || CellFolder(text).isCell {
            self.init(folder: Told(value: text, from: from), key: Self.key(key))
        } else if let key = Self.key(key) {
            self.init(hosts: Told(value: text, from: from), key: key)
        } else if let file = try CellFile.named(text) {
            try self.init(file, key: nil)
        } else if LocalFile.exists(text) {
            self.init(folder: Told(value: text, from: from), key: nil)
        } else {
            let names = CellFile.names
            throw MartletError(
                .usage,
                "'\(text)' is no folder, and no file in "
                    + CellFile.folders.joined(separator: " or ")
                    + " names a cell so.\(NearestName.hint(for: text, of: names)) A list of hosts "
                    + "needs --key FILE (made by `martlet init`), or MARTLET_KEY=FILE")
        }
    }
    package init(_ file: CellFile, key: String?) throws(MartletError) {
        let told = Told(value: file.cell, from: file.path)
        let key = Self.key(key) ?? file.key.map { Told(value: $0, from: file.path) }
        if file.cell.hasPrefix("/") {
            self.init(folder: told, key: key)
        } else if let key {
            self.init(hosts: told, key: key)
        } else {
            throw MartletError(
                .usage, "\(file.path) does not say which key the cell has: add key = FILE")
        }
    }
    private init(hosts: Told, key: Told) {
        cell = hosts
        self.key = key
        address = .hosts(
            hosts.value.split(separator: ",").map(\.trimmed), key: key.value)
    }
    /// Who names a client's key beside a folder must not get the folder's own, nor by a slip in
    /// that name. A cell's key, and what the variable says of other cells, count for nothing there.
    private init(folder: Told, key: Told?) {
        let text = key.flatMap { try? TextFile(reading: $0.value) }
        let file = text.flatMap { try? KeyFile($0, from: "") }
        cell = folder
        self.key = file.map { $0.grant != nil } ?? (key?.from != "MARTLET_KEY") ? key : nil
        address = .folder(CellFolder(folder.value), key: self.key?.value)
    }
    private static func key(_ given: String?) -> Told? {
        given.map { Told(value: $0, from: "--key") }
            ?? environmentVariable("MARTLET_KEY").map { Told(value: $0, from: "MARTLET_KEY") }
    }
}

/// Where a cell is.
package enum CellAddress {
    /// `key`: a client's own, in place of the folder's.
    case folder(CellFolder, key: String?)
    case hosts([String], key: String)

    package var keyPath: String {
        switch self {
        case .folder(let folder, let key): key ?? folder.keyPath
        case .hosts(_, let path): path
        }
    }

    package func target() throws(MartletError) -> CellTarget {
        switch self {
        case .folder(let folder, let key): return try folder.target(key: key)
        case .hosts(let hosts, let path):
            let file = try KeyFile(reading: path)
            guard let cell = file.cell else {
                throw MartletError(.denied, "\(path) names no cell id after the key")
            }
            return try CellTarget(cell, file, hosts: hosts)
        }
    }

    /// Starts the lookups of all hosts and waits for the first address. Fails if no host exists,
    /// or if the lookups take all of the time.
    package func resolveHosts(within limit: Interval) throws(MartletError) {
        guard case .hosts(let hosts, _) = self else { return }
        let names = hosts.map { text in
            NetworkName(text, defaultPort: 0)?.host ?? String(text.prefix { $0 != ":" })
        }
        let end = Clock.now + limit
        let failures = HostResolver.system.failures(ofAll: names, within: limit)
        guard let first = failures.first else { return }
        if failures.allSatisfy(\.isUnknownName) {
            throw MartletError(
                .unreachable,
                "there is neither a folder nor a host '\(hosts.joined(separator: ","))': CELL is a "
                    + "folder made by `martlet up`, or HOST[:PORT],…")
        }
        if Clock.now >= end { throw MartletError(.unreachable, "\(first)") }
    }
}

extension CellTarget {
    /// By masters that are known as HOST[:PORT] only.
    package init(_ cell: CellID, _ file: KeyFile, hosts: [String]) throws(MartletError) {
        guard !hosts.isEmpty else { throw MartletError(.usage, "no master is named") }
        let masters = try hosts.map { (host) throws(MartletError) in
            let address = PeerAddress(network: try networkAddress(host), socket: "", machine: "")
            return MasterTarget(id: nil, address: address)
        }
        self.init(cell: cell, keys: KeyRing(file.keys), masters: masters)
    }
}

/// `HOST:PORT` as it is written on a command line; without a port that of masters, or this one.
package func networkAddress(_ text: String, port: Int = 7_420) throws(MartletError) -> String {
    guard let name = NetworkName(text.trimmed, defaultPort: port), name.port > 0 else {
        throw MartletError(
            .usage,
            "'\(text)' is not HOST[:PORT] or [IPV6-ADDRESS]:PORT; a port is from 1 to 65535"
        )
    }
    // The last group of an IPv6 address without brackets may be meant as a port: fd00::1:7420.
    guard let split = NetworkName(text.trimmed), split != name, split.port >= 1_024 else {
        return "\(name)"
    }
    let chosen = (7_000...7_999).contains(split.port) ? split : name
    Warnings.report("'\(text)' is read as \(chosen); use [ADDRESS]:PORT")
    return "\(chosen)"
}

/// The value of an environment variable; nil if it is unset or empty.
package func environmentVariable(_ name: String) -> String? {
    getenv(name).flatMap { value in
        let text = Array(UnsafeRawBufferPointer(start: value, count: strlen(value))).text
        return text.isEmpty ? nil : text
    }
}
