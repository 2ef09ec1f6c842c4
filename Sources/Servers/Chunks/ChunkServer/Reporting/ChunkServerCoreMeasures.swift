// The metrics of one disk. The event loop adds its own.

import Base
import LogStore
import Wire

extension ChunkServerCore {
    var measures: [Measure] {
        let (usage, cleaning) = (store.fileUsage(), store.cleaningReport)
        let scrub = store.scrubProgress
        let primaries = sets.servingCount
        return [
            Measure(.diskCapacity, store.usable), Measure(.diskUsed, store.living),
            Measure(.diskAllocated, store.allocated),
            Measure(.stored, usage.stored), Measure(.content, usage.logical),
            Measure(.refusesData, store.fill == .full ? 1 : 0),
            Measure(.waiting, UInt64(pending.count)), Measure(.unpermitted, clients.unpermitted),
            Measure(.copies, UInt64(primaries), MeasureLabel("role", "primary")),
            Measure(.copies, UInt64(sets.indices.count - primaries), MeasureLabel("role", "other")),
            Measure(.appended, cleaning.appended), Measure(.moved, cleaning.moved),
            Measure(.cleaned, cleaning.segments), Measure(.scrubbed, scrub.verified),
            Measure(.passes, scrub.passes), Measure(.found, scrub.found + scrub.met),
            Measure(.repaired, scrub.repaired), Measure(.damaged, store.damaged),
            Measure(.disputed, max(scrub.disputes, scrub.disputed)),
        ] + clients.usage.measures + clients.usage.diskKeyMeasures
    }
}
