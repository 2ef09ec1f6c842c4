// A cell on this machine. DIR/cell.json lists its members, and DIR/cell.key is its key. DIR/NAME
// holds the data and the log of one process, and DIR/pids/NAME its process ID.
//
// Invariants:
//  1. cell.json is replaced as a whole; its format version is checked before anything else.
//  2. Paths in it are relative to DIR, so a cell may be moved while it is down.

package import Base
package import ClientSessions
import FoundationEssentials
import Glibc
import Transport
import Wire

/// One process of the cell.
package struct Member: Sendable {
    /// Of a master; chunk servers have ids of their own.
    package var id: Int
    /// `master-1`, `chunkserver-2`; also the name of its folder.
    package var name: String
    /// `127.0.0.1:PORT`; the disks of a chunk server take the ports from there on.
    package var address: String
    /// The master joined after the cell was created.
    package var hasJoined: Bool

    package var port: Int? { NetworkName(address)?.port }

    package init(id: Int, name: String, address: String, hasJoined: Bool = false) {
        (self.id, self.name, self.address, self.hasJoined) = (id, name, address, hasJoined)
    }
}

/// The mount that `up` keeps.
package struct MountRecord: Decodable, Sendable {
    package var path: String
    package var options: [String]

    package init(path: String, options: [String]) { (self.path, self.options) = (path, options) }
}

/// The content of cell.json.
package struct CellDescription: Sendable {
    /// The format version of cell.json.
    package static let format: Int64 = 1

    package var cell: CellID
    package var goal: Int
    /// The segment size of the disks' logs; nil to choose it from the disk size.
    package var segmentSize: Int?
    /// The number of disks per chunk server.
    package var disks: Int
    /// The bytes that each disk may use; nil for all free space.
    package var capacity: Int?
    package var masters: [Member]
    package var chunkServers: [Member]
    package var mount: MountRecord?
    /// The loopback port of the S3 gateway, if the cell has one.
    package var s3Port: Int?

    package var json: JSON {
        func members(_ members: [Member]) -> JSON {
            .array(
                members.map { member in
                    .object([
                        ("id", .integer(Int64(member.id))), ("name", .string(member.name)),
                        ("address", .string(member.address)),
                        ("socket", .string("\(member.name)/socket")),
                        ("joined", .bool(member.hasJoined)),
                    ])
                })
        }
        let mount = mount.map { mount in
            JSON.object([
                ("path", .string(mount.path)),
                ("options", .array(mount.options.map { .string($0) })),
            ])
        }
        return .object([
            ("schema", .integer(1)), ("format", .integer(CellDescription.format)),
            ("cell", .string("\(cell)")), ("goal", .integer(Int64(goal))),
            ("segment_size", segmentSize.map { .integer(Int64($0)) } ?? .null),
            ("disks", .integer(Int64(disks))),
            ("capacity", capacity.map { .integer(Int64($0)) } ?? .null),
            ("masters", members(masters)),
            ("chunkservers", members(chunkServers)), ("mount", mount ?? .null),
            ("s3_port", s3Port.map { .integer(Int64($0)) } ?? .null),
        ])
    }

    package init(
        cell: CellID, goal: Int, segmentSize: Int?, disks: Int, capacity: Int?,
        masters: [Member], chunkServers: [Member], mount: MountRecord?, s3Port: Int?
    ) {
        self.cell = cell
        self.goal = goal
        self.segmentSize = segmentSize
        self.disks = disks
        self.capacity = capacity
        self.masters = masters
        self.chunkServers = chunkServers
        self.mount = mount
        self.s3Port = s3Port
    }
}

/// The fields of cell.json. The optional ones are null, or missing in files of earlier releases.
private struct StoredDescription: Decodable {
    struct Version: Decodable { let format: Int64 }
    struct Process: Decodable {
        let id: Int
        let name: String
        let address: String
        let joined: Bool?

        var member: Member {
            Member(id: id, name: name, address: address, hasJoined: joined ?? false)
        }
    }

    let cell: String
    let goal: Int
    let segmentSize: Int?
    let disks: Int?
    let capacity: Int?
    let masters: [Process]
    let chunkservers: [Process]
    let mount: MountRecord?
    let s3Port: Int?
}

