// The growth of the write buffer on a large host.

import Base
import ClientPure
import Testing

@Test("The write buffer grows only to what the cell stores in a quarter of a second")
func writeWindow() {
    var (window, now) = (WriteWindow(64...512), Instant.zero)
    func size(storing bytes: Int, everyMilliseconds pause: Int64) -> Int {
        for _ in 0..<1_000 / pause {
            now = now + .milliseconds(pause)
            window.noteStored(bytes, at: now)
        }
        return window.size(at: now)
    }
    #expect(size(storing: 1, everyMilliseconds: 10) == 64)
    #expect(size(storing: 1, everyMilliseconds: 1) == 250)
    #expect(size(storing: 9, everyMilliseconds: 1) == 512)
    #expect(window.size(at: now + .milliseconds(500)) == 64)
}
