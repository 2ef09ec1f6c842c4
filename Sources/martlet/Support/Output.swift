// Standard output and standard error.
//
// Invariants:
//  1. What can't be written ends the command: as cat(1) ends, by SIGPIPE, where nobody reads any
//     more, else with the reason and an exit code that is not success.
//  2. Names are the bytes that they are in pipes and files; on a terminal nothing of them moves the
//     cursor or ends a line.

import Base
import Glibc
import MartletKit
import Synchronization

enum StandardOutput {
    static let isTerminal = isatty(1) == 1
    /// How the command ends when its output can't be written.
    static let failure = Atomic<Int32>(ExitStatus.failed.rawValue)

    /// Descriptors 0 to 2 are taken, so that no file or socket becomes one of them and gets what
    /// is printed. Those that were closed fail as they did before.
    static func keepStandardDescriptors() {
        for file in 0...2 as ClosedRange<Int32> where fcntl(file, F_GETFD) < 0 {
            _ = open("/dev/null", file == 0 ? O_WRONLY : O_RDONLY)
        }
    }

    static func write(_ bytes: UnsafeRawBufferPointer) throws(MartletError) {
        do {
            try LocalStream.write(bytes, to: 1, "standard output")
        } catch {
            if error.errno == EPIPE { endWithoutReader() }
            throw error
        }
    }

    static func endWithoutReader() -> Never {
        signal(SIGPIPE, SIG_DFL)
        var signals = sigset_t()
        sigemptyset(&signals)
        sigaddset(&signals, SIGPIPE)
        pthread_sigmask(SIG_UNBLOCK, &signals, nil)
        raise(SIGPIPE)
        _exit(128 + SIGPIPE)
    }
}

/// Prints results. Takes the place of Swift's own function, which tells nobody what went wrong.
func print(_ text: String) {
    let bytes = StandardOutput.isTerminal ? Array(text.printable.utf8) : text.pathBytes
    (bytes + [UInt8(ascii: "\n")]).withUnsafeBytes { line in
        do throws(MartletError) {
            try StandardOutput.write(line)
        } catch {
            write(error: "martlet: \(error.message)")
            exit(StandardOutput.failure.load(ordering: .relaxed))
        }
    }
}

/// Writes a line to standard error.
func write(error text: String) {
    let line = Array((text.printable + "\n").utf8)
    _ = line.withUnsafeBytes { Glibc.write(2, $0.baseAddress, $0.count) }
}

extension String {
    /// A name for standard output: quoted on a terminal, as ls(1) does it.
    var shown: String { StandardOutput.isTerminal ? shellQuoted : self }
}
