// The client that a `Cell`, its other users and its open files share.

package import Base
package import Client
import ClientSessions
import Platform

package final class Connection: Sendable {
    package let fileSystem: FileSystem
    private let state = CloseGuard("the connection")
    private let keyWatcher: KeyWatcher?

    init(_ fileSystem: FileSystem) {
        self.fileSystem = fileSystem
        keyWatcher = nil
    }

    package init(to address: CellAddress, label: String, deadline: Interval) throws(MartletError) {
        let target = try address.target()
        try address.resolveHosts(within: deadline)
        guard !target.masters.isEmpty else { throw MartletError(.usage, "the cell has no master") }
        let watcher = try KeyWatcher(address.keyPath, target)
        do throws(ClientError) {
            fileSystem = try Self.connect(target, ClientOptions(label: label, deadline: deadline))
        } catch {
            watcher.stop()
            throw MartletError(error)
        }
        keyWatcher = watcher
    }

    private static func connect(_ target: CellTarget, _ options: ClientOptions) throws(ClientError)
        -> FileSystem
    {
        let fileSystem = try FileSystem(starting: target, options: options)
        do throws(ClientError) {
            try fileSystem.connect()
        } catch {
            fileSystem.close()
            throw error
        }
        return fileSystem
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
    private let thread: Locked<NamedThread?>

    init(_ path: String, _ target: CellTarget) throws(MartletError) {
        let loop = KeyFile.reloadLoop(path, target.keys, of: target.cell) { [stopped] in
            !stopped.wait(atMost: .seconds(1))
        }
        do throws(ThreadError) {
            thread = Locked(try NamedThread(starting: "key-reload", loop))
        } catch {
            throw MartletError(.failed, error.description)
        }
    }

    func stop() {
        stopped.signal()
        thread.withLock { $0.take() }?.join()
    }
}
