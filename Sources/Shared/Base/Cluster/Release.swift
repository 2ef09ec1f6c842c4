// The two releases that can share a cell, and the requests that only the current one has
// (decision 0031). A cell behaves as the previous release until `Rules.isUpgraded`.

package struct Release: Sendable {
    package static let previousName = "0.3.0"
    @inline(__always) package static var previous: Release { Release(version: 8, format: 5) }
    @inline(__always) package static var current: Release { Release(version: 9, format: 6) }

    /// The version of the protocol.
    package let version: UInt16
    /// The format of the masters' log.
    package let format: UInt16

    package var rules: Rules { Rules(format: format) }
}

extension Change {
    /// Whether a master of the previous release would not decode the change, or apply it wrongly.
    package var needsUpgrade: Bool {
        switch self {
        case .lock(let request, _): request.needsUpgrade
        case .unlock(let ranges): ranges.contains(where: \.needsUpgrade)
        case .succeed(.claim(let owners)): owners.contains(where: \.needsUpgrade)
        case .succeed(.replay(let changes)): changes.contains(where: \.range.needsUpgrade)
        case .journal(let entries): entries.contains(where: \.change.needsUpgrade)
        case .volume(let change): !Release.previous.rules.has(change.rule)
        case .operate(let operation): operation.needsUpgrade
        case .reallocate: true
        default: false
        }
    }
}

extension Operation {
    fileprivate var needsUpgrade: Bool {
        switch self {
        // Log format 5 stores this umask as the absence of one.
        case .allow(let key):
            key.owner?.umask == 0o022 || !Release.previous.rules.has(key.role.rule)
        case .doubtSet, .acceptFiles, .noteKeyCopy, .notify, .labelDisk: true
        case .together(let operations, _): operations.contains(where: \.needsUpgrade)
        default: false
        }
    }
}
