// The node plugin and the holder of the Kubernetes driver, with real mounts.

import Base
import CSIDriver
import Glibc
import Platform
import Testing
import Wire

/// A node with one volume, `v`. The folder `host` is a peer mount of `kubelet`, and so shows what
/// the plugin's mounts look like outside its container.
private final class TestNode {
    let cell: Cell
    let staging: String
    private var plugins: [NodePlugin] = []
    private var holders: [Holder] = []
    var plugin: NodePlugin { plugins[plugins.count - 1] }
    private var directory: String { cell.folder + "/plugin" }

    static func with(_ body: (TestNode) throws -> Void) throws {
        try Cell.with(mounted: false) { cell in
            let node = try TestNode(cell)
            defer {
                for plugin in node.plugins { plugin.stop() }
                for holder in node.holders { holder.stop() }
            }
            try node.startPlugin()
            try body(node)
        }
    }

    private init(_ cell: Cell) throws {
        (self.cell, staging) = (cell, cell.folder + "/kubelet/v/staging")
        try cell.installDriver()
        try Controller(cell.driverAccess("controller")).provision("v")
        try cell.shell(
            """
            mkdir kubelet host; mount -t tmpfs tmpfs kubelet; mount --make-shared kubelet
            mkdir -p \(staging)
            """)
    }

    func addPlugin(program: String = Cell.program) throws -> NodePlugin {
        plugins.append(
            try NodePlugin(cell.driverAccess("node"), program: program, directory: directory))
        plugin.start()
        return plugin
    }
    @discardableResult func startPlugin() throws -> NodePlugin {
        let plugin = try addPlugin()
        try eventually("the plugin is ready", limit: 120) { plugin.obstacle == nil }
        return plugin
    }
    @discardableResult func startHolder(patience: Interval = .seconds(600)) throws -> Holder {
        let holder = try Holder(directory: directory, patience: patience)
        holders.append(holder)
        holder.start()
        try eventually("the holder is ready") { holder.obstacle == nil }
        return holder
    }

    func target(_ pod: String) -> String { "\(cell.folder)/kubelet/\(pod)" }
    func request(_ volume: String = "v", mode: Int32 = 5, _ flags: [String] = []) throws
        -> MountRequest
    {
        try MountRequest(
            volume: volume, staging: staging, capability: Capability(mode: mode, mountFlags: flags))
    }
    func stage(_ request: MountRequest) throws { try plugin.serve { try $0.stage(request) } }
    func unstage() throws { try plugin.serve { try $0.unstage("v", at: staging) } }
    func publish(_ pod: String, _ request: MountRequest? = nil, readOnly: Bool = false) throws {
        let request = try request ?? self.request()
        try plugin.serve { try $0.publish(request, at: target(pod), readOnly: readOnly) }
    }
    func unpublish(_ pods: String...) throws {
        for pod in pods { try plugin.serve { try $0.unpublish("v", at: target(pod)) } }
    }
    func health(_ pod: String, patience: Interval = .seconds(600)) throws -> VolumeHealth {
        try plugin.serve { try $0.health(of: "v", at: target(pod), patience: patience) }
    }

    var mountCount: Int {
        readText("/proc/self/mountinfo").split(separator: "\n")
            .count { $0.contains(" \(cell.folder)/kubelet/") }
    }
    /// The processes that serve the mount: its keeper and its worker.
    var processes: [pid_t] {
        names(in: "/proc").compactMap { pid_t($0) }
            .filter { readText("/proc/\($0)/cmdline").contains("\0\(staging)\0") }
    }
    func signalMount(_ number: Int32) { for pid in processes { kill(pid, number) } }
    /// Neither process may react to the death of the other.
    func killMount() { [SIGSTOP, SIGKILL].forEach(signalMount) }

    func awaitHang(of pod: String) throws {
        try eventually("the volume condition shows the hang") {
            try health(pod, patience: .seconds(2)).problem?.contains("hanging") == true
        }
    }

    /// A call that is waiting at the time of the abort gets another error than later ones.
    func awaitDeath(of pod: String) throws {
        try eventually("the mount is dead") {
            try cell.shell("cat \(target(pod))/f 2>&1 || :").contains("not connected")
        }
    }
}

/// A process with an open file. The test process must have none: it starts the mount processes,
/// and a child that closes such a file on exec would wait for the mount that it is meant to serve.
private final class Application {
    private let folder: String
    private let process: Running
    private var count = 0

    init(opening path: String, in cell: Cell) throws {
        folder = cell.folder + "/orders"
        mkdir(folder, 0o755)
        process = try cell.start(program: "clients.follow_orders", path, folder)
    }

