// Key files: a line for each key; two while the cell's key changes, the old one first, as older
// releases read no other.
//
//   KEY CELL [tls] [client=GRANT authority=POINT]
//
//   KEY      64 hexadecimal digits
//   CELL     the id of the cell, 32 of them; it may be missing where cell.json tells it
//   tls      from other hosts it opens nothing without TLS
//   client   a client's own key: its number, and the public key of the cell's authority
//
// Invariant: a process that runs goes on with the keys it has when the file is no good.

package import Base
import Glibc
import Logging
import Synchronization
package import Transport
package import Wire

package struct KeyFile: Sendable {
    private static let hasWarned = Atomic<Bool>(false)

    /// At least one, the newest first.
    package let keys: [CellKey]
    package let cell: CellID?
    /// The number of a client's own key.
    package var grant: UInt64? { keys[0].grant?.id }

    package init(_ keys: [CellKey], of cell: CellID?) {
        self.keys = keys
        self.cell = cell
    }

    package init(reading path: String) throws(MartletError) {
        let kind = "cell key (martlet init makes one)"
        try self.init(try TextFile(reading: path, as: kind), from: path)
        guard let mode = LocalFile.status(path)?.st_mode, mode & S_IFMT == S_IFREG,
            mode & 0o044 != 0, !Self.hasWarned.exchange(true, ordering: .relaxed)
        else { return }
        let danger =
            grant == nil
            ? "the cell's key, and so do anything to its data" : "this key, and all that it opens"
        Warnings.report("others can read \(danger): chmod 600 \(path.shellQuoted)")
    }

    /// `source`: where the text is from, for people. Words that mean nothing are somebody's notes.
    package init(_ file: TextFile, from source: String) throws(MartletError) {
        func wrong(_ what: String) -> MartletError { .init(.denied, "\(source) holds \(what)") }
        var keys: [CellKey] = []
        var cells: Set<CellID> = []
        for line in file.lines {
            let words = line.content.split(whereSeparator: \.isWhitespace)
            cells.formUnion(words.prefix(2).compactMap { CellID(hexadecimal: $0) })
            guard var key = CellKey(hexadecimal: words[0]) else {
                // A damaged new key must not pass for a note.
                guard keys.isEmpty || words[0].count(where: \.isHexDigit) > 40 else { continue }
                throw wrong("no key in line \(line.number): a key has 64 hexadecimal digits")
            }
            func value(_ name: String) -> Substring? {
                words.first { $0.hasPrefix(name) }?.dropFirst(name.count)
            }
            key.isSecure = words.contains("tls")
            if let client = value("client=") {
                guard let id = UInt64(client, radix: 16), id != 0,
                    let point = value("authority=").flatMap({ [UInt8](hexadecimal: $0) }),
                    point.count == 65
                else { throw wrong("a part of a client's key only: copy it anew") }
                key.grant = CellKey.Grant(id: id, authority: point)
            }
            keys.insert(key, at: 0)
        }
        guard !keys.isEmpty else { throw wrong("no key (64 hexadecimal digits)") }
        guard cells.count < 2, keys.count <= Hello.mostKeys,
            keys.allSatisfy({ $0.grant?.id == keys[0].grant?.id })
        else { throw wrong("keys that do not belong together: each needs a file of its own") }
        self.init(keys, of: cells.first)
    }

    package var text: String {
        keys.reversed().map { key in
            var words = [key.bytes.hexadecimal] + (cell.map { ["\($0)"] } ?? [])
            if key.isSecure { words.append("tls") }
            if let grant = key.grant {
                words.append("client=\(String(grant.id, radix: 16))")
                words.append("authority=\(grant.authority.hexadecimal)")
            }
            return words.joined(separator: " ") + "\n"
        }.joined()
    }

    /// For its owner only; where it replaces a file, for those who had that: services run as
    /// another user than the operator.
    package func write(to path: String, owner: LocalFile.Owner? = nil) throws(MartletError) {
        let old = LocalFile.status(path)
        try LocalFile.write(
            Array(text.utf8), to: path, mode: (old?.st_mode ?? 0o600) & 0o660,
            owner: old.map { ($0.st_uid, $0.st_gid) } ?? owner)
    }
    /// Makes a new cell's key file.
    package static func make(at path: String, cell: CellID) throws(MartletError) {
        try KeyFile([.fresh()], of: cell).write(to: path)
    }

    /// Keeps the keys of this process as the file has them, for as long as it lives. A server
    /// takes only the next step of a change: any other key would lock it out.
    package static func follow(
        _ path: String, _ ring: KeyRing, of cell: CellID, isServer: Bool = false
    ) {
        // A link is followed each time: it may lead elsewhere then.
        let path = path.hasPrefix("/") ? path : LocalFile.absolute(".") + "/" + path
        let log = Logger(label: "keys")
        _ = ThreadGroup(count: 1) {
            var told: String?
            while true {
                sleep(1)
                // A pipe has said what it had.
                guard LocalFile.status(path).map({ $0.st_mode & S_IFMT }) == S_IFREG else {
                    continue
                }
                do throws(MartletError) {
                    let file = try KeyFile(reading: path)
                    guard file.keys != ring.all else {
                        told = nil
                        continue
                    }
                    guard file.cell ?? cell == cell, file.grant == ring.current.grant?.id else {
                        throw MartletError(.denied, "\(path) is of another cell or client now")
                    }
                    guard !isServer || file.keys.contains(where: ring.all.contains) else {
                        throw MartletError(
                            .denied, "\(path) has none of them; a restart takes it as it is")
                    }
                    ring.replace(with: file.keys)
                    let which = file.keys.count > 1 ? "its new and its old key are" : "its key is"
                    log.notice("\(path) has changed: \(which) in use")
                } catch {
                    if told != error.message {
                        log.error("the keys stay as they are: \(error.message)")
                    }
                    told = error.message
                }
            }
        }
    }
}

extension CellKey {
    /// One that nobody else has, for a cell that uses TLS.
    package static func fresh() -> CellKey {
        guard let key = CellKey(bytes: randomBytes(32), isSecure: true) else {
            preconditionFailure("a key has 32 bytes")
        }
        return key
    }
}
