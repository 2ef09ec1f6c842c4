// Standard output and standard error.
//
// Invariants:
//  1. A failed write ends the command. If the reader has gone, it ends by SIGPIPE like cat(1);
//     otherwise it prints the reason and exits with an error code.
//  2. Pipes and files receive names byte for byte. On a terminal, control characters in names are
//     escaped.

import Base
import Glibc
import MartletKit
import Platform
import Synchronization

enum StandardOutput {
    static let isTerminal = isatty(1) == 1
    /// The exit code to use if the output cannot be written.
    static let failure = Atomic<Int32>(ExitStatus.failed.rawValue)

    /// Occupies closed descriptors 0 to 2, so that no file or socket takes their place and receives
    /// output. Using them still fails, because they are opened in the wrong direction.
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

/// Prints a result. Shadows Swift's `print`, which ignores write errors.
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

/// Writes a line to standard error, after the log lines that precede it.
func write(error text: String) {
    ProcessLog.writer?.drain()
    let line = Array((text.printable + "\n").utf8)
    _ = line.withUnsafeBytes { Glibc.write(2, $0.baseAddress, $0.count) }
}

extension String {
    /// A name for standard output: quoted on a terminal, as ls(1) does it.
    var shown: String { StandardOutput.isTerminal ? shellQuoted : self }
}