    /// Runs Python statements on the descriptor `f`. Returns "ok" or the text of the error.
    func perform(_ statements: String) throws -> String {
        let order = "\(folder)/\(count)"
        count += 1
        symlink(statements, order)
        var (result, length) = ([UInt8](repeating: 0, count: 200), 0)
        try eventually("\(statements) returns", limit: 120) {
            length = result.withUnsafeMutableBytes {
                readlink(
                    order + ".result", $0.assumingMemoryBound(to: CChar.self).baseAddress!, 200)
            }
            return length > 0
        }
        return String(decoding: result[..<length], as: UTF8.self)
    }
}

extension [Sample] {
    fileprivate subscript(name: Sample.Name) -> Int? { first { $0.name == name }?.value }
}

@Suite(.serialized, .enabled(if: geteuid() == 0, "mounts need root")) struct DriverNodeTests {
    @Test("A pod gets its volume or an error, and cleanup always succeeds")
    func staging() throws {
        try TestNode.with { node in
            try publishing(node)
            try readOnly(node)
            try deadMounts(node)
            try staticVolume(node)
            try lostChanges(node)
            try singleNode(node)
            try replacedKey(node)
        }
    }

    private func publishing(_ node: TestNode) throws {
        #expect(status { try node.stage(node.request("none")) } == .notFound)
        #expect(status { try node.publish("a", node.request("none")) } == .notFound)
        #expect(node.mountCount == 0 && names(in: node.target("")) == ["v"])
        for _ in 0..<2 {
            try node.stage(node.request())
            try node.publish("a")
        }
        #expect(node.mountCount == 2)
        #expect(status { try node.stage(node.request("v", ["noexec"])) } == .alreadyExists)
        #expect(status { try node.publish("b", node.request("other")) } == .alreadyExists)
        #expect(status { try node.publish("a", readOnly: true) } == .alreadyExists)
        #expect(status { try node.publish("b", node.request(mode: 6)) } == .failedPrecondition)
        #expect(status { try node.unstage() } == .failedPrecondition)
        try node.cell.shell("echo kept > kubelet/a/f; sync kubelet/a/f")
        let health = try node.health("a")
        #expect(health.problem == nil && health.space?.total.bytes == 1 << 20)
        #expect(status { try node.health("b") } == .notFound)

        // Neither another file system nor files on the node's disk are touched.
        try node.cell.shell("cd kubelet; mkdir b c; mount -t tmpfs tmpfs b; touch b/f c/f")
        #expect(status { try node.publish("b") } == .failedPrecondition)
        #expect(status { try node.unpublish("b") } == .failedPrecondition)
        #expect(status { try node.unpublish("c") } == .internal)
        try node.cell.shell("cd kubelet; rm b/f c/f; umount b; rmdir b c")

        // No call waits for a mount that hangs.
        node.signalMount(SIGSTOP)
        defer { node.signalMount(SIGCONT) }
        try node.publish("b")
        try node.awaitHang(of: "b")
        try node.unpublish("a", "b", "a")
        #expect(node.mountCount == 1 && names(in: node.target("")) == ["v"])
    }

    private func readOnly(_ node: TestNode) throws {
        try node.cell.shell("mount --rbind kubelet host")
        try node.publish("one", node.request(mode: 6))
        try node.publish("flag", readOnly: true)
        try node.publish("mode", node.request(mode: 3))
        try node.publish("option", node.request("v", ["ro"]))
        for pod in ["flag", "mode", "option"] {
            try node.cell.expect("cat host/\(pod)/f; touch host/\(pod)/g", 1, "kept\ntouch: ")
        }
        try node.unpublish("one", "flag", "mode", "option")
        for _ in 0..<2 { try node.unstage() }
        try eventually("the mount process has exited") { node.processes.isEmpty }
        #expect(node.mountCount == 0 && node.plugin.samples[.losses] == 0)
        try node.cell.shell("umount host")
    }

    /// Without a holder, the mounts end with the plugin.
    private func deadMounts(_ node: TestNode) throws {
        // The staging directory is empty now, and must not be bound as it is.
        try node.publish("a")
        try node.publish("b")
        #expect(readText(node.target("a/f")) == "kept\n")
        node.plugin.stop()
        try node.startPlugin()
        try node.awaitDeath(of: "a")
        #expect(try node.health("a").problem?.contains("dead") == true)
        try node.publish("a")
        #expect(readText(node.target("a/f")) == "kept\n" && node.mountCount == 3)
        try node.unpublish("a", "b")
        try node.unstage()
        #expect(node.mountCount == 0)
    }

    private func staticVolume(_ node: TestNode) throws {
        try node.cell.shell("m mkdir -p '/k8s/volumes/team a/x'")
        let request = try MountRequest(
            volume: "v", staging: node.staging, capability: Capability(mode: 3),
            context: ["path": "/team a"])
        try node.stage(request)
        #expect(names(in: node.staging) == ["x"])
        try node.cell.expect("touch \(node.staging)/f", 1, "Read-only")
        try node.unstage()
    }

    private func lostChanges(_ node: TestNode) throws {
        try node.publish("a")
        let application = try Application(opening: node.target("a/f"), in: node.cell)
        #expect(try application.perform("os.write(f, b'1'); os.fsync(f)") == "ok")
        let servers = node.cell.members.filter { $0.hasPrefix("chunkserver") }
        for server in servers { try node.cell.signal(server, SIGSTOP) }
        #expect(try application.perform("os.write(f, b'2')") == "ok")
        node.killMount()
        for server in servers { try node.cell.signal(server, SIGCONT) }
        #expect(try application.perform("os.close(f)") == "Input/output error")
        try node.unpublish("a")
        try node.unstage()
        try eventually("the loss is reported") { node.plugin.samples[.losses] == 1 }
    }

    /// A second staging path gets a mount of its own, as another node does.
    private func singleNode(_ node: TestNode) throws {
        let other = node.target("v/other")
        mkdir(other, 0o755)
        let rival = try MountRequest(volume: "v", staging: other, capability: Capability(mode: 7))
        try node.publish("a", node.request(mode: 7))
        #expect(status { try node.stage(rival) } == .unavailable)
        try node.startPlugin()
        try node.cell.shell("echo first > kubelet/a/f")
        #expect(status { try node.stage(rival) } == .unavailable && node.mountCount == 2)
        try node.unpublish("a")
        try node.unstage()
        try node.stage(rival)
        #expect(readText(other + "/f") == "first\n")
        try node.plugin.serve { try $0.unstage("v", at: other) }
    }

    private func replacedKey(_ node: TestNode) throws {
        try node.publish("a")
        try node.cell.shell(
            "m key revoke node; m key new node --path /k8s/volumes -o new.key; mv new.key node.key")
        try node.awaitDeath(of: "a")
        try eventually("a new pod gets a mount with the new key") {
            (try? node.publish("b")) != nil
        }
        #expect(readText(node.target("b/f")) == "first\n")
        try node.unpublish("a", "b")
        try node.unstage()
    }

    @Test("An open file survives the replacement of the plugin, the holder and the mount process")
    func takeovers() throws {
        try TestNode.with { node in
            var holder = try node.startHolder()
            try node.publish("a")
            let application = try Application(opening: node.target("a/f"), in: node.cell)
            var expected = ""
            func append(_ line: String) throws {
                #expect(try application.perform("os.write(f, b'\(line)\\n'); os.fsync(f)") == "ok")
                expected += line + "\n"
            }
            try append("start")

            let old = node.plugin
            let broken = try node.addPlugin(program: "/bin/false")
            try eventually("the handover fails", limit: 120) {
                #expect(old.obstacle == nil)
                return broken.obstacle?.contains("keeps") == true
            }
            broken.stop()
            try append("after a plugin that cannot mount")
            #expect(old.obstacle == nil)

            let new = try node.startPlugin()
            #expect(new.samples[.takeovers] == 1)
            #expect(status { try old.serve { _ in } } == .unavailable)
            try append("after an upgrade")
            new.stop()
            try append("after a rollback")
            try eventually("the old plugin has stepped in") { old.obstacle == nil }

            holder.stop()
            holder = try node.startHolder()
            #expect(holder.samples[.mounts] == 1)
            old.stop()
            let previous = exchange(&holder, with: try node.startHolder())
            previous.stop()
            #expect(node.mountCount == 2 && holder.samples[.mounts] == 1)
            try node.startPlugin()
            try eventually("the plugin has the holder's mount") {
                node.plugin.samples[.mounts] == 1
            }
            try append("after a new holder on a node without a plugin")

            node.killMount()
            try eventually("the mount has a new process", limit: 120) {
                node.plugin.samples[.takeovers] == 2
            }
            try append("after a kill of the keeper")
            #expect(readText(node.target("a/f")) == expected)

            holder.stop()
            holder = try node.startHolder(patience: .milliseconds(200))
            node.plugin.stop()
            try eventually("the holder has given up") { holder.samples[.aborts] == 1 }
            try node.awaitDeath(of: "a")
        }
    }
}
