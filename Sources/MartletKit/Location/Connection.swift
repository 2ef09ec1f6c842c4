// The client that a `Cell`, its other users and its open files share.

import Base
import Client
import Platform
import Synchronization

final class Connection: Sendable {
    let fileSystem: FileSystem
    private let state = CloseGuard("the connection")
    private let keyWatcher: KeyWatcher?

    init(_ fileSystem: FileSystem) {
        self.fileSystem = fileSystem
        keyWatcher = nil
    }

    init(to address: CellAddress, label: String, deadline: Interval) throws(MartletError) {
        let target = try address.target()
        try address.resolveHosts(within: deadline)
        guard !target.masters.isEmpty else { throw MartletError(.usage, "the cell has no master") }
        let fileSystem = FileSystem(
            target: target, options: ClientOptions(label: label, deadline: deadline))
        do throws(ClientError) {
            try fileSystem.connect()
        } catch {
            fileSystem.close()
            throw MartletError(error)
        }
        self.fileSystem = fileSystem
        keyWatcher = KeyWatcher(address.keyPath, target)
    }

    deinit { try? close(syncing: false) }

    func use<Value>(_ body: () throws(MartletError) -> Value) throws(MartletError) -> Value {
        try state.use(body)
    }

    /// The client writes buffered data in either case. Only `syncing` reports a failure.
    func close(syncing: Bool) throws(MartletError) {
        guard state.close() else { return }
        defer {
            fileSystem.close()
            keyWatcher?.stop()
        }
        guard syncing else { return }
        try attempt("cannot sync written data") { () throws(FileError) in try fileSystem.syncAll() }
    }
}

/// Reloads a key file until it is stopped, so that a connection survives a key rotation.
private final class KeyWatcher: Sendable {
    private let stopped = Latch()
    private let thread: Mutex<ThreadGroup?>

    init(_ path: String, _ target: CellTarget) {
        thread = Mutex(
            KeyFile.follow(path, target.keys, of: target.cell) { [stopped] in
                !stopped.wait(atMost: .seconds(1))
            })
    }

    func stop() {
        stopped.signal()
        thread.withLock { $0.take()?.join() }
    }
}
