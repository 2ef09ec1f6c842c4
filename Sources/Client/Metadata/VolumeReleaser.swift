// Answers the leader's recalls that concern volumes, and returns idle write leases (V2, V9).
//
// Invariants:
//  1. A lease is returned only when every write under it is answered, and its sizes, open ends and
//     journal entries are committed.
//  2. The work needs no thread of the caller and no lock of a kernel.
//  3. Each recall gets a thread, so a volume whose writes are stalled delays no other (V32).

import Base
import ClientPure
import ClientSessions
import Logging
import Platform
import Wire

final class VolumeReleaser: Sendable {
    /// The interval between two checks for idle leases.
    private static let turn = Interval.seconds(5)

    private let metadata: MetadataClient
    private let files: any OpenFiles
    private let recalls = Monitor(VolumeRecallQueue())
    private let ending = Cancellation()
    private var leases: WriteLeases { metadata.grants.writeLeases }
    private var delegations: DelegationCache { metadata.grants.delegations }
    private var fileReleaser: FileReleaser { FileReleaser(metadata: metadata, files: files) }

    init(metadata: MetadataClient, files: any OpenFiles) {
        (self.metadata, self.files) = (metadata, files)
    }

    func add(_ received: [VolumeRecall]) { recalls.update { $0.add(received) } }
    func close() {
        ending.cancel()
        recalls.update { _ in }
    }

    /// Runs on its own thread until `close`.
    func run() {
        var nextTurn = BootClock.now() + Self.turn
        var threads: [VolumeRecall: NamedThread] = [:]
        defer { for recall in threads.keys.sorted() { threads[recall]?.join() } }
        while !ending.isCancelled {
            let step = recalls.wait(atMost: nextTurn - BootClock.now(), polling: false) {
                queue -> VolumeRecallQueue.Step?? in
                ending.isCancelled ? .some(nil) : queue.next().map { .some($0) }
            }
            switch step ?? nil {
            case .start(let recall)?: threads[recall] = start(recall)
            case .join(let recall)?: threads.removeValue(forKey: recall)?.join()
            case nil: break
            }
            guard BootClock.now() >= nextTurn else { continue }
            add(leases.volumes(isIdle: true).map { VolumeRecall(.release, $0.rawValue) })
            nextTurn = BootClock.now() + Self.turn
        }
    }

    /// Answers on the calling thread if the system refuses another one.
    private func start(_ recall: VolumeRecall) -> NamedThread? {
        let work: @Sendable () -> Void = { [self] in
            answer(recall)
            recalls.update { $0.finish(recall) }
        }
        if let thread = try? NamedThread(starting: "volume-recall", work) { return thread }
        work()
        return nil
    }

    private func answer(_ recall: VolumeRecall) {
        let pauses = recall.kind == .release || recall.kind == .refresh
        let limit = pauses ? Limits.barrierPause : Recalls.releaseTimeout
        let deadline = Deadline(at: BootClock.now() + limit, cancellation: ending)
        var isForgotten = false
        // Repetitions that arrive during the work are answered with it, and later ones are new.
        func forget() {
            if !exchange(&isForgotten, with: true) { recalls.withLock { $0.forget(recall) } }
        }
        defer { forget() }
        guard let session = metadata.masters.liveSession else { return }
        do throws(FileError) {
            switch recall.kind {
            case .flush:
                leases.expectDrain(of: recall.volume)
                try files.flush(busyFiles(in: recall.volume), deadline)
                try metadata.commitJournal(.all, deadline)
                forget()
                try metadata.ask(.flushed(recall.volume), in: session, deadline)
            case .release:
                defer { leases.set(.open, of: recall.volume) }
                let number = try drain(recall.volume, deadline)
                forget()
                try send(.release(recall.volume, through: number), session)
            case .refresh:
                // Most of the data is sent while the writers continue.
                try settleAll(Deadline(Recalls.releaseTimeout, ending))
                let pause = Deadline(Limits.barrierPause, ending)
                try leases.refresh(pause) { () throws(FileError) in
                    try settleAll(pause)
                    try fileReleaser.release(metadata.grants.fileDelegations.inodes, pause)
                }
                forget()
                try send(.refreshed(recall.subject), session)
            case .commit:
                try commitClosedFiles(deadline)
                forget()
                let answer = AccountRequest(.committed(round: recall.subject))
                _ = try metadata.ask(.account(answer), in: session, deadline)
            }
        } catch {
            // The leader repeats its recall.
            clientLog.debug("the \(recall.kind) recall \(recall.subject) is delayed: \(error)")
        }
    }

    /// Returns all leases of a client that is closing and has settled its writes. A session that
    /// ends with a lease is fenced, which would delay the next barrier.
    func releaseAll(in session: ClientSession) {
        do throws(FileError) {
            for volume in leases.volumes(isIdle: false) {
                try send(.release(volume, through: leases.surrender(volume)), session)
            }
        } catch {
            clientLog.debug("the write leases end with the session: \(error)")
        }
    }

    private func send(_ change: VolumeChange, _ session: ClientSession) throws(FileError) {
        try metadata.change(.volume(change), in: session, Deadline(Limits.requestTimeout))
    }

    /// Closes the gate of a volume and drops its lease. Returns the number for the release.
    private func drain(_ volume: VolumeID, _ deadline: Deadline) throws(FileError) -> UInt64 {
        if let number = leases.beginDrain(volume) { return number }
        while true {
            try leases.awaitCalls(in: volume, deadline)
            try files.settle(busyFiles(in: volume), deadline)
            leases.set(.closed, of: volume)
            // A file of an ended session can resume in this volume without passing its gate.
            if busyFiles(in: volume).isEmpty { break }
            leases.set(.draining, of: volume)
            try deadline.pause(.milliseconds(1))
        }
        for inode in delegations.inspect({ $0.openEnds(in: volume) }) ?? [] {
            try delegations.closeEnd(of: inode, deadline)
        }
        let delegated = metadata.grants.fileDelegations.inodes.filter {
            files.use(of: $0)?.volume ?? volume == volume
        }
        try fileReleaser.release(delegated, deadline)
        try metadata.commitJournal(.all, deadline)
        return leases.surrender(volume)
    }

    /// Waits for no data of a file that is still open for writing.
    func commitClosedFiles(_ deadline: Deadline) throws(FileError) {
        let busy = files.written.compactMap(files.use).filter(\.isBusy)
        try files.flush(busy.filter { !$0.hasWriter }.map(\.inode), deadline)
        try files.commitAcknowledged(busy.map(\.inode), deadline)
        try metadata.commitJournal(.all, deadline)
    }

    /// Commits all writes so far, and the journal.
    private func settleAll(_ deadline: Deadline) throws(FileError) {
        try files.settle(busyFiles(in: nil), deadline)
        try metadata.commitJournal(.all, deadline)
    }

    private func busyFiles(in volume: VolumeID?) -> [InodeID] {
        files.inodes.compactMap(files.use).filter {
            $0.isBusy && (volume == nil || $0.volume == volume)
        }
        .map(\.inode)
    }
}
