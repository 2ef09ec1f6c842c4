// The room of owners against a model of the masters that learn of growth late.

import Base
import ClientPure
import Testing

@Test("One client fills a quota exactly, however late it commits and in how many volumes (Q3)")
func ownerRooms() {
    let (owners, limit) = (FileOwners(user: 1), 1_000 as UInt64)
    for seed in 0..<50 as Range<UInt64> {
        var (random, rooms, now) = (SeededRandom(seed: seed), OwnerRooms(), Instant.zero)
        var (accepted, committed) = (0 as UInt64, 0 as UInt64)
        for _ in 0..<400 {
            let volume = VolumeID(rawValue: UInt32(1 + random.below(2)))
            let tenure = OwnerRooms.Tenure(of: volume, number: accepted / 300)
            let size = UInt64(1 + random.below(9))
            let charge = OwnerCharge(VolumeUsage(bytes: size), to: owners)
            for _ in 0..<2 {
                let verdict = rooms.verdict(on: charge, in: tenure, now: now)
                guard verdict != .fits else { break }
                let mark = rooms.marks(of: owners, now: now)[0]
                if verdict == .exceeds { committed = accepted }
                let free = VolumeUsage(bytes: limit - committed, files: .max)
                rooms.learn(free, at: mark, in: tenure, isCommitted: verdict == .exceeds, now: now)
            }
            let fits = rooms.verdict(on: charge, in: tenure, now: now) == .fits
            guard fits == (accepted + size <= limit) else {
                return #expect(Bool(false), "seed \(seed): \(size) bytes after \(accepted)")
            }
            if fits {
                rooms.begin(charge)
                rooms.end(charge, used: charge.usage, now: now)
                accepted += size
            }
            if random.chance(1, of: 30) { committed = accepted }
            now = now + .milliseconds(Int64(random.below(200)))
        }
    }
}
