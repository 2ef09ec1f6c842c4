// The parts that every master has, whether it leads or follows. The leader only reads them.

import Base
import Consensus
import FileTree
import Node
import Supervisor
import Wire

struct LocalMaster: Sendable {
    @Indirect var configuration: MasterConfiguration
    var log: ReplicatedLog
    var checkpoints: Checkpointer
    var roster: MasterRoster
    var clients: ClientConnections
    var resources = ResourceWatch()
    var reach = ReachMonitor()

    init(_ configuration: MasterConfiguration) {
        self.configuration = configuration
        log = ReplicatedLog(configuration)
        checkpoints = Checkpointer(configuration)
        roster = MasterRoster(configuration)
        clients = ClientConnections(run: configuration.seed)
    }

    /// The masters with their current addresses.
    var masters: Membership { roster.located(log) }

    var standing: MasterStanding {
        checkpoints.pausesPaxos ? .loading : log.paxos?.standing ?? .loading
    }

    func view(now: Instant) -> MastersView {
        var view = MastersView(
            id: configuration.id, membership: masters, leader: log.paxos?.leaderHint(now: now),
            end: log.paxos?.end ?? .none, free: resources.freeBytes)
        view.supplement = MasterVote(standing: standing, disk: log.paxos?.disk ?? .none)
        return view
    }

    /// The IP address of a client.
    func host(of connection: ConnectionID) -> String? {
        resources.surroundings.clientHosts[connection] ?? clients.relay.host(of: connection)
    }

    /// Passes the addresses of the masters to the shell, and the list of checkpoints to Paxos.
    mutating func announce(_ context: inout MasterContext) {
        roster.announceAddresses(&log, &context)
        log.advertise(checkpoints.marks)
    }
}
