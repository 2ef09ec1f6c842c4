// The result of a change, which the masters remember (M12) and send to the client.

/// The result of a change, or of another command in the log.
package indirect enum Outcome: Hashable, Sendable {
    /// Refused; nothing changed.
    case failed(FileError)
    /// The client must retry. Nothing changed, and the request number stays unused.
    case retry
    /// The session is unknown or expired: nothing was executed (M12).
    case sessionDead
    /// The number is below the session's first incomplete one: nothing was executed (M12).
    case forgotten
    /// The state of the servers or sets differs from what the command assumes; nothing changed.
    case conflict
    /// An operator's change was refused; nothing changed.
    case refused(Refusal)
    case done
    case entry(Attributes)
    /// The layout covers the first chunk. In the replicated state, no layout of an outcome has
    /// `sets`. The leader adds them to its reply.
    case created(Attributes, Layout)
    /// The layout covers the first `Limits.chunksPerAllocation` chunks.
    case opened(Attributes, Layout)
    case layout(Layout)
    /// One outcome for each file.
    case extended([FileEndOutcome])
    case session(SessionID, time: Timestamp)
    case orphans([InodeID], time: Timestamp)
    case set(SetConfiguration)
    /// Another owner holds a conflicting lock. Nothing changed, except that the requester loses its
    /// whole-file lock of the other mode, as on Linux.
    case held(SessionID, FileLock)
    case reserved(Reservation)
    /// The directories that were delegated. The leader replies with their content instead.
    case delegated([InodeID])
    case leased(WriteLease)
    /// The inode that each item created or changed.
    case cloned([InodeID])
    /// A version of the fence list that contains the superseded session.
    case superseded(fenceVersion: UInt64)
    /// The inode or its version is not the one that the change names. Nothing changed.
    case unmet
    /// A layer in its present place, and in the stripe that the worker is to write.
    case encoding(ChunkLayer, into: ChunkLayer)
}

/// The resources with which a session creates files locally.
package struct Reservation: Hashable, Sendable {
    package var inodes: [InodeID]
    /// The truncation number of a new file.
    package var truncation: UInt32
    /// The sets for their first chunks. They are not replicated; the leader adds them to its reply.
    package var sets: [SetView]

    package init(inodes: [InodeID], truncation: UInt32, sets: [SetView] = []) {
        self.inodes = inodes
        self.truncation = truncation
        self.sets = sets
    }
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.writeList(inodes) { $0.write($1) }
        writer.write(truncation)
        writer.writeList(sets) { $1.encode(into: &$0) }
    }
    fileprivate init(from reader: inout ByteReader) throws(DecodeError) {
        inodes = try reader.get(atMost: Limits.reservedInodes)
        truncation = try reader.read()
        sets = try reader.readList(bound: Limits.reservedSets, SetView.init(from:))
    }
}

extension Outcome {
    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .failed(let error):
            writer.write(1 as UInt8)
            writer.write(error.rawValue)
        case .retry: writer.write(2 as UInt8)
        case .sessionDead: writer.write(3 as UInt8)
        case .forgotten: writer.write(4 as UInt8)
        case .conflict: writer.write(5 as UInt8)
        case .done: writer.write(6 as UInt8)
        case .entry(let attributes):
            writer.write(7 as UInt8)
            attributes.encode(into: &writer)
        case .created(let attributes, let layout):
            writer.encode(8, attributes, layout)
        case .opened(let attributes, let layout):
            writer.encode(9, attributes, layout)
        case .layout(let layout):
            writer.write(10 as UInt8)
            layout.encode(into: &writer)
        case .session(let session, let time): writer.put(tag: 12, session, time)
        case .orphans(let inodes, let time): writer.put(tag: 13, inodes, time)
        case .set(let configuration): writer.put(tag: 14, configuration)
        case .refused(let refusal): writer.put(tag: 15, refusal)
        case .extended(let outcomes):
            writer.write(16 as UInt8)
            writer.writeList(outcomes) { $1.encode(into: &$0) }
        case .held(let session, let lock): writer.put(tag: 17, session, lock)
        case .reserved(let reservation):
            writer.write(18 as UInt8)
            reservation.encode(into: &writer)
        case .delegated(let directories):
            writer.write(19 as UInt8)
            writer.writeList(directories) { $0.write($1) }
        case .leased(let lease): writer.put(tag: lease.limitsOwners ? 25 : 20, lease)
        case .cloned(let inodes): writer.put(tag: 21, inodes)
        case .superseded(let version): writer.put(tag: 22, version)
        case .unmet: writer.write(23 as UInt8)
        case .encoding(let source, let target): writer.put(tag: 24, source, target)
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = .failed(try FileError(from: &reader))
        case 2: self = .retry
        case 3: self = .sessionDead
        case 4: self = .forgotten
        case 5: self = .conflict
        case 6: self = .done
        case 7: self = .entry(try Attributes(from: &reader))
        case 8: self = .created(try Attributes(from: &reader), try Layout(from: &reader))
        case 9: self = .opened(try Attributes(from: &reader), try Layout(from: &reader))
        case 10: self = .layout(try Layout(from: &reader))
        case 12: self = try .session(reader.get(), time: reader.get())
        case 13:
            let inodes = try reader.readList(bound: 1 << 16) {
                (reader) throws(DecodeError) -> InodeID in try reader.read()
            }
            self = .orphans(inodes, time: try reader.readTimestamp())
        case 14: self = try .set(reader.get())
        case 15: self = try .refused(reader.get())
        case 16:
            self = try .extended(
                reader.readList(bound: Limits.extendedFiles, FileEndOutcome.init(from:)))
        case 17: self = try .held(reader.get(), reader.get())
        case 18: self = .reserved(try Reservation(from: &reader))
        case 19:
            self = .delegated(
                try reader.get(atMost: Limits.grantedDirectories))
        case let tag where tag == 20 || tag == 25:
            var lease: WriteLease = try reader.get()
            lease.limitsOwners = tag == 25
            self = .leased(lease)
        case 21: self = try .cloned(reader.get())
        case 22: self = try .superseded(fenceVersion: reader.get())
        case 23: self = .unmet
        case 24: self = try .encoding(reader.get(), into: reader.get())
        case let tag: throw .invalid(field: "outcome", value: UInt64(tag))
        }
    }
}

extension ByteWriter {
    fileprivate mutating func encode(_ tag: UInt8, _ attributes: Attributes, _ layout: Layout) {
        write(tag)
        attributes.encode(into: &self)
        layout.encode(into: &self)
    }
}
