// CompleteMultipartUpload. With a lock on all slots and the parts in their places, the data file
// becomes the object. Otherwise the parts are copied to a new file.
//
// Invariants:
//  1. The data file is published only under the lock on all slots. A lock passes only after the
//     writes of its last holder can no longer arrive (K9), so none can change the object (G12).
//  2. A recorded slot changes only after its record was replaced. A copy without the lock is
//     therefore right if the records are the same afterwards.

import Base
package import S3Protocol

package final class UploadCompletion {
    private let address: ObjectAddress
    private let id: UploadID?
    private let list: PartList
    private let conditions: Preconditions
    private let store: ObjectStore
    private var assembly: Assembly?

    package init(
        of id: UploadID?, _ address: ObjectAddress, parts list: PartList,
        if conditions: Preconditions = Preconditions(), in store: ObjectStore
    ) {
        (self.id, self.address, self.list) = (id, address, list)
        (self.conditions, self.store) = (conditions, store)
    }

    /// Takes one step. Returns the object after the last one.
    package func advance() throws -> ObjectInfo? {
        do {
            let assembly =
                try self.assembly
                ?? Assembly(try Upload(id, of: address, in: store), address, list, conditions)
            self.assembly = assembly
            guard let object = try assembly.advance() else { return nil }
            assembly.upload.cleanUp()
            return object
        } catch let error as S3Error {
            // An earlier or concurrent request may have completed the upload with the same parts.
            guard let id, error.code != .badDigest,
                let object = try store.locate(try ObjectPath(address)).object,
                object.content?.upload == id, object.etag == list.etag
            else { throw error }
            return object
        }
    }
}

private final class Assembly {
    private struct Piece {
        let number: Int
        let part: UploadedPart
        let offset: UInt64
    }

    let upload: Upload
    private let destination: Destination
    private let record: ObjectRecord
    private let size: UInt64
    private let data: StoredFile
    private let isInPlace: Bool
    private var target: WriteCursor
    private let pieces: [Piece]
    private var copied = 0
    private var source: ReadCursor?

    init(_ upload: Upload, _ address: ObjectAddress, _ list: PartList, _ conditions: Preconditions)
        throws
    {
        let (store, data) = (upload.store, try upload.openData())
        let isLocked = try Upload.whileOpen { try data.tryLock(0...FileLock.end) }
        let parts = try upload.parts()
        let records = parts.mapValues(\.record)
        var content = try list.content(
            of: upload.record, parts: records, smallest: store.tuning.smallestPart)
        content.upload = upload.id
        let (destination, fits) = (
            try Destination(try ObjectPath(address), conditions, in: store),
            isLocked && list.fitsInPlace(records)
        )
        let parent = destination.location.parent
        let isInPlace = fits && parent.volume == data.attributes.volume
        var (pieces, offset) = ([Piece](), 0 as UInt64)
        for entry in list.entries {
            guard let part = parts[entry.number] else { continue }
            try upload.requireOwn(part.attributes)
            if !isInPlace || part.record.slot == nil {
                pieces.append(Piece(number: entry.number, part: part, offset: offset))
            }
            offset += part.record.digests.size
        }
        let file = try isInPlace ? data : destination.createFile()
        // The data file has the permissions that the upload and the sources of its parts ask for.
        if !isInPlace, parent.volume == data.attributes.volume {
            try store.copyAccess(of: data.attributes, to: file)
        } else {
            try store.close(file, like: data.attributes)
        }
        (self.upload, self.destination, self.data) = (upload, destination, data)
        (self.isInPlace, self.pieces, size) = (isInPlace, pieces, offset)
        record = ObjectRecord(metadata: upload.record.metadata, content: content)
        target = WriteCursor(file: file)
    }

    private static let replaced = S3Error(
        .invalidPart, "A part was uploaded again while the upload was being completed.")

    func advance() throws -> ObjectInfo? {
        guard copied == pieces.count else {
            try copyPiece()
            return nil
        }
        let found = try upload.requireOpen(
            describing: pieces.map { Upload.name(ofPart: $0.number) })
        guard found.map({ $0?.attributes.inode }) == pieces.map(\.part.attributes.inode) else {
            throw Self.replaced
        }
        let staging = Destination.Staging(
            place: NamePlace(parent: upload.directory.inode, name: Upload.dataName),
            lockHolder: isInPlace ? data : nil,
            requireOpen: { [upload] in try upload.requireOpen() }
        )
        return try destination.publish(target.file, size: size, record, staging: staging)
    }

    private func copyPiece() throws {
        do {
            if source == nil {
                let piece = pieces[copied]
                let (slot, length) = (piece.part.record.slot, piece.part.record.digests.size)
                let file =
                    slot != nil
                    ? data
                    : try upload.store.openFile(piece.part.attributes.inode, forWriting: false)
                source = ReadCursor(file, (slot ?? 0)..<(slot ?? 0) + length)
                target.offset = piece.offset
            }
            try source?.readPiece { try target.write($0) }
        } catch FileError.stale, FileError.notFound {
            try upload.requireOpen()
            throw Self.replaced
        }
        if source?.rest.isEmpty == true { (source, copied) = (nil, copied + 1) }
    }
}
