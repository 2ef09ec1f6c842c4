// The media of disks, and the classes of sets and groups that a volume's options ask for (E17).

/// The kind of device behind a disk. Commands show the names of the cases.
package enum Medium: UInt8, CaseIterable, Coded {
    /// Any device that is not known to rotate.
    case ssd = 1
    /// A hard disk: seeks are expensive, and parallel reads gain nothing.
    case hdd

    package init?(named name: String) {
        guard let medium = Self.allCases.first(where: { "\($0)" == name }) else { return nil }
        self = medium
    }
    /// The value of `--media`.
    package static func text(_ medium: Medium?) -> String { medium.map { "\($0)" } ?? "any" }
}

/// What a replica set is for. A new chunk goes to a set of its volume's class (V12).
package struct SetClass: Hashable, Sendable {
    /// The fixed goal; 0 follows the cell.
    package var goal: UInt8
    /// Nil allows any disk.
    package var medium: Medium?

    package init(goal: UInt8, medium: Medium? = nil) { (self.goal, self.medium) = (goal, medium) }
    /// The class of the data outside volumes.
    package static let cell = SetClass(goal: 0)
}

/// What a group is for. A new stripe goes to a group of its volume's class.
package struct GroupClass: Hashable, Listed {
    package var code: ErasureCode
    /// The medium of every column; nil allows any disk.
    package var medium: Medium?

    package init(_ code: ErasureCode, on medium: Medium? = nil) {
        (self.code, self.medium) = (code, medium)
    }
    package static let fields = Fields(Self.init, Field(\.code), Field(\.medium))
}
