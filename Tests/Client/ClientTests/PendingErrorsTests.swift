// The table of losses that syncs have yet to report.

import Base
import ClientData
import Testing

@Suite struct PendingErrorsTests {
    private let file = InodeID(rawValue: 7)

    @Test(
        "A truncation supersedes lost content, but no other lost change (K6)",
        arguments: [
            [PendingErrors.Scope.content], [.anyChange, .content], [.content, .anyChange],
        ])
    func truncation(scopes: [PendingErrors.Scope]) {
        var pending = PendingErrors(nil)
        for scope in scopes { pending.add(.io, to: file, scope) }
        pending.removeContent(of: file, through: pending.lossCount)
        #expect(pending.take(of: file) == (scopes.contains(.anyChange) ? .io : nil))
    }

    @Test("A truncation does not supersede a loss that follows its start (K6)")
    func lossDuringTruncation() {
        var pending = PendingErrors(nil)
        pending.add(.io, to: file, .content)
        let count = pending.lossCount
        pending.add(.noSpace, to: file, .content)
        pending.removeContent(of: file, through: count)
        #expect(pending.take(of: file) == .noSpace)
    }

    @Test("A full table reports every loss once, and ends with a sync of the mount (K6)")
    func overflow() {
        var pending = PendingErrors(nil)
        let files = (1...PendingErrors.capacity + 10).map { InodeID(rawValue: UInt64($0)) }
        for file in files { pending.add(.io, to: file, .content) }
        let last = files[files.count - 1]
        #expect(pending.take(of: last) == .io)
        #expect(pending.take(of: last) == nil)
        #expect(files.dropLast().count { pending.take(of: $0) == nil } == 0)
        pending.endOverflow()
        #expect(pending.take(of: InodeID(rawValue: 1 << 30)) == nil)
    }
}
