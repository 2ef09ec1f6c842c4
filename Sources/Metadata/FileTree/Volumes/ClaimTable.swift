// The claims of sessions that clone, restore or receive (V20).
//
// Invariant: no claim is granted within or around a volume that another session rewrites.

import Base

struct ClaimTable: Sendable {
    struct Entry: Keyed, Coded {
        var key: SessionID
        var claim: VolumeClaim
        /// The volume that is rewritten, or that contains the target of the clone.
        var volume: VolumeID
        /// When the session began to hold a claim.
        var since: Timestamp

        init(_ claim: VolumeClaim, of session: SessionID, in volume: VolumeID, since: Timestamp) {
            (key, self.claim, self.volume, self.since) = (session, claim, volume, since)
        }
        func encode(into writer: inout ByteWriter) { writer.put(claim, key, volume, since) }
        init(from reader: inout ByteReader) throws(DecodeError) {
            try self.init(reader.get(), of: reader.get(), in: reader.get(), since: reader.get())
        }
    }
    struct Rewrite: Sendable {
        var session: SessionID
        var volume: VolumeID
        var result: VolumeUsage
        var source: BarrierNumber
    }
    /// The snapshots beyond the limit that a rewrite may take for its own steps.
    static let extraSnapshots = 4

    private(set) var entries = OrderedTable<Entry>()
    /// Ascending by session. Every quota check reads them, and client keys cannot add any.
    private(set) var rewrites: [Rewrite] = []

    mutating func insert(_ entry: Entry) {
        remove(entry.key)
        entries.insert(entry)
        guard case .rewrite(let volume, let result, let source) = entry.claim else { return }
        rewrites.append(Rewrite(session: entry.key, volume: volume, result: result, source: source))
        rewrites.sort { $0.session < $1.session }
    }
    mutating func remove(_ session: SessionID) {
        if entries.remove(session) != nil { rewrites.removeAll { $0.session == session } }
    }

    /// A session that needs the snapshot to finish its rewrite.
    func reader(of snapshot: BarrierNumber) -> SessionID? {
        rewrites.first { $0.source == snapshot }?.session
    }
}

extension VolumeTable {
    /// The session that rewrites the volume or one that encloses it.
    func rewriter(of id: VolumeID) -> SessionID? {
        claims.rewrites.first { covers($0.volume, id) }?.session
    }

    /// The usage of a volume, with the growth that rewrites in it have reserved.
    func committed(_ entry: Entry) -> VolumeUsage {
        claims.rewrites.reduce(entry.used) { sum, rewrite in
            guard covers(entry.key, rewrite.volume) else { return sum }
            return sum + (rewrite.result - used(in: rewrite.volume))
        }
    }

    /// Another session whose claim excludes this one. `volume` is as in `ClaimTable.Entry`.
    func rival(of claim: VolumeClaim, in volume: VolumeID, by session: SessionID) -> SessionID? {
        if let other = rewriter(of: volume), other != session { return other }
        return claims.entries.first { other in
            guard other.key != session else { return false }
            return switch (claim, other.claim) {
            case (.rewrite, _): covers(volume, other.volume)
            case (.clone(let own, _, _), .clone(let place, _, _)): own == place
            default: false
            }
        }?.key
    }
}

extension FileTree {
    func volume(of claim: VolumeClaim) -> VolumeID {
        switch claim {
        case .clone(let place, _, _): volume(of: place.parent)
        case .rewrite(let id, _, _): id
        }
    }
}
