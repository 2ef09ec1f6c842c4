// The models of fences, permits and encodings, with all rules and with each rule switched off.

import Exploration
import Testing

private func explore<State: RuleState>(_ type: State.Type, without rule: State.Rule? = nil)
    -> Findings
{
    var explorer = Explorer(RuleModel<State>(without: rule))
    return explorer.run()
}

@Suite struct FootprintModelTests {
    @Test("The rules keep a snapshot unchanged, and every wait ends (V23, V24)")
    func allRules() {
        for findings in [explore(FenceState.self), explore(PermitState.self)] {
            #expect(findings.isComplete, "\(findings.text)")
        }
    }

    @Test("Each rule for fences is needed", arguments: FenceState.Rule.allCases)
    func fences(_ rule: FenceState.Rule) {
        #expect(explore(FenceState.self, without: rule).fault != nil)
    }

    @Test("An encoding loses no write, and every cold chunk becomes a stripe (E1 to E3, E9, E11)")
    func encodings() {
        let findings = explore(StripeState.self)
        #expect(findings.isComplete, "\(findings.text)")
    }

    @Test("Each rule for encodings is needed", arguments: StripeState.Rule.allCases)
    func encodings(_ rule: StripeState.Rule) {
        #expect(explore(StripeState.self, without: rule).fault != nil)
    }

    @Test("Each rule for permits is needed", arguments: PermitState.Rule.allCases)
    func permits(_ rule: PermitState.Rule) {
        #expect(explore(PermitState.self, without: rule).fault != nil)
    }
}
