// The sets of a disk: what a replica wants done, what its peers say, and what the masters order.

import Base
import LogStore
import Replication
import Wire

extension ChunkServerCore {
    /// Takes over what the store found; from now on the core serves (C10).
    mutating func becomeReady() {
        guard let superblock = store.superblock else { return }
        disk = superblock.disk
        incarnation = superblock.incarnation
        for set in store.sets {
            let index = addSet(set)
            let epoch = sets[index].replica.adopted
            recoveredEpochs[set] = epoch
            let damaged = store.rot(set).reduce(0) {
                $0 + $1.upperBound.rawValue - $1.lowerBound.rawValue + 1
            }
            if damaged > 0 { alarm("\(damaged) records of set \(set) are damaged on disk \(disk)") }
        }
        phase = store.isReadOnly ? .readOnly : .serving
        guard phase == .readOnly else { return }
        alarm(
            "disk \(disk) is read-only, and serves only reads: repair its file system, or copy its "
                + "directory to a new disk; then restart the server")
    }

    private mutating func addSet(_ set: SetID) -> Int {
        let index = sets.add(
            SetReplica(
                set: set, disk: disk, incarnation: incarnation, restored: restored(set), now: now,
                isBackfillScheduled: true))
        reporter.noteChange(index)
        return index
    }

    // MARK: stepping

    /// Steps a replica, carries out its effects, and queues the work that follows from them.
    mutating func step(_ index: Int, _ event: ReplicaEvent) {
        guard phase != .readOnly else { return }
        let outcome = sets.step(index, event, fill: store.fill, peers: peers, now: now)
        store.press(sets[index].replica.set, outcome.isPressed)
        reporter.noteChange(index)
        for effect in outcome.effects { carryOut(effect, index) }
        if sets[index].recharge(&peers) { backlog.retryCredit() }
        if outcome.isUrgent { reporter.expedite() }
        if outcome.beganServing { fences.schedule(index) }
        if fences.isBlocked(index), sets[index].replica.takesWrites { fences.unblock(index) }
        if let learner = sets[index].replica.backfillTarget {
            backfills.request(index, for: learner)
        }
        if !sets[index].waiting.isEmpty { backlog.wake(index) }
        wakeReads(index)
    }

    /// Submits a record to the primary. The waiter continues in `finishWrite`.
    mutating func submit(_ draft: RecordDraft, _ index: Int, for waiter: Waiter) {
        step(index, .write(tag: pending.add(waiter), [draft]))
    }

    /// Whether every peer of a set may be sent more records (S10).
    func hasCredit(_ index: Int) -> Bool {
        sets[index].charged.allSatisfy { peers.hasCredit($0.disk) }
    }

    private mutating func carryOut(_ effect: ReplicaEffect, _ index: Int) {
        guard phase != .failed else { return }
        switch effect {
        case .appendEpoch(let start): adopt(start, index)
        case .append(let record): append(record, index)
        case .commit(let through): commit(through: through, index)
        case .send(let message): send(message)
        case .load(let number): load(number, index)
        case .answer(let tag, let outcome): finishWrite(tag, outcome)
        case .repaired(let record): repair(record, index)
        case .givenUp(let number): giveUp(number, index)
        case .alarm(let text): alarm(text)
        }
    }

    mutating func placed(_ index: Int, at place: LogNumber) {
        sets[index].placed(at: place)
        sets.awaitSync(of: place, index)
        load.appended(at: place, now)
    }

    /// Notifies the replicas whose appends have become durable.
    mutating func becomeDurable(through place: LogNumber) {
        if let time = load.durable(through: place, now) {
            peers.noteSync(of: disk, took: time, now: now)
        }
        for index in sets.takeSynced(through: place) { step(index, .durable(through: place)) }
    }

    /// Steps the replicas whose deadline has passed.
    mutating func wakeSets() {
        for index in sets.takeDue(now, limit: Self.setsPerTurn) { step(index, .tick) }
    }

    /// Ends the batch of a backfill when it is read, and starts the next one. A batch of superseded
    /// records needs no read, so several can end in one turn.
    mutating func advanceBackfills() {
        finishBatchIfRead()
        for _ in 0..<4 {
            guard let index = backfills.begin(peers, now: now) else { return }
            step(index, .backfill)
            finishBatchIfRead()
        }
    }

    private mutating func finishBatchIfRead() {
        guard let index = backfills.reading, !sets[index].replica.isLoading else { return }
        backfills.finish(now: now)
    }

    // MARK: peers

    mutating func send(_ message: ReplicationMessage) {
        // Locations come with the masters' orders. Until then the message counts as lost.
        guard let server = peers.server(of: message.receiver) else { return }
        peers.noteSent(message, now: now)
        var writer = ByteWriter(capacity: 160)
        message.encode(into: &writer)
        let frame = Frame(
            kind: .replication, request: 0, head: writer.bytes, pieces: message.payloads)
        effects.append(.send(.server(server), frame))
    }

