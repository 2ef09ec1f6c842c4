// The threads of a simulated client: they are real ones, but one of them runs at a time, and the
// world waits meanwhile. So a seed decides who runs when, and a run can be repeated.
//
//   state     event                                next
//   running   waits, or holds no lock and the      asleep: the world goes on
//             seed says so
//   asleep    its time comes, or it is woken       running, when the world gets there
//   running   its body ends                        over

import Base
import Glibc
import Platform

/// The host of one client; see the head of the file.
final class SimThreads: ThreadHost, @unchecked Sendable {
    private final class Thread: @unchecked Sendable {
        let turn = Gate()
        var handle = pthread_t()
        var waitsFor: ObjectIdentifier?
        /// How often it fell asleep or was woken: a plan for an earlier time is void.
        var sleeps = 0
        var locks = 0
        /// From servers, that it waited for.
        var answers = 0
        var isOver = false
    }
    /// Opened once for each time that somebody goes through.
    private final class Gate: @unchecked Sendable {
        private let semaphore = UnsafeMutablePointer<sem_t>.allocate(capacity: 1)
        init() { sem_init(semaphore, 0, 0) }
        deinit {
            sem_destroy(semaphore)
            semaphore.deallocate()
        }
        func open() { sem_post(semaphore) }
        func pass() { while sem_wait(semaphore) != 0 {} }
    }
    private let world: World
    /// Has something done on the world's thread.
    private let plan: (Interval, @escaping () -> Void) -> Void
    private var random: SeededRandom
    private var threads: [Thread] = []
    private var current: Thread?
    private let back = Gate()
    private var isAbandoned = false
    private var clock = Instant.zero

    init(
        world: World, random: inout SeededRandom,
        plan: @escaping (Interval, @escaping () -> Void) -> Void
    ) {
        self.world = world
        self.random = random.fork()
        self.plan = plan
    }

    /// Time goes on a little whenever somebody looks.
    var now: Instant {
        clock = max(world.now, clock + Interval(nanoseconds: 50))
        return clock
    }
    var wall: Timestamp {
        Timestamp(nanoseconds: 1_700_000_000_000_000_000) + (now - Instant.zero)
    }
    func unique() -> UInt64 { random.next() | 1 }

    /// How many answers of servers the current thread has waited for.
    var answers: Int {
        get { current?.answers ?? 0 }
        set { current?.answers = newValue }
    }

    func locks() {
        guard let thread = current else { return }
        if thread.locks == 0, random.chance(1, of: 24) {
            sleep(for: nil, until: now + .microseconds(Int64(random.below(200))))
        }
        thread.locks += 1
    }
    func unlocks() { current?.locks -= 1 }

    func sleep(for object: ObjectIdentifier?, until time: Instant) {
        guard let thread = current, thread.locks == 0 else {
            preconditionFailure("only a client's threads wait, and without a lock")
        }
        thread.waitsFor = object
        goOn(thread, after: max(time - world.now, .microseconds(1)))
        back.open()
        wait(thread)
    }
    private func wait(_ thread: Thread) {
        thread.turn.pass()
        // What it was doing is not to go on: its stack is left as it is.
        if isAbandoned { pthread_exit(nil) }
    }

    func wake(_ object: ObjectIdentifier) {
        for thread in threads where thread.waitsFor == object {
            thread.waitsFor = nil
            goOn(thread, after: .microseconds(Int64(1 + random.below(60))))
        }
    }

    private func goOn(_ thread: Thread, after delay: Interval) {
        thread.sleeps += 1
        let sleep = thread.sleeps
        plan(delay) { [self] in
            guard thread.sleeps == sleep, !thread.isOver else { return }
            thread.waitsFor = nil
            current = thread
            thread.turn.open()
            back.pass()
            current = nil
        }
    }

    func start(_ body: @escaping @Sendable () -> Void) -> () -> Void {
        let thread = Thread()
        threads.append(thread)
        let box = Unmanaged.passRetained(
            Body { [self] in
                Host.current = self
                wait(thread)
                body()
                thread.isOver = true
                wake(ObjectIdentifier(thread))
                back.open()
            })
        let result = pthread_create(
            &thread.handle, nil,
            { raw in
                Unmanaged<Body>.fromOpaque(raw!).takeRetainedValue().run()
                return nil
            }, box.toOpaque())
        precondition(result == 0, "no thread: \(result)")
        goOn(thread, after: .microseconds(Int64(1 + random.below(60))))
        return { [self] in
            while !thread.isOver { sleep(for: ObjectIdentifier(thread), until: now + .seconds(1)) }
        }
    }
    private final class Body {
        let run: () -> Void
        init(_ run: @escaping () -> Void) { self.run = run }
    }

    /// Ends all threads where they are. On the world's thread.
    func abandon() {
        isAbandoned = true
        for thread in threads {
            if !thread.isOver { thread.turn.open() }
            pthread_join(thread.handle, nil)
        }
        threads = []
    }
}
