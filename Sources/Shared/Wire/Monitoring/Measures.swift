// What a process tells of itself: numbers and distributions of times, for `martlet top` in frames
// and for Prometheus as text. METRICS.md says what to look at.
//
// Invariants:
//  1. Times are nanoseconds here and seconds in text, as Prometheus wants them.
//  2. Labels have few values: a server, a volume, a key, an operation, never a file or a client.

package import Base

package enum MeasureName: String, Hashable, Sendable, CaseIterable {
    // Every server
    case requests = "martlet_request_seconds"
    case diskSyncs = "martlet_disk_sync_seconds"
    case busyTime = "martlet_loop_busy_seconds_total"
    case received = "martlet_received_bytes_total"
    case sent = "martlet_sent_bytes_total"
    case connections = "martlet_connections"
    case badFrames = "martlet_bad_frames_total"
    case refused = "martlet_refused_connections_total"
    case unpermitted = "martlet_unpermitted_requests_total"
    case fileSystemUsed = "martlet_file_system_used_bytes"
    // Masters
    case leads = "martlet_master_leads"
    case chosenSlot = "martlet_log_chosen_slot"
    case appliedSlot = "martlet_log_applied_slot"
    case masterFree = "martlet_master_disk_free_bytes"
    case logBytes = "martlet_master_log_bytes_total"
    case checkpointBytes = "martlet_master_checkpoint_bytes_total"
    case socketBusyTime = "martlet_socket_thread_busy_seconds_total"
    case health = "martlet_health"
    // The one that leads
    case masterUp = "martlet_master_up"
    case serverUp = "martlet_chunkserver_up"
    case resting = "martlet_chunkserver_maintenance"
    case capacity = "martlet_chunkserver_capacity_bytes"
    case used = "martlet_chunkserver_used_bytes"
    case files = "martlet_files"
    case directories = "martlet_directories"
    case fileBytes = "martlet_file_bytes"
    case sessions = "martlet_clients"
    case rights = "martlet_client_directories"
    case locks = "martlet_locks"
    case sets = "martlet_replica_sets"
    case repairBytes = "martlet_repair_bytes"
    case copyRate = "martlet_copy_bytes_per_second"
    case codedBytes = "martlet_coded_bytes"
    case rebuildBytes = "martlet_rebuild_bytes"
    case mediumCapacity = "martlet_medium_capacity_bytes"
    case mediumUsed = "martlet_medium_used_bytes"
    case drops = "martlet_pending_drops"
    case archiveLag = "martlet_archive_lag_seconds"
    case volumeBytes = "martlet_volume_bytes"
    case volumeFiles = "martlet_volume_files"
    case quotaBytes = "martlet_volume_quota_bytes"
    case quotaFiles = "martlet_volume_quota_files"
    case deletedBytes = "martlet_volume_deleted_bytes"
    case snapshots = "martlet_volume_snapshots"
    case mirrorAge = "martlet_volume_mirror_age_seconds"
    case mirrorMaxAge = "martlet_volume_mirror_max_age_seconds"
    case metadataBytes = "martlet_volume_metadata_bytes"
    case metadataLimit = "martlet_volume_metadata_limit_bytes"
    case keyRequests = "martlet_key_requests_total"
    case historyRows = "martlet_history_rows"
    case frozenChunks = "martlet_frozen_chunks"
    // Chunk servers
    case stored = "martlet_disk_stored_bytes"
    case content = "martlet_disk_content_bytes"
    case diskCapacity = "martlet_disk_capacity_bytes"
    case diskUsed = "martlet_disk_used_bytes"
    case diskAllocated = "martlet_disk_allocated_bytes"
    case refusesData = "martlet_disk_refuses_data"
    case waiting = "martlet_waiting_requests"
    case copies = "martlet_disk_replica_sets"
    case appended = "martlet_log_appended_bytes_total"
    case moved = "martlet_cleaner_moved_bytes_total"
    case cleaned = "martlet_cleaner_segments_total"
    case scrubbed = "martlet_scrub_pass_verified_bytes"
    case passes = "martlet_scrub_passes_total"
    case found = "martlet_damaged_records_found_total"
    case repaired = "martlet_damaged_records_repaired_total"
    case damaged = "martlet_damaged_records"
    case disputed = "martlet_disputed_blocks"
    case diskKeyRequests = "martlet_disk_key_requests_total"
    case diskKeyBytes = "martlet_disk_key_bytes_total"
    // Mounts
    case calls = "martlet_mount_call_seconds"
    case unsent = "martlet_mount_unsent_changes"
    case lost = "martlet_mount_lost_changes_total"
    case restarts = "martlet_mount_restarts_total"
    // S3 gateways
    case s3Requests = "martlet_s3_request_seconds"
    case s3Responses = "martlet_s3_responses_total"
    case s3Received = "martlet_s3_received_bytes_total"
    case s3Sent = "martlet_s3_sent_bytes_total"
    case s3Connections = "martlet_s3_connections"
    case s3Sessions = "martlet_s3_sessions"
    case s3Expired = "martlet_s3_expired_objects_total"
    case s3Unlogged = "martlet_s3_unlogged_requests_total"
    // Of single clients: not for Prometheus, which would remember each for ever
    case clientRequests = "martlet_client_requests_total"
    case clientBytes = "martlet_client_bytes_total"
    // Every process
    case droppedLines = "martlet_log_dropped_lines_total"
    case processTime = "process_cpu_seconds_total"
    case memory = "process_resident_memory_bytes"
    case startTime = "process_start_time_seconds"

    var kind: PrometheusText.Kind {
        switch self {
        case .requests, .diskSyncs, .calls, .s3Requests: .histogram
        default: rawValue.hasSuffix("_total") ? .counter : .gauge
        }
    }
    /// For people.
    package var help: String {
        switch self {
        case .requests: "Time from a client's request to its first answer, by operation."
        case .diskSyncs: "Latency of disk syncs."
        case .busyTime: "Time in which the event loop ran or waited for a CPU."
        case .socketBusyTime: "Time in which a socket thread ran or waited for a CPU."
        case .received: "Bytes received on all connections."
        case .sent: "Bytes sent on all connections."
        case .connections: "Open inbound connections."
        case .badFrames: "Malformed frames; each one closed its connection."
        case .refused: "Connections that were refused or did not complete the handshake."
        case .unpermitted: "Requests that the client key did not permit."
        case .fileSystemUsed: "Bytes that all programs use on the file system of the disk."
        case .leads: "1 if this master is the leader."
        case .chosenSlot: "The last slot of the log that is known to be chosen."
        case .appliedSlot: "The last slot of the log that was applied."
        case .masterFree: "Bytes that are free for the log of this master."
        case .logBytes: "Bytes that this master has written to its log."
        case .checkpointBytes: "Bytes of the checkpoints that this master has completed."
        case .health:
            "Findings of `martlet health` by code: 0 none or muted, 1 warning, 2 critical."
        case .masterUp: "1 if the leader is in contact with the master."
        case .serverUp: "1 if the leader is in contact with the chunk server."
        case .resting: "1 if the chunk server is in maintenance."
        case .capacity: "Capacity of the chunk server in bytes."
        case .used: "Bytes that the chunk server has used."
        case .files: "Files, links and devices."
        case .directories: "Directories."
        case .fileBytes: "Sum of the sizes of all files."
        case .sessions: "Clients that have a session."
        case .rights: "Directories that are delegated to clients."
        case .locks: "File locks and append rights."
        case .sets: "Replica sets, by state."
        case .repairBytes: "Bytes to copy until every set is fully replicated."
        case .copyRate: "Total repair and rebalance throughput in bytes per second."
        case .codedBytes: "Bytes of files and snapshots that are stored in stripes."
        case .rebuildBytes: "Bytes of the shards that stripes lack."
        case .mediumCapacity: "Capacity of the running disks of a medium."
        case .mediumUsed: "Bytes that the running disks of a medium have used."
        case .drops: "Chunk deletions that are pending on chunk servers."
        case .archiveLag: "Age of the oldest metadata change that is not in the archive."
        case .volumeBytes: "Sum of the file sizes in the volume, including nested volumes."
        case .volumeFiles: "Inodes in the volume, including nested volumes."
        case .quotaBytes: "The volume's quota on bytes, if it has one."
        case .mirrorAge: "Age of the last snapshot that the mirror has received."
        case .mirrorMaxAge: "The age above which the mirror is stale, if it has a limit."
        case .quotaFiles: "The volume's quota on inodes, if it has one."
        case .deletedBytes: "Sum of the sizes of the deleted files that the volume keeps."
        case .snapshots: "Snapshots of the volume."
        case .metadataBytes: "Estimated memory of the volume's metadata on each master."
        case .metadataLimit: "The volume's limit on metadata, if it has one."
        case .keyRequests: "Metadata requests with a key."
        case .diskKeyRequests: "Reads and writes with one of the disk's busiest keys."
        case .diskKeyBytes: "Bytes read and written with one of the disk's busiest keys."
        case .historyRows: "Old versions of inodes, names and layouts that snapshots keep."
        case .frozenChunks: "Chunks that snapshots, clones or overlays refer to."
        case .stored: "Stored bytes of live data."
        case .content: "Bytes of live data before compression."
        case .diskCapacity: "Capacity of the disk in bytes."
        case .diskUsed: "Bytes that the disk has used."
        case .diskAllocated: "Bytes of the disk's segment files."
        case .refusesData: "1 if the disk has no room for new data."
        case .waiting: "Requests that wait for the disk or for other replicas."
        case .copies: "Replicas on this disk, by role."
        case .appended: "Bytes of new records in the disk's log."
        case .moved: "Bytes that the segment cleaner rewrote."
        case .cleaned: "Segments that the cleaner emptied."
        case .scrubbed: "Bytes that the current scrub pass has verified."
        case .passes: "Completed scrub passes."
        case .found: "Records that were found damaged."
        case .repaired: "Damaged records that were repaired."
        case .damaged: "Records that are damaged now."
        case .disputed: "Blocks whose replicas differ, with no way to choose the correct one."
        case .calls: "Time of calls to the mounted file system, by operation."
        case .restarts: "Times that a new process has taken over this mount, by cause."
        case .unsent: "Journalled metadata changes that the masters have not committed yet."
        case .lost: "Changes that were lost with a session."
        case .s3Requests: "Time from an S3 request to the end of its response, by operation."
        case .s3Responses: "S3 responses by HTTP status."
        case .s3Received: "Bytes of S3 request bodies."
        case .s3Sent: "Bytes of S3 response bodies."
        case .s3Connections: "Open connections of S3 clients."
        case .s3Sessions: "Access keys that have a session."
        case .s3Expired: "Objects that lifecycle rules have removed."
        case .s3Unlogged: "Requests that are missing from the access log."
        case .clientRequests: "Requests of a client."
        case .clientBytes: "Bytes that a client wrote or read."
        case .droppedLines: "Log lines that were dropped, because the log was blocked or full."
        case .processTime: "CPU time of the process."
        case .memory: "Memory of the process."
        case .startTime: "Start time of the process in seconds since 1970."
        }
    }
}

