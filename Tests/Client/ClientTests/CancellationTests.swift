// A call that lasts looks itself whether its caller still waits.

import Base
import Client
import ClientSessions
import Synchronization
import Testing
import Wire

@Suite struct CancellationTests {
    @Test("A call goes on as long as its caller waits, and is told of its leaving by nobody")
    func left() throws {
        let cell = try FakeCell()
        let client = try cell.client(deadline: nil)
        let file = try client.make("f")
        cell.setFaults { $0.write = { _ in .notServing } }
        try client.write(file, [1], at: 0)
        final class Caller: Sendable {
            let looks = Atomic<Int>(0)
        }
        let caller = Caller()
        let cancellation = Cancellation {
            caller.looks.wrappingAdd(1, ordering: .relaxed).newValue == 3
        }
        #expect(throws: FileError.interrupted) { try client.flush(file, cancellation) }
        #expect(caller.looks.load(ordering: .relaxed) == 3 && cancellation.isCancelled)
        cell.setFaults { $0.write = nil }
        try client.flush(file)
        client.close()
    }

    @Test("The late withdrawal of an earlier attempt does not interrupt a change")
    func lateWithdrawal() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        _ = try client.make("first")
        final class Attempts: Sendable {
            let count = Atomic<Int>(0)
        }
        let attempts = Attempts()
        cell.setFaults {
            $0.metadata = { request in
                guard case .change(.create) = request.body else { return nil }
                let isFirst = attempts.count.wrappingAdd(1, ordering: .relaxed).newValue == 1
                return isFirst ? .outcome(.failed(.interrupted)) : nil
            }
        }
        _ = try client.make("second")
        #expect(attempts.count.load(ordering: .relaxed) == 2)
        client.close()
    }
}
