// The controller of the Kubernetes driver against a real cell.

import Base
import CSIDriver
import Glibc
import Platform
import Testing

/// The status code of the error that `body` throws; nil if it succeeds.
func status<Value>(of body: () throws -> Value) -> DriverError.Code? {
    do {
        _ = try body()
        return nil
    } catch {
        return DriverError(error).code
    }
}

extension Cell {
    /// Creates the driver's directory /k8s and its two keys.
    func installDriver() throws {
        try shell(
            """
            m mkdir -p /k8s/volumes
            m key new controller --path /k8s --manage-volumes -o controller.key
            m key new node --path /k8s/volumes -o node.key
            """)
    }

    func driverAccess(_ key: String, deadline: Interval = .seconds(60)) throws -> CellAccess {
        try CellAccess(
            cell: path, key: "\(folder)/\(key).key", root: "/", label: "test", deadline: deadline)
    }
}

private func id(_ name: String) throws -> ObjectID { try ObjectID(forName: name) }

extension Controller {
    /// Repeats the call while it is pending, as the provisioner does.
    @discardableResult func provision(
        _ name: String, bytes: Int64 = 1 << 20, _ parameters: [String: String] = [:],
        from source: ContentSource? = nil
    ) throws -> UInt64 {
        let request = try VolumeRequest(
            name: name, capacity: CapacityRange(required: bytes), parameters: parameters,
            source: source)
        var size: UInt64?
        try eventually("\(name) is created", limit: 120) {
            do {
                size = try createVolume(request)
            } catch let error as DriverError where error.code == .aborted {}
            return size != nil
        }
        return size ?? 0
    }
}

@Suite(.serialized) struct DriverControllerTests {
    @Test("Volumes and snapshots are created, cloned and deleted, and nothing is left")
    func lifeCycle() throws {
        try Cell.with { cell in
            try cell.installDriver()
            let controller = Controller(try cell.driverAccess("controller"))
            controller.start()
            defer { controller.stop() }
            try provisioning(cell, controller)
            try concurrentCalls(cell, controller)
            try snapshots(cell, controller)
            try refusals(cell, controller)
            try deletion(cell, controller)
            try strays(cell)
            try outages(cell)
        }
    }

