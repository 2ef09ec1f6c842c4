// Admits the calls that change the content of files: each gets the write lease of the file's
// volume, the allowance and its owners' room for its growth, and a thawed file (V1, V3, V8, Q3).
//
// Invariants:
//  1. A call passes the gate before it takes the file's turn or the right to append. A drain
//     therefore never waits for a call that is waiting for the lease.
//  2. A call leaves the gate before it waits for other files, which can be in any volume (V32).

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Platform

final class WriteGate: Sendable {
    /// How far a call can extend a file.
    enum Growth {
        case upTo(UInt64)
        case by(UInt64)

        func bytes(from size: UInt64) -> UInt64 {
            switch self {
            case .upTo(let end): end > Limits.fileSize ? 0 : end - min(end, size)
            case .by(let count): count
            }
        }
        func lastChunk(from size: UInt64) -> UInt32? {
            let end = if case .upTo(let end) = self { end } else { size + bytes(from: size) }
            return (1...Limits.fileSize).contains(end) ? FileBlock(at: end - 1).chunk : nil
        }
    }
    /// A call's exclusive right to write or truncate a file, until `end`.
    struct Turn {
        fileprivate let node: OpenInode
        fileprivate let pass: WritePass
        fileprivate let size: UInt64

        var isInVolume: Bool { pass.volume != .none }
        var precedesDrain: Bool { pass.precedesDrain }
    }

    private let metadata: MetadataClient
    private let layers: Layers
    private var grants: Grants { metadata.grants }

    init(metadata: MetadataClient, layers: Layers) {
        self.metadata = metadata
        self.layers = layers
    }

    /// Passes the gate and calls `beginWrite`. A truncation needs no thaw, because the masters
    /// perform it if one is due. If the call `writes` data, a thaw also allocates the chunk of its
    /// last byte. Errors: quota, readOnly, stale, interrupted, timedOut.
    func begin(
        _ node: OpenInode, _ growth: Growth, thaws: Bool = true, writes: Bool = false,
        _ deadline: Deadline
    ) throws(FileError) -> Turn {
        while true {
            let (label, known, owners) = node.inspect { ($0.label, $0.size, $0.attributes.owners) }
            guard let pass = try enter(label, of: node, growth.bytes(from: known), owners, deadline)
            else { continue }
            do throws(FileError) {
                if thaws, pass.barrier > .none {
                    let chunk = writes ? growth.lastChunk(from: known) : nil
                    try thaw(node, for: pass.barrier, allocating: chunk, deadline)
                }
                try node.beginWrite(deadline)
            } catch {
                grants.leave(pass, unused: pass.bytes)
                throw error
            }
            let size = pass.volume == .none ? known : node.size
            let turn = Turn(node: node, pass: pass, size: size)
            if pass.volume == .none || growth.bytes(from: size) <= pass.bytes { return turn }
            // The file was truncated meanwhile.
            end(turn)
        }
    }

    /// Like `begin`, for a call that may have to wait for other files. `prepare` runs in each turn,
    /// and returns whether it must. `wait` then runs once, between two turns.
    func beginOrdered(
        _ node: OpenInode, _ growth: Growth, thaws: Bool = true, writes: Bool = false,
        _ deadline: Deadline, prepare: () throws(FileError) -> Bool,
        wait: () throws(FileError) -> Void
    ) throws(FileError) -> Turn {
        var hasWaited = false
        while true {
            let turn = try begin(node, growth, thaws: thaws, writes: writes, deadline)
            do throws(FileError) {
                let mustWait = try prepare()
                if hasWaited || !mustWait { return turn }
            } catch {
                end(turn)
                throw error
            }
            end(turn)
            try wait()
            hasWaited = true
        }
    }

    func end(_ turn: Turn) {
        let (pass, before) = (turn.pass, turn.size)
        let size = pass.volume == .none ? before : turn.node.size
        turn.node.endWrite()
        grants.leave(pass, unused: pass.bytes - min(pass.bytes, size - min(size, before)))
    }

