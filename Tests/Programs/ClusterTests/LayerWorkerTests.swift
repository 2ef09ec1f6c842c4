// The layer workers of real chunk servers: merges, flattening and changes of goal.

import Base
import Glibc
import Testing

extension Cell {
    /// The sum of the content bytes on all disks.
    fileprivate func logicalBytes() throws -> Int {
        let lines = try martlet("status", "--json").output.split(separator: "\n")
        // The total is the only such field at the top level.
        let total = lines.first { $0.hasPrefix("  \"logical\"") }
        return Int(try #require(total.flatMap { number("logical", in: $0) }))
    }
    fileprivate func awaitBytes(_ count: Int) throws {
        try eventually("the disks have \(count) bytes", limit: 60) { try logicalBytes() == count }
    }
    /// Reads a file through a new client, which has nothing cached.
    fileprivate func content(of path: String) throws -> [UInt8] {
        let copy = folder + "/copy"
        unlink(copy)
        try martlet("get", path, copy)
        return readBytes(copy)
    }
}

/// A file in a mount, and the content that it should have.
private struct ModelFile {
    private(set) var bytes: [UInt8]
    private let path: String
    private var seed: UInt64 = 1

    init(_ path: String, size: Int) throws {
        (self.path, bytes) = (path, noise(size, seed: seed))
        try writeFile(path, bytes, sync: true)
    }

    mutating func overwrite(_ range: Range<Int>) throws {
        seed += 1
        let part = noise(range.count, seed: seed)
        bytes.replaceSubrange(range, with: part)
        let file = open(path, O_WRONLY)
        defer { close(file) }
        guard pwrite(file, part, part.count, range.lowerBound) == part.count, fsync(file) == 0
        else { throw TestFailure("\(path): errno \(errno)") }
    }
}

@Suite(.serialized) struct LayerWorkerTests {
    private let size = 6 << 20

    @Test("Space returns after a snapshot is removed, and a change of goal moves the data")
    func mergesAndGoals() throws {
        try Cell.with { cell in
            try cell.martlet("volume", "create", "/v", "--keep-deleted", "0")
            var file = try ModelFile(cell.mount + "/v/file", size: size)
            try cell.martlet("snapshot", "create", "/v", "old")
            let old = file.bytes
            try file.overwrite(0..<size / 2)
            try cell.awaitBytes(3 * (size + size / 2))
            #expect(try cell.content(of: "/v/.snapshots/old/file") == old)
            // A clone copies a chunk with overwritten blocks, and shares any other (V39).
            try cell.shell("m clone /v/.snapshots/old/file /shared; m clone /v/file /separate")
            try cell.awaitBytes(3 * (2 * size + size / 2))
            #expect(try cell.content(of: "/separate") == file.bytes)
            try cell.shell("m rm /shared /separate; m snapshot remove /v old")
            try cell.awaitBytes(3 * size)
            try cell.expect("m volume set /v --goal 1", 9, "deletes replicas")
            for goal in [1, 2] {
                try cell.martlet("volume", "set", "/v", "--goal", "\(goal)", "--yes")
                try file.overwrite(100..<200)
                try eventually("the data has moved", limit: 60) {
                    let list = try cell.martlet("volume", "list", "--json").output
                    return try number("bytes_to_move", in: list) == 0
                        && cell.logicalBytes() < goal * size + 4_096
                        && cell.place(of: "/v/file").backups.count == goal - 1
                }
                #expect(try cell.content(of: "/v/file") == file.bytes)
            }
            // No file is below its goal.
            #expect(try number("count", in: cell.attempt(["fsck", "--json"]).output) == 0)
            // The empty sets of goal 1 revert to the cell's goal, and get their replicas meanwhile.
            try cell.awaitCleanCheck()
            try eventually("the workers have closed their sessions") {
                try !cell.martlet("client", "list").output.contains("layer worker")
            }
        }
    }

    @Test("In a full cell, health names the snapshots, and removing them frees space")
    func fullCell() throws {
        try Cell.with(["--capacity", "128MiB"]) { cell in
            try cell.martlet("volume", "create", "/v")
            var file = try ModelFile(cell.mount + "/v/file", size: size)
            try cell.martlet("snapshot", "create", "/v", "old")
            try file.overwrite(0..<size / 2)
            let fill = ["dd", "if=/dev/urandom", "of=\(cell.mount)/filler", "bs=1M", "oflag=sync"]
            #expect(try Running(fill + ["count=200"]).wait().status == 1)
            try eventually("the leader has counted the snapshot") {
                try number("snapshot_bytes", in: cell.martlet("volume", "list", "--json").output)
                    .map { Int($0) } == size
            }
            try eventually("the disks have reported that they are full") {
                try cell.attempt(["health"]).output.contains("martlet snapshot remove")
            }
            let full = try cell.logicalBytes()
            try cell.martlet("snapshot", "remove", "/v", "old")
            try eventually("the old layer is gone", limit: 120) {
                try cell.logicalBytes() < full - size
            }
            #expect(try cell.content(of: "/v/file") == file.bytes)
        }
    }

    @Test("A merge copies a block whose loss was accepted as lost, and keeps the other blocks")
    func lostBlock() throws {
        try Cell.with(["--chunkservers", "3"]) { cell in
            try cell.martlet("volume", "create", "/v", "--keep-deleted", "0")
            var file = try ModelFile(cell.mount + "/v/file", size: size)
            try cell.martlet("snapshot", "create", "/v", "old")
            try file.overwrite(0..<size / 2)
            let lost = size - Limits.block
            for server in 1...3 {
                try #require(
                    cell.damage("chunkserver-\(server)", file.bytes[lost...].prefix(32)) > 0)
            }
            #expect(try cell.attempt(["verify", "/v/file"]).status == 4)
            try cell.awaitFinding("DATA_LOST", "/v/file", "accept-loss --all")
            try cell.martlet("set", "accept-loss", "--all", "--yes")
            try cell.martlet("snapshot", "remove", "/v", "old")
            try eventually("the old layer is gone", limit: 120) {
                try cell.logicalBytes() <= 3 * size
            }
            #expect(try cell.attempt(["get", "/v/file", cell.folder + "/copy"]).status == 1)
            try file.overwrite(lost..<size)
            #expect(try cell.content(of: "/v/file") == file.bytes)
        }
    }

    @Test("A deep chain is flattened, and every snapshot keeps its content")
    func deepChain() throws {
        try Cell.with { cell in
            try cell.martlet("volume", "create", "/v")
            let (count, length) = (Limits.flattenedDepth, 2 * Limits.flattenedDepth * Limits.block)
            var file = try ModelFile(cell.mount + "/v/file", size: length)
            var sums: [Checksum] = []
            for round in 0..<count {
                try cell.martlet("snapshot", "create", "/v", "s\(round)")
                sums.append(Checksum(of: file.bytes))
                try file.overwrite(round * Limits.block..<(round + 1) * Limits.block)
            }
            // The original, the overlays but the last, and the flattened chunk.
            try cell.awaitBytes(3 * (2 * length + (count - 1) * Limits.block))
            #expect(try cell.content(of: "/v/file") == file.bytes)
            for round in [0, count / 2, count - 1] {
                let content = readBytes(cell.mount + "/v/.snapshots/s\(round)/file")
                #expect(Checksum(of: content) == sums[round])
            }
        }
    }
}
