// A limit that access keys share, such as the memory for request bodies.

import Base
import Platform

final class SharedLimit: Sendable {
    /// A part of the limit. It is returned with the last reference.
    final class Share {
        private let limit: SharedLimit
        private let tenant: Tenant
        private let amount: Int

        fileprivate init(_ amount: Int, of limit: SharedLimit, for tenant: Tenant) {
            (self.amount, self.limit, self.tenant) = (amount, limit, tenant)
        }
        deinit { limit.shares.withLock { [amount, tenant] in $0.add(-amount, to: tenant) } }
    }

    private let limit: Int
    private let shares = Locked(TenantShares())

    init(_ limit: Int) { self.limit = limit }

    /// Returns nil if the tenant has its fair share already.
    func take(_ amount: Int, for tenant: Tenant) -> Share? {
        let isTaken = shares.withLock { shares in
            guard shares.hasRoom(for: tenant, limit: limit) else { return false }
            shares.add(amount, to: tenant)
            return true
        }
        return isTaken ? Share(amount, of: self, for: tenant) : nil
    }
}