/// The metrics that a reader needs.
package enum MeasureScope: Hashable, Sendable {
    /// Omits the leader's rows for each chunk server, volume and key, which may exceed a frame.
    case load
    /// Has numbers in place of the paths of volumes and the names of keys.
    case anonymous
    case all
}

/// A name and a value that tell measures of one kind apart.
package struct MeasureLabel: Hashable, Listed {
    package var name: String
    package var value: String

    package init(_ name: String, _ value: String) {
        self.name = name
        self.value = value
    }
    /// The number of a client key as `martlet key list --json` prints it; 0 for the cell key.
    package init(keyID: UInt64) { self.init("key_id", String(keyID, radix: 16)) }
    /// The number of a volume as `martlet volume list --json` prints it.
    package init(volume: VolumeID) { self.init("volume", "\(volume.rawValue)") }
    /// Different volumes get different values, even if their paths are very long or not UTF-8.
    package init(volume: VolumeID, path: [UInt8]) {
        let text = String(path: path)
        self.init(
            "volume", text.utf8.count < 3_072 ? text : "\(volume):" + String(path: path.suffix(512))
        )
    }
    package static let fields = Fields(
        "label", { Self($0, $1) }, Field("name", \.name, .text(atMost: 100)),
        Field("value", \.value, .text(atMost: 4_096)))
}

