// An older reply never replaces newer attributes, in the client or in its kernel (K24).

import Base
import Client
import ClientData
import ClientKernel
import ClientSessions
import Platform
import Synchronization
import Testing
import Wire

@Suite struct ReplyOrderTests {
    @Test("A lookup that overlaps with the commit and the close of a file shows the new size")
    func lateReply() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        defer { client.close() }
        let file = try client.make("a")
        let old = try client.attributes(file.inode)
        try client.write(file, [1, 2, 3], at: 0)
        let asked = Latch()
        cell.setFaults { faults in
            faults.metadata = { request in
                guard case .query(.read(.lookup)) = request.body else { return nil }
                asked.signal()
                return .outcome(.retry)
            }
        }
        let closer = NamedThread("test") {
            asked.wait()
            #expect(throws: Never.self) { try client.flush(file) }
            client.release(file)
            cell.setFaults { faults in
                faults.metadata = { request in
                    if case .query(.read(.lookup)) = request.body {
                        .outcome(.entry(old))
                    } else {
                        nil
                    }
                }
            }
        }
        #expect(try client.lookup(.root, Array("a".utf8)).size == 3)
        closer.join()
    }

    @Test("A read that many truncations overtake returns no zeros for the deleted chunks")
    func repeatedTruncation() throws {
        let cell = try FakeCell()
        let (one, two) = (try cell.client(), try cell.client())
        defer { for client in [one, two] { client.close() } }
        let file = try one.make("a")
        try one.write(file, [1, 2, 3], at: 0)
        try one.flush(file)
        let (reader, old) = try two.open(file.inode, options: OpenOptions(read: true))
        let first = cell.state.withLock { state in
            state.blocks = [:]
            return cell.layout(file.inode, 0, 1, state)
        }
        let rounds = Atomic<UInt32>(0)
        cell.setFaults { faults in
            faults.metadata = { request in
                func layout(_ round: UInt32) -> Layout {
                    Layout(
                        inode: old.inode, truncation: round, cuts: [], chunks: first.chunks,
                        sets: first.sets)
                }
                if case .query(.read(.layout)) = request.body {
                    return .outcome(.layout(layout(rounds.load(ordering: .relaxed))))
                }
                guard case .query(.read(.look)) = request.body else { return nil }
                let round = rounds.add(1, ordering: .relaxed).newValue
                var new = old
                new.changed.nanoseconds += Int64(round)
                if round > 30 { new.size = 0 }
                return .outcome(.extended([.outdated(new, layout(round))]))
            }
        }
        #expect(try two.read(reader, at: 0, count: 3) == [])
    }

    @Test("Only another client's change makes a size unstable (K26)", arguments: [false, true])
    func unstableSize(staysOpen: Bool) throws {
        let cell = try FakeCell()
        let (one, two) = (try cell.client(), try cell.client())
        defer { for client in [one, two] { client.close() } }
        let (order, file) = (ReplyOrder(two, FakeKernel()), try one.make("a"))
        func open() throws -> OpenFile {
            order.willSendEntry(try two.attributes(file.inode), named: nil)
            let (handle, _) = try two.open(file.inode, options: OpenOptions(write: true))
            order.willOpen(handle, isEmptied: false)
            return handle
        }
        let own = try open()
        try two.write(own, [1], at: 0)
        try two.flush(own)
        #expect(!order.hasUnstableSize(own))
        if !staysOpen {
            order.didClose(own)
            two.release(own)
        }
        try one.write(file, [1, 2, 3], at: 0)
        try one.flush(file)
        #expect(order.hasUnstableSize(try open()))
    }

    @Test("An invalidation installs the size after an append that the kernel has misplaced")
    func misplacedAppend() throws {
        let cell = try FakeCell()
        let (one, two, kernel) = (try cell.client(), try cell.client(), FakeKernel())
        defer { for client in [one, two] { client.close() } }
        let (mounted, written) = (KernelFiles(two, kernel), try one.make("a"))
        try one.write(written, [1, 2, 3], at: 0)
        try one.flush(written)
        let options = OpenOptions(read: true, write: true, append: true)
        let file = try two.open(written.inode, options: options).0
        let handle = mounted.add(file, [], isEmptied: false, mapsDirectHandles: true, request: 1)
        defer { mounted.release(file.number) }
        _ = try [UInt8](repeating: 4, count: 1).withUnsafeBytes { bytes in
            try mounted.write(handle, at: 2, bytes, .append, Cancellation()) {
                () throws(FileError) in
            }
        }
        mounted.order.invalidateNow(file)
        #expect(kernel.take().last == .size(4))
    }

    @Test("Discarded attributes answer the next request, unless newer ones may exist")
    func discarded() throws {
        let cell = try FakeCell()
        let (one, two, kernel) = (try cell.client(), try cell.client(), FakeKernel())
        defer { for client in [one, two] { client.close() } }
        let (order, file) = (ReplyOrder(two, kernel), try one.make("a"))
        var size: UInt64 = 0
        func lookUpChange(meanwhile: () throws -> Void = {}) throws {
            try one.write(file, [1], at: Int(size))
            try one.flush(file)
            size += 1
            let (mark, found) = (order.mark, try two.attributes(file.inode))
            try meanwhile()
            order.willSendEntry(found, named: nil, since: mark)
        }
        func known() -> UInt64? {
            order.discardedAttributes(of: file.inode, maxAge: .seconds(60))?.size
        }
        try lookUpChange()
        #expect(known() == nil, "the kernel keeps the first reply")
        try lookUpChange()
        #expect(known() == 2 && order.discardedAttributes(of: file.inode, maxAge: .zero) == nil)
        order.willSendAttributes(try two.attributes(file.inode))
        #expect(known() == nil)
        try lookUpChange { order.willSendAttributes(try two.attributes(file.inode)) }
        #expect(known() == nil)
        try lookUpChange()
        _ = try two.make("b")
        #expect(known() == nil)
    }

    @Test("An invalidation precedes the reply with another client's change, and no other reply")
    func closedFile() throws {
        let cell = try FakeCell()
        let (one, two, kernel) = (try cell.client(), try cell.client(), FakeKernel())
        defer { for client in [one, two] { client.close() } }
        let (order, file) = (ReplyOrder(two, kernel), try one.make("a"))
        for _ in 0..<2 { order.willSendEntry(try two.attributes(file.inode), named: nil) }
        #expect(kernel.take() == [])
        try one.write(file, [1, 2, 3], at: 0)
        try one.flush(file)
        for _ in 0..<2 { order.willSendEntry(try two.attributes(file.inode), named: nil) }
        #expect(kernel.take() == [.attributes])

        let (own, _) = try two.open(file.inode, options: OpenOptions(write: true))
        order.willOpen(own, isEmptied: false)
        #expect(kernel.take() == [.size(3)])
        try one.write(file, [4], at: 3)
        try one.flush(file)
        #expect(try two.attributes(file.inode).size == 4 && !order.isCurrent(file.inode))
        order.invalidateNow(own)
        #expect(kernel.take() == [.pages(file.inode), .size(4)])
        order.didClose(own)
        two.release(own)
        order.willSendEntry(try two.attributes(file.inode), named: nil)
        #expect(kernel.take() == [])
    }
}
