// Hosts as operators have them: names in /etc/hosts, automounters, boot order, and edited files.

import Base
import Glibc
import Testing

@Suite(.serialized) struct HostTests {
    @Test("A cell works by names whose first addresses are dead, and refuses 127.0.1.1")
    func hostNames() throws {
        if let lack = Network.lack { try Test.cancel("\(lack)") }
        let cell = try Cell()
        defer { cell.remove() }
        // The namespace has no route outside; packets to 10.77.0.9 vanish.
        let script = """
            cd \(cell.folder); m=\(Cell.program)
            ip link add x type veth peer name y
            for name in lo x y; do ip link set dev $name up; done
            ip addr add 10.77.0.1/24 dev x; ip neigh add 10.77.0.9 lladdr 2:0:0:0:0:9 dev x
            printf '%s\\n' '::1 h1' '10.77.0.9 h1 far' '10.77.0.1 h1' '127.0.1.1 own' >hosts
            echo '10.77.0.1 store' >>hosts
            mount --bind hosts /etc/hosts
            export RESOLV_MULTI=on MARTLET_KEY=cell.key MARTLET_CELL=h1
            $m init --masters fd88::1,fd88::2,fd88::3 >init; grep -F '3=[fd88::3]:7420' init
            refused() { timeout 20 "$@" --dir x 2>errors || test $? = 2; grep 127.0.1.1 errors; }
            refused $m chunkserver serve --listen own:7421 --masters 1=far
            refused $m master serve --id 1 --listen own:7420 --peers 1=own,2=far,3=far:1
            refused $m master serve --id 4 --join --listen own:7420 --peers 1=far
            trap 'kill $(jobs -p); wait' EXIT
            $m master serve --dir m --id 1 --listen 0.0.0.0:7420 --peers 1=h1 --goal 1 \\
                --segment-size 8M &
            $m chunkserver serve --dir c --listen h1:7421 --masters 1=h1 --host metal \\
                --segment-size 8M &
            $m put hosts /file; $m cat /file | cmp - hosts
            $m info /file --json | grep host:metal
            $m chunkserver serve --dir e --listen store:7431 --masters 1=h1 --disk e/1 --disk e/2 \\
                --segment-size 8M &
            until $m status | grep store:7431/2; do sleep 0.1; done
            $m key authority --name 10.78.0.0/16 >ca.pem
            $m chunkserver serve --dir d --listen 127.0.0.5:7422 --masters 1=h1 --segment-size 8M &
            until $m status | grep 127.0.0.5; do sleep 0.1; done
            verify() {
                openssl s_client -CAfile ca.pem -x509_strict -verify_return_error -brief \\
                    -connect "$@" </dev/null
            }
            verify 10.77.0.1:7420 -verify_ip 10.77.0.1
            verify 10.77.0.1:7421 -servername h1 -verify_hostname h1
            verify 10.77.0.1:7432 -servername store -verify_hostname store
            verify 127.0.0.5:7422 -servername martlet -verify_hostname martlet
            verify 127.0.0.5:7422 2>&1 | grep 'permitted subtree violation'
            openssl x509 -in ca.pem -noout -text | grep -F 10.78.0.0/255.255.0.0
            """
        try run(["unshare", "-nm", "timeout", "100", "bash", "-euxc", script])
    }

    @Test("Servers on a network address are reached from a host that maps their name to 127.0.1.1")
    func ownName() throws {
        if let lack = Network.lack { try Test.cancel("\(lack)") }
        let cell = try Cell()
        defer { cell.remove() }
        let script = """
            cd \(cell.folder); m=\(Cell.program)
            ip link set dev lo up; ip addr add 10.77.0.1/32 dev lo
            echo '127.0.1.1 own' >hosts; mount --bind hosts /etc/hosts
            export MARTLET_KEY=cell.key MARTLET_CELL=own
            $m init --masters own
            trap 'kill $(jobs -p); wait' EXIT
            $m master serve --dir m --id 1 --listen 10.77.0.1:7420 --peers 1=own --goal 1 \\
                --segment-size 8M &
            $m chunkserver serve --dir c --listen 10.77.0.1:7421 --address own --masters 1=own \\
                --segment-size 8M &
            $m put hosts /file; $m cat /file | cmp - hosts
            """
        try run(["unshare", "-nm", "timeout", "100", "bash", "-euxc", script])
    }

