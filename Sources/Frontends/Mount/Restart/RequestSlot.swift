// The start of the request that one reader thread is serving, in the mount's shared memory. The
// kernel itself writes it there, so no request can be taken without a trace (K35).

import CFuse
import Glibc

struct RequestSlot: @unchecked Sendable {
    /// Enough for every request that a successor repeats.
    static let size = 512
    /// The size of fuse_in_header.
    private static let headerSize = 40

    let start: UnsafeMutableRawPointer

    init(_ start: UnsafeMutableRawPointer) { self.start = start }

    /// The length of the whole request; 0 if the slot is free.
    var length: Int { Int(start.load(as: UInt32.self)) }
    var opcode: UInt32 { start.load(fromByteOffset: 4, as: UInt32.self) }
    /// The kernel's number of the request.
    var unique: UInt64 { start.load(fromByteOffset: 8, as: UInt64.self) }
    var node: UInt64 { start.load(fromByteOffset: 16, as: UInt64.self) }
    /// As `statedUser` and `thread` of `FuseRequest`.
    var user: UInt32 { start.load(fromByteOffset: 24, as: UInt32.self) }
    var thread: pid_t { start.load(fromByteOffset: 32, as: pid_t.self) }
    private func argument(at offset: Int) -> UInt32 {
        start.load(fromByteOffset: Self.headerSize + offset, as: UInt32.self)
    }

    /// Also makes the page writable: the kernel fails a request if a page fault meets a SIGKILL.
    func clear() { start.storeBytes(of: 0, as: UInt32.self) }

    /// Waits for a request, and reads it into the slot and the buffer. Returns 0 or the errno.
    func receive(from device: Int32, into buffer: UnsafeMutableRawBufferPointer) -> Int32 {
        let parts = (
            iovec(iov_base: start, iov_len: Self.size),
            iovec(iov_base: buffer.baseAddress! + Self.size, iov_len: buffer.count - Self.size)
        )
        let count = withUnsafeBytes(of: parts) {
            readv(device, $0.baseAddress!.assumingMemoryBound(to: iovec.self), 2)
        }
        guard count >= 0 else { return errno }
        copy(to: buffer)
        return 0
    }
    func copy(to buffer: UnsafeMutableRawBufferPointer) {
        buffer.baseAddress!.copyMemory(from: start, byteCount: min(length, Self.size))
    }

    // MARK: Requests of a predecessor

    /// Whether the kernel still waits for the reply. The probe is an answer to the request's
    /// interrupt; with EAGAIN, the kernel also repeats an interrupt that the predecessor has taken.
    func isUnanswered(on device: Int32) -> Bool {
        guard length > 0 else { return false }
        let result = Self.reply(to: unique | 1, error: EAGAIN, on: device)
        return result == 0 || result == EINVAL
    }

    /// Whether serving the request a second time has the same effect as serving it once.
    var isRepeatable: Bool {
        guard length <= Self.size else { return false }
        return switch opcode {
        case FuseOpcode.open: argument(at: 0) & UInt32(O_TRUNC) == 0
        // The command of fuse_ioctl_in, without the direction bit _IOC_WRITE.
        case FuseOpcode.ioctl: argument(at: 12) & 1 << 30 == 0
        default: FuseOpcode.repeatable.contains(opcode)
        }
    }
    /// Whether the request writes a mapped page, so that no program waits for its result.
    var isBackgroundWrite: Bool { opcode == FuseOpcode.write && argument(at: 20) & 1 != 0 }

    /// The reply fails only if the connection has ended.
    func fail(on device: Int32) { _ = Self.reply(to: unique, error: EIO, on: device) }

    /// Writes a fuse_out_header. Returns 0 or the errno.
    private static func reply(to unique: UInt64, error: Int32, on device: Int32) -> Int32 {
        let header = (length: 16 as UInt32, error: -error, unique: unique)
        return withUnsafeBytes(of: header) { write(device, $0.baseAddress, 16) } < 0 ? errno : 0
    }
}
