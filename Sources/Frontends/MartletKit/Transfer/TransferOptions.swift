// The options and the result of an upload or a download.

package import Base
import Glibc

/// How `Cell.upload` and `Cell.download` copy.
public struct TransferOptions: Sendable {
    /// Copies directories with their contents, and symbolic links and special files as such.
    public var recursive: Bool
    /// Reads each copy back and compares checksums before the copy gets its name.
    public var verify: Bool
    /// Skips a file in a tree if its target has the same size, modification time and content. A
    /// file that the caller names is always copied.
    public var skipUnchanged: Bool
    /// With `skipUnchanged`, trusts the size and the modification time, and compares no content.
    public var update: Bool
    /// Replaces write-protected files.
    public var force: Bool
    /// The number of files that are copied at the same time, from 1 to 64.
    public var jobs: Int
    /// The umask for a new file that is uploaded from a pipe or a device.
    package var umask: UInt16 = 0o022
    /// Files in the cell that cannot be read in full. An upload never skips them.
    package var lostFiles: Set<InodeID> = []
    /// The download of one file leaves holes for the ranges that fail with EIO.
    package var salvages = false

    public init(
        recursive: Bool = false, verify: Bool = true, skipUnchanged: Bool = true,
        update: Bool = false, force: Bool = false, jobs: Int = 8
    ) {
        self.recursive = recursive
        self.verify = verify
        self.skipUnchanged = skipUnchanged
        self.update = update
        self.force = force
        self.jobs = jobs
    }

    /// Each job copies up to this many small files as one batch, which shares its syncs. The
    /// files of all batches are open at once, and take at most a quarter of the descriptors. Their
    /// directories take at most as many.
    var batchLength: Int { max(1, min(256, Int(getdtablesize()) / 4) / jobs) }
    static let smallFile = 128 << 10
    /// The number of bytes that are read at once.
    static let step = 1 << 20

    func validate() throws(MartletError) {
        if !(1...64).contains(jobs) { throw MartletError(.usage, "jobs must be from 1 to 64") }
    }
}

/// What an upload or a download has copied.
public struct TransferSummary: Sendable {
    public internal(set) var files: UInt64 = 0
    public internal(set) var directories: UInt64 = 0
    /// Symbolic links, additional hard links and special files.
    public internal(set) var links: UInt64 = 0
    /// Objects that were already up to date.
    public internal(set) var skipped: UInt64 = 0
    /// The bytes of the copied files, holes included.
    public internal(set) var bytes: UInt64 = 0

    package var objects: UInt64 { files + directories + links + skipped }
}
