// Reads the clocks whose values the shell passes to a pure core (S1).

import Platform

extension NodeTime {
    /// The current time of both clocks.
    package static var current: NodeTime { NodeTime(now: BootClock.now(), wall: WallClock.now()) }
}