    @Test("A mount waits for its cell in the caller's process group, or with bg in the background")
    func bootOrder() throws {
        try Cell.with(["--masters", "1", "--chunkservers", "1", "--goal", "1"], mounted: false) {
            cell in
            try cell.kill("master-1")
            let points = ["waiting", "background", "cancelled"].map { "\(cell.folder)/\($0)" }
            for point in points { mkdir(point, 0o755) }
            func isMounted(_ point: String) -> Bool {
                readText("/proc/self/mountinfo").contains(" \(point) ")
            }
            let helper = try cell.start(["mount", cell.path, points[0], "-o", "deadline=10m"])
            try eventually("the mount process runs") { (try? cell.pid("mount")) != nil }
            let server = try cell.pid("mount")
            #expect(getpgid(server) == getpgid(helper.pid))
            let late = try cell.attempt(["mount", cell.path, points[1], "-o", "deadline=1s"])
            #expect(late.status == 6)
            let background = try cell.martlet("mount", cell.path, points[1], "-o", "bg,deadline=1")
            #expect(background.errors.contains("not mounted yet") && !isMounted(points[1]))
            if geteuid() == 0 { #expect(mkdir(points[1] + "/early", 0o755) < 0 && errno == EPERM) }

            let log = cell.folder + "/cancelled.log"
            let cancelled = try cell.start([
                "mount", "-f", cell.path, points[2], "-o", "bg,log=\(log)",
            ])
            try eventually("it waits") { readText(log).contains("waiting for the cell") }
            cancelled.signal(SIGTERM)
            #expect(try cancelled.wait(limit: 30).status == 128 + SIGTERM)

            try cell.up()
            #expect(try helper.wait().status == 0)
            #expect(isMounted(points[0]) && getsid(server) == server)
            try eventually("the background process mounts") { isMounted(points[1]) }
            // A mount lifts the seal, also that of the cancelled one.
            try cell.martlet("mount", cell.path, points[2])
            for point in points[1...] {
                try cell.martlet("umount", point)
                #expect(rmdir(point) == 0)
            }
        }
    }

    @Test("Configuration, key, token and plan files read the same however an editor saved them")
    func editedFiles() throws {
        try Cell.with(["--masters", "1", "--chunkservers", "1", "--goal", "1"], mounted: false) {
            cell in
            let folder = cell.folder + "/martlet"
            mkdir(folder, 0o755)
            let master = try #require(cell.address(of: "master-1"))
            let plan =
                "martlet-plan 1\ncell \(String(repeating: "1", count: 32))\nscore 1.0 1.0\n"
                + "move 1 1 1 2 4096 1.0 the disk is full\n"
            let files = [
                "work.conf": "Cell = \(master)\nKEY = work.key\n",
                "work.key": readText(cell.path + "/cell.key"),
                "plan": plan + "digest " + Self.hexadecimal(Digest(sha256: Array(plan.utf8))),
            ]
            func martlet(_ words: String...) throws -> Outcome {
                let environment = ["XDG_CONFIG_HOME": cell.folder, "MARTLET_CELL": "work"]
                return try Running([Cell.program] + words, environment: environment).wait()
            }
            try writeFile(folder + "/other.conf", Array("\r\nsell = x\r\n".utf8))
            for (index, save) in Self.editors.enumerated() {
                for (name, text) in files { try writeFile("\(folder)/\(name)", save(text)) }
                // Only a plan that was read whole gets as far as the comparison of cells.
                let applied = try martlet("rebalance", "apply", folder + "/plan")
                #expect(applied.errors.contains("is a plan for cell"), "\(index): \(applied)")
                try writeFile(folder + "/token", save(try martlet("key", "token").output))
                let joined = try martlet(
                    "join", master, "--token-file", folder + "/token", "--folder",
                    "\(folder)/\(index)")
                #expect(joined.status == 0, "\(index): \(joined)")
            }
            let listed = try martlet("config")
            #expect(listed.status == 0 && listed.errors.contains("other.conf, line 2"))
            let key = readText(cell.path + "/cell.key")
            try writeFile(folder + "/work.key", Array((key + key.dropFirst()).utf8))
            #expect(try martlet("ls", "/").errors.contains("no key in line 2"))
        }
    }

    private static func hexadecimal(_ digest: Digest) -> String {
        digest.bytes.map { String(Int($0) + 256, radix: 16).dropFirst() }.joined()
    }
    private static let editors: [@Sendable (String) -> [UInt8]] = [
        { Array(("\u{FEFF}" + $0.replacing("\n", with: "\r\n")).utf8) },
        { Array($0.replacing("\n", with: " \t\r\r").utf8) },
        { Array(("# note\n\n  " + $0.replacing("\n", with: " # note\n")).utf8) },
        { ("\u{FEFF}" + $0).utf16.flatMap { withUnsafeBytes(of: $0.littleEndian, Array.init) } },
        { ("\u{FEFF}" + $0).utf16.flatMap { withUnsafeBytes(of: $0.bigEndian, Array.init) } },
    ]
}
