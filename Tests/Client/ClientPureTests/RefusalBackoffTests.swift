// The pace of a client whose key is refused.

import Base
import ClientPure
import Testing

@Test("A refused client tries ever less often, but at least once a minute")
func refusalBackoff() {
    var backoff = RefusalBackoff()
    var attempts: [Int64] = []
    for second in 0..<900 as Range<Int64> where !backoff.isRefused(at: .zero + .seconds(second)) {
        backoff.refuse(at: .zero + .seconds(second))
        attempts.append(second)
    }
    #expect(attempts.count < 35)
    #expect(zip(attempts, attempts.dropFirst()).map { $1 - $0 }.max() == 60)
}
