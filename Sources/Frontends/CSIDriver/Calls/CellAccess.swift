// The driver's connection to its cell. It is made on first use, and again after the cell has
// refused the key, so the driver starts without a cell and picks up a replaced key.

package import Base
import MartletKit
import Platform
import VolumeTools

package struct CellAccess: Sendable {
    private struct State {
        var connection: Connection?
        var isConnecting = false
        /// The number of finished attempts to connect, and the failure of the last one.
        var attempts = 0
        var failure: DriverError?
    }

    /// The cell and the key file, as `martlet --cell` and `--key` take them.
    let cell: String
    let key: String
    /// The driver's directory, as the key sees it.
    let root: RemotePath
    private let label: String
    private let deadline: Interval
    private let state = Monitor(State())

    /// `deadline` bounds each request to the cell.
    package init(
        cell: String, key: String, root: String, label: String, deadline: Interval = .seconds(15)
    ) throws {
        (self.cell, self.key, self.label, self.deadline) = (cell, key, label, deadline)
        self.root = RemotePath(names: try RemotePath(root).names)
    }

    /// Runs `body` with the shared connection. `body` must be idempotent: after a denial, it runs
    /// once more with the present content of the key file.
    func use<Value>(_ body: (VolumeService) throws -> Value) throws -> Value {
        let first = try shared()
        do {
            return try run(body, first)
        } catch let error as DriverError where error.code == .permissionDenied {
            state.withLock { if $0.connection === first { $0.connection = nil } }
            return try run(body, try shared())
        }
    }

    /// Runs `body` in a session of its own, which a claim needs (V20).
    func useExclusively<Value>(_ body: (VolumeService) throws -> Value) throws -> Value {
        try run(body, try connect())
    }

    private func run<Value>(_ body: (VolumeService) throws -> Value, _ connection: Connection)
        throws -> Value
    {
        defer { withExtendedLifetime(connection) {} }
        do {
            return try body(VolumeService(connection.fileSystem))
        } catch {
            throw DriverError(error)
        }
    }

    /// Concurrent callers share one attempt to connect, and its failure.
    private func shared() throws -> Connection {
        let before = state.withLock { $0.attempts }
        let known = state.wait { state -> Result<Connection, DriverError>?? in
            if let connection = state.connection { return .success(connection) }
            if state.attempts != before, let failure = state.failure { return .failure(failure) }
            return exchange(&state.isConnecting, with: true) ? nil : .some(nil)
        }
        if let known { return try known.get() }
        let result = Result { try connect() }.mapError(DriverError.init)
        state.update { state in
            (state.isConnecting, state.failure) = (false, nil)
            state.attempts += 1
            switch result {
            case .success(let connection): state.connection = connection
            case .failure(let failure): state.failure = failure
            }
        }
        return try result.get()
    }

    private func connect() throws -> Connection {
        do {
            _ = try KeyFile(reading: key)
        } catch {
            throw DriverError(.unauthenticated, "cannot read the driver's key: \(error)")
        }
        do throws(MartletError) {
            let address = try CellChoice(cell, key: key).address
            return try Connection(to: address, label: label, deadline: deadline)
        } catch {
            throw DriverError(
                error.code == .permissionDenied ? .unauthenticated : .unavailable,
                "cannot connect to the cell \(cell): \(error)")
        }
    }
}

extension VolumeService {
    /// The directory at a path; nil if there is none. A final symbolic link is not followed.
    func directory(at path: RemotePath) throws -> Attributes? {
        do throws(MartletError) {
            let found = try resolve(path, followLast: false)
            return found.kind == .directory ? found : nil
        } catch {
            guard error.code == .notFound || error.code == .notDirectory else { throw error }
            return nil
        }
    }
}