    @Test("A claim gets its code and media", .enabled(if: Scenario.isChosen("coded-claim")))
    func codedClaim() throws {
        try Cell.with { cell in
            try cell.installDriver()
            let controller = Controller(try cell.driverAccess("controller"))
            controller.start()
            defer { controller.stop() }
            let parameters = ["code": "2+1", "coldAfter": "10s", "coldMedia": "hdd"]
            for (cause, remedy) in [
                ("needs 3 hdd disks", "m chunkserver media chunkserver-{1,2,3} hdd"),
                ("needs the cell's key", "m volume create /first --code 2+1 --yes"),
            ] {
                let error = #expect(throws: (any Error).self) {
                    try controller.provision("a", bytes: 4 << 20, parameters)
                }
                #expect(error.map { "\($0)" }?.contains(cause) == true)
                try cell.shell(remedy)
            }
            try controller.provision("a", bytes: 4 << 20, parameters)
            try cell.shell("head -c 2M /dev/urandom | tee file > mnt/k8s/volumes/a/data/file")
            try eventually("the file is coded", limit: 120) {
                try cell.martlet("volume", "list").output.contains(/on hdd after 10\D+2.0 MiB/)
            }
            try controller.provision("copy", bytes: 4 << 20, from: .volume(id("a")))
            try controller.deleteVolume(id("a"))
            try expectNothingLeft(cell, but: ["copy"])
            try cell.shell("m cat /k8s/volumes/copy/data/file | cmp - file")
        }
    }

    private func list(_ cell: Cell, _ folder: String) throws -> [String] {
        try cell.martlet("ls", "/k8s/\(folder)").output.split(separator: "\n").map(String.init)
    }

    private func provisioning(_ cell: Cell, _ controller: Controller) throws {
        let parameters = ["goal": "2", "files": "1k", "keepDeleted": "1d"]
        for _ in 0..<2 { #expect(try controller.provision("a", parameters) == 1 << 20) }
        #expect(status { try controller.provision("a") } == .alreadyExists)
        #expect(
            status { try controller.provision("a", bytes: 2 << 20, parameters) } == .alreadyExists)
        try cell.expect("truncate -s 2M mnt/k8s/volumes/a/data/f", 1, "quota exceeded")
        func expand(_ required: Int64, limit: Int64 = 0) throws -> UInt64 {
            try controller.expandVolume(
                id("a"), to: CapacityRange(required: required, limit: limit))
        }
        #expect(try expand(3 << 20) == 3 << 20)
        #expect(try expand(2 << 20) == 3 << 20)
        #expect(status { try expand(2 << 20, limit: 2 << 20) } == .outOfRange)
        let figures = try cell.shell(
            """
            cd mnt/k8s/volumes/a/data; truncate -s 2M f; mkdir d; echo old > d/g; touch k; rm k
            if [ $UID = 0 ]; then chattr +i d/g d; fi
            stat -f -c '%b %c' .; stat -c %a .
            """)
        #expect(figures == "768 1000\n777\n")
        #expect(try number("goal", in: cell.martlet("volume", "list", "--json").output) == 2)
    }

    /// Two controllers overlap, and each gets every request twice at the same time.
    private func concurrentCalls(_ cell: Cell, _ first: Controller) throws {
        let controllers = [first, Controller(try cell.driverAccess("controller"))]
        let errors = inParallel(Array(0..<16), threads: 16) { number in
            status { try controllers[number % 2].provision("many-\(number / 4)") }
        }
        #expect(errors.compactMap(\.self) == [])
        #expect(try list(cell, "volumes") == ["a", "many-0", "many-1", "many-2", "many-3"])
    }

    private func snapshots(_ cell: Cell, _ controller: Controller) throws {
        let snapshot = try controller.createSnapshot(name: "s", of: id("a"))
        #expect(snapshot.bytes == 2 << 20 + 4)
        #expect(try controller.createSnapshot(name: "s", of: id("a")) == snapshot)
        #expect(
            status { try controller.createSnapshot(name: "s", of: id("many-0")) } == .alreadyExists)
        try cell.shell("echo new > mnt/k8s/volumes/a/data/later")
        try controller.provision("clone", bytes: 3 << 20, from: .volume(id("a")))
        try cell.shell("diff -r mnt/k8s/volumes/{a,clone}/data")

        // The snapshot outlives its volume, and a second volume of the same name.
        try controller.deleteVolume(id("a"))
        try controller.provision("a")
        let second = try controller.createSnapshot(name: "t", of: id("a"))
        try controller.deleteVolume(id("a"))
        try eventually("a is emptied") { try list(cell, "deleted/a").isEmpty }
        try controller.provision("restored", bytes: 3 << 20, from: .snapshot(id("s")))
        #expect(try cell.shell("cd mnt/k8s/volumes/restored/data; ls; cat d/g") == "d\nf\nold\n")
        let page = try controller.listSnapshots(of: id("a"), limit: 1)
        #expect(page.snapshots == [snapshot])
        let rest = try controller.listSnapshots(limit: 1, token: page.token)
        #expect(rest.snapshots == [second] && rest.token.isEmpty)
        #expect(try controller.listSnapshots(of: id("clone")).snapshots == [])
        #expect(status { try controller.listSnapshots(token: "x") } == .aborted)
    }

    private func refusals(_ cell: Cell, _ controller: Controller) throws {
        try cell.shell("m mkdir -p /k8s/volumes/static/files; m snapshot hold /k8s/deleted/a s")
        let before = try list(cell, "volumes") + list(cell, "snapshots")
        let none = try id("none")
        #expect(status { try controller.provision("b", from: .snapshot(none)) } == .notFound)
        #expect(status { try controller.provision("b", from: .volume(id("a"))) } == .notFound)
        #expect(status { try controller.provision("b", from: .snapshot(id("s"))) } == .outOfRange)
        #expect(status { try controller.createSnapshot(name: "u", of: none) } == .notFound)
        #expect(status { try controller.expandVolume(none, to: CapacityRange()) } == .notFound)
        #expect(status { try controller.provision("static") } == .alreadyExists)
        #expect(status { try controller.deleteVolume(id("static")) } == .failedPrecondition)
        #expect(status { try controller.deleteSnapshot(id("s")) } == .failedPrecondition)
        try controller.deleteVolume(none)
        try controller.deleteSnapshot(none)
        // The clone finds this out only after the volume has been made.
        try cell.shell("touch mnt/k8s/volumes/many-0/data/{1..20}")
        let tooFew = { try controller.provision("b", ["files": "10"], from: .volume(id("many-0"))) }
        #expect(status(of: tooFew) == .outOfRange)
        #expect(try list(cell, "volumes") + list(cell, "snapshots") == before)
        try cell.shell("m rm -r /k8s/volumes/static; m snapshot release /k8s/deleted/a s")
    }

    private func deletion(_ cell: Cell, _ controller: Controller) throws {
        try cell.shell("m snapshot schedule /k8s/volumes/clone --max-age 1h")
        for name in try list(cell, "volumes") { try controller.deleteVolume(id(name)) }
        for name in ["s", "t", "s"] { try controller.deleteSnapshot(id(name)) }
        try expectNothingLeft(cell)
        controller.stop()
    }

    private func expectNothingLeft(_ cell: Cell, but kept: [String] = []) throws {
        try eventually("the deleted volumes are removed", limit: 120) {
            try list(cell, "volumes") == kept && list(cell, "deleted").isEmpty
        }
        #expect(try list(cell, "snapshots") == [])
        let volumes = try cell.martlet("volume", "list", "--json").output
        #expect(volumes.ranges(of: "/k8s/").count == kept.count)
    }

    /// A claim is deleted during its clone, and the controller that deleted a volume is killed.
    private func strays(_ cell: Cell) throws {
        var timing = Controller.Timing()
        (timing.clonePatience, timing.sweepInterval, timing.strayAge) = (
            .zero, .milliseconds(50), .zero
        )
        let killed = Controller(try cell.driverAccess("controller"), timing: timing)
        for name in ["gone", "moved", "source"] { try killed.provision(name) }
        try killed.deleteVolume(id("gone"))
        try cell.shell("m mv /k8s/volumes/moved/{data,aside}; m mkdir /k8s/volumes/empty")
        let request = try VolumeRequest(
            name: "stray", capacity: CapacityRange(), source: .volume(id("source")))
        // A stalled test thread can let the clone finish within the call.
        while status(of: { try killed.createVolume(request) }) == nil {
            try killed.deleteVolume(request.id)
        }
        try eventually("the clone is finished") { try list(cell, "volumes/stray") == ["incoming"] }
        let controller = Controller(try cell.driverAccess("controller"), timing: timing)
        controller.start()
        defer { controller.stop() }
        try eventually("the stray is discarded") { try !list(cell, "volumes").contains("stray") }
        try cell.shell("m rm /k8s/volumes/empty -r")
        try expectNothingLeft(cell, but: ["moved", "source"])
    }

    private func outages(_ cell: Cell) throws {
        func create(_ controller: Controller) -> DriverError.Code? {
            status { try controller.provision("c") }
        }
        try cell.shell("m key new plain --path /k8s -o plain.key")
        #expect(create(Controller(try cell.driverAccess("plain"))) == .permissionDenied)
        #expect(create(Controller(try cell.driverAccess("missing"))) == .unauthenticated)
        let controller = Controller(try cell.driverAccess("controller"))
        try controller.checkVolume(id("source"))
        try cell.shell("m key revoke controller")
        try eventually("the revoked key is refused") { create(controller) == .unauthenticated }
        #expect(try list(cell, "volumes") == ["moved", "source"])
        try cell.shell(
            "rm controller.key; m key new next --path /k8s --manage-volumes -o controller.key")
        #expect(create(controller) == nil)

        try cell.shell("m umount mnt")
        let masters = cell.members.filter { $0.hasPrefix("master") }
        for master in masters { try cell.signal(master, SIGSTOP) }
        defer { for master in masters { try? cell.signal(master, SIGCONT) } }
        let impatient = Controller(
            try cell.driverAccess("controller", deadline: .milliseconds(300)))
        #expect(status { try impatient.deleteVolume(id("c")) } == .unavailable)
    }
}
