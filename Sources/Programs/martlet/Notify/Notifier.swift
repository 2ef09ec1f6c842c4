// The loop of a notifier (decision 0080). It checks in with the leader, which names one notifier as
// the *sender*. The sender runs the health check, and stores its ledger in the masters. Every
// notifier has a second ledger on its own disk, for the loss of the quorum.
//
// Invariants:
//  1. A message never waits for a write, whether to the masters or to the disk.
//  2. A notifier has a session only while it stores its ledger.

import Base
import Client
import ClientSessions
import Logging
import MartletAdmin
import MartletKit
import Platform
import Wire

struct Notifier {
    /// The state of the notifier that sends.
    private struct Sender {
        var outbox: Outbox
        /// The records that the masters may have from this sender or its predecessor.
        var known: [SenderRecord]
        var nextCheck = Instant.zero
        var hasFailed = false
        var isStored = true
    }
    private final class Learned: Sendable {
        let masters = Locked<[MasterTarget]?>(nil)
    }

    private static let deadline = Interval.seconds(5)
    private static let retryPause = Interval.seconds(2)
    private static let day = Interval.seconds(86_400)

    private let file: StateFile<NotifierMemory>
    private let servers: [String]
    private let folder: CellFolder?
    private let logger: Logger
    private let host = hostName()
    private let learned = Learned()
    private var memory = NotifierMemory()
    private var target: CellTarget?
    private var admin: Admin?
    private var version: UInt64 = 0
    private var sender: Sender?
    private var outage: Outbox
    private var silentSince: Instant?
    private var nextProbe = Instant.zero
    /// The last error of each activity, so that the log has it once.
    private var errors: [String: MartletError.Kind] = [:]

    init(dir: String, servers: [String], folder: CellFolder?, logger: Logger) {
        (self.servers, self.folder, self.logger) = (servers, folder, logger)
        file = StateFile(path: dir + "/state")
        do { memory = try file.read() ?? NotifierMemory() } catch {
            logger.warning("\(error); the receivers are fetched again")
        }
        outage = Outbox(memory.outage)
    }

    var isDelivering: Bool { outage.isSending || sender?.outbox.isSending == true }

    /// Returns the time until the next round.
    mutating func round() -> Interval {
        let start = BootClock.now()
        var pause = Self.retryPause
        outage.collect(host: host, logger)
        do throws(MartletError) {
            pause = try attend()
            note(nil, in: "cannot reach the cell")
            silentSince = nil
            observeOutage(Observation([]))
        } catch {
            note(error, in: "cannot reach the cell")
            admin.take()?.close()
            // The cell itself reports a host with a wrong key.
            let isSilence = error.status == .unreachable || error.status == .timedOut
            silentSince = isSilence ? silentSince ?? start : nil
            if let silentSince { endure(error, for: BootClock.now() - silentSince) }
        }
        if let target { outage.send(to: outageReceivers, of: target.cell, host: host) }
        remember()
        return isDelivering ? .milliseconds(200) : pause
    }

    private mutating func note(_ error: MartletError?, in activity: String) {
        guard exchange(&errors[activity], with: error?.status) != error?.status, let error else {
            return
        }
        logger.warning("\(activity): \(error.message)")
    }

    private mutating func remember() {
        guard target != nil else { return }
        memory.masters = learned.masters.withLock { $0.take() } ?? memory.masters
        memory.outage = outage.ledger
        var failure: MartletError?
        do { try file.write(memory) } catch { failure = error }
        note(failure, in: "cannot keep the receivers for an outage")
    }

    // MARK: Connecting

    private func connect(to target: CellTarget) throws(MartletError) -> Admin {
        var options = ClientOptions(
            label: "notifier of \(host)".clipped(to: 64), cacheBytes: 1 << 20,
            deadline: Self.deadline)
        options.didLearnMasters = { [learned] masters in learned.masters.withLock { $0 = masters } }
        return try Admin(connectingTo: target, options)
    }

    /// Reads the files again, because a server's options and the key may have changed.
    private mutating func locate() throws(MartletError) -> CellTarget {
        var found: CellTarget
        do throws(MartletError) {
            if let folder { found = try folder.target() } else { found = try targetOfServers() }
            note(nil, in: "the last key stays in use")
        } catch {
            guard let target else { throw error }
            note(error, in: "the last key stays in use")
            found = target
        }
        if memory.cell != "\(found.cell)" {
            memory = NotifierMemory(cell: "\(found.cell)", contact: memory.contact)
            (outage, sender, version) = (Outbox(MessageLedger()), nil, 0)
        }
        if folder == nil { found.masters += memory.masters.filter { !found.masters.contains($0) } }
        target = found
        return found
    }

    private mutating func targetOfServers() throws(MartletError) -> CellTarget {
        let contacts = servers.compactMap { try? ServerContact.file(in: $0).read() }
        guard let contact = contacts.first ?? memory.contact else {
            let places = servers.joined(separator: " or ")
            throw MartletError(.notFound, "no server of this release has run in \(places) yet")
        }
        memory.contact = contact
        let address = CellAddress.hosts(
            contact.masters.map(\.address.network), key: contact.keyPath.text)
        var target = try address.target()
        target.masters = contact.masters
        return target
    }

