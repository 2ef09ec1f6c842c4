// Orders and joins the disk reads of a store (decision 0046).
//
// Few reads are in flight. The others wait, sorted by position, and are served in ascending sweeps.
// Neighbours become one disk read, whichever requests they belong to. A *run* is what the disk
// reads without a seek.
//
// Invariants:
//  1. Every sweep ends. It serves the reads that waited when it began, and later ones only where
//     they continue a run that is below its limit, or start one of `lateRuns` more runs.
//  2. A sweep defers the rest of a run that has reached its limit, but no read waits for more than
//     `deferrals` whole sweeps.
//  3. The parts of a joined read that fails are read again separately, so a bad sector fails only
//     the requests that need it.
//  4. A tenant with far fewer waiting reads than the others does not wait for the sweep (S16).
//     Such a *detour* is at most every second read, and does not move the sweep.

import Base

struct ReadScheduler: Sendable {
    /// The records of one job that lie close together.
    struct Part: Sendable {
        var job: UInt64
        var segment: UInt32
        var range: Range<Int>
        /// Empty for a `PageRead`, which verifies its own parts.
        var items: [ReadItem]
    }
    /// One disk read.
    struct Read: Sendable {
        var segment: UInt32
        var range: Range<Int>
        var parts: [Part]
    }
    private struct Waiting: Sendable {
        var part: Part
        var tenant: Tenant?
        /// The sweep during which it arrived.
        var sweep: Int
        var mayJoin: Bool
    }

    private static let deferrals = 4
    private static let lateRuns = 4
    /// Bytes after which a run yields. A hard disk transfers them in the time of four seeks.
    private static let runLimit = 8 << 20

    var kind: Medium
    /// Reads in flight.
    private var depth: Int { kind == .hdd ? 2 : 32 }
    /// A read takes no more parts once it has this many bytes.
    private var joinLimit: Int { kind == .hdd ? 4 << 20 : Limits.diskWrite / 2 }
    /// Bytes between two parts that are read rather than skipped.
    private var gap: Int { kind == .hdd ? 128 << 10 : ReadTable.gap }
    /// Ascending by segment and offset.
    private var waiting: [Waiting] = []
    private var inFlight: [DiskOperation: Read] = [:]
    private var sweep = 0
    /// The segment of the last read, where its last part starts, and where it ends.
    private var head = (segment: UInt32.max, start: 0, end: 0)
    /// Bytes of the current run.
    private var run = 0
    /// Runs of this sweep whose first read arrived during it.
    private var late = 0
    /// The number of waiting parts of each tenant.
    private var shares = TenantShares()
    /// The parts whose tenants were quiet when they arrived, oldest first.
    private var detours: [(job: UInt64, position: (UInt32, Int))] = []
    private var mayDetour = true

    init(_ kind: Medium) { self.kind = kind }

    var isIdle: Bool { inFlight.isEmpty }
    func owns(_ operation: DiskOperation) -> Bool { inFlight[operation] != nil }

    mutating func add(_ part: Part, of tenant: Tenant?, mayJoin: Bool = true) {
        let position = (part.segment, part.range.lowerBound)
        let index = waiting.indices.sortedIndex(notBelow: { self.position(of: $0) <= position })
        waiting.insert(
            Waiting(part: part, tenant: tenant, sweep: sweep, mayJoin: mayJoin), at: index)
        guard let tenant else { return }
        shares.add(1, to: tenant)
        if isQuiet(tenant) { detours.append((part.job, position)) }
    }

    /// Returns the next read to issue, if the disk has room for one.
    mutating func next(numberedBy log: inout SegmentLog) -> DiskEffect? {
        guard inFlight.count < depth, !waiting.isEmpty else { return nil }
        let detour = mayDetour ? chooseDetour() : nil
        mayDetour = detour == nil
        let read = take(from: detour ?? choose(), isDetour: detour != nil)
        let operation = log.newOperation()
        inFlight[operation] = read
        return .read(
            operation, .segment(read.segment), offset: read.range.lowerBound,
            length: read.range.count)
    }

    /// Returns the read that ended, or nil if its parts will be read again (invariant 3).
    mutating func completed(_ operation: DiskOperation, _ result: DiskResult) -> Read? {
        guard let read = inFlight.removeValue(forKey: operation) else { return nil }
        guard case .failed = result, read.parts.count > 1 else { return read }
        for part in read.parts { add(part, of: nil, mayJoin: false) }
        return nil
    }

    private func position(of index: Int) -> (UInt32, Int) {
        (waiting[index].part.segment, waiting[index].part.range.lowerBound)
    }

    /// Whether a tenant has at most a quarter of the mean number of waiting parts. Tenants with
    /// similar loads cause no detours, which would cost a hard disk additional seeks.
    private func isQuiet(_ tenant: Tenant) -> Bool {
        4 * shares[tenant] * shares.holders <= shares.total
    }

    /// Returns the index of the oldest waiting part whose tenant is still quiet.
    private mutating func chooseDetour() -> Int? {
        while !detours.isEmpty {
            let (job, wanted) = detours.removeFirst()
            var index = waiting.indices.sortedIndex(notBelow: { position(of: $0) < wanted })
            while index < waiting.count, position(of: index) == wanted {
                if waiting[index].part.job == job, let tenant = waiting[index].tenant,
                    isQuiet(tenant)
                {
                    return index
                }
                index += 1
            }
        }
        return nil
    }

    /// Returns the index of the sweep's next part.
    private mutating func choose() -> Int {
        let cursor = (head.segment, head.start)
        let first = waiting.indices.sortedIndex(notBelow: { position(of: $0) < cursor })
        var reach = head.end
        for index in first..<waiting.count {
            let (segment, offset) = position(of: index)
            let age = sweep - waiting[index].sweep
            if segment == head.segment, offset <= reach + gap {
                if run < Self.runLimit || age >= Self.deferrals { return index }
                reach = max(reach, waiting[index].part.range.upperBound)
            } else if age > 0 || late < Self.lateRuns {
                if age == 0 { late += 1 }
                run = 0
                return index
            }
        }
        sweep += 1
        (run, late) = (0, 0)
        return 0
    }

    /// Removes a part and the neighbours that join it.
    private mutating func take(from first: Int, isDetour: Bool) -> Read {
        let part = waiting[first].part
        var read = Read(segment: part.segment, range: part.range, parts: [part])
        // Overlapping parts share their bytes, but each is verified in the turn of the completion.
        var verified = part.range.count
        for other in waiting[(first + 1)...] {
            guard waiting[first].mayJoin, other.mayJoin, other.part.segment == read.segment,
                other.part.range.lowerBound <= read.range.upperBound + gap,
                read.range.count < joinLimit, verified < 4 * joinLimit,
                !isDetour || other.tenant == waiting[first].tenant
            else { break }
            let end = max(read.range.upperBound, other.part.range.upperBound)
            read.range = read.range.lowerBound..<end
            read.parts.append(other.part)
            verified += other.part.range.count
        }
        let last = first + read.parts.count - 1
        if !isDetour {
            head = (read.segment, position(of: last).1, read.range.upperBound)
            run += read.range.count
        }
        for index in first...last {
            if let tenant = waiting[index].tenant { shares.add(-1, to: tenant) }
        }
        waiting.removeSubrange(first...last)
        return read
    }
}
