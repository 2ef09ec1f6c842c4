// Creations and removals of volumes beside each other and beside a stopped mount (V26, V27).

import Glibc
import Testing

extension VolumeCommandTests {
    @Test("Concurrent conversions need no answer from a stopped mount of the cell's root")
    func besideStoppedMount() throws {
        try Cell.with(["--masters", "1", "--chunkservers", "1", "--goal", "1"]) { cell in
            try cell.shell(
                "m mkdir /t; for n in 1 2 3 4; do m mkdir -p /t/$n/sub; done; ls -l mnt/t")
            try cell.signal("mount", SIGSTOP)
            defer { try? cell.signal("mount", SIGCONT) }
            let states = try cell.shell(
                """
                each() { printf '/t/%s\\n' "${@:2}" | xargs -P8 -n1 \(cell.program) $1 >/dev/null; }
                each 'volume create' {1..8}; each 'volume remove' {3..6}
                m volume list | grep -o '^/t/.' | sort
                """)
            #expect(states == "/t/1\n/t/2\n/t/7\n/t/8\n")
            #expect(try !cell.martlet("events").output.contains("was ended by the masters"))
        }
    }

    @Test("Creating an existing volume names the command that applies the settings")
    func repeatedCreation() throws {
        try Cell.with(["--masters", "1", "--chunkservers", "1", "--goal", "1"]) { cell in
            try cell.martlet("volume", "create", "/a b")
            let sized = try cell.attempt(["volume", "create", "/a b", "--size", "1MiB"])
            #expect(sized.status == 9)
            #expect(sized.errors.contains("not applied: run martlet volume set '/a b' --size 1MiB"))
            let plain = try cell.attempt(["volume", "create", "/a b"])
            #expect(plain.status == 9 && !plain.errors.contains("settings"))
        }
    }
}
