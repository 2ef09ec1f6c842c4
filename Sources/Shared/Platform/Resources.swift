// The cores and the memory that this process may use. The numbers of threads and the sizes of
// buffers follow them (decision 0084).

import Glibc

package enum Resources {
    /// The CPUs of the affinity mask, or the cgroup's quota if that is lower. MARTLET_CORES
    /// overrides both. A limit on tasks lowers the result.
    package static let cores = min(
        getenv("MARTLET_CORES").flatMap { Int(String(cString: $0)) }.map { max($0, 1) }
            ?? cores(below: ""), coresWithinTaskLimit(below: ""))

    /// Bytes of physical memory, or the cgroup's limit if that is lower.
    package static let memory = memory(below: "")

    /// Whether one stream gains from further threads. With fewer cores, its usual threads occupy
    /// them all. A simulation must not depend on its machine.
    package static var hasSpareCores: Bool { cores >= 4 && Host.current == nil }

    /// The multiple of its smallest size that a pool of buffers or of blocking threads gets.
    package static let scale = scale(cores: cores, memory: memory)

    /// One for every 8 cores that come with 8 GiB, from 1 to 8.
    package static func scale(cores: Int, memory: UInt64) -> Int {
        min(max(min(cores / 8, Int(memory >> 33)), 1), 8)
    }

    /// Reads /proc and /sys below `root`.
    package static func cores(below root: String) -> Int {
        let mask = words(in: root + "/proc/self/status").drop { $0 != "Cpus_allowed:" }.dropFirst()
        let allowed = mask.first?.reduce(0) { $0 + ($1.hexDigitValue?.nonzeroBitCount ?? 0) }
        let quotas = cgroupFiles("cpu.max", below: root).compactMap { words -> Int? in
            guard words.count == 2, let quota = Int(words[0]), let period = Int(words[1]),
                period > 0
            else { return nil }
            return (quota + period - 1) / period
        }
        let online = sysconf(Int32(_SC_NPROCESSORS_ONLN))
        return max(quotas.reduce(min(allowed ?? online, online), min), 1)
    }

    /// One for every 16 tasks that RLIMIT_NPROC and the cgroup allow, and at least two. Optional
    /// threads would otherwise take the tasks that required ones need.
    package static func coresWithinTaskLimit(below root: String) -> Int {
        let own = words(in: root + "/proc/self/limits").drop { $0 != "processes" }.dropFirst()
        let limits = [own.first] + cgroupFiles("pids.max", below: root).map(\.first)
        return max((limits.compactMap { $0.flatMap { Int($0) } }.min() ?? .max) / 16, 2)
    }

    /// Reads /proc and /sys below `root`.
    package static func memory(below root: String) -> UInt64 {
        let physical = UInt64(max(0, sysconf(Int32(_SC_PHYS_PAGES)))) * UInt64(getpagesize())
        return cgroupFiles("memory.max", below: root).compactMap { $0.first.flatMap { UInt64($0) } }
            .reduce(physical, min)
    }

    /// The words of a file of the process's cgroup (version 2), and of each of its ancestors.
    private static func cgroupFiles(_ name: String, below root: String) -> [[Substring]] {
        let lines = readSmallFile(root + "/proc/self/cgroup").split(separator: "\n")
        let own = lines.first { $0.hasPrefix("0::") }?.dropFirst(3) ?? ""
        var path = root + "/sys/fs/cgroup"
        // The path begins with a slash, so the first part is empty, and stands for the root.
        return own.split(separator: "/", omittingEmptySubsequences: false).map { part in
            path += "/\(part)"
            return words(in: "\(path)/\(name)")
        }
    }

    private static func words(in path: String) -> [Substring] {
        readSmallFile(path).split(whereSeparator: \.isWhitespace)
    }
}

/// The text of a file in /proc or /sys; empty if it cannot be read.
package func readSmallFile(_ path: String) -> String {
    let file = open(path, O_RDONLY | O_CLOEXEC)
    guard file >= 0 else { return "" }
    defer { close(file) }
    var (text, part) = ([UInt8](), [UInt8](repeating: 0, count: 4_096))
    while case let count = read(file, &part, part.count), count > 0 { text += part.prefix(count) }
    return String(decoding: text, as: UTF8.self)
}
