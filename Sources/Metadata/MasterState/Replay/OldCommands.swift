// What commands of earlier log formats imply.

import Base
package import FileTree

extension MasterState {
    /// The scope of `maintainVolumes`, which names none.
    package var allVolumes: ExpiryScope {
        ExpiryScope(volumes: tree.volumeIDs(after: .none, limit: .max), isShortOfMemory: false)
    }

    /// The context in which the masters complete the changes of a lost session. Logs before format
    /// 6 did so under the rules of format 0, which keep no content versions.
    var recoveryContext: ChangeContext {
        rules.has(.safeDefaults) ? context : ChangeContext(time: date, rules: Rules(format: 0))
    }
}
