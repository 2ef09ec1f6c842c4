// The behaviour of the kernel on which the extension of cached files relies.

import Glibc
import Mount
import Testing

@Suite struct SizeExtensionTests {
    @Test("A store whose copy fails extends the file", .enabled(if: geteuid() == 0, "needs root"))
    func probe() { #expect(SizeExtension.probe() == true) }
}
