// Random values of everything that messages are made of.

import Base
import Wire

/// Random values of everything that messages are made of.
struct Samples {
    var random: SeededRandom

    init(seed: UInt64) { random = SeededRandom(seed: seed) }

    mutating func number<Value: FixedWidthInteger & UnsignedInteger>() -> Value {
        // Small values, and those with all bits in use.
        random.chance(1, of: 3) ? Value(random.below(4)) : .random(in: 0 ... .max, using: &random)
    }
    mutating func name<Name: Identifier>() -> Name { Name(rawValue: number()) }
    mutating func flag() -> Bool { random.chance(1, of: 2) }
    mutating func bytes(_ bound: Int = 40) -> [UInt8] {
        (0..<random.below(bound + 1)).map { _ in number() }
    }
    mutating func text() -> String {
        String((0..<random.below(12)).map { _ in random.chance(1, of: 5) ? "ü" : "x" })
    }
    mutating func list<Item>(_ bound: Int = 4, _ each: (inout Samples) -> Item) -> [Item] {
        (0..<random.below(bound + 1)).map { _ in each(&self) }
    }
    mutating func time() -> Timestamp {
        Timestamp(nanoseconds: .random(in: .min ... .max, using: &random))
    }
    mutating func chunk() -> ChunkID {
        ChunkID(inode: name(), index: number(), version: number())
    }
    mutating func digest() -> Digest { Digest(sha256: bytes()) }
    mutating func nonce() -> [UInt8] { (0..<32).map { _ in number() } }
    mutating func cell() -> CellID { CellID(high: number(), low: number()) }
    mutating func address() -> PeerAddress {
        PeerAddress(network: text(), socket: text(), machine: text())
    }

    /// A value with random fields.
    mutating func listed<Value: Listed>(_ type: Value.Type) -> Value {
        var writer = ByteWriter()
        write(Value.fields.shape, into: &writer)
        var reader = ByteReader(writer.bytes)
        guard let value = try? Value(from: &reader), reader.remaining == 0 else {
            preconditionFailure("\(type) does not read its own shape")
        }
        return value
    }
    /// Random bytes of a shape.
    private mutating func write(_ shape: Shape, into writer: inout ByteWriter) {
        switch shape {
        case .integer(let bits):
            let value: UInt64 = number()
            for byte in 0..<bits / 8 {
                writer.write(UInt8(truncatingIfNeeded: value >> (byte * 8)))
            }
        case .flag: writer.write(flag())
        case .code(let codes): writer.write(codes[random.below(codes.count)])
        case .text: writer.write(text())
        case .list(let item, let bound):
            let count = random.below(min(bound, 4) + 1)
            writer.write(UInt32(count))
            for _ in 0..<count { write(item, into: &writer) }
        case .optional(let value):
            let isThere = flag()
            writer.write(isThere)
            if isThere { write(value, into: &writer) }
        case .row(_, let parts): for part in parts { write(part.shape, into: &writer) }
        case .other(let name): part(name).encode(into: &writer)
        }
    }
    private mutating func part(_ name: String) -> any Coded {
        switch name {
        case "address": address()
        case "chunk probe": probe()
        case "chunk facts": chunkFacts()
        case "lost range": lostRange()
        case "configuration": configuration()
        case "cleaning": cleaning()
        case "cut order":
            CutOrder(set: self.name(), chunk: chunk(), truncation: number(), from: number())
        case "drop order":
            DropOrder(order: number(), set: self.name(), chunks: list { $0.chunk() })
        case "location": location()
        case "masters": membership()
        case "place": DamagedPlace(chunk: chunk(), block: number())
        case "reason to hold": HoldReason.notReported(self.name())
        case "reason to wait": WaitReason.busy(self.name())
        case "rebalance": rebalance()
        case "scrub progress": progress()
        case "scrub order": ScrubOrder(run: number(), isPaused: flag())
        case "set report": setReport()
        case "set view": view()
        case "time": time()
        default: preconditionFailure("no sample of \(name)")
        }
    }

