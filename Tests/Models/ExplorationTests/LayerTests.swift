// The layer model in small scopes, with all rules and with each rule switched off.

import Exploration
import Testing

/// The letters name what happens once: a write, truncation, snapshot, job, other merge or read.
private func explore(_ events: String, depth: Int, without rule: LayerRule? = nil) -> Findings {
    var scope = LayerScope()
    func count(_ letter: Character) -> Int { events.count { $0 == letter } }
    (scope.writes, scope.truncations, scope.snapshots) = (count("w"), count("t"), count("s"))
    (scope.jobs, scope.otherMerges, scope.reads) = (count("j"), count("o"), count("r"))
    (scope.depth, scope.broken) = (depth, rule)
    var explorer = Explorer(LayerModel(scope))
    return explorer.run()
}

extension LayerRule {
    /// A scope in which the rule matters.
    fileprivate var scope: (events: String, depth: Int) {
        switch self {
        case .thawPrecedesWrite: ("wws", 1)
        case .fillPrecedesDelta, .preparedIsContent: ("wj", 1)
        case .fillCarriesTruncation, .fillEndsAtLength, .fillNeedsChunk: ("tj", 2)
        case .primaryVerifiesGuess: ("wj", 2)
        case .truncationShortensParent: ("wt", 2)
        case .mapsAreReadUpwards: ("jo", 3)
        case .workerConfirms: ("tjr", 3)
        case .bypassCompares: ("wjo", 2)
        case .bypassKeepsLength: ("wtj", 2)
        case .bypassAnnounces, .readerConfirms: ("jr", 2)
        }
    }
}

@Suite struct LayerModelTests {
    @Test("Each rule is needed, and the rules together suffice", arguments: LayerRule.allCases)
    func rule(_ rule: LayerRule) {
        let (events, depth) = rule.scope
        let findings = explore(events, depth: depth)
        #expect(findings.isComplete, "\(findings.text)")
        #expect(explore(events, depth: depth, without: rule).fault != nil)
    }

    @Test("A reader sees no older bytes beside a writer, a truncation and a merge")
    func reader() {
        let findings = explore("wtjr", depth: 1)
        #expect(findings.isComplete, "\(findings.text)")
    }
}
