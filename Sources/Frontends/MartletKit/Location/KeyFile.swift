// Key files have one line per key. During a key rotation there are two. The old key comes first.
//
//   storage KEY
//   KEY CELL [tls] [client=ID authority=POINT]
//
//   storage  only with the cell key of a cell that encrypts its disks. It comes first, because
//            release 0.3.0 then refuses the file instead of dropping the line in a rotation
//   KEY      64 hexadecimal digits
//   CELL     the id of the cell, 32 of them; it may be missing where cell.json tells it
//   tls      from other hosts it opens nothing without TLS
//   client   a client's own key: its number, and the public key of the cell's authority
//
// Invariant: a running process keeps its keys if the file becomes invalid.

package import Base
import Glibc
import Logging
import Platform
import Synchronization
package import Transport
package import Wire

package struct KeyFile: Sendable {
    private static let hasWarned = Atomic<Bool>(false)

    /// At least one, the newest first.
    package let keys: [CellKey]
    package var cell: CellID?
    package var storage: StorageKey?
    /// The ID of a client key; nil for the cell key.
    package var keyID: UInt64? { keys[0].client?.id }

    package init(_ keys: [CellKey], storage: StorageKey? = nil, of cell: CellID?) {
        (self.keys, self.storage, self.cell) = (keys, storage, cell)
    }

    /// A new ring with the file's keys.
    package var ring: KeyRing { KeyRing(keys, storage: storage) }

    private static let kind = "cell key (`martlet init` creates one)"

    /// With `forClient`, the error for an unreadable file also suggests a client key.
    package init(reading path: String, forClient: Bool = false) throws(MartletError) {
        do {
            try self.init(try TextFile(reading: path, as: Self.kind, failure: .denied), from: path)
        } catch var error where error.errno == EACCES {
            error.message += "; run as the key file's owner"
            if let owner = LocalFile.ownerName(of: path) { error.message += ", \(owner)" }
            if forClient {
                error.message += ", or get a client key for this user (martlet key new)"
            }
            throw error
        }
        warnIfReadable(path)
    }
    private func warnIfReadable(_ path: String) {
        guard let mode = LocalFile.status(path)?.st_mode, mode & S_IFMT == S_IFREG,
            mode & 0o044 != 0
        else { return }
        // Kubernetes gives a Secret to the pod's group, on a mount where chmod cannot work.
        var system = statvfs()
        if mode & 0o004 == 0, statvfs(path, &system) == 0, system.f_flag & UInt(ST_RDONLY) != 0 {
            return
        }
        guard !Self.hasWarned.exchange(true, ordering: .relaxed) else { return }
        let danger =
            keyID == nil
            ? "the cell's key, which gives full access to all data" : "this client key"
        Warnings.report("other users can read \(danger); run chmod 600 \(path.shellQuoted)")
    }

    /// `source` names the file in messages. Unknown words are ignored as notes.
    package init(_ file: TextFile, from source: String) throws(MartletError) {
        func wrong(_ what: String) -> MartletError { .init(.denied, "\(source) contains \(what)") }
        var keys: [CellKey] = []
        var cells: Set<CellID> = []
        var storage: StorageKey?
        for line in file.lines {
            let words = line.content.split(whereSeparator: \.isWhitespace)
            if words[0] == "storage" {
                let bytes = words.dropFirst().first.flatMap { [UInt8](hexadecimal: $0) }
                guard let key = bytes.flatMap(StorageKey.init(bytes:)), storage ?? key == key else {
                    throw wrong("a damaged storage key in line \(line.number); copy the file again")
                }
                storage = key
                continue
            }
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
                else { throw wrong("only a part of a client key; copy the file again") }
                key.client = CellKey.ClientInfo(id: id, authority: point)
            }
            keys.insert(key, at: 0)
        }
        guard !keys.isEmpty else { throw wrong("no key (64 hexadecimal digits)") }
        guard cells.count < 2, keys.count <= Hello.mostKeys,
            keys.allSatisfy({ $0.client?.id == keys[0].client?.id })
        else { throw wrong("unrelated keys; put each in its own file") }
        self.init(keys, storage: storage, of: cells.first)
    }

    package var text: String {
        let head = storage.map { "storage \($0.bytes.hexadecimal)\n" } ?? ""
        return head
            + keys.reversed().map { key in
                var words = [key.bytes.hexadecimal] + (cell.map { ["\($0)"] } ?? [])
                if key.isSecure { words.append("tls") }
                if let client = key.client {
                    words.append("client=\(String(client.id, radix: 16))")
                    words.append("authority=\(client.authority.hexadecimal)")
                }
                return words.joined(separator: " ") + "\n"
            }.joined()
    }

    /// Writes a new file with mode 0600. A replaced file keeps its owner and group access, because
    /// services run as another user than the operator.
    package func write(to path: String, owner: LocalFile.Owner? = nil) throws(MartletError) {
        let old = LocalFile.status(path)
        try LocalFile.write(
            Array(text.utf8), to: path, mode: (old?.st_mode ?? 0o600) & 0o660,
            owner: old.map { ($0.st_uid, $0.st_gid) } ?? owner)
    }
    /// Creates the key file of a new cell.
    package static func make(at path: String, cell: CellID, encrypts: Bool = false)
        throws(MartletError)
    {
        let key = CellKey.fresh()
        let storage = encrypts ? StorageKey(fromCellKey: key.bytes) : nil
        try KeyFile([key], storage: storage, of: cell).write(to: path)
    }

    /// Reloads the key file every second for the life of the process. A server accepts only the
    /// next step of a rotation, because any other key would lock it out.
    package static func follow(
        _ path: String, _ ring: KeyRing, of cell: CellID, isServer: Bool = false,
        whileForeign: @escaping @Sendable () -> Void = {}
    ) {
        let loop = reloadLoop(path, ring, of: cell, isServer: isServer, whileForeign: whileForeign)
        {
            sleep(1)
            return true
        }
        NamedThread.detach("key-reload", loop)
    }

    /// An absolute path. Symbolic links stay unresolved, because their targets may change.
    package static func stablePath(_ path: String) -> String {
        path.hasPrefix("/") ? path : LocalFile.absolute(".") + "/" + path
    }

    /// The body of a thread that reloads the file after each `pause`, until that returns false.
    /// It calls `whileForeign` each time that the file has the key of another cell or client.
    static func reloadLoop(
        _ path: String, _ ring: KeyRing, of cell: CellID, isServer: Bool = false,
        whileForeign: @escaping @Sendable () -> Void = {},
        while pause: @escaping @Sendable () -> Bool
    ) -> @Sendable () -> Void {
        let path = stablePath(path)
        let log = Logger(label: "keys")
        return {
            var reported: String?
            var unchanged: [UInt8]?
            while pause() {
                // A pipe cannot be read twice.
                guard LocalFile.status(path).map({ $0.st_mode & S_IFMT }) == S_IFREG else {
                    continue
                }
                do throws(MartletError) {
                    let bytes = try LocalFile.read(path, bound: 64 << 10, as: kind)
                    guard bytes != unchanged || reported != nil else { continue }
                    unchanged = nil
                    let file = try KeyFile(TextFile(bytes, from: path, .failed), from: path)
                    file.warnIfReadable(path)
                    guard file.keys != ring.all || file.storage != ring.storage else {
                        (reported, unchanged) = (nil, bytes)
                        continue
                    }
                    guard file.cell ?? cell == cell, file.keyID == ring.current.client?.id else {
                        whileForeign()
                        throw MartletError(.denied, "\(path) now belongs to another cell or client")
                    }
                    guard !isServer || file.keys.contains(where: ring.all.contains) else {
                        throw MartletError(
                            .denied, "\(path) has none of the current keys; restart to use it")
                    }
                    guard !isServer || ring.storage ?? file.storage == file.storage else {
                        throw MartletError(
                            .denied,
                            "\(path) has lost the storage key, without which this server cannot "
                                + "start again; restore the file from another server or your safe")
                    }
                    ring.replace(with: file.keys)
                    ring.storage = file.storage
                    let which = file.keys.count > 1 ? "the new and the old key are" : "its key is"
                    log.notice("\(path) has changed: \(which) in use")
                } catch {
                    if reported != error.message {
                        log.error("the key file was not reloaded: \(error.message)")
                    }
                    reported = error.message
                }
            }
        }
    }
}

extension CellKey {
    /// A new random key, for a cell that uses TLS.
    package static func fresh() -> CellKey {
        guard let key = CellKey(bytes: randomBytes(32), isSecure: true) else {
            preconditionFailure("a key has 32 bytes")
        }
        return key
    }
}