    private mutating func setReport() -> SetReport {
        var report = SetReport(
            set: name(), disk: name(), epoch: name(),
            members: list { $0.name() }, prepared: name(), hasRot: flag(),
            isServing: flag(), stored: number(), chunks: number(),
            learner: flag() ? listed(LearnerProgress.self) : nil, silent: list { $0.name() },
            slow: list { $0.listed(SlowMember.self) }, lacksRecords: flag())
        report.hasLostBlocks = flag()
        return report
    }

    mutating func location() -> DiskLocation {
        DiskLocation(disk: name(), server: name(), address: address(), isUp: flag())
    }

    mutating func membership() -> Membership {
        var membership = Membership(
            founders: (1...3).map { id in
                MasterMember(
                    id: MasterID(rawValue: id), address: address(),
                    disk: DiskID(rawValue: UInt64(random.below(2))))
            })
        let place = PeerAddress(network: "new:1", socket: "", machine: "")
        let added = try? membership.adding(
            MasterID(rawValue: 9), at: place, replacing: flag() ? MasterID(rawValue: 2) : nil)
        if flag(), let added { membership = added }
        return flag() ? membership.renewed() : membership
    }
    mutating func attributes() -> Attributes {
        Attributes(
            inode: name(), kind: FileKind.allCases[random.below(FileKind.allCases.count)],
            mode: number(), links: number(), user: number(), group: number(), device: number(),
            size: number(), accessed: time(), modified: time(), changed: time(),
            born: flag() ? time() : .zero, flags: InodeFlags(rawValue: number() & 0x7F))
    }
    mutating func changes() -> AttributeChanges {
        var changes = AttributeChanges()
        if flag() { changes.mode = number() }
        if flag() { changes.flags = InodeFlags(rawValue: number()) }
        if flag() { changes.user = number() }
        if flag() { changes.group = number() }
        if flag() { changes.accessed = flag() ? .now : .at(time()) }
        if flag() { changes.modified = flag() ? .now : .at(time()) }
        return changes
    }
    mutating func entry() -> DirectoryEntry {
        DirectoryEntry(
            cookie: number(), name: bytes(255), inode: name(), kind: .file,
            attributes: flag() ? attributes() : nil)
    }
    mutating func configuration() -> SetConfiguration {
        var members = list(Limits.members - 1) { $0.name() as DiskID }
        members.append(name())
        return SetConfiguration(
            set: name(), epoch: name(), primary: members[random.below(members.count)],
            members: members)
    }
    mutating func view() -> SetView {
        var view = SetView(configuration: configuration(), locations: list { $0.location() })
        view.isDoubted = flag()
        return view
    }
    mutating func cuts() -> [Cut] {
        list(Limits.cuts) { Cut(truncation: $0.number(), size: $0.number()) }
    }
    mutating func content() -> DirectoryContent {
        let names = list { samples in
            KnownName(
                entry: samples.entry(), layout: samples.flag() ? samples.layout() : nil,
                target: samples.bytes(), extended: samples.extended())
        }
        return DirectoryContent(
            names: names, atEnd: flag(), nextCookie: number(), extended: extended())
    }
    mutating func extended() -> [ExtendedAttribute] {
        list { ExtendedAttribute(name: $0.bytes(), value: $0.bytes()) }
    }
    mutating func layout() -> Layout {
        Layout(
            inode: name(), truncation: number(), cuts: cuts(),
            chunks: list { LayoutChunk(chunk: $0.chunk(), set: $0.name()) },
            sets: list { $0.view() })
    }
    mutating func extent() -> Extent {
        let start = random.below(Limits.block)
        let length = 1 + random.below(min(Limits.block - start, 9_000))
        let isRaw = flag()
        let payload = (0..<(isRaw ? length : 1 + random.below(200))).map { _ in number() as UInt8 }
        return Extent(
            chunk: chunk(), block: UInt16(random.below(Limits.blocksPerChunk)),
            start: UInt32(start), length: UInt32(length), codec: isRaw ? .raw : .lz4,
            stored: Checksum(of: payload),
            pages: (0..<Extent.pageCount(start: UInt32(start), length: UInt32(length))).map { _ in
                number()
            }, fileEnd: number(), modified: time(), payload: payload[...])
    }
    mutating func permit() -> Permit {
        let secret = PermitSecret(number: number(), bytes: nonce(), time: .zero)
        return Permit(
            Rights(mode: number()), on: chunk(), truncation: number(),
            for: Permit.Holder(key: number(), session: name(), set: name()), until: time(),
            by: secret)
    }
    mutating func context() -> ChunkContext {
        var context = ChunkContext(
            set: name(), epoch: name(), session: name(), truncation: number(), cuts: cuts())
        context.permits = list { $0.permit() }
        context.fenceVersion = number()
        return context
    }
    mutating func progress() -> ScrubProgress {
        var progress = ScrubProgress()
        progress.order = ScrubOrder(run: number(), isPaused: flag())
        progress.isUrgent = flag()
        progress.isRunning = flag()
        progress.began = time()
        progress.cursor = number()
        progress.through = number()
        progress.verified = number()
        progress.passes = number()
        progress.since = time()
        progress.found = number()
        progress.met = number()
        progress.repaired = number()
        progress.differed = number()
        progress.disputes = number()
        progress.disputed = number()
        progress.isComparing = flag()
        progress.compared = name()
        return progress
    }
    mutating func cleaning() -> CleaningReport {
        var report = CleaningReport()
        report.appended = number()
        report.moved = number()
        report.segments = number()
        report.folded = number()
        return report
    }
    mutating func rebalance() -> Rebalance {
        Rebalance(
            id: number(), bytesPerSecond: number(),
            moves: list {
                ReplicaMove(
                    set: $0.name(), epoch: $0.name(), from: $0.name(), to: $0.name(),
                    bytes: $0.number())
            })
    }
}

