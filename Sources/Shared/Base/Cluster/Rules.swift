// The rules by which a command changes the metadata (decision 0031).
//
// A stored log must replay as it did when it was written, so a rule applies only from the log
// format that introduced it. No other code compares log formats.

/// A behaviour of the state machine that earlier log formats lack.
package enum Rule: Sendable {
    case events
    case clientKeys
    case policy, volumes, diagnostics, sharedWriters, fileDelegations, orphanOwners, keyRenewal
    case deletedOrigins, eventAuthors, mirrorClaims, retention, goalChecks, cloneFlags, futureTimes
    case volumeKeys, sessionGrace, orphanHandover, repeatedRestores, metadataLimits, keyLists
    case sessionShares, keptPages, overlays, footprints, concurrentConversions, successions
    case publications, keyOwners
    case logMarks, lostSets, orphanedChunks, keptIdentities, volumeNotes, correctedDates
    case contentVersions, directoryConditions, directoryLocks, largeCheckpoints, coding
    case quotaRetries
    /// All changes since release 0.3.0 share this case.
    case safeDefaults

    @inline(__always) fileprivate var format: UInt16 {
        switch self {
        case .events: 1
        case .clientKeys: 2
        case .policy, .volumes, .diagnostics, .sharedWriters, .fileDelegations, .orphanOwners,
            .keyRenewal:
            3
        case .deletedOrigins, .eventAuthors, .mirrorClaims, .retention, .goalChecks, .cloneFlags,
            .futureTimes, .volumeKeys, .sessionGrace, .orphanHandover, .repeatedRestores,
            .metadataLimits, .keyLists, .sessionShares, .keptPages, .overlays, .footprints,
            .concurrentConversions, .successions, .publications, .keyOwners:
            4
        case .logMarks, .lostSets, .orphanedChunks, .keptIdentities, .volumeNotes, .correctedDates,
            .contentVersions, .directoryConditions, .directoryLocks, .largeCheckpoints, .coding,
            .quotaRetries:
            5
        case .safeDefaults: 6
        }
    }
}

package struct Rules: Hashable, Sendable {
    /// Nil for a mount.
    private let format: UInt16?

    @inline(__always) package init(format: UInt16) { self.format = format }
    private init() { format = nil }

    /// The rules of a mount's delegated directories. They yield the result that the masters get
    /// from the mount's journal. The other rules do not affect the entries of a journal.
    package static var mount: Rules { Rules() }

    @inline(__always) package func has(_ rule: Rule) -> Bool {
        guard let format else { return rule == .futureTimes || rule == .correctedDates }
        return format >= rule.format
    }

    /// Whether these are the rules of the log format, or of a later one.
    @inline(__always) package func includes(format other: UInt16) -> Bool { format ?? 0 >= other }

    /// The upgrade switch: every server has run the current release, and its features are on.
    @inline(__always) package var isUpgraded: Bool { includes(format: Release.current.format) }
}
