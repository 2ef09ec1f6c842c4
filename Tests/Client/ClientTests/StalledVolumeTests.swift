// A client whose writes to one volume are stalled still returns the lease of another (V32).

import Base
import Client
import ClientData
import ClientSessions
import Platform
import Synchronization
import Testing
import Wire

private let stalled = VolumeID(rawValue: 3)
private let healthy = VolumeID(rawValue: 4)

/// A client with a closed file in `stalled` that it cannot store, and a file in `healthy`.
private final class StalledClient: Sendable {
    let cell: FakeCell
    let client: FileSystem
    let file: OpenFile
    let unstored: InodeID

    init() throws {
        let cell = try FakeCell()
        let client = FileSystem(
            target: cell.target,
            options: ClientOptions(label: "test", deadline: .seconds(60), usesJournal: true))
        try client.connect()
        func create(in volume: VolumeID) throws -> OpenFile {
            cell.state.withLock { $0.volume.id = volume }
            let file = try client.create(
                .root, Array("\(volume.rawValue)".utf8), mode: 0o644, user: 0, group: 0,
                exclusive: true, options: OpenOptions(read: true, write: true)
            ).0
            try [UInt8](repeating: 1, count: 100).withUnsafeBytes {
                try client.write(file, at: 0, $0)
            }
            return file
        }
        let file = try create(in: healthy)
        try client.flush(file)
        cell.setFaults { faults in
            faults.write = { $0.extents[0].chunk.inode == file.inode ? nil : .notServing }
        }
        let closed = try create(in: stalled)
        client.release(closed)
        (self.cell, self.client, self.file, unstored) = (cell, client, file, closed.inode)
    }
    deinit {
        recover()
        client.close()
    }

    func recover() { cell.setFaults { $0.write = nil } }
    func returnsHealthyLease() -> Bool {
        cell.state.withLock {
            ($0.changes, $0.volume.recalls) = ([], [VolumeRecall(.release, healthy.rawValue)])
        }
        return cell.reaches { state in
            state.changes.contains {
                if case .volume(.release(healthy, _)) = $0 { true } else { false }
            }
        }
    }

    func destroyContent(by call: String) throws {
        switch call {
        case "write": try [2 as UInt8].withUnsafeBytes { try client.write(file, at: 0, $0) }
        case "copy": _ = try client.editor.copy(file, from: 50, to: file, at: 0, count: 10)
        default:
            if call == "truncate" { client.release(file) }
            _ = try client.setAttributes(file.inode, AttributeChanges(), size: 10)
        }
    }
}

@Suite struct StalledVolumeTests {
    @Test(
        "A call that waits for the closed files of another volume holds no lease",
        arguments: ["write", "copy", "ftruncate", "truncate"])
    func waitingCall(call: String) throws {
        let mount = try StalledClient()
        let result = Monitor<Result<Void, any Error>?>(nil)
        let thread = try NamedThread(starting: "caller") {
            let outcome = Result { try mount.destroyContent(by: call) }
            result.update { $0 = outcome }
        }
        #expect(result.wait(atMost: .milliseconds(300)) { $0 } == nil)
        #expect(mount.returnsHealthyLease())
        #expect(result.withLock { $0 == nil }, "the call must follow the closed file (K19)")
        mount.recover()
        thread.join()
        let outcome = result.withLock { $0 }
        try #require(outcome).get()
        #expect(mount.cell.state.withLock { $0.files[mount.unstored]?.attributes.size } == 100)
    }

    @Test("A lease is returned while the flush of another volume is in progress")
    func concurrentRecalls() throws {
        let mount = try StalledClient()
        mount.cell.state.withLock { $0.volume.recalls = [VolumeRecall(.flush, stalled.rawValue)] }
        #expect(mount.cell.reaches { $0.volume.recalls.isEmpty })
        #expect(mount.returnsHealthyLease())
        // The fake leader repeats no recall, so only the first attempt can confirm the flush.
        mount.recover()
        #expect(mount.cell.reaches { $0.volume.confirmedFlushes == 1 })
    }

    @Test("The client keeps polling while the leader wants a stalled file flushed")
    func stalledFlush() throws {
        let mount = try StalledClient()
        let (polls, inode) = (Monitor(0), mount.unstored)
        mount.cell.setFaults { faults in
            faults.metadata = { request in
                guard case .query(.session(.wanted)) = request.body else { return nil }
                polls.update { $0 += 1 }
                return .flush([inode])
            }
        }
        // A client that waited in full each time would need longer than its session's term.
        #expect(polls.wait(atMost: Limits.sessionTerm) { $0 >= 8 ? true : nil } == true)
    }
}
