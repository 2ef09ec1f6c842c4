// The three roles: the controller of a cluster, and the plugin and the holder of each node.

import ArgumentParser
import Base
import CSIDriver
import Glibc
import MartletAdmin
import MartletKit
import Platform

struct ControllerCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "controller", abstract: "Create, expand and delete volumes and snapshots.")

    @OptionGroup var driver: DriverOptions
    @Option(help: "The path of the CSI socket.")
    var socket: String
    @Option(help: "The directory for volumes and snapshots, as the key sees it.")
    var root = "/"
    @Option(help: "An incomplete volume is discarded when no call has asked for it for this long.")
    var discardAfter = "1h"
    @OptionGroup var process: ProcessOptions

    func run() throws {
        var timing = Controller.Timing()
        timing.strayAge = try duration(discardAfter, of: "--discard-after")
        timing.sweepInterval = max(.seconds(1), min(timing.sweepInterval, timing.strayAge / 6))
        let controller = Controller(
            try CellAccess(
                cell: driver.cell, key: driver.key, root: root, label: "martlet-csi controller"),
            timing: timing)
        let (runner, isServing) = (CallRunner(), Latch())
        var routes = Routes(runner)
        routes.addIdentity(name: driver.name) { true }
        routes.add(controller)
        var server: Server?
        try process.run(
            metrics: { runner.metrics.text(with: controller.samples) },
            obstacle: { isServing.wait(atMost: .zero) ? nil : "starting" },
            start: {
                // The sidecars share the socket's directory, but may run as other users.
                server = try Server(routes, at: LocalFile.absolute(socket), mode: 0o666)
                controller.start()
                isServing.signal()
            }, stop: { server?.stop() })
    }
}

struct NodeCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "node", abstract: "Mount the volumes of a node's pods.",
        discussion: """
            A new plugin takes over the mounts of the previous plugin or of the holder. SIGTERM \
            suspends the mounts, and never unmounts them.
            """)

    @OptionGroup var driver: DriverOptions
    @Option(name: .customLong("node-id"), help: "The name of the node.")
    var nodeID: String
    @Option(help: "The directory of csi.sock. It must have the same path for the kubelet.")
    var directory: String
    @Option(help: "The kubelet's directory of plugin registrations.")
    var registry: String?
    @Option(help: "The directory `volumes` of the controller, as the key sees it.")
    var root = "/"
    @Option(help: "The program that mounts. Defaults to the `martlet` beside this program.")
    var martlet: String?
    @OptionGroup var process: ProcessOptions

    func validate() throws {
        guard (1...256).contains(nodeID.utf8.count) else {
            throw ValidationError("--node-id must have 1 to 256 bytes")
        }
        guard directory.hasPrefix("/") else {
            throw ValidationError("--directory must be an absolute path")
        }
    }

    func run() throws {
        let access = try CellAccess(
            cell: driver.cell, key: driver.key, root: root, label: "martlet-csi node \(nodeID)")
        let plugin = try NodePlugin(
            access, program: martlet ?? ownProgram().directoryPart + "/martlet",
            directory: directory)
        let (runner, endpoint) = (CallRunner(), directory + "/csi.sock")
        var (routes, registration) = (Routes(runner), Routes(runner))
        routes.addIdentity(name: driver.name) { plugin.obstacle == nil }
        routes.add(plugin, nodeID: nodeID)
        registration.addRegistration(name: driver.name, endpoint: endpoint)
        let sockets = PluginSockets(
            [(routes, endpoint)]
                + (registry.map { [(registration, "\($0)/\(driver.name)-reg.sock")] } ?? []))
        try process.run(
            metrics: { runner.metrics.text(with: plugin.samples) }, obstacle: { plugin.obstacle },
            start: { plugin.start(activate: sockets.open, deactivate: sockets.close) },
            stop: plugin.stop)
    }
}

/// The sockets that a node's plugin serves while it is the active one.
private final class PluginSockets: Sendable {
    private let wanted: [(routes: Routes, path: String)]
    private let servers = Locked<[Server]>([])

    init(_ wanted: [(Routes, String)]) { self.wanted = wanted }

    @Sendable func open() throws {
        close()
        for (routes, path) in wanted {
            let server = try Server(routes, at: path, mode: 0o600)
            servers.withLock { $0.append(server) }
        }
    }

    @Sendable func close() { servers.withLock { while let last = $0.popLast() { last.stop() } } }
}

struct HolderCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "holder", abstract: "Keep a node's mounts alive while its plugin is replaced.")

    @Option(help: "The directory of the node's plugin.")
    var directory: String
    @Option(help: "After this time without a plugin, the calls on its mounts fail.")
    var abortAfter = "10m"
    @OptionGroup var process: ProcessOptions

    func run() throws {
        let holder = try Holder(
            directory: directory, patience: duration(abortAfter, of: "--abort-after"))
        let metrics = DriverMetrics()
        try process.run(
            metrics: { metrics.text(with: holder.samples) }, obstacle: { holder.obstacle },
            start: holder.start, stop: holder.stop)
    }
}

private func duration(_ text: String, of option: String) throws -> Interval {
    let seconds = try Amounts.seconds(text, of: option)
    guard seconds > 0 else { throw ValidationError("\(option) must be at least 1s") }
    return .seconds(Int64(seconds))
}
