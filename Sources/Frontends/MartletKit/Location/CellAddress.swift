// The address of a cell, and how an option, a variable or a configuration file selects it.

package import Base
package import ClientSessions
import Glibc
import Platform
import Transport
import Wire

/// The selected cell and key, and the source of each setting.
package struct CellChoice {
    /// A value, and the option, variable or file that supplied it.
    package struct Told {
        package var value: String
        package var from: String
    }
    package let cell: Told
    /// Nil if the folder's own key is used.
    package let key: Told?
    package let address: CellAddress

    /// Parses a CELL argument. It is a folder if it starts with `/` or `.` or contains a cell.
    /// Otherwise it is a list of hosts if there is a key, or else the name of a configuration.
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
                "'\(text)' is neither a cell folder nor the name of a configuration file in "
                    + CellFile.folders.joined(separator: " or ")
                    + ".\(NearestName.hint(for: text, of: names)) A list of hosts "
                    + "needs --key FILE (created by `martlet init`) or MARTLET_KEY=FILE")
        }
    }
    package init(_ file: CellFile, key: String?) throws(MartletError) {
        try self.init(file, overridingKey: Self.key(key))
    }
    fileprivate init(_ file: CellFile, overridingKey key: Told?) throws(MartletError) {
        let told = Told(value: file.cell, from: file.path)
        let key = key ?? file.key.map { Told(value: $0, from: file.path) }
        if file.cell.hasPrefix("/") {
            self.init(folder: told, key: key)
        } else if let key {
            self.init(hosts: told, key: key)
        } else {
            throw MartletError(
                .usage, "\(file.path) names no key file; add the line key = FILE")
        }
    }
    private init(hosts: Told, key: Told) {
        cell = hosts
        self.key = key
        address = .hosts(
            hosts.value.split(separator: ",").map(\.trimmed), key: key.value)
    }
    /// If a client key is given with a folder, the folder's own key must never be used instead,
    /// even if the path is misspelled. A cell key is ignored, as is an unreadable MARTLET_KEY.
    private init(folder: Told, key: Told?) {
        let text = key.flatMap { try? TextFile(reading: $0.value) }
        let file = text.flatMap { try? KeyFile($0, from: "") }
        cell = folder
        self.key = file.map { $0.keyID != nil } ?? (key?.from != "MARTLET_KEY") ? key : nil
        address = .folder(CellFolder(folder.value), key: self.key?.value)
    }
    private static func key(_ given: String?) -> Told? {
        given.map { Told(value: $0, from: "--key") }
            ?? environmentVariable("MARTLET_KEY").map { Told(value: $0, from: "MARTLET_KEY") }
    }
}

/// Where a cell is.
package enum CellAddress {
    /// `key`: a client key to use instead of the folder's key.
    case folder(CellFolder, key: String?)
    case hosts([String], key: String)

    package init(_ location: Cell.Location) throws(MartletError) {
        switch location {
        case .hosts(let hosts, let keyFile): self = .hosts(hosts, key: keyFile)
        case .folder(let path): self = .folder(CellFolder(path), key: nil)
        case .configuration(let name):
            guard let file = try CellFile.named(name) else {
                let folders = CellFile.folders.joined(separator: " or ")
                throw MartletError(.notFound, "there is no \(name).conf in \(folders)")
            }
            self = try CellChoice(file, overridingKey: nil).address
        }
    }

    package var keyPath: String {
        switch self {
        case .folder(let folder, let key): key ?? folder.keyPath
        case .hosts(_, let path): path
        }
    }

    /// `key` replaces the address's own key file.
    package func target(key: String? = nil) throws(MartletError) -> CellTarget {
        let path = key ?? keyPath
        switch self {
        case .folder(let folder, _): return try folder.target(key: path)
        case .hosts(let hosts, _):
            let file = try KeyFile(reading: path, forClient: true)
            guard let cell = file.cell else {
                throw MartletError(
                    .denied, "\(path) has no cell ID after the key; copy the file again")
            }
            return try CellTarget(cell, file, hosts: hosts)
        }
    }

    package func resolveHosts(within limit: Interval) throws(MartletError) {
        if case .hosts(let hosts, _) = self { try Self.resolve(hosts, within: limit) }
    }

    /// Starts the lookups of all hosts and waits for the first address. Fails if no host exists,
    /// or if the lookups take all of the time.
    package static func resolve(_ hosts: [String], within limit: Interval) throws(MartletError) {
        let names = hosts.map { text in
            NetworkName(text, defaultPort: 0)?.host ?? String(text.prefix { $0 != ":" })
        }
        let end = BootClock.now() + limit
        let failures = HostResolver.system.failures(ofAll: names, within: limit)
        guard let first = failures.first else { return }
        if failures.allSatisfy(\.isUnknownName) {
            throw MartletError(
                .unreachable,
                "there is neither a folder nor a host '\(hosts.joined(separator: ","))': CELL is a "
                    + "folder created by `martlet up`, or HOST[:PORT],…")
        }
        if BootClock.now() >= end { throw MartletError(.unreachable, "\(first)") }
    }
}

extension CellTarget {
    /// A cell whose masters are known only as HOST[:PORT].
    package init(_ cell: CellID, _ file: KeyFile, hosts: [String]) throws(MartletError) {
        guard !hosts.isEmpty else { throw MartletError(.usage, "the list of masters is empty") }
        let masters = try hosts.map { (host) throws(MartletError) in
            let address = PeerAddress(network: try networkAddress(host), socket: "", machine: "")
            return MasterTarget(id: nil, address: address)
        }
        self.init(cell: cell, keys: file.ring, masters: masters)
    }
}

/// Normalizes `HOST[:PORT]`. The default port is that of masters.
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