    /// Runs the truncation of a file that is not open. `file` runs outside the gate, and `body`
    /// receives the size that it has found.
    func truncating<Value>(
        to size: UInt64, _ deadline: Deadline, file: () throws(FileError) -> Attributes,
        _ body: (UInt64) throws(FileError) -> Value
    ) throws(FileError) -> Value {
        var removed: VolumeID?
        while true {
            let epoch = grants.epoch
            let found = try file()
            if found.inode.isHistorical { throw .readOnly }
            let isOutside = found.kind != .file || found.volume == removed
            let label = VolumeLabel(volume: isOutside ? .none : found.volume, epoch: epoch)
            let pass: WritePass?
            do throws(FileError) {
                let bytes = Growth.upTo(size).bytes(from: found.size)
                pass = try grants.enter(label, bytes: bytes, of: found.owners, deadline)
            } catch {
                guard error == .notFound else { throw error }
                removed = found.volume
                continue
            }
            guard let pass else { continue }
            defer { grants.leave(pass) }
            return try body(found.size)
        }
    }

    /// Precedes each request that changes a file's chunks. It has work only after the end of a
    /// session, whose surviving writes need a new lease and may follow a barrier (K14).
    func ensureWritable(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        while true {
            let label = node.inspect { $0.label }
            if label.volume == .none { return }
            do throws(FileError) {
                return try thaw(node, for: try grants.hold(label.volume, deadline), deadline)
            } catch {
                guard error == .notFound else { throw error }
                try relabel(node, label, isRemoved: true, deadline)
            }
        }
    }

    /// Returns nil if the file has a new label.
    private func enter(
        _ label: VolumeLabel, of node: OpenInode, _ bytes: UInt64, _ owners: FileOwners,
        _ deadline: Deadline
    ) throws(FileError) -> WritePass? {
        var isRemoved = false
        do throws(FileError) {
            if let pass = try grants.enter(label, bytes: bytes, of: owners, deadline) {
                return pass
            }
        } catch {
            guard error == .notFound else { throw error }
            isRemoved = true
        }
        try relabel(node, label, isRemoved: isRemoved, deadline)
        return nil
    }

    /// Replaces an outdated label (V9). An orphan can keep the label of a removed volume.
    private func relabel(
        _ node: OpenInode, _ old: VolumeLabel, isRemoved: Bool, _ deadline: Deadline
    ) throws(FileError) {
        let epoch = grants.epoch
        let file = try metadata.ask(.attributes(node.inode), deadline)
        let volume = isRemoved && file.volume == old.volume ? .none : file.volume
        let layout = try metadata.ask(.layout(node.inode, first: 0, count: 1), deadline)
        node.change {
            guard $0.label == old else { return }
            $0.relabel(VolumeLabel(volume: volume, epoch: epoch), file, layout)
        }
    }

    /// Thaws a file unless it has been thawed since the barrier, or its session has ended.
    private func thaw(
        _ node: OpenInode, for barrier: BarrierNumber, allocating chunk: UInt32? = nil,
        _ deadline: Deadline
    ) throws(FileError) {
        let (stamp, session) = node.inspect { ($0.stamp, $0.session) }
        guard stamp < barrier else { return }
        func request() throws(FileError) -> (Attributes, Layout)? {
            if let chunk,
                let new = try layers.addOverlay(to: node.inode, index: chunk, session, deadline)
            {
                node.change {
                    $0.adoptThaw(new.attributes, new.layout)
                    $0.learn(unsurveyed: new.chain, of: chunk)
                }
                return (new.attributes, new.layout)
            }
            let outcome = try metadata.change(.volume(.thaw(node.inode)), in: session, deadline)
            guard case .opened(let attributes, let layout) = outcome else { throw .io }
            node.change { $0.adoptThaw(attributes, layout) }
            return (attributes, layout)
        }
        // After the end of the session, nothing is sent before the file passes `ensureWritable`.
        try session.unlessEnded { () throws(FileError) in
            try grants.changeAtMasters(node.inode, deadline, request)
        }
    }
}