// Metadata messages: every case of every kind.
extension Samples {
    mutating func queries() -> [MetadataQuery] {
        let reads: [Read] = [
            .lookup(parent: name(), name: bytes()), .attributes(name()), .readLink(name()),
            .readDirectory(name(), after: number(), limit: number(), withAttributes: flag()),
            .extendedAttribute(name(), name: bytes()), .extendedAttributes(name()),
            .layout(name(), first: number(), count: number()),
            .look(
                list {
                    FileEnd(
                        inode: $0.name(), end: $0.number() >> 1, truncation: $0.number(),
                        modified: $0.time(), isSparse: $0.flag())
                }),
            .sets(list { $0.name() }), .statistics, .masters, .obstacle(to: lock()),
            .content(name(), after: number()), .keys, .format,
            .checksums(name(), after: number()), .entries(name(), from: bytes()),
            .locks(in: .root),
        ]
        let calls: [SessionCall] = [
            .open(name()), .close(name()), .opened(list { $0.name() }, isAll: flag()),
            .wanted(Backlog(unsent: number(), lost: number()), leader: number()),
            .unshare(list { $0.name() }, through: number()), .permits(list { $0.chunk() }),
            .report(listed(ClientReport.self)), .openForWriting(name()),
            .writing(list { $0.name() }), .flushed(list { $0.name() }),
            .lease(
                LeaseRequest(
                    directory: name(), name: bytes(), number: number(), leader: number(),
                    names: number(), isWalk: flag())),
            .downgrade(
                list { KernelLease(directory: $0.name(), remaining: .seconds(1)) }, leader: number()
            ),
            .withdraw(name()), .abandoned(since: number()), .registered(leader: 7),
            .awaitLock(lock(), atMost: Interval(nanoseconds: Int64(random.below(9)))),
            describeQuery(),
        ]
        let orders: [AdminQuery] = [
            .order(.add(name(), address(), replacing: flag() ? name() : nil)),
            .order(.remove(name())), .order(.transfer(flag() ? name() : nil)),
            .checkpoint(since: name()), .part(mark(), name(), offset: number()),
            .clients(after: name()), .facts, .events(after: number()), .cell(.diagnostics),
            .cell(.clients(after: name())), .cell(.grayFaults),
            .cell(.space), .cell(.hosts), .cell(.master), .cell(.losses(after: number())),
            .cell(.summary), .cell(.faults(after: name())),
            .cell(.sets(.named(list { $0.name() }), after: name())),
            .cell(.sets(.disk(name()), after: name())), .cell(.sets(.irregular, after: name())),
            .cell(.status(after: flag() ? name() : nil)),
        ]
        return accountQueries() + deletedQueries() + reads.map(MetadataQuery.read)
            + calls.map(MetadataQuery.session)
            + orders.map(MetadataQuery.admin)
    }
    mutating func lock() -> FileLock {
        FileLock(
            inode: name(), flavour: LockFlavour.allCases[random.below(4)], owner: number(),
            first: number(), last: number(), isExclusive: flag(), process: number())
    }
    mutating func metadataChanges() -> [Change] {
        accountChanges() + deletedChanges() + publicationChanges() + codingChanges() + [
            .create(
                Creation(
                    parent: name(), name: bytes(), kind: .symlink, mode: number(), umask: number(),
                    user: number(), group: number(), device: number(), target: bytes(),
                    set: flag() ? name() : nil, isOpen: flag())),
            .link(name(), parent: name(), name: bytes()),
            .unlink(parent: name(), name: bytes(), holders: list { $0.name() }),
            .removeDirectory(parent: name(), name: bytes()),
            .rename(
                parent: name(), name: bytes(), newParent: name(), newName: bytes(),
                flags: .whiteout, holders: list { $0.name() },
                whiteout: Whiteout(user: number(), group: number(), inode: name())),
            .access(list { Access(inode: $0.name(), time: $0.time()) }),
            .setAttributes(name(), changes()), .truncate(name(), size: number()),
            .extend(
                list {
                    FileEnd(
                        inode: $0.name(), end: $0.number() >> 1, truncation: $0.number(),
                        modified: $0.time(), isSparse: $0.flag())
                }, numbers: list { SetNumber(set: $0.name(), number: $0.name()) }),
            .allocate(name(), first: number(), sets: list { $0.name() }),
            .reallocate(LayoutChunk(chunk: chunk(), set: name()), to: SetID(rawValue: number())),
            .setExtendedAttribute(
                name(), name: bytes(), value: bytes(), flags: ExtendedFlags(rawValue: number())),
            .removeExtendedAttribute(name(), name: bytes()),
            .openSession(nonce: number(), label: text()), .renewSession,
            .releaseOrphans(list { $0.name() }), .closeSession,
            .lock(lock(), waits: flag()), .unlock(list { $0.lock() }), .reserve(number()),
            .delegate(list { $0.name() }, names: number()),
            .succeed(.supersede(name(), nonce: number(), isSettled: flag())),
            .succeed(.claim(list { $0.lock() })), .succeed(.finish),
            .succeed(.replay(list { LockChange($0.lock(), isHeld: $0.flag()) })),
            .operate(.evict(name())), .operate(.useJournals(flag())),
            .operate(.configure(listed(CellSettings.self))),
            .operate(.rest(name(), seconds: number())), .operate(.mute(text(), seconds: number())),
            .journal(
                list {
                    JournalEntry(time: $0.time(), change: .truncate($0.name(), size: $0.number()))
                }),
        ]
    }
    mutating func outcomes() -> [Outcome] {
        let errors = FileError.allCases
        return [
            .failed(errors[random.below(errors.count)]), .retry, .sessionDead, .forgotten,
            .conflict, .done, .entry(attributes()), .created(attributes(), layout()),
            .opened(attributes(), layout()), .layout(layout()),
            .extended(
                list { samples in
                    switch samples.random.below(3) {
                    case 0: .done(samples.attributes())
                    case 1: .outdated(samples.attributes(), samples.layout())
                    default: .failed(errors[samples.random.below(errors.count)])
                    }
                }), .session(name(), time: time()), .orphans(list { $0.name() }, time: time()),
            .refused(Refusal(.changeOpen, number())), .held(name(), lock()),
            .delegated(list { $0.name() }),
            .reserved(
                Reservation(
                    inodes: list { $0.name() }, truncation: number(), sets: list { $0.view() })),
        ]
    }
    mutating func grantReplies() -> [MetadataReply] {
        var notes = ReplyNotes()
        notes.parent = flag() ? attributes() : nil
        (notes.isDelegated, notes.lacksCapability, notes.isQueued) = (flag(), flag(), flag())
        return [
            .granted(
                list { DirectoryGrant(attributes: $0.attributes(), content: $0.content()) },
                sets: list { $0.view() }),
            .annotated(.done, notes), .format(number()),
            .abandoned(
                AbandonedFiles(
                    fenceVersion: number(), inodes: list { $0.name() }, isComplete: flag())),
            .checksums(
                NameChecksums(checksums: list { $0.number() }, next: flag() ? number() : nil)),
            .locks([.end(of: .root)]),
        ]
    }
    mutating func replies() -> [MetadataReply] {
        outcomes().map(MetadataReply.outcome) + version6Replies() + grantReplies()
            + accountReplies() + deletedReplies() + publicationReplies() + codingReplies() + [
                .notLeader(flag() ? name() : nil, membership()), .bytes(bytes()),
                .names(list { $0.bytes() }), .directory(list { $0.entry() }, atEnd: flag()),
                .sets(list { $0.view() }),
                .statistics(CellStatistics(capacity: number(), free: number(), files: number())),
                .map(listed(SetMap.self)),
                .operations(listed(CellOperations.self)),
                .masters(
                    MastersView(
                        id: name(), membership: membership(), leader: flag() ? name() : nil,
                        end: name())),
                .checkpoint(mark()), .part(length: number(), bytes()), .content(content()),
                .wanted(list { $0.name() }, shared: list { $0.name() }, leader: number()),
                .clients(
                    list {
                        ClientView(
                            session: $0.name(), label: $0.text(), silence: $0.number(),
                            locks: $0.number(), directories: $0.number(),
                            backlog: Backlog(unsent: $0.number(), lost: $0.number()))
                    }), .facts(listed(CellFacts.self)), .events(list { $0.listed(CellEvent.self) }),
                .keys(list { $0.listed(ClientKey.self) }), .permits(list { $0.permit() }),
                .permitted(list { $0.permit() }, .outcome(.done)),
            ]
    }
    private mutating func votingView() -> MastersView {
        var view = MastersView(id: name(), membership: .none, leader: name(), end: name())
        view.supplement = listed(MasterVote.self)
        return view
    }
    private mutating func version6Replies() -> [MetadataReply] {
        [
            .cell(.losses(listed(LossPage.self))),
            .cell(.summary(listed(SetSummary.self))),
            .cell(.sets(list { $0.listed(SetStatus.self) }, next: flag() ? name() : nil)),
            .cell(.grayFaults(listed(GrayFaults.self))), .cell(.space(SpaceFacts())),
            .cell(.hosts(listed(HostFacts.self))), .cell(.master(votingView())),
            .cell(.faults(list { $0.listed(SetFault.self) }, next: flag() ? name() : nil)),
            .cell(.diagnostics(listed(CellDiagnostics.self))),
            .cell(.clients(list { $0.listed(ClientDetail.self) })),
            .cell(.status(listed(CellStatus.self), isLast: flag())),
            .spaceReserved(
                SpaceReservation(
                    bytes: number(), excludedDisks: list { $0.name() }, sets: list { $0.view() })),
            .flush(list { $0.name() }), .delegated(attributes()),
        ]
    }
    mutating func mark() -> CheckpointMark {
        CheckpointMark(slot: name(), root: ShortHash(high: number(), low: number()))
    }
}
