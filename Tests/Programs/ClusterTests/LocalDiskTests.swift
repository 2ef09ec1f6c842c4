// What programs ask of a file system beside names and bytes: times, holes, copies, locks that can't
// be had. Random calls are compared with a local disk in AlikeTests.

import Testing

@Suite(.serialized) struct LocalDiskTests {
    private static let overlay = """
        set -e; cd "$1"; mkdir lower; echo old > lower/a; mkdir lower/d; echo b > lower/d/b
        join() { mount -t overlay o -o "lowerdir=lower,upperdir=$1/upper,workdir=$1/work" "$2"; }
        mkdir -p local/upper local/work seen "$2/o/upper" "$2/o/work"
        # Some containers have none at all.
        join local seen || exit 0; umount seen
        join "$2/o" seen; trap 'umount seen' EXIT
        rm seen/a; mv seen/d/b seen/c; echo new > seen/d/n; chmod 600 seen/c
        test "$(ls seen seen/d)" = "$(printf 'seen:\\nc\\nd\\n\\nseen/d:\\nn')"
        test "$(cat seen/c seen/d/n)" = "$(printf 'b\\nnew')"; test -c "$2/o/upper/a"
        """

    @Test("Times, holes, copies, deadlocks and overlays are as on a local disk")
    func asOnLocalDisk() throws {
        try Cell.with { cell in
            try cell.mountSecond()
            let programs = try ["times", "renames", "holes", "copies", "readers", "locks"].map {
                try cell.start(program: "local_disk.\($0)")
            }
            let overlay = try Running(["sh", "-c", Self.overlay, "sh", cell.folder, cell.mount])
            for program in programs + [overlay] {
                let outcome = try program.wait()
                #expect(outcome.status == 0, "\(outcome.output)\(outcome.errors)")
            }
            // The masters hear of reads when the session is renewed.
            try eventually("the access time has reached the masters") {
                try cell.martlet("stat", "/times/f").output.contains("accessed 20")
            }
        }
    }
}
