// The metrics that the kernel keeps for this process.

package import Base
import Glibc
import Platform
package import Wire

extension Measure {
    /// The CPU time, memory, start and dropped log lines of this process.
    package static var ofProcess: [Measure] {
        var usage = rusage()
        getrusage(__rusage_who_t(RUSAGE_SELF.rawValue), &usage)
        let times = [usage.ru_utime, usage.ru_stime].map { time -> UInt64 in
            let (seconds, microseconds) = (UInt64(time.tv_sec), UInt64(time.tv_usec))
            return seconds * 1_000_000_000 + microseconds * 1_000
        }
        return [
            Measure(.processTime, times.reduce(0, +)), Measure(.memory, residentBytes),
            Measure(.startTime, start), Measure(.droppedLines, ProcessLog.writer?.dropped ?? 0),
        ]
    }

    package static var residentBytes: UInt64 {
        // The first two fields count all pages and the resident ones.
        let pages = readSmallFile("/proc/self/statm").split(separator: " ").dropFirst().first
        return (pages.flatMap { UInt64($0) } ?? 0) * UInt64(sysconf(Int32(_SC_PAGESIZE)))
    }

    /// The time for which the calling thread has run, or has waited for a CPU.
    package static var threadBusyTime: Interval {
        // The second field is the wait. A kernel without CONFIG_SCHED_INFO lacks the file.
        let wait = readSmallFile("/proc/thread-self/schedstat").split(separator: " ").dropFirst()
            .first
        let waited = wait.flatMap { Int64($0) } ?? 0
        return Interval(nanoseconds: readClock(CLOCK_THREAD_CPUTIME_ID) + waited)
    }

    /// The start of the process, in nanoseconds since 1970.
    private static let start: UInt64 = {
        func seconds(_ clock: clockid_t) -> Int { Int(readClock(clock) / 1_000_000_000) }
        let ticks = Int(ProcessStatus.own?.start ?? 0)
        let age = seconds(CLOCK_BOOTTIME) - ticks / max(1, sysconf(Int32(_SC_CLK_TCK)))
        return UInt64(max(0, seconds(CLOCK_REALTIME) - age)) * 1_000_000_000
    }()
}
