// The order of replies and invalidations for one open file (K24).

import ClientPure
import Testing

@Suite struct InvalidationOrderTests {
    @Test("An invalidation, not the reply to an attribute request, installs a larger size")
    func growth() {
        var order = InvalidationOrder(size: 1)
        order.noteGrowth()
        order.noteChange()
        let repliesFirst = order.precedesInvalidation()
        order.request()
        let size = order.begin(size: 2)
        #expect(!repliesFirst && size == 2)
    }

    @Test(
        "Only a read of several of the kernel's pages is refused as read-ahead",
        arguments: [4 << 10, 16 << 10, 64 << 10])
    func readAhead(page: Int) {
        func verdict(pages: Int) -> InvalidationOrder.Verdict {
            var order = InvalidationOrder(size: 1 << 20)
            let start: UInt64 = 1 << 19
            let read = start..<start + UInt64(pages * page)
            return order.admit(read, count: 0, size: 100, pageSize: page)
        }
        #expect(verdict(pages: 1) == .send)
        #expect(verdict(pages: 2) == .refuse)
    }

    /// The size of a file in the kernel, which follows `fuse_read_update_size`.
    private struct Kernel {
        var order = InvalidationOrder(size: 1 << 20)
        var size: UInt64 = 1 << 20
        var version = 0

        /// Returns false if the mount has refused the read, which was sent at `version`.
        mutating func read(_ range: Range<UInt64>, of end: UInt64, sentAt sent: Int) -> Bool {
            let count = Int(min(range.upperBound, max(end, range.lowerBound)) - range.lowerBound)
            if order.mayShrink(range, count: count, size: end),
                order.admit(range, count: count, size: end, pageSize: 4_096) != .send
            {
                return false
            }
            let reported = range.lowerBound + UInt64(count)
            if sent == version, reported < size { (size, version) = (reported, version + 1) }
            return true
        }
    }

    @Test(
        "Concurrent reads at the end of a shortened file leave the kernel no zeros to return",
        arguments: [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]],
        [false, true])
    func concurrentShortReads(replies: [Int], isLastOnePage: Bool) {
        let (end, page): (UInt64, UInt64) = (300_000, 4_096)
        let reads: [Range<UInt64>] = [
            262_144..<393_216, 393_216..<524_288, 524_288..<(isLastOnePage ? 528_384 : 655_360),
        ]
        var kernel = Kernel()
        let refused = replies.filter { !kernel.read(reads[$0], of: end, sentAt: 0) }
        if refused.contains(0) {
            let last = end / page * page
            let isServed = kernel.read(last..<last + page, of: end, sentAt: kernel.version)
            #expect(isServed)
        }
        #expect(kernel.size == end)
    }
}
