// The client reads a list of keys that exceeds one reply.

import Base
import Client
import ClientAdmin
import Testing
import Wire

@Test("Each key is listed once, also at the boundary of a page", arguments: [1_024, 2_100])
func keyPaging(count: Int) throws {
    let keys = (1...count).map { ClientKey(id: UInt64($0), name: "k\(10_000 + $0)") }
    let cell = try FakeCell()
    cell.setFaults { faults in
        faults.metadata = { request in
            guard case .query(.admin(.cell(.keys(let wanted)))) = request.body else { return nil }
            let rest = keys.drop { wanted.isExpired || $0.name < wanted.first }
            return .cell(.keys(Array(rest.prefix(Int(wanted.count)))))
        }
    }
    let client = try cell.client()
    defer { client.close() }
    #expect(try client.admin.keys() == keys)
    #expect(try client.admin.expiredKeys().isEmpty)
    #expect(try client.admin.key(named: "k11000", isExpired: false)?.id == 1_000)
    #expect(try client.admin.key(named: "k1100", isExpired: false) == nil)
}
