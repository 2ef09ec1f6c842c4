// How the allocator of this process treats what the data path frees.
//
// Blocks and frames of 64 to 256 KiB come and go all the time. By default the allocator gives such
// memory back to the kernel at once, and gets it again page by page: measured, that takes five
// times the CPU of copying and summing a block. So it keeps what is freed, and gives it back now
// and then.

import Glibc

/// The allocator's settings, for the whole process.
package enum Memory {
    private typealias Setting = @convention(c) (Int32, Int32) -> Int32
    private typealias Trim = @convention(c) (Int) -> Int32
    // The numbers of <malloc.h>, which Swift does not import.
    private static let trimThreshold: Int32 = -1
    private static let mappingThreshold: Int32 = -3
    private static let maxArenas: Int32 = -8

    /// Keeps up to 64 MiB of freed memory from now on, and maps only what has 1 MiB or more.
    package static func keepFreed() {
        set(trimThreshold, to: 64 << 20)
        set(mappingThreshold, to: 1 << 20)
    }
    /// For a process with many threads, before they start. Each arena keeps its own free memory,
    /// and the default is eight arenas for each core. Here, an arena needs two cores and 2 GiB.
    package static func limitArenas() {
        let arenas = min(Resources.cores / 2, Int(Resources.memory >> 31))
        set(maxArenas, to: Int32(min(max(arenas, 2), 32)))
    }
    /// Whether a new thread leaves enough address space (ulimit -v) for a client's buffers. Swift
    /// aborts when an allocation fails, so the thread must be refused before that.
    static func admitsThread() -> Bool {
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_AS.rawValue), &limit)
        guard limit.rlim_cur != .max else { return true }
        // Each further arena would take 64 MiB of address space.
        set(maxArenas, to: 1)
        let size = 256 << 20
        let probe = mmap(nil, size, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
        return probe != MAP_FAILED && munmap(probe, size) == 0
    }
    private static func set(_ parameter: Int32, to value: Int32) {
        guard let symbol = dlsym(nil, "mallopt") else { return }
        _ = unsafeBitCast(symbol, to: Setting.self)(parameter, value)
    }
    /// Gives back what is free now.
    package static func giveBack() {
        guard let symbol = dlsym(nil, "malloc_trim") else { return }
        _ = unsafeBitCast(symbol, to: Trim.self)(0)
    }
}
