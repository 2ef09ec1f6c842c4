// The files from which a notifier works while no master answers.

import Base
import ClientSessions
import Logging
import MartletAdmin
import MartletKit
import Wire

/// A server's options, as far as the notifier of its host needs them.
struct ServerContact: Listed {
    var masters: [MasterTarget]
    /// Absolute.
    var keyPath: [UInt8]
    /// The server's advertised `host:port`.
    var address: String

    static let fields = Fields(
        Self.init(masters:keyPath:address:), Field(\Self.masters), Field(\Self.keyPath),
        Field(\Self.address, .text(atMost: 4_096)))

    static func file(in folder: String) -> StateFile<ServerContact> {
        StateFile(path: folder + "/contact")
    }
}

struct NotifierMemory: Listed {
    /// The ID of the cell to which the rest belongs.
    var cell = ""
    /// A copy, because the server's directory may be on the disk that has failed.
    var contact: ServerContact?
    /// The masters that the cell has last named.
    var masters: [MasterTarget] = []
    var brief = NotifierBrief()
    /// What this notifier has told about the loss of the quorum.
    var outage = MessageLedger()

    static let fields = Fields(
        Self.init(cell:contact:masters:brief:outage:), Field(\Self.cell), Field(\Self.contact),
        Field(\Self.masters), Field(\Self.brief), Field(\Self.outage))
}

/// A file with one value, which only its owner can read.
struct StateFile<Value: Coded> {
    let path: String

    /// Nil if the file does not exist.
    func read() throws(MartletError) -> Value? {
        guard LocalFile.exists(path) else { return nil }
        let bytes = try LocalFile.read(path)
        do { return try Value(versioned: bytes) } catch {
            throw MartletError(.failed, "\(path) is damaged, or from a later release")
        }
    }

    /// Leaves a file with this value alone.
    func write(_ value: Value) throws(MartletError) {
        let bytes = value.versionedBytes
        guard (try? LocalFile.read(path)) != bytes else { return }
        try LocalFile.write(bytes, to: path, mode: 0o600)
    }
}

extension Coded {
    /// The encoding, after the version of the notifier's formats.
    var versionedBytes: [UInt8] {
        var writer = ByteWriter()
        writer.put(tag: 1, self)
        return writer.bytes
    }

    init(versioned bytes: [UInt8]) throws(DecodeError) {
        var reader = ByteReader(bytes)
        let version = try reader.read(UInt8.self)
        guard version == 1 else { throw .version("state of a notifier", found: UInt64(version)) }
        try self.init(from: &reader)
        try reader.finish()
    }
}

extension ServeOptions {
    /// Tells the notifier of this host about the cell. That of a cell folder reads cell.json.
    func leaveContact(_ masters: [MasterMember], address: String, _ logger: Logger) {
        guard let key = CellOptions.keyPath(key), !CellFolder(dir.directoryPart).isCell else {
            return
        }
        let contact = ServerContact(
            masters: masters.map { MasterTarget(id: $0.id, address: $0.address) },
            keyPath: KeyFile.stablePath(key).pathBytes, address: address)
        do { try ServerContact.file(in: dir).write(contact) } catch {
            logger.warning("the notifier of this host may not find the cell: \(error)")
        }
    }
}
