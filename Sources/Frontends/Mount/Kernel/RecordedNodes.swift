// The node numbers of directories, with a record of each alias in the recovery log. A successor
// must return the same number for the same name, or the kernel would detach the dentry.

import Base
import ClientSessions
import Platform

final class RecordedNodes: Sendable {
    private struct State {
        var nodes = DirectoryNodes()
        var aliases: [UInt64: (parent: UInt64, entry: RecoveryLog.Entry)] = [:]
    }
    private let log: RecoveryLog?
    private let state = Locked(State())

    init(_ log: RecoveryLog?) { self.log = log }

    func withLock<Value: Sendable>(_ body: (inout DirectoryNodes) -> Value) -> Value {
        state.withLock { state in
            let value = body(&state.nodes)
            for node in state.nodes.takeChangedAliases() { record(node, &state) }
            return value
        }
    }

    /// The name is not recorded, because an alias is also found by its parent.
    func inherit(_ node: UInt64, in parent: UInt64, _ entry: RecoveryLog.Entry) {
        withLock { $0.add(node, at: DirectoryNodes.Place(parent, [])) }
        log?.remove(entry)
    }

    private func record(_ node: UInt64, _ state: inout State) {
        let (parent, old) = (state.nodes.parent(of: node), state.aliases[node])
        guard let log, parent != old?.parent else { return }
        state.aliases[node] = parent.map { ($0, log.addAlias(node: node, parent: $0)) }
        if let old { log.remove(old.entry) }
    }
}
