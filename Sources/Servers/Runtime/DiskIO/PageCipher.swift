// Encrypts the files of a disk in place, with AES-256-XTS on pages of 4 KiB (S17, decision 0071).
// The tweak of a page is the kind of its file, the number of that file and the number of the page.
//
// Invariants:
//  1. Each 16 bytes decrypt on their own, so a torn write and rot stay where they are.
//  2. A stored sector of zeros reads as zeros, as the unwritten parts of a file must.

import Base
import CCrypto
import Glibc
import Platform

/// Safe from any thread.
final class PageCipher: Sendable {
    /// The unit of encryption, which is part of the format.
    static let page = 4 << 10
    private static let block = 16

    private final class Context: @unchecked Sendable {
        private let raw = EVP_CIPHER_CTX_new()

        init(key: [UInt8], encrypts: Bool) {
            let result = EVP_CipherInit_ex(raw, EVP_aes_256_xts(), nil, key, nil, encrypts ? 1 : 0)
            precondition(result == 1, "libcrypto has no AES-256-XTS")
        }
        deinit { EVP_CIPHER_CTX_free(raw) }

        /// Transforms the first blocks of the page at an offset.
        func transform(_ bytes: UnsafeMutableRawBufferPointer, at offset: Int, of file: DiskFile) {
            let start = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self)
            let tweak = (UInt64(offset / page).littleEndian, file.tweak.littleEndian)
            var count: Int32 = 0
            let isDone = withUnsafeBytes(of: tweak) { tweak in
                let vector = tweak.baseAddress?.assumingMemoryBound(to: UInt8.self)
                return EVP_CipherInit_ex(raw, nil, nil, nil, vector, -1) == 1
                    && EVP_CipherUpdate(raw, start, &count, start, Int32(bytes.count)) == 1
            }
            precondition(isDone && count == bytes.count, "libcrypto failed to transform a page")
        }
    }

    private let key: [UInt8]
    /// The idle contexts. Their number follows the threads in use.
    private let encryptors = Locked<[Context]>([])
    private let decryptors = Locked<[Context]>([])

    init(key: [UInt8]) { self.key = key }

    /// Encrypts whole pages.
    func encrypt(_ bytes: UnsafeMutableRawBufferPointer, at offset: Int, of file: DiskFile) {
        precondition(
            offset % Self.page == 0 && bytes.count % Self.page == 0,
            "an encrypted file is written in whole pages")
        let context = encryptors.withLock { $0.popLast() } ?? Context(key: key, encrypts: true)
        for start in stride(from: 0, to: bytes.count, by: Self.page) {
            context.transform(
                .init(rebasing: bytes[start..<start + Self.page]), at: offset + start, of: file)
        }
        encryptors.withLock { $0.append(context) }
    }

    /// Decrypts bytes that begin at a sector. A partial last block of a cut file stays as it is.
    func decrypt(_ bytes: UnsafeMutableRawBufferPointer, at offset: Int, of file: DiskFile) {
        precondition(offset % Limits.sector == 0, "an encrypted file is read by sector")
        let context = decryptors.withLock { $0.popLast() } ?? Context(key: key, encrypts: false)
        let end = bytes.count - bytes.count % Self.block
        var start = 0
        while start < end {
            let skip = (offset + start) % Self.page
            let part = UnsafeMutableRawBufferPointer(
                rebasing: bytes[start..<min(end, start + Self.page - skip)])
            let holes = Self.holes(in: part)
            if skip == 0 {
                context.transform(part, at: offset + start, of: file)
            } else {
                // A block's position in its page is part of its tweak.
                withUnsafeTemporaryAllocation(byteCount: skip + part.count, alignment: 16) { page in
                    let own = UnsafeMutableRawBufferPointer(rebasing: page[skip...])
                    page.initializeMemory(as: UInt8.self, repeating: 0)
                    own.copyMemory(from: UnsafeRawBufferPointer(part))
                    context.transform(page, at: offset + start, of: file)
                    part.copyMemory(from: UnsafeRawBufferPointer(own))
                }
            }
            for hole in holes { hole.initializeMemory(as: UInt8.self, repeating: 0) }
            start += part.count
        }
        decryptors.withLock { $0.append(context) }
    }

    /// The sectors that have only zeros.
    private static func holes(in bytes: UnsafeMutableRawBufferPointer)
        -> [UnsafeMutableRawBufferPointer]
    {
        var found: [UnsafeMutableRawBufferPointer] = []
        for start in stride(from: 0, to: bytes.count, by: Limits.sector) {
            let sector = UnsafeMutableRawBufferPointer(
                rebasing: bytes[start..<min(bytes.count, start + Limits.sector)])
            if sector.isZero { found.append(sector) }
        }
        return found
    }
}

extension UnsafeMutableRawBufferPointer {
    var isZero: Bool {
        guard let baseAddress, let first else { return true }
        return first == 0 && memcmp(baseAddress, baseAddress + 1, count - 1) == 0
    }
}

extension DiskFile {
    fileprivate var tweak: UInt64 {
        switch self {
        case .superblock: preconditionFailure("the superblock is not encrypted")
        case .checkpoint(let number): 1 << 32 | UInt64(number)
        case .segment(let number): 2 << 32 | UInt64(number)
        }
    }
}
