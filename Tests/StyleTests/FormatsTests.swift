// FORMATS.md against what the code says of its messages.

import Base
import Testing
import Wire

@Test("FORMATS.md says of messages and parts what their lists of fields say")
func formatRows() throws {
    let text = try #require(Repository.file("docs/internals/FORMATS.md")).lines.joined(
        separator: "\n")
    var waiting = [
        ServerReport.fields.shape, ServerOrders.fields.shape, CellStatus.fields.shape,
        SetMap.fields.shape, CellOperations.fields.shape, CellFacts.fields.shape,
        CellEvent.fields.shape, Measures.fields.shape, ClientKey.fields.shape,
        PermitSecret.fields.shape, CellDiagnostics.fields.shape, ClientReport.fields.shape,
        PathProbe.fields.shape, FaultNotice.fields.shape, RelayEnvelope.fields.shape,
        KeyListUpdate.fields.shape, KeyListRequest.fields.shape, KeySelection.fields.shape,
        KeyUse.fields.shape, GrayFaults.fields.shape, HostFacts.fields.shape,
        MasterVote.fields.shape,
        LinkProbe.fields.shape, ProbeRequest.fields.shape, ProbeReply.fields.shape,
        LossPage.fields.shape, SetSummary.fields.shape, SetFault.fields.shape,
        LearnerProgress.fields.shape, SlowMember.fields.shape, MediumOrder.fields.shape,
    ]
    while let shape = waiting.popLast() {
        switch shape {
        case .list(let inner, _), .optional(let inner): waiting.append(inner)
        case .row(let name, let parts):
            let row = "| \(name) | \(shape.parts) |"
            let isThere = text.contains(row)
            #expect(isThere, "\(row)")
            waiting += parts.map(\.shape)
        default: break
        }
    }
}

@Test("Alerts and the dashboard ask for measures that are there")
func monitoredNames() throws {
    let known = Set(MeasureName.allCases.map(\.rawValue))
    for path in ["tools/monitoring/alerts.yml", "tools/monitoring/dashboard.json"] {
        let text = try #require(Repository.file(path)).lines.joined(separator: "\n")
        let names = text.split { !($0.isLetter || $0 == "_") }.filter { $0.hasPrefix("martlet_") }
        #expect(names.count > 10)
        for name in names {
            let measure = ["_bucket", "_count"].reduce(String(name)) { name, end in
                name.hasSuffix(end) ? String(name.dropLast(end.count)) : name
            }
            #expect(known.contains(measure), "\(path): \(name)")
        }
    }
}
