// The system calls for which a mount may use leased permissions (K27) or open a file early (K28).

import Glibc
import Mount
import Testing

@Suite struct SystemCallTests {
    #if arch(x86_64)
        private let openat = 257
        private let mkdirat = 258
        private let stats = [4, 5, 6, 262, 332]
    #else
        private let openat = 56
        private let mkdirat = 34
        private let stats = [79, 80, 291]
    #endif

    private func call(_ number: Int, flags: Int32 = 0, counter: Int = 1) -> SystemCall? {
        let words = [3, 0x7000, Int(flags), 0, 0, 0, 0x8000, counter]
        let line = "\(number)" + words.map { " 0x" + String($0, radix: 16) }.joined() + "\n"
        return SystemCall(line: Array(line.utf8))
    }

    @Test("Only known calls ignore a directory's times, and only a plain open opens a file")
    func purposes() {
        #expect(call(openat, flags: O_RDWR | O_CREAT)?.openFlags == O_RDWR | O_CREAT)
        let walks = [O_EXCL, O_DIRECTORY, 0o10_000_000].map { call(openat, flags: $0) }
        for walk in walks + [call(mkdirat)] {
            #expect(walk?.ignoresTimes == true && walk?.openFlags == nil)
        }
        for number in stats + [9_999] { #expect(call(number)?.ignoresTimes == false) }
    }

    @Test("A running thread, a page fault and a worker of io_uring are in no known call")
    func unknown() {
        for line in ["", "running\n", "-1 0x8000 0x1\n"] {
            #expect(SystemCall(line: Array(line.utf8)) == nil)
        }
        #expect(call(openat, counter: 0) == nil)
    }
}