    mutating func takeReplication(_ frame: Frame, from server: ServerID) {
        let message: ReplicationMessage
        do throws(DecodeError) {
            message = try ReplicationMessage(head: frame.head, payload: frame.payload)
        } catch {
            alarm("invalid replication message from chunk server \(server): \(error)")
            return
        }
        guard message.receiver == disk, message.sender != disk else { return }
        guard hasGoodPayload(message) else {
            // It counts as lost; the sender has the record and sends it again.
            alarm("checksum mismatch in data of set \(message.set) from chunk server \(server)")
            return
        }
        guard let index = place(of: message), !refuses(message, index) else { return }
        peers.learn(message.sender, at: server)
        peers.noteReceived(
            message, advancesJoin: sets[index].replica.advancesJoin(message), now: now)
        switch message.body {
        case .compare(let request):
            if isFromPrimary(message, index) {
                takeCompare(request, from: message.sender, message.epoch, index)
            } else {
                // The replica tells a deposed primary of the later epoch.
                step(index, .message(message))
            }
        case .compared(let answer): takeCompared(answer, from: message.sender, message.epoch, index)
        case .copy(let request):
            guard isFromPrimary(message, index), request.count == 1 else { return }
            let copy = Waiter.copy(
                request, set: index, primary: message.sender, epoch: message.epoch)
            read(request, for: copy, message.set)
        case .copied(let request, let extent):
            if let rewrite = scrub.takeRewrite(request, index, message.epoch) {
                write(rewrite, extent)
            }
        case .distrust(let request): if isFromPrimary(message, index) { distrust(request, index) }
        // They count as lost until the cleaner has made room, and are sent again (C20).
        case .prepare, .fetched:
            if store.takesNumbered(data: message.payloadLength) {
                step(index, .message(message))
            }
        default: step(index, .message(message))
        }
    }

    /// Whether this disk is a backup of the sender in the epoch of the message.
    private func isFromPrimary(_ message: ReplicationMessage, _ index: Int) -> Bool {
        let replica = sets[index].replica
        return replica.isBackup && replica.promised == message.epoch
            && replica.adopted == message.epoch && replica.configuration?.primary == message.sender
    }

    /// The set of a message; the query for a new set may come before the masters' order, and a
    /// learner gets none of them.
    private mutating func place(of message: ReplicationMessage) -> Int? {
        if let index = sets.index(of: message.set) { return index }
        guard case .query = message.body else { return nil }
        return addSet(message.set)
    }

    /// Refuses a write that the store would discard because another set has its chunk (S8). A
    /// backup or learner then stays silent for the epoch, so that the set replaces it (C7).
    private mutating func refuses(_ message: ReplicationMessage, _ index: Int) -> Bool {
        let hasRefused = sets[index].refusedEpoch == message.epoch
        // A primary keeps listening. Otherwise it would report its healthy backups as silent.
        if hasRefused, !sets[index].replica.isPrimary { return true }
        let records: [Record]
        switch message.body {
        case .prepare(_, let prepared): records = prepared
        case .fetched(_, .record(let record)): records = [record]
        default: return false
        }
        for record in records {
            guard case .write(let extent) = record.body,
                store.isForeign(extent.chunk, to: message.set)
            else { continue }
            if hasRefused { return true }
            sets[index].refusedEpoch = message.epoch
            alarm(
                "disk \(disk) cannot replicate set \(message.set), because another set on this "
                    + "disk also has chunk \(extent.chunk): the set needs a different disk. Copy "
                    + "the file with inode \(extent.chunk.inode) and delete the original")
            return true
        }
        return false
    }

    private func hasGoodPayload(_ message: ReplicationMessage) -> Bool {
        switch message.body {
        case .prepare(_, let records): records.allSatisfy { isSound($0.body) }
        case .fetched(_, .record(let record)): isSound(record.body)
        case .copied(_, let extent): isSound(.write(extent))
        default: true
        }
    }

    /// Whether stored bytes have the checksum that travels with them.
    func isSound(_ body: RecordBody) -> Bool {
        guard case .write(let extent) = body else { return true }
        return Checksum(of: extent.payload) == extent.stored
    }

    mutating func loseServer(_ server: ServerID) {
        for index in sets.active {
            for sent in sets[index].charged where peers.server(of: sent.disk) == server {
                step(index, .lost(sent.disk))
            }
        }
    }

    // MARK: configurations

    /// A configuration by order of the masters (C1).
    mutating func configure(_ view: SetView, isAnswer: Bool) {
        let next = view.configuration
        guard next.members.contains(disk) else { return }
        let index = sets.index(of: next.set) ?? addSet(next.set)
        for location in view.locations where location.disk != disk {
            peers.learn(location.disk, at: location.server)
            effects.append(.address(.server(location.server), location.address))
        }
        if isAnswer, let epoch = reporter.acknowledgedEpoch(index), next.epoch < epoch {
            // The masters lost state: nothing is changed or deleted, an operator must look (C10).
            alarm(
                "set \(next.set) has epoch \(epoch) on disk \(disk), but only \(next.epoch) at the "
                    + "masters: their metadata is out of date, so the replica is left unchanged")
            return
        }
        if next.primary == disk { step(index, .require(view.number)) }
        step(index, .configure(next))
    }

    /// A disk that is to become a member (C9).
    mutating func carryOut(_ fill: FillOrder) {
        guard let index = sets.index(of: fill.set) else { return }
        let learner = fill.learner
        peers.learn(learner.disk, at: learner.server)
        effects.append(.address(.server(learner.server), learner.address))
        step(index, .fill(fill.epoch, learner: learner.disk))
    }

    /// A set whose copy here is in the way (C14).
    mutating func carryOut(discard configuration: SetConfiguration) {
        guard let index = sets.index(of: configuration.set) else { return }
        step(index, .discard(configuration))
    }
}