/// The folder of a cell.
package struct CellFolder: Sendable {
    /// Absolute.
    package let path: String

    package init(_ path: String) { self.path = LocalFile.absolute(path) }

    package var descriptionPath: String { path + "/cell.json" }
    package var keyPath: String { path + "/cell.key" }
    package var isCell: Bool { LocalFile.exists(descriptionPath) }

    /// A folder of one of its processes.
    package func folder(of name: String) -> String { "\(path)/\(name)" }

    /// The process's Unix socket; empty if the path is too long for one.
    package func socket(of name: String) -> String {
        let socket = "\(path)/\(name)/socket"
        return socket.utf8.count < 100 ? socket : ""
    }

    /// Reads cell.json.
    package func description() throws(MartletError) -> CellDescription {
        guard isCell else {
            throw MartletError(
                .notFound,
                "\(path) is not a cell: it has no cell.json (`martlet up DIR` creates one)"
            )
        }
        let text = try TextFile(reading: descriptionPath, bound: 1 << 20).text
        let format = try decode(StoredDescription.Version.self, from: text).format
        guard format == CellDescription.format else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(path) has format \(format); this release reads only format "
                    + "\(CellDescription.format). Use the release that created the cell")
        }
        let stored = try decode(StoredDescription.self, from: text)
        guard let cell = CellID(hexadecimal: stored.cell) else {
            throw MartletError(.failed, "\(descriptionPath) is damaged: 'cell' is not a cell ID")
        }
        return CellDescription(
            cell: cell, goal: stored.goal, segmentSize: stored.segmentSize,
            disks: stored.disks ?? 1,
            capacity: stored.capacity, masters: stored.masters.map(\.member),
            chunkServers: stored.chunkservers.map(\.member), mount: stored.mount,
            s3Port: stored.s3Port.flatMap { UInt16(exactly: $0) }.map { Int($0) })
    }

    private func decode<Value: Decodable>(_: Value.Type, from text: String) throws(MartletError)
        -> Value
    {
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        do {
            return try decoder.decode(Value.self, from: Data(text.utf8))
        } catch DecodingError.keyNotFound(let key, _) {
            throw MartletError(
                .failed, "\(descriptionPath) is damaged: it has no '\(key.stringValue)'")
        } catch DecodingError.typeMismatch, DecodingError.valueNotFound {
            throw MartletError(.failed, "\(descriptionPath) is damaged: a value has the wrong type")
        } catch {
            throw MartletError(.failed, "\(descriptionPath) is damaged: not JSON")
        }
    }

    package func write(_ description: CellDescription) throws(MartletError) {
        let text = description.json.encoded(indented: true) + "\n"
        try LocalFile.write(Array(text.utf8), to: descriptionPath)
    }

    /// The connection target for a local client. `key` overrides the cell key.
    package func target(key: String? = nil) throws(MartletError) -> CellTarget {
        let description = try description()
        let keys = try KeyFile(reading: key ?? keyPath, forClient: true).ring
        return CellTarget(
            cell: description.cell, keys: keys,
            masters: description.masters.map { master in
                MasterTarget(
                    id: MasterID(rawValue: UInt16(master.id)), address: address(of: master))
            })
    }
    /// The address of a member for processes on this machine.
    package func address(of member: Member) -> PeerAddress {
        PeerAddress(
            network: member.address, socket: socket(of: member.name), machine: thisMachine())
    }

}

/// Bytes from the kernel's random generator.
package func randomBytes(_ count: Int) -> [UInt8] {
    var generator = SystemRandomNumberGenerator()
    return (0..<count).map { _ in UInt8.random(in: 0...255, using: &generator) }
}

/// A new cell's id.
package func newCellID() -> CellID {
    var generator = SystemRandomNumberGenerator()
    return CellID(high: generator.next(), low: generator.next())
}

/// The boot id: peers with the same one use Unix sockets.
package func thisMachine() -> String {
    let bytes = (try? LocalFile.read("/proc/sys/kernel/random/boot_id", bound: 100)) ?? []
    return bytes.text.split(separator: "\n").first.map(String.init) ?? ""
}
