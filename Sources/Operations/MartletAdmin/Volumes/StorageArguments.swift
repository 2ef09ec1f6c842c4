// Reads the options for codes and media, and checks them against a cell. The command line and the
// CSI driver share this.

package import Base
package import MartletKit
package import Wire

extension StorageOptions {
    package enum Name: CaseIterable {
        case code, coldAfter, media, coldMedia
    }

    /// Changes the options that are given. `label` names an option in error messages.
    package mutating func apply(_ given: (Name) -> String?, label: (Name) -> String)
        throws(MartletError)
    {
        for name in Name.allCases {
            guard let text = given(name) else { continue }
            func expected(_ values: String) -> MartletError {
                MartletError(.usage, "\(label(name)) '\(text)': expected \(values), or inherit")
            }
            func parsed<Value>(_ value: Value?, none: String, _ values: String) throws(MartletError)
                -> Value??
            {
                guard text != "inherit" else { return .none }
                guard value != nil || text == none else { throw expected(values + ", " + none) }
                return .some(value)
            }
            switch name {
            case .code:
                let codes = "DATA+PARITY such as 4+2 (2 to 12 data shards, 1 to 4 parity shards)"
                code = try parsed(ErasureCode(text), none: "none", codes)
            case .coldAfter:
                coldAfterSeconds =
                    text == "inherit" ? nil : try Amounts.seconds(text, of: label(name))
                guard isValid else { throw expected("at least \(Self.leastColdAfterSeconds)s") }
            case .media: media = try parsed(Medium(named: text), none: "any", "ssd, hdd")
            case .coldMedia: coldMedia = try parsed(Medium(named: text), none: "any", "ssd, hdd")
            }
        }
    }
}

extension StorageReport {
    package subscript(volume: VolumeID) -> VolumeStorage? { volumes.first { $0.volume == volume } }

    /// Refuses new options of a volume that do not fit the cell. The report must cover `outer`,
    /// which encloses the volume. Returns a choice if the options name a new code, or a new medium
    /// for its stripes.
    package func check(
        _ new: StorageOptions, replacing old: StorageOptions, in outer: VolumeID, goal: Redundancy,
        isNewGoal: Bool = false
    ) throws(MartletError) -> CodeChoice? {
        let inherited = self[outer]?.effective ?? StorageOptions()
        if let medium = new.inheriting(inherited).medium,
            isNewGoal || new.medium != nil && new.medium != old.medium
        {
            try check(medium, for: goal)
        }
        guard let groups = new.inheriting(inherited).groupClass,
            new.ownCode != nil && new.ownCode != old.ownCode
                || new.coldMedium != nil && groups != old.inheriting(inherited).groupClass
        else { return nil }
        return try CodeChoice(groups, in: self)
    }

    var hostNoun: String { countsServers ? "chunk server" : "host" }

    /// The number of disks of each host that has the medium. Nil stands for any medium.
    func diskCounts(on medium: Medium?) -> [Int] {
        hosts.map { $0.count { medium == nil || $0 == medium } }.filter { $0 > 0 }
    }

    /// The medium must separate the replicas as well as all disks would.
    private func check(_ medium: Medium, for goal: Redundancy) throws(MartletError) {
        let own = diskCounts(on: medium)
        let (found, disks) = (own.count, own.reduce(0, +))
        let needed = (
            hosts: goal.limited(to: hosts.count), disks: goal.limited(to: hosts.joined().count)
        )
        guard needed.hosts.isShort(found) || needed.disks.isShort(disks) else { return }
        throw MartletError(
            .refusedAsUnsafe,
            "the goal \(goal) needs \(counted(needed.disks.members, "\(medium) disk")) on "
                + "\(counted(needed.hosts.members, hostNoun)), but the cell has \(disks) "
                + "on \(found). "
                + (found == 0 ? "" : "The goal \(found) fits. ")
                + "martlet chunkserver list shows the media, and martlet chunkserver media "
                + "corrects them")
    }
}