/// One number or distribution.
package struct Measure: Hashable, Listed {
    /// A `MeasureName`, or one of another release.
    package var name: String
    package var labels: [MeasureLabel]
    /// One number; of a distribution as many as `Distribution.numbers`.
    package var values: [UInt64]

    package init(_ name: MeasureName, _ value: UInt64, _ labels: MeasureLabel...) {
        self.init(name: name.rawValue, labels: labels, values: [value])
    }
    package init(_ name: MeasureName, time: Interval, _ labels: MeasureLabel...) {
        self.init(name: name.rawValue, labels: labels, values: [UInt64(clamping: time.nanoseconds)])
    }
    /// The value of a label; empty: it has none.
    package func label(_ name: String) -> String { labels.first { $0.name == name }?.value ?? "" }
    package init(_ name: MeasureName, _ times: Distribution, _ labels: MeasureLabel...) {
        self.init(name: name.rawValue, labels: labels, values: times.numbers)
    }
    private init(name: String, labels: [MeasureLabel], values: [UInt64]) {
        self.name = name
        self.labels = labels
        self.values = values
    }
    package static let fields = Fields(
        "measure", Self.init(name:labels:values:), Field("name", \.name, .text(atMost: 100)),
        Field("labels", \.labels, .list(.row, atMost: 16)),
        Field("values", \.values, .list(.integer, atMost: 64)))
}

