// How a command ends when it fails.

import Glibc
import MartletKit
import Mount
import Platform

/// The exit codes of all commands but mount(8)'s.
typealias ExitStatus = MartletError.Kind

extension ExitStatus {
    init?(rawValue: Int32) {
        guard let status = Self.allCases.first(where: { $0.rawValue == rawValue }) else {
            return nil
        }
        self = status
    }

    var rawValue: Int32 {
        switch self {
        case .failed: 1
        case .usage: 2
        case .partlyDone: 3
        case .differences: 4
        case .unreachable: 6
        case .denied: 7
        case .notFound: 8
        case .refusedAsUnsafe: 9
        case .timedOut: 124
        case .interrupted: 130
        }
    }
}

extension MartletError {
    init(_ error: MountError) {
        switch error {
        case .notDirectory(let path):
            let what = LocalFile.exists(path) ? "not a directory" : "no such directory"
            self.init(.notFound, "\(path): \(what)")
        case .alreadyMounted(let path):
            self.init(.refusedAsUnsafe, "\(path): a Martlet file system is mounted there already")
        case .system(let what, let code): self.init(errno: code, what)
        case .fuse(let text): self.init(.failed, text)
        }
    }

    func end() -> Never {
        if errno == EPIPE { StandardOutput.endWithoutReader() }
        write(error: "martlet: \(message)")
        exit(status.rawValue)
    }
}

/// Shadows `Glibc.exit`, which would run exit handlers. The program buffers no output.
func exit(_ status: Int32) -> Never { endProcess(status) }
