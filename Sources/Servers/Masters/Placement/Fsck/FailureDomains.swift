// The server, host and rack of each disk, numbered so that checking a set compares no strings.

package import Base

/// The failure domains of a cell at one moment.
package struct FailureDomains: Sendable {
    private struct Place: Sendable {
        let disk: DiskID
        let isUp: Bool
        /// The numbers of its server process, host and rack; 0 if the name is unknown.
        let domains: SIMD3<UInt32>
        /// Nil unless the cell separates its media.
        let medium: Medium?
    }
    /// A domain that has a usable disk of a medium.
    private struct Spare: Hashable, Sendable {
        let level: Int
        let domain: UInt32
        let medium: Medium?

        init(_ place: Place, _ level: Int) {
            (self.level, domain) = (level, place.domains[level])
            medium = level > FailureDomains.host ? place.medium : nil
        }

        /// Another rack is no reason to leave a medium (E18).
        func isFree(of homes: [Place]) -> Bool {
            domain != 0 && !homes.contains { $0.domains[level] == domain }
                && (medium == nil || homes.contains { $0.medium == medium })
        }
    }
    private static let levels = 0..<3
    private static let (process, host) = (0, 1)

    private var places: [DiskID: Place] = [:]
    /// The names of the domains, by number.
    private var names = [""]
    /// The disks that accept replicas, in ascending order.
    private var usable: [Place] = []
    /// For each level, the domains of those disks.
    private var usableDomains: [[Spare]] = [[], [], []]

    package init(_ view: ClusterView) {
        var numbers: [String: UInt32] = ["": 0]
        var seen: Set<Spare> = []
        for disk in view.disks {
            guard let server = view.server(disk.server) else { continue }
            var domains = SIMD3<UInt32>()
            for (level, name) in ["\(server.id.unit)", server.host, server.rack].enumerated() {
                domains[level] = numbers[name] ?? UInt32(names.count)
                if numbers.updateValue(domains[level], forKey: name) == nil { names.append(name) }
            }
            let place = Place(
                disk: disk.id, isUp: server.isUp, domains: domains,
                medium: view.separatesMedia ? disk.medium : nil)
            places[disk.id] = place
            guard view.obstacle(disk.id) == nil else { continue }
            usable.append(place)
            for spare in Self.levels.map({ Spare(place, $0) })
            where spare.domain != 0 && seen.insert(spare).inserted {
                usableDomains[spare.level].append(spare)
            }
        }
    }

    package func isUp(_ disk: DiskID) -> Bool { places[disk]?.isUp ?? false }

    /// How well the members of a set are separated.
    package enum Spread: Sendable {
        case separate
        /// Two members share a domain, and no usable disk is in another one.
        case forced
        /// Two members share a domain, and a usable disk is in another one.
        case avoidable
    }

    package func spread(of members: [DiskID]) -> Spread {
        let homes = members.compactMap { places[$0] }
        var spread = Spread.separate
        for level in Self.levels where homes.indices.contains(where: { shares(homes, $0, level) }) {
            if hasSpare(level, beside: homes) { return .avoidable }
            spread = .forced
        }
        return spread
    }

    /// A member that shares its server, host or rack with another, and a disk that would not.
    package func misplaced(_ members: [DiskID]) -> (disk: DiskID, better: DiskID)? {
        let homes = members.compactMap { places[$0] }
        for level in Self.levels {
            for index in homes.indices.reversed()
            where shares(homes, index, level) && hasSpare(level, beside: homes) {
                func isBetter(_ place: Place) -> Bool {
                    Spare(place, level).isFree(of: homes)
                        && homes.indices.allSatisfy { other in
                            level == Self.process || other == index
                                || homes[other].domains[Self.host] != place.domains[Self.host]
                        }
                }
                let better =
                    usable.first { $0.medium == homes[index].medium && isBetter($0) }
                    ?? usable.first(where: isBetter)
                if let better { return (homes[index].disk, better.disk) }
            }
        }
        return nil
    }

    /// Whether a member is in the same domain as an earlier one.
    private func shares(_ homes: [Place], _ index: Int, _ level: Int) -> Bool {
        let domain = homes[index].domains[level]
        return domain != 0 && (0..<index).contains { homes[$0].domains[level] == domain }
    }
    private func hasSpare(_ level: Int, beside homes: [Place]) -> Bool {
        usableDomains[level].contains { $0.isFree(of: homes) }
    }

    // MARK: Changes

    /// The disks that are new or in another domain, in ascending order.
    package func disks(movedSince old: FailureDomains) -> [DiskID] {
        let moved = places.values.filter { place in
            guard let before = old.places[place.disk] else { return true }
            return Self.levels.contains {
                names[Int(place.domains[$0])] != old.names[Int(before.domains[$0])]
            }
        }
        return moved.map(\.disk).sorted()
    }

    /// Whether a spread may have changed between `forced` and `avoidable`.
    package func hasOtherSpares(than old: FailureDomains) -> Bool { spares != old.spares }

    /// The usable domains of each level; nil if there are more than a set can occupy.
    private var spares: [Set<String>?] {
        usableDomains.map { spares in
            guard spares.count <= Limits.members else { return nil }
            return Set(spares.map { names[Int($0.domain)] + " " + Medium.text($0.medium) })
        }
    }
}
