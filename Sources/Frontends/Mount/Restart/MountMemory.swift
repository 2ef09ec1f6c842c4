// The memory that the successive processes of one mount share (FORMATS.md). It is a `memfd`
// with a header, the request slots and the client's recovery log.
//
// Invariant: one process writes to it at a time. Each locks the byte of its generation, and waits
// until the process of the previous one can do nothing more.

package import Base
import CFuse
package import ClientSessions
import Glibc
package import Platform
import Synchronization

package final class MountMemory: @unchecked Sendable {
    /// The 64-bit words of the header.
    enum Field: Int {
        case magic, version, generation
        case cellHigh, cellLow, key, root, isReadOnly
        /// The mount's device number.
        case major, minor
        case restarts, crashes
        /// The number of times that the list of masters was written.
        case masterLists
        case lockOwner
        /// The mount has answered all calls that it read before this instant, except lock waits.
        case progress
    }
    private static let magic: UInt64 = 0x544E_4D54_4C54_524D  // "MRTLTMNT"
    private static let version: UInt64 = 1
    private static let initOffset = 2_048
    private static let slotsOffset = 4_096
    private static let mastersOffset = 896 << 10
    private static let mastersSize = 32 << 10
    private static let mostMasters = 32
    private static let logOffset = 1 << 20
    /// Only the pages in use are allocated. This allows a million records.
    private static let size = 128 << 20
    /// The guard locks this byte, which no generation reaches.
    private static let guardByte: UInt64 = 1 << 62
    private static let predecessorTimeout = Interval.seconds(60)

    package let descriptor: Descriptor
    private let bytes: UnsafeMutableRawBufferPointer

    /// Creates the memory of a new mount.
    package convenience init() throws(MountError) {
        let descriptor: Descriptor
        do { descriptor = try .memoryFile(named: "martlet mount") } catch {
            throw .system("memfd_create", error.code)
        }
        guard ftruncate(descriptor.number, off_t(Self.size)) == 0 else {
            throw .system("sizing the recovery log (see ulimit -f)", errno)
        }
        try self.init(mapping: descriptor)
        (self[.magic], self[.version]) = (Self.magic, Self.version)
    }

    /// Opens the memory of an existing mount.
    package convenience init(_ descriptor: Descriptor) throws(MountError) {
        var header: [UInt64] = [0, 0]
        guard pread(descriptor.number, &header, 16, 0) == 16, header[0] == Self.magic else {
            throw .fuse("the inherited descriptor is not the recovery log of a mount")
        }
        guard header[1] == Self.version else {
            throw .fuse(
                "the mount's recovery log has format \(header[1]), but this program reads only "
                    + "format \(Self.version); use the mount's release or a newer one"
            )
        }
        try self.init(mapping: descriptor)
    }

    private init(mapping descriptor: Descriptor) throws(MountError) {
        let start = mmap(nil, Self.size, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor.number, 0)
        guard let start, start != MAP_FAILED else {
            throw .system("mapping the recovery log (see ulimit -v)", errno)
        }
        self.descriptor = descriptor
        bytes = UnsafeMutableRawBufferPointer(start: start, count: Self.size)
    }

    subscript(field: Field) -> UInt64 {
        get { bytes.load(fromByteOffset: 8 * field.rawValue, as: UInt64.self) }
        set { bytes.storeBytes(of: newValue, toByteOffset: 8 * field.rawValue, as: UInt64.self) }
    }

    package var cell: CellID {
        get { CellID(high: self[.cellHigh], low: self[.cellLow]) }
        set { (self[.cellHigh], self[.cellLow]) = (newValue.high, newValue.low) }
    }
    /// The number of the session's client key; 0 for the cell key.
    package var key: UInt64 { self[.key] }
    /// The directory of the cell that is mounted.
    package var root: InodeID {
        get { InodeID(rawValue: self[.root]) }
        set { self[.root] = newValue.rawValue }
    }
    /// Whether the mount's key allows only reading.
    package var isReadOnly: Bool {
        get { self[.isReadOnly] != 0 }
        set { self[.isReadOnly] = newValue ? 1 : 0 }
    }
    /// `major:minor`, as in mountinfo; nil if the mount was not visible there.
    var device: String? {
        get { self[.major] | self[.minor] == 0 ? nil : "\(self[.major]):\(self[.minor])" }
        set {
            let parts = newValue?.split(separator: ":").compactMap { UInt64($0) } ?? []
            (self[.major], self[.minor]) = (parts.first ?? 0, parts.last ?? 0)
        }
    }

    /// The lock of a mount with `-o exclusive=GROUP`.
    package func mountLock(group: UInt32) -> MountLock {
        if self[.lockOwner] == 0 { self[.lockOwner] = .random(in: 1 ... .max) }
        return MountLock(on: root, group: group, owner: self[.lockOwner])
    }

    /// Reads the field `progress` of another process's mount.
    package static func progress(in descriptor: Descriptor) -> Instant? {
        var value: Int64 = 0
        let count = pread(descriptor.number, &value, 8, off_t(8 * Field.progress.rawValue))
        return count == 8 && value != 0 ? Instant(nanoseconds: value) : nil
    }

    /// The masters that the last process knew. Two areas alternate, so a crash leaves a whole list.
    package var masters: [MasterTarget] {
        get {
            var reader = ByteReader(Array(masterArea(self[.masterLists])))
            return (try? reader.readList(bound: Self.mostMasters, MasterTarget.init(from:))) ?? []
        }
        set {
            var writer = ByteWriter()
            writer.writeList(Array(newValue.prefix(Self.mostMasters))) { $1.encode(into: &$0) }
            masterArea(self[.masterLists] + 1).copyBytes(from: writer.bytes)
            atomicMemoryFence(ordering: .releasing)
            self[.masterLists] += 1
        }
    }
    private func masterArea(_ number: UInt64) -> UnsafeMutableRawBufferPointer {
        let start = Self.mastersOffset + Int(number % 2) * Self.mastersSize
        return UnsafeMutableRawBufferPointer(rebasing: bytes[start..<start + Self.mastersSize])
    }

    /// The slot that keeps the kernel's INIT request.
    var initSlot: RequestSlot { RequestSlot(bytes.baseAddress! + Self.initOffset) }
    func slot(_ index: Int) -> RequestSlot {
        RequestSlot(bytes.baseAddress! + Self.slotsOffset + index * RequestSlot.size)
    }

    // MARK: Ownership

    /// Makes this process the mount's server, once its predecessor has ended, and opens the log.
    package func acquire() throws(MountError) -> RecoveryLog {
        let end = BootClock.now() + Self.predecessorTimeout
        while true {
            let generation = self[.generation]
            let holder = try holder(of: generation)
            if holder.map(ThreadState.isHarmless) ?? true, lock(generation + 1) {
                self[.generation] = generation + 1
                break
            }
            guard BootClock.now() < end else {
                throw .fuse("process \(holder ?? 0) still serves the mount; it must end first")
            }
            BootClock.sleep(.milliseconds(2))
        }
        do throws(DecodeError) {
            return try RecoveryLog(logBytes)
        } catch {
            throw .fuse("the mount's recovery log is unusable: \(error)")
        }
    }

    private var logBytes: UnsafeMutableRawBufferPointer {
        UnsafeMutableRawBufferPointer(rebasing: bytes[Self.logOffset...])
    }
    /// Whether changes are lost if no process ever takes over.
    var hasLosses: Bool { RecoveryLog.hasLosses(logBytes) }

    /// The process that has acquired the memory last, until all its threads have ended.
    var server: pid_t? { try? holder(of: self[.generation]) }
    var hasGuard: Bool { (try? holder(of: Self.guardByte)) != nil }
    /// Returns false if another process is the guard.
    func becomeGuard() -> Bool { lock(Self.guardByte) }

    /// The other process that has locked a byte; 0 if it is in another pid namespace.
    private func holder(of byte: UInt64) throws(MountError) -> pid_t? {
        var range = Self.range(byte)
        guard fcntl(descriptor.number, F_GETLK, &range) == 0 else {
            throw .system("locking the recovery log", errno)
        }
        return range.l_type == F_UNLCK ? nil : range.l_pid
    }
    private func lock(_ byte: UInt64) -> Bool {
        var range = Self.range(byte)
        return fcntl(descriptor.number, F_SETLK, &range) == 0
    }
    private static func range(_ byte: UInt64) -> flock {
        flock(l_type: Int16(F_WRLCK), l_whence: 0, l_start: off_t(byte), l_len: 1, l_pid: 0)
    }
}
