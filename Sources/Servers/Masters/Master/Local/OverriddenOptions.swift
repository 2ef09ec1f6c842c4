// Warns once about each option of this master that the cell policy overrides (decision 0037).

import Base
import MasterState
import Supervisor

/// A master option that supplies only the initial value of a cell setting.
package enum SeedOption: String, Hashable, Sendable {
    case goal
    case trashHours = "trash-hours"
    case repairDelay = "repair-delay"

    fileprivate func value(_ goal: Int, trash: Interval, delay: Interval) -> UInt32 {
        switch self {
        case .goal: UInt32(goal)
        case .trashHours: trash.wholeSeconds / 3_600
        case .repairDelay: delay.wholeSeconds
        }
    }
}

struct OverriddenOptions: Sendable {
    private var unreported: [(option: SeedOption, given: UInt32)]

    init(_ given: MasterConfiguration) {
        unreported = given.explicitOptions.map {
            ($0, $0.value(given.goal, trash: given.trashTime, delay: given.repairDelay))
        }
    }

    mutating func warn(_ context: inout MasterContext) {
        for (option, given) in unreported where context.metadata.policy.isSeeded {
            let actual = option.value(
                context.goal.members, trash: context.trashTime, delay: context.repairDelay)
            guard given != actual else { continue }
            unreported.removeAll { $0.option == option }
            let setting = "\(option.rawValue) \(given)"
            context.report(
                "warning: --\(setting) is ignored because the cell's setting is \(actual); "
                    + "change it with martlet settings \(setting)")
        }
    }
}