/// How long things took: how many were below each of some bounds, which double.
package struct Distribution: Hashable, Sendable {
    /// The first bound: 64 µs. The last one is 8.4 s.
    private static let first = 16
    private static let bounds = 18
    /// How many were in each range, the last one without an end, and nanoseconds of all.
    package private(set) var numbers = [UInt64](repeating: 0, count: bounds + 2)

    package init() {}
    /// As `numbers` has it; nil for another release's.
    package init?(_ numbers: [UInt64]) {
        guard numbers.count == self.numbers.count else { return nil }
        self.numbers = numbers
    }
    package var count: UInt64 { numbers.dropLast().reduce(0, &+) }

    package mutating func add(_ time: Interval) {
        let nanoseconds = UInt64(max(0, time.nanoseconds))
        let width = UInt64.bitWidth - (nanoseconds >> Self.first).leadingZeroBitCount
        numbers[min(width, Self.bounds)] &+= 1
        numbers[Self.bounds + 1] &+= nanoseconds
    }
    /// Without what an earlier one of the same process has; of another process all.
    package func since(_ earlier: Distribution) -> Distribution {
        var rest = self
        for index in numbers.indices {
            guard numbers[index] >= earlier.numbers[index] else { return self }
            rest.numbers[index] -= earlier.numbers[index]
        }
        return rest
    }
    package mutating func add(_ other: Distribution) {
        for index in numbers.indices { numbers[index] &+= other.numbers[index] }
    }
    /// At most so long took so many of 100; nil: there were none.
    package func time(ofPercent percent: UInt64) -> Interval? {
        let all = count
        guard all > 0 else { return nil }
        var below: UInt64 = 0
        for index in 0...Self.bounds {
            below += numbers[index]
            if below * 100 >= all * percent { return Self.bound(min(index, Self.bounds - 1)) }
        }
        return nil
    }
    fileprivate static func bound(_ index: Int) -> Interval {
        Interval(nanoseconds: 1 << Int64(first + index))
    }
    fileprivate static var allBounds: [Interval] { (0..<bounds).map(bound) }
}

/// The measures of a process, in a frame. Any server answers, whoever asks.
package struct Measures: Message, Listed {
    package static let kind = FrameKind.measures
    /// None in a question.
    package var list: [Measure]

    package init(_ list: [Measure] = []) { self.list = list }
    package static let fields = Fields(
        "measures", { Self($0) }, Field("measures", \.list, .list(.row, atMost: 65_536)))
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        try self.init(from: &reader)
    }

    /// For Prometheus, in its text format 0.0.4.
    package var text: String {
        var order: [String] = []
        var groups: [String: [Measure]] = [:]
        for measure in list {
            if groups[measure.name] == nil { order.append(measure.name) }
            groups[measure.name, default: []].append(measure)
        }
        var output = PrometheusText()
        for name in order {
            guard let known = MeasureName(rawValue: name), known != .clientRequests,
                known != .clientBytes
            else { continue }
            output.begin(name, known.kind, help: known.help)
            for measure in groups[name] ?? [] { measure.write(known, to: &output) }
        }
        return output.text
    }
}

extension Measure {
    fileprivate func write(_ known: MeasureName, to output: inout PrometheusText) {
        guard known.kind == .histogram else {
            let value = values.first ?? 0
            let isTime = name.contains("_seconds")
            return output.sample(name, labels, isTime ? Self.seconds(value) : "\(value)")
        }
        guard let times = Distribution(values) else { return }
        var below: UInt64 = 0
        let buckets = zip(Distribution.allBounds, values).map { bound, count in
            below += count
            return (Self.seconds(UInt64(bound.nanoseconds)), below)
        }
        output.histogram(
            name, labels, buckets: buckets, sum: Self.seconds(values[values.count - 1]),
            count: times.count)
    }

    /// All digits, without zeros at the end.
    private static func seconds(_ nanoseconds: UInt64) -> String {
        let (whole, rest) = nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
        guard rest > 0 else { return "\(whole)" }
        let digits = "\(rest + 1_000_000_000)".dropFirst()
        return "\(whole)."
            + digits.prefix(digits.count - digits.reversed().prefix { $0 == "0" }.count)
    }

}
