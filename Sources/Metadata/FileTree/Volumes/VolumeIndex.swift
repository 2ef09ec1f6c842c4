// Finds the volumes that need attention, so that periodic work does not visit all of them.
//
// The index is derived from the records of the volumes, and a checkpoint omits it.

import Base

struct VolumeIndex: Sendable {
    /// Each comment names the value by which a topic orders its volumes.
    enum Topic: UInt8, Sendable {
        /// The enclosing volume of a removed one.
        case removed
        /// The enclosing volume of any nested one.
        case nested
        /// The time of the next scheduled snapshot.
        case snapshot
        /// The volume's own goal.
        case goal
        /// The session that receives into a mirror.
        case receiver
        /// The volume's last barrier of any kind.
        case barrier
        /// The volume's own code.
        case code
        /// The log time of the next cold barrier, if the volume needs one.
        case cold
        /// The volume's own media, of replicas and of stripes.
        case medium, coldMedium
    }
    private struct Mark: Keyed, Comparable, Sendable {
        var topic: Topic
        var value: UInt64
        var volume = VolumeID.none
        var key: Self { self }

        static func < (left: Self, right: Self) -> Bool {
            (left.topic.rawValue, left.value, left.volume)
                < (right.topic.rawValue, right.value, right.volume)
        }
    }
    private var marks = OrderedTable<Mark>()
    /// The number of volumes that are not removed.
    private(set) var liveCount = 0

    /// At most `limit` volumes whose value is in a range, by ascending value.
    func volumes(_ topic: Topic, in range: ClosedRange<UInt64>, limit: Int = .max) -> [VolumeID] {
        var found: [VolumeID] = []
        for mark in marks.elements(from: Mark(topic: topic, value: range.lowerBound)) {
            guard found.count < limit, mark.topic == topic, mark.value <= range.upperBound else {
                break
            }
            found.append(mark.volume)
        }
        return found
    }
    func contains(_ topic: Topic, _ value: UInt64) -> Bool {
        !volumes(topic, in: value...value, limit: 1).isEmpty
    }

    mutating func replace(_ old: Volume?, with new: Volume?) {
        if let old, old.state != .removed { liveCount -= 1 }
        if let new, new.state != .removed { liveCount += 1 }
        let (before, after) = (Self.marks(of: old), Self.marks(of: new))
        for mark in before where !after.contains(mark) { marks.remove(mark) }
        for mark in after where !before.contains(mark) { marks.insert(mark) }
    }

    private static func marks(of volume: Volume?) -> [Mark] {
        guard let volume else { return [] }
        var found: [Mark] = []
        func add(_ topic: Topic, _ value: (some BinaryInteger)?) {
            guard let value else { return }
            found.append(Mark(topic: topic, value: UInt64(clamping: value), volume: volume.id))
        }
        if volume.parent != .none { add(.nested, volume.parent.rawValue) }
        let barrier = max(volume.barrier, volume.cold.last)
        if barrier != .none { add(.barrier, barrier.rawValue) }
        guard volume.state != .removed else {
            add(.removed, volume.parent.rawValue)
            return found
        }
        add(.snapshot, volume.dueSnapshot(at: Timestamp(nanoseconds: .max))?.since.nanoseconds)
        add(.goal, volume.settings.goal)
        add(.code, volume.storage.ownCode?.rawValue)
        add(.medium, volume.storage.medium?.rawValue)
        add(.coldMedium, volume.storage.coldMedium?.rawValue)
        if volume.state == .active, volume.cold.remaining > 0 {
            add(.cold, volume.cold.due.nanoseconds)
        }
        add(.receiver, volume.mirror?.receiver.rawValue)
        return found
    }
}
