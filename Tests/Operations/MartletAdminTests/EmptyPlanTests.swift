// What `rebalance plan` prints if it finds no move.

import MartletAdmin
import Testing

@Test("An empty plan states its cause, and the remedy for full disks")
func emptyPlan() {
    func text(_ cell: SampleCell, threshold: Double = 5) -> String {
        PlanFile.make(cell.overview, threshold: threshold).table(cell.overview)
    }
    #expect(text(SampleCell()).hasSuffix("differs by at most 5.0 percentage points"))
    #expect(text(SampleCell(), threshold: 0).contains("every possible move is too large"))
    let full = text(SampleCell(full: [1, 2, 3, 4]))
    #expect(full.contains("to free space on server-1, server-2, server-3, server-4, remove files"))
}
