// UploadPart. A part is written to its slot in the upload's data file if it can, and otherwise to
// a file of its own. It counts once its record is published; the last attempt to finish wins.
//
// Invariants:
//  1. A slot is written only under its lock, and only if the upload was found open after the lock
//     was granted. So no write reaches a completed object (G12).
//  2. A slot is written only if its part has no record. So a failed attempt cannot damage an
//     earlier one (G13).
//  3. The record of a slot is published under the same lock, after the data is durable.

import Base
import Client
package import S3Protocol

package final class PartWriter: ContentWriter {
    /// A slot can begin this many strides beyond the end of the data file. Quotas count the gap.
    private static let reach: UInt64 = 64

    private let upload: Upload
    private let name: [UInt8]
    /// The nameless file that gets the record.
    private let own: StoredFile
    private var slot: UInt64?
    private var cursor: WriteCursor
    /// The checksum that the upload requires of each part.
    package var algorithm: ChecksumAlgorithm? { upload.record.algorithm }

    /// `length` is nil if it is unknown. With `waits`, the result is nil while part 1 has not fixed
    /// the stride.
    package init?(
        number: Int, length: UInt64?, of id: UploadID?, _ address: ObjectAddress,
        waits: Bool = false, in store: ObjectStore
    ) throws {
        guard (1...S3Limits.parts).contains(number) else {
            throw S3Error(.invalidArgument, "partNumber must be from 1 to \(S3Limits.parts).")
        }
        let upload = try Upload(id, of: address, in: store)
        try upload.requireOwn(upload.data)
        let length = length ?? 0
        var stride = length > 0 ? try upload.stride() : nil
        if stride == nil, length > 0, number == 1 || length >= store.tuning.smallestPart {
            if waits, number > 1 { return nil }
            stride = try upload.propose(stride: length)
        }
        (self.upload, name) = (upload, Upload.name(ofPart: number))
        own = try Upload.whileOpen { try store.createFile(in: upload.directory) }
        var inPlace: WriteCursor?
        if let stride, length <= stride {
            let start = UInt64(number - 1) * stride
            if start <= upload.data.size + Self.reach * stride, start + stride <= Limits.fileSize {
                inPlace = try Self.claim(start...start + stride - 1, for: name, of: upload)
            }
        }
        (slot, cursor) = (inPlace?.offset, inPlace ?? WriteCursor(file: own))
    }

    private static func claim(_ slot: ClosedRange<UInt64>, for name: [UInt8], of upload: Upload)
        throws -> WriteCursor?
    {
        let data = try upload.openData()
        guard try Upload.whileOpen({ try data.tryLock(slot) }) else { return nil }
        let isRecorded = try upload.requireOpen(describing: [name])[0] != nil
        return isRecorded ? nil : WriteCursor(file: data, offset: slot.lowerBound)
    }

    /// Keeps the future object as closed as the source of this part.
    func close(like source: CopySource) throws {
        guard upload.data.mode & 0o077 != 0 else { return }
        let data = try upload.openData()
        try Upload.whileOpen { try upload.store.close(data, like: source) }
    }

    /// Must not get more than the declared length in all.
    package func write(_ bytes: UnsafeRawBufferPointer) throws {
        do {
            try cursor.write(bytes)
        } catch FileError.quota where cursor.offset == slot {
            // The part may fit without the gap before its slot.
            (slot, cursor) = (nil, WriteCursor(file: own))
            try cursor.write(bytes)
        }
    }

    package func finish(_ digests: ContentDigests) throws -> PartRecord {
        let (store, record) = (upload.store, PartRecord(digests: digests, slot: slot))
        var publication = store.publication(in: upload.directory)
        (publication.name, publication.value) = (name, StoredRecord.part(record).bytes)
        (publication.size, publication.keepsReplaced) = (slot == nil ? digests.size : 0, false)
        publication.modified = try store.now()
        try Upload.whileOpen {
            let data = slot == nil ? nil : cursor.file.handle
            if let data { try store.fileSystem.flush(data) }
            _ = try store.fileSystem.publisher.publish(own.handle, publication, lockedBy: data)
        }
        do {
            try upload.requireOpen()
        } catch let error as S3Error {
            upload.cleanUp()
            throw error
        }
        return record
    }
}
