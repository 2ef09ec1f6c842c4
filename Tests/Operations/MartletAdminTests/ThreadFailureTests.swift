// A process that cannot start threads must fail a web query, not stop.

import Base
import Glibc
import MartletAdmin
import MartletKit
import Platform
import Testing
import Transport
import Wire

/// Makes every later `pthread_create` of this process fail, by an impossible default stack size.
private func refuseThreads() throws {
    typealias SetDefault = @convention(c) (UnsafePointer<pthread_attr_t>) -> Int32
    let symbol = try #require(dlsym(nil, "pthread_setattr_default_np"))
    let attributes = UnsafeMutablePointer<pthread_attr_t>.allocate(capacity: 1)
    defer { attributes.deallocate() }
    pthread_attr_init(attributes)
    pthread_attr_setstacksize(attributes, 1 << 60)
    try #require(unsafeBitCast(symbol, to: SetDefault.self)(attributes) == 0)
}

/// Reserves a loopback port on which nothing listens.
private func reservePort() throws -> Int {
    let file = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
    // struct sockaddr_in: family, port 0, 127.0.0.1.
    var bytes = [UInt8(AF_INET), 0, 0, 0, 127, 0, 0, 1] + [UInt8](repeating: 0, count: 8)
    var length = socklen_t(bytes.count)
    let isBound = bytes.withUnsafeMutableBytes { raw in
        let address = raw.baseAddress!.assumingMemoryBound(to: sockaddr.self)
        return bind(file, address, length) == 0 && getsockname(file, address, &length) == 0
    }
    try #require(isBound)
    return Int(bytes[2]) << 8 | Int(bytes[3])
}

@Test("Without threads, a web query fails and a parallel map runs on its caller")
func queriesWithoutThreads() async {
    await #expect(processExitsWith: .success) {
        let backend = WebBackend(
            masters: ["127.0.0.1:\(try reservePort())"], cell: newCellID(),
            keys: KeyRing([.fresh()]))
        try refuseThreads()
        var message = ""
        do throws(MartletError) {
            _ = try backend.run(.status, subject: "", key: 0)
        } catch {
            message = error.message
        }
        let doubled = inParallel([1, 2, 3], threads: 2) { $0 * 2 }
        // The test runner itself may need threads, so it must not continue.
        _exit(message.contains("cannot start the thread") && doubled == [2, 4, 6] ? 0 : 1)
    }
}
