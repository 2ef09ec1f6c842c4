// The parties between which a server divides its queues and its limits (S16).

/// All clients with one client key, or one client with the cell key.
@usableFromInline package struct Tenant: Hashable, Sendable {
    @usableFromInline let key: UInt64
    @usableFromInline let client: UInt64

    /// `key` is 0 for the cell key. `client` is the number of a session or of a connection.
    @inlinable package init(key: UInt64, client: UInt64 = 0) {
        (self.key, self.client) = (key, key == 0 ? client : 0)
    }

    @inlinable package static func == (left: Tenant, right: Tenant) -> Bool {
        left.key == right.key && left.client == right.client
    }
    @inlinable package func hash(into hasher: inout Hasher) { hasher.combine(key ^ client) }
    /// Replaces SipHash, as `Identifier` does.
    @usableFromInline package func _rawHashValue(seed: Int) -> Int {
        SessionID(rawValue: key ^ client)._rawHashValue(seed: seed)
    }

    /// Whether a tenant may take more of a shared limit, of which all tenants use `total`.
    ///
    /// A tenant may hold twice as much as is free. One flood therefore leaves a third of the limit
    /// free, and N lasting floods leave 1 / (2N + 1). `held` is evaluated only near the limit.
    @inlinable package static func hasRoom(
        holding held: @autoclosure () -> Int, total: Int, limit: Int
    ) -> Bool {
        let share = 2 * (limit - total)
        return total < share || held() < share
    }
}

/// The amount of a resource that each tenant holds. A single tenant needs no hashing.
package struct TenantShares: Sendable {
    package private(set) var total = 0
    /// The tenant that came when the total was zero.
    private var first = (tenant: Tenant(key: 0), amount: 0)
    private var others: [Tenant: Int] = [:]

    package init() {}

    /// The number of tenants that hold something.
    package var holders: Int { others.count + (first.amount > 0 ? 1 : 0) }

    package subscript(tenant: Tenant) -> Int {
        tenant == first.tenant ? first.amount : others[tenant] ?? 0
    }

    package func hasRoom(for tenant: Tenant, limit: Int) -> Bool {
        Tenant.hasRoom(holding: self[tenant], total: total, limit: limit)
    }

    /// A negative amount returns what the tenant has taken.
    package mutating func add(_ amount: Int, to tenant: Tenant) {
        if total == 0 { first.tenant = tenant }
        total += amount
        if tenant == first.tenant {
            first.amount += amount
        } else {
            let sum = self[tenant] + amount
            others[tenant] = sum == 0 ? nil : sum
        }
    }
}
