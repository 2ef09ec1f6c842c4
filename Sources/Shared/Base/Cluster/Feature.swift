// The protocol version and the log format that introduced each feature (decision 0031).
//
// A process sends a feature's messages only to peers of at least its version. The masters apply its
// commands and rules only from its log format on. No peer speaks a protocol below 5, but stored
// logs of all formats replay.

package enum Feature: Sendable {
    // Protocol 3, log format 0.
    case basics
    // Protocol 4, log format 1.
    case settings, events
    // Protocol 5, log format 2.
    case clientKeys
    // Protocol 6, log format 3.
    case policy, volumes, diagnostics, linkProbes, pagedReports, parking, pageReads
    case sharedWriters, fileDelegations, orphanOwners, keyRenewal, restoreAudit
    // Protocol 7, log format 4.
    case archive, deletedOrigins, eventAuthors, relay, reachSurvey, faultHistory, pathProbes
    case mirrorClaims, retention, goalChecks, spaceReserve, cloneFlags, futureTimes, volumeKeys
    case sessionGrace, orphanHandover, repeatedRestores, metadataLimits, keyLists, sessionShares
    case leaderLease, keptPages, overlays, snapshotListings, footprints, checkpointRequests
    case concurrentConversions, successions, publications, keyOwners, fencedGrants
    // Protocol 8, log format 5.
    case hostFacts, logMarks, lostSets, orphanedChunks, keptIdentities, volumeNotes
    case correctedDates, absentDisks, contentVersions, keyUmasks, directoryConditions
    case directoryLocks, largeCheckpoints, coding, media, quotaRetries
    // Protocol 9, log format 6. All changes since release 0.3.0 share this case.
    case safeDefaults

    /// The log format that this release writes.
    package static let newestFormat: UInt16 = 6

    @inline(__always) package var format: UInt16 {
        switch self {
        case .basics: 0
        case .settings, .events: 1
        case .clientKeys: 2
        case .policy, .volumes, .diagnostics, .linkProbes, .pagedReports, .parking, .pageReads: 3
        case .sharedWriters, .fileDelegations, .orphanOwners, .keyRenewal, .restoreAudit: 3
        case .archive, .deletedOrigins, .eventAuthors, .relay, .reachSurvey, .faultHistory: 4
        case .pathProbes, .mirrorClaims, .retention, .goalChecks, .spaceReserve, .cloneFlags: 4
        case .futureTimes, .sessionGrace, .orphanHandover, .repeatedRestores, .metadataLimits,
            .keyLists,
            .sessionShares:
            4
        case .checkpointRequests, .volumeKeys: 4
        case .leaderLease, .keptPages, .overlays, .snapshotListings, .footprints: 4
        case .concurrentConversions, .successions, .publications, .keyOwners, .fencedGrants: 4
        case .hostFacts, .logMarks, .lostSets, .orphanedChunks, .keptIdentities, .volumeNotes: 5
        case .correctedDates, .absentDisks, .contentVersions, .keyUmasks, .directoryConditions: 5
        case .directoryLocks, .largeCheckpoints, .coding, .media, .quotaRetries: 5
        case .safeDefaults: 6
        }
    }

    @inline(__always) package var version: UInt16 { Self.version(ofFormat: format) }

    /// The name of a feature that raises the minimum protocol version of a cell.
    package var subject: String { self == .coding ? "erasure codes" : "volumes" }

    /// Each protocol version since 3 has come with one log format.
    @inline(__always) package static func version(ofFormat format: UInt16) -> UInt16 { format + 3 }
}
