// Prints changes as they happen.
//
// Invariant: the stored cursor is never ahead of the output, so the process may end at any point.

import Base
import Glibc
import MartletAdmin
import MartletKit
import Platform

struct ChangeFollower {
    private static let passingErrors: [Int32?] = [ETIMEDOUT, EAGAIN, EINTR]
    /// Without output, the cursor is stored only rarely, so that followers whose files lie in the
    /// cell do not keep each other busy. It is stored sooner once it lags by `lag` changes.
    private static let silentStore = (
        idle: Interval.seconds(3_600), lagging: Interval.seconds(5), lag: UInt64(64)
    )

    private let asJSON: Bool
    private let stopped = Latch()

    /// No thread may have been started yet.
    init(asJSON: Bool) {
        self.asJSON = asJSON
        onInterruption { [stopped] in
            stopped.signal()
            // A request or a write may be blocked.
            BootClock.sleep(.seconds(1))
            exit(0)
        }
    }

    func run(_ feed: inout ChangeFeed, _ file: inout CursorFile?) throws(MartletError) {
        var (lines, lastStore, isFailing) = (ChangeLines(), BootClock.now(), false)
        repeat {
            var changes: [FileChange] = []
            do throws(MartletError) {
                changes = try feed.next()
                isFailing = false
            } catch {
                guard Self.passingErrors.contains(error.errno) else { throw error }
                if !isFailing { Warnings.report("\(error). Trying again") }
                isFailing = true
            }
            if !changes.isEmpty {
                print(
                    changes.map { lines.line($0, asJSON: asJSON, \.shown) }.joined(separator: "\n"))
            }
            // The changes of other paths move the cursor too, as do those of the cursor's file.
            let lead = feed.cursor.position.number - (file?.stored?.position.number ?? 0)
            let pause =
                lead > Self.silentStore.lag ? Self.silentStore.lagging : Self.silentStore.idle
            if changes.contains(where: { file?.explains($0) == false })
                || BootClock.now() - lastStore >= pause
            {
                try file?.store(feed.cursor)
                lastStore = BootClock.now()
            }
            Self.requireReader()
        } while !stopped.wait(atMost: feed.isCurrent || isFailing ? ChangeFeed.pollInterval : .zero)
        try file?.store(feed.cursor)
    }

    /// Without this check, only the next change would end a pipeline.
    private static func requireReader() {
        var output = pollfd(fd: 1, events: 0, revents: 0)
        if poll(&output, 1, 0) == 1, output.revents & Int16(POLLERR) != 0 {
            StandardOutput.endWithoutReader()
        }
    }
}
