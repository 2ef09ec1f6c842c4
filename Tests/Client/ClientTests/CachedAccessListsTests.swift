// The entries that must invalidate the kernel's copy of an ACL.

import Base
import ClientKernel
import Testing

@Suite struct CachedAccessListsTests {
    private func file(hasList: Bool, changed: Int64) -> Attributes {
        var file = Attributes(inode: InodeID(rawValue: 9), kind: .file, mode: 0o640)
        file.changed = Timestamp(nanoseconds: changed)
        if hasList { file.flags.insert(.accessList) }
        return file
    }

    @Test("Only a new ctime of an inode that has or had an ACL causes an invalidation")
    func entries() {
        let lists = CachedAccessLists(isInherited: false)
        let steps: [(Bool, Int64)] = [
            (false, 1), (false, 2), (true, 3), (true, 3), (true, 4), (false, 5), (false, 6),
        ]
        let verdicts = steps.map {
            lists.mayBeStale(of: 9, file(hasList: $0, changed: $1)) { true }
        }
        #expect(verdicts == [false, false, true, false, true, true, false])
        lists.willSendList(of: 9)
        #expect(lists.mayBeStale(of: 9, file(hasList: false, changed: 8)) { true })
    }

    @Test(
        "Only a successor distrusts an inode of which it has no record", arguments: [false, true])
    func unknown(isInherited: Bool) {
        let lists = CachedAccessLists(isInherited: isInherited)
        #expect(lists.mayBeStale(of: 9, file(hasList: false, changed: 1)) { false } == isInherited)
    }
}
