// Checks the quotas of users and groups before a clone, a restore or an undelete changes anything.
//
// A key that manages a volume sees all its owners. Any other caller sees only its own user and
// groups, and the masters check the rest at each step.

import Base
import MartletKit
import Wire

struct OwnerNeeds {
    private struct Need {
        var added = VolumeUsage.zero
        var removed = VolumeUsage.zero

        static func + (left: Need, right: Need) -> Need {
            Need(added: left.added + right.added, removed: left.removed + right.removed)
        }
    }
    /// The volumes above the caller's root have no path, but differ in their level.
    private struct Place: Hashable {
        var path: [UInt8]?
        var level: Int
    }

    /// By a directory that stands for its volume.
    private var needs: [InodeID: [FileOwner: Need]] = [:]

    /// Replaces the `old` state of an object with the `new` one, in the volume of `directory`.
    mutating func add(_ new: Attributes?, replacing old: Attributes? = nil, in directory: InodeID) {
        func add(_ need: Need, for object: Attributes) {
            for owner in object.owners {
                needs[directory, default: [:]][owner] = need + (needs[directory]?[owner] ?? Need())
            }
        }
        if let new { add(Need(added: new.usage), for: new) }
        if let old { add(Need(removed: old.usage), for: old) }
    }

    /// Throws if an owner would grow beyond a limit.
    func check(_ source: any DeletedSource) throws(MartletError) {
        var places: [(place: Place, own: [OwnerUsage])] = []
        var sums: [Place: [FileOwner: Need]] = [:]
        for (directory, needs) in needs.ordered {
            do throws(FileError) {
                guard case .volumes(let around) = try source.ask(.quotas(directory)) else {
                    throw .io
                }
                for (level, volume) in around.reversed().enumerated() {
                    let place = Place(path: volume.path, level: level)
                    if sums[place] == nil { places.append((place, volume.owners)) }
                    sums[place, default: [:]].merge(needs, uniquingKeysWith: +)
                }
            } catch {
                // A cell that is not upgraded has no such quotas.
                guard error == .notSupported else { throw MartletError(file: error, "quotas") }
                return
            }
        }
        for (place, own) in places {
            let growing = (sums[place] ?? [:]).filter { !$1.removed.covers($1.added) }
            guard !growing.isEmpty else { continue }
            var known = own
            if let path = place.path, let all = try source.owners(ofVolumeAt: path) { known = all }
            let table = Dictionary(known.map { ($0.owner, $0) }) { $1 }
            let volume = place.path.map { source.shown($0.pathNames).name } ?? "an enclosing volume"
            for (owner, need) in growing.ordered {
                let usage = table[owner] ?? OwnerUsage(new: owner, each: table[.each(owner.kind)])
                try Self.check(need.added - need.removed, usage, in: volume)
            }
        }
    }

    private static func check(_ growth: VolumeUsage, _ usage: OwnerUsage, in volume: String)
        throws(MartletError)
    {
        let free = usage.limit - usage.used
        guard !free.covers(growth) else { return }
        let owner = "\(usage.owner.kind) \(usage.owner.id)"
        var error = MartletError(errno: FileError.quota.errno, "\(owner) in \(volume)")
        error.message +=
            ": the command needs \(growth.excess(over: free)). Remove files of that "
            + "\(usage.owner.kind), or raise the limit with martlet quota set"
        throw error
    }
}

extension VolumeUsage {
    /// Describes a need that exceeds the room.
    func excess(over free: VolumeUsage) -> String {
        bytes > free.bytes
            ? "\(bytes) bytes, and \(free.bytes) are free"
            : "\(files) files, and \(free.files) are free"
    }
}

extension OwnerUsage {
    /// An owner without files and without a quota.
    init(new owner: FileOwner, each: OwnerUsage?) {
        let limit = owner.obeysDefault ? each?.limit : nil
        self.init(owner, used: .zero, own: OwnerQuota(), limit: limit ?? .unlimited)
    }
}
