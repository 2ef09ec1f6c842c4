// The threads that read requests from the kernel. An operation blocks its thread, so the pool grows
// whenever all threads are busy. Stalled writes therefore do not delay reads.
//
// Invariants:
//  1. While the file system is mounted and the pool is not paused, at least one thread waits for a
//     request, unless `most` are busy. Further requests then queue in the kernel, where their
//     callers can be killed. The busy threads watch their own callers (`Caller`).
//  2. A thread that waits for a file lock does not count as busy, so that the holder's unlock
//     request can always be served.
//  3. Every request that was read is processed, and stays in its thread's slot until it is
//     answered (K35). The pool ends only when the kernel reports the unmount.

import Base
import CFuse
import Glibc
import Platform

/// The thread pool of one session.
final class ReaderPool: Sendable {
    private static let least = 4
    private static let most = 128
    /// The maximum number of lock waits. Each occupies a thread.
    static let lockWaits = 1_024
    /// A successor needs threads beyond those for the requests that it inherits.
    static let slots = 1_536
    /// The maximum number of idle threads.
    private static let idle = 8
    /// The same within `lingering` of a thread's start. Parallel callers often finish together, and
    /// each new thread must map a stack and a request buffer.
    private static let idleUnderLoad = 32
    private static let lingering = Interval.seconds(5)
    /// The number of threads that keep a request buffer which a large write has made resident.
    private static let residentBuffers = 32
    private static let largeRequest = 128 << 10
    /// The slot of the calling thread.
    private static let slotKey: pthread_key_t = {
        var key = pthread_key_t()
        precondition(pthread_key_create(&key, nil) == 0, "pthread_key_create failed")
        return key
    }()

    private struct State {
        var running = 0
        var waiting = 0
        var locking = 0
        var resident = 0
        var grownAt = Instant.zero
        var isPaused = false
        var freeSlots: [Int] = []
        /// By slot, the threads that may be waiting in the kernel.
        var reading = [pthread_t?](repeating: nil, count: ReaderPool.slots)
        /// By slot, the start of each running call that is not a wait for a lock.
        var starts = [Instant?](repeating: nil, count: ReaderPool.slots)

        var busy: Int { running - waiting - min(locking, ReaderPool.lockWaits) }

        /// Counts a new thread as waiting, and returns its slot.
        mutating func addThread() -> Int? {
            guard let slot = freeSlots.popLast() else { return nil }
            (running, waiting) = (running + 1, waiting + 1)
            return slot
        }
        /// Returns false if the thread must not read now.
        mutating func beginReading(_ slot: Int) -> Bool {
            if !isPaused { reading[slot] = pthread_self() }
            return !isPaused
        }
    }
    private let connection: FuseConnection
    private let memory: MountMemory
    private let state = Locked(State())
    private let meter: CallMeter
    private let didEnd: @Sendable () -> Void

    /// `didEnd` is called when the last thread has ended.
    init(
        _ connection: FuseConnection, _ memory: MountMemory, _ meter: CallMeter,
        didEnd: @escaping @Sendable () -> Void
    ) {
        (self.connection, self.memory, self.meter, self.didEnd) = (
            connection, memory, meter, didEnd
        )
    }

    /// The kernel's number of the request that the calling thread is serving.
    static var currentRequest: UInt64 { currentSlot?.unique ?? 0 }
    /// Nil for a thread that serves no requests.
    static var currentSlot: RequestSlot? { pthread_getspecific(slotKey).map(RequestSlot.init) }

    /// Lets a supervisor notice a stopped process, or a call that hangs. Call it periodically.
    func recordProgress() {
        let oldest = state.withLock { $0.starts.lazy.compactMap { $0 }.min() }
        memory[.progress] = UInt64((oldest ?? BootClock.now()).nanoseconds)
    }

    /// Starts the threads. Each slot in `inherited` gets one that first serves the slot's request.
    func start(inherited: [Int]) {
        let fresh = state.withLock { state in
            state.freeSlots = Set(0..<Self.slots).subtracting(inherited).sorted(by: >)
            (state.running, state.waiting) = (inherited.count, inherited.count)
            return (0..<Self.least).compactMap { _ in state.addThread() }
        }
        for slot in inherited { NamedThread.detach("fuse") { self.run(slot, hasRequest: true) } }
        for slot in fresh { NamedThread.detach("fuse") { self.run(slot) } }
    }

