// The health warning about the metadata archive.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

@Test("An archive that lags by a minute is a warning")
func archiveBehind() throws {
    var overview = SampleCell().overview
    overview.archive = ArchiveStatus(through: Slot(rawValue: 7), lagSeconds: 59)
    #expect(try HealthReport(overview, UnaskedLeader()).level == .ok)
    overview.archive.lagSeconds = 120
    let text = try HealthReport(overview, UnaskedLeader()).text
    #expect(text.hasPrefix("MARTLET WARNING: ARCHIVE_BEHIND\n") && text.contains("behind by 2 min"))
}
