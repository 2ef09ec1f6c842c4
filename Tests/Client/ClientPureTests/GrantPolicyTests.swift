// When a client requests leases and delegations.

import Base
import ClientPure
import Testing

@Suite struct GrantPolicyTests {
    private let top = InodeID(rawValue: 9)
    private let children = (10..<13).map { InodeID(rawValue: $0) }

    @Test("The second change requests a delegation, and refusals double the interval")
    func changes() {
        var policy = GrantPolicy()
        let requests = (1...1_024).filter { _ in
            policy.delegations(for: top, isUrgent: false, now: .zero) != nil
        }
        #expect(requests == [2, 4, 8, 16, 32, 64, 128, 256, 512, 768, 1_024])
        #expect(policy.delegations(for: .root, isUrgent: true, now: .zero) == nil)
    }

    @Test("The first change in a directory that was just returned requests it again")
    func returned() {
        var policy = GrantPolicy()
        policy.noteReturn(of: children, now: .zero)
        let wish = policy.delegations(for: children[0], isUrgent: false, now: .zero)
        #expect(wish?.directories == [children[0]])
        let later = Instant.zero + .seconds(10)
        #expect(policy.delegations(for: children[1], isUrgent: false, now: later) == nil)
    }

    @Test("Each lookup raises the size limit of a lease, and an own change suspends leases")
    func leases() {
        var policy = GrantPolicy()
        let budgets = (0..<3).map { _ in policy.lease(for: top, .lookup([]), now: .zero)?.names }
        #expect(budgets == [128, 256, 384])
        policy.noteChange(in: top, now: .zero)
        #expect(policy.lease(for: top, .lookup([]), now: .zero) == nil)
        #expect(policy.lease(for: top, .listing, now: .zero)?.names == Limits.heldNames)
        let next = (0..<4).map { _ in policy.lease(for: top, .lookup([]), now: .zero)?.names }
        #expect(next == [nil, nil, nil, 128])
    }

    @Test("Lookups in many new directories request a batch, and those in a busy one do not")
    func batches() {
        var (policy, busy) = (GrantPolicy(), GrantPolicy())
        let batches = (20..<27 as Range<UInt64>).map { number -> Bool? in
            let directory = InodeID(rawValue: number)
            defer { policy.noteLeases([directory], now: .zero) }
            busy.noteLeases([top], now: .zero)
            return policy.lease(for: directory, .lookup([]), now: .zero)?.isWalk
        }
        #expect(batches == Array(repeating: false, count: 6) + [true])
        #expect(busy.lease(for: children[0], .lookup([]), now: .zero)?.isWalk == false)
    }

    @Test("The attributes of a recalled directory come with a lease, except in a walk")
    func recalled() {
        var policy = GrantPolicy()
        policy.noteListing(of: top, isFirstPage: true, subdirectories: children, now: .zero)
        let other = InodeID(rawValue: 20)
        #expect(policy.lease(for: other, .attributes, now: .zero) == nil)
        for directory in [other, children[0]] { policy.noteRecall(of: directory, now: .zero) }
        #expect(policy.lease(for: other, .attributes, now: .zero) != nil)
        #expect(policy.lease(for: children[0], .attributes, now: .zero) == nil)
    }

    @Test("A prompt listing of a child starts a walk, whose second change requests all of it")
    func walks() {
        var policy = GrantPolicy()
        policy.noteListing(of: top, isFirstPage: true, subdirectories: children, now: .zero)
        var slow = policy
        let later = Instant.zero + .seconds(2)
        #expect(slow.lease(for: children[0], .listing, now: later)?.isWalk == false)
        #expect(policy.lease(for: children[0], .listing, now: .zero)?.isWalk == true)
        policy.noteLeases(Array(children[..<2]), now: .zero)
        #expect(policy.delegations(for: children[0], isUrgent: false, now: .zero) == nil)
        let batch = policy.delegations(for: children[1], isUrgent: false, now: .zero)
        #expect(batch?.directories == [children[1], top, children[0]])
    }
}