    /// Stops reading requests, and waits until only waits for locks are running. Returns false at
    /// `end`. `resume` must follow in both cases.
    func pause(until end: Instant) -> Bool {
        while true {
            let isQuiet = state.withLock { state in
                state.isPaused = true
                // A signal that precedes the thread's read has no effect, so it is repeated.
                let readers = state.reading.compactMap(\.self)
                for thread in readers { pthread_kill(thread, MountSignals.wakeReader) }
                return readers.isEmpty && state.running == state.waiting + state.locking
            }
            if isQuiet || BootClock.now() >= end { return isQuiet }
            BootClock.sleep(.milliseconds(1))
        }
    }
    func resume() { state.withLock { $0.isPaused = false } }

    /// The loop of one thread. The thread is already counted as waiting when it starts.
    private func run(_ index: Int, hasRequest: Bool = false) {
        SignalMask.change(SIG_UNBLOCK, [MountSignals.wakeReader])
        let slot = memory.slot(index)
        pthread_setspecific(Self.slotKey, slot.start)
        var buffer = FuseConnection.makeBuffer()
        var isResident = false
        defer {
            buffer.deallocate()
            if isResident { state.withLock { $0.resident -= 1 } }
        }
        if hasRequest { slot.copy(to: buffer) } else { slot.clear() }
        var isReady = hasRequest || receive(index, into: buffer, isAdmitted: false)
        while isReady {
            let (operation, inode, size) = (slot.opcode, slot.node, slot.length)
            let isLocking = operation == FuseOpcode.setLockAndWait
            let since = BootClock.now()
            if let next = takeUp(index, isLocking, at: since) { grow(next) }
            connection.process(buffer, count: size)
            slot.clear()
            meter.add(operation, of: inode, since: since)
            if size >= Self.largeRequest, !isResident { isResident = keepOrRenew(&buffer) }
            guard let isAdmitted = layDown(index, isLocking) else { return }
            isReady = receive(index, into: buffer, isAdmitted: isAdmitted)
        }
        removeWaitingThread(index)
    }

    /// Waits for the next request. Returns false if the connection has ended.
    private func receive(_ index: Int, into buffer: UnsafeMutableRawBufferPointer, isAdmitted: Bool)
        -> Bool
    {
        var isAdmitted = isAdmitted
        while true {
            while !isAdmitted {
                isAdmitted = state.withLock { $0.beginReading(index) }
                if !isAdmitted { BootClock.sleep(.milliseconds(1)) }
            }
            let code = memory.slot(index).receive(from: connection.device, into: buffer)
            if code == 0 { return true }
            state.withLock { $0.reading[index] = nil }
            // ENOENT means that the request was interrupted before it could be read.
            guard code == EINTR || code == EAGAIN || code == ENOENT else { return false }
            isAdmitted = false
        }
    }

    private func removeWaitingThread(_ index: Int) {
        let isLast = state.withLock { state in
            state.freeSlots.append(index)
            (state.running, state.waiting) = (state.running - 1, state.waiting - 1)
            return state.running == 0
        }
        if isLast { didEnd() }
    }

    /// Starts the thread that `takeUp` has counted. If the system refuses it, further requests wait
    /// in the kernel for a running thread.
    private func grow(_ index: Int) {
        guard let thread = try? NamedThread(starting: "fuse", { self.run(index) }) else {
            return removeWaitingThread(index)
        }
        thread.detach()
    }

    /// Returns true if the thread may keep its buffer. Otherwise it gets a new one.
    private func keepOrRenew(_ buffer: inout UnsafeMutableRawBufferPointer) -> Bool {
        let keeps = state.withLock { state in
            guard state.resident < Self.residentBuffers else { return false }
            state.resident += 1
            return true
        }
        if !keeps {
            buffer.deallocate()
            buffer = FuseConnection.makeBuffer()
        }
        return keeps
    }

    /// Marks the thread as busy. Returns the slot for another thread, if one must be started.
    private func takeUp(_ index: Int, _ isLocking: Bool, at now: Instant) -> Int? {
        state.withLock { state in
            state.reading[index] = nil
            state.waiting -= 1
            if isLocking { state.locking += 1 } else { state.starts[index] = now }
            guard state.waiting == 0, state.busy < Self.most else { return nil }
            state.grownAt = now
            return state.addThread()
        }
    }

    /// Marks the thread as waiting, and returns whether it may read at once. Returns nil if enough
    /// threads are idle and this one must exit.
    private func layDown(_ index: Int, _ isLocking: Bool) -> Bool? {
        state.withLock { state in
            if isLocking { state.locking -= 1 } else { state.starts[index] = nil }
            if state.waiting >= Self.idle,
                state.waiting >= Self.idleUnderLoad
                    || BootClock.now() - state.grownAt >= Self.lingering
            {
                state.running -= 1
                state.freeSlots.append(index)
                return nil
            }
            state.waiting += 1
            return state.beginReading(index)
        }
    }
}