    // MARK: With a quorum

    private var info: NotifierInfo {
        let address = memory.contact?.address ?? ""
        let identity = Checksum(of: Array("\(host) \(address) \(file.path)".utf8))
        return NotifierInfo(
            id: 1 << 32 | UInt64(identity.value), host: host, address: address,
            missing: Courier.missingPrograms(for: memory.brief.receivers))
    }

    /// Checks in, and does the sender's work if it is this notifier's. Returns the next pause.
    private mutating func attend() throws(MartletError) -> Interval {
        let admin: Admin
        if let connected = self.admin {
            admin = connected
        } else {
            admin = try connect(to: locate())
        }
        self.admin = admin
        guard try admin.isUpgraded() else { return Self.retryPause }
        let stepsBack = sender.map { $0.hasFailed && $0.isStored && !$0.outbox.isSending } ?? false
        let checkIn = NotifierCheckIn(notifier: info, version: version, stepsBack: stepsBack)
        guard case .checkIn(let orders) = try admin.reply(to: .checkIn(checkIn), "the leader")
        else { throw MartletError(file: .io, "the leader") }
        if stepsBack { sender?.hasFailed = false }
        version = orders.version
        if var brief = orders.brief {
            brief.ahead = brief.ahead ?? memory.brief.ahead
            memory.brief = brief
        }
        // The leader must first learn which programs the new receivers would miss here.
        guard info == checkIn.notifier else { return .zero }
        guard let record = orders.record, !memory.brief.receivers.isEmpty else {
            sender = nil
            return orders.pause
        }
        if sender?.known.contains(record) != true { sender = takeOver(record) }
        try send(admin, stored: record)
        return orders.pause
    }

    private func takeOver(_ record: SenderRecord) -> Sender {
        var ledger = MessageLedger()
        do {
            if !record.ledger.isEmpty { ledger = try MessageLedger(versioned: record.ledger) }
        } catch {
            logger.warning("the current findings are sent again: \(error)")
        }
        logger.info("this notifier now sends the cell's messages")
        return Sender(outbox: Outbox(ledger), known: [record])
    }

    private mutating func send(_ admin: Admin, stored: SenderRecord) throws(MartletError) {
        guard var sender = self.sender.take() else { return }
        defer { self.sender = sender }
        let (receivers, start) = (memory.brief.receivers, BootClock.now())
        if sender.outbox.collect(host: host, logger) { sender.hasFailed = true }
        sender.outbox.ledger.admit(receivers, now: WallClock.now())
        if start >= sender.nextCheck {
            sender.outbox.ledger.observe(try Observation(of: admin), now: WallClock.now())
            sender.nextCheck = BootClock.now() + HealthReport.pause(after: BootClock.now() - start)
        }
        sender.outbox.send(to: receivers, of: admin.target.cell, host: host)
        let ledger = sender.outbox.ledger
        let record = SenderRecord(
            sender: info.id, deliveries: ledger.deliveries, ledger: ledger.versionedBytes)
        // A request that has timed out may still be applied.
        sender.known = record == stored ? [stored] : sender.known.suffix(8) + [stored, record]
        var failure: MartletError?
        do { if record != stored { try store(record, in: admin.target) } } catch { failure = error }
        sender.isStored = failure == nil
        note(failure, in: "the next sender may repeat messages")
    }

    private func store(_ record: SenderRecord, in target: CellTarget) throws(MartletError) {
        let writer = try connect(to: target)
        defer { writer.close() }
        try writer.perform(.notify(.record(record)), "storing what was sent")
    }

    // MARK: Without a quorum

    /// Test messages are the sender's task.
    private var outageReceivers: [Receiver] {
        guard outage.ledger.hasOpenFinding || outage.ledger.quietSince != nil else { return [] }
        return memory.brief.receivers.map { Receiver(number: $0.number, address: $0.address) }
    }

    private mutating func endure(_ error: MartletError, for length: Interval) {
        guard !memory.brief.receivers.isEmpty else { return }
        let isMuted = memory.brief.mutes.contains {
            $0.code == Observation.outageCode && $0.until > WallClock.now()
        }
        if !outage.ledger.hasOpenFinding {
            guard !isMuted, length >= OutageTurn.shortest, BootClock.now() >= nextProbe else {
                return
            }
            let rest = OutageTurn.wait(behind: memory.brief.ahead ?? []).map { $0 - length }
            // The hosts ahead may still fail.
            nextProbe = BootClock.now() + min(rest ?? OutageTurn.shortest, OutageTurn.shortest)
            guard let rest, rest <= .zero else { return }
        }
        observeOutage(Observation(outage: error, of: length, on: host))
    }

    /// The ledger of outages exists only until a day after the last one.
    private mutating func observeOutage(_ observation: Observation) {
        let now = WallClock.now()
        if observation.findings.isEmpty, !outage.ledger.hasOpenFinding {
            guard let quiet = outage.ledger.quietSince else { return }
            if now - quiet >= Self.day {
                outage.ledger = MessageLedger()
                return
            }
        }
        outage.ledger.admit(memory.brief.receivers, now: now)
        outage.ledger.observe(observation, now: now)
    }
}
