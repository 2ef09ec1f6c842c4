// A multipart upload is the directory BUCKET/.martlet-uploads/ID, with these files:
//
//   data.tmp     the future object. Part n is written in place, to the slot at (n - 1) × stride
//   00001.tmp …  one for each part, with its record. It has the data of a part without a slot
//
// Invariant: the upload is open exactly while `data.tmp` has that name. Complete and Abort each
// take the name in one change, so only one of them succeeds.

import Base
import Client
import Logging
import MartletKit
import Platform
package import S3Protocol

struct Upload {
    static let dataName = Array("data.tmp".utf8)
    private static let strideAttribute = StoredRecord.attribute + ".stride".utf8

    let store: ObjectStore
    let id: UploadID
    let record: UploadRecord
    let container: Attributes
    let directory: Attributes
    let data: Attributes

    /// Finds an open upload of the caller.
    init(_ id: UploadID?, of address: ObjectAddress, in store: ObjectStore) throws {
        let path = try ObjectPath(address)
        let trail = try store.walk(store.scope.prefix == nil ? [] : path.names, in: path.bucket)
            .trail
        guard let id, !id.hasExpired(at: try store.now()) else { throw S3Error.noSuchUpload }
        let found = try store.fileSystem.publisher.describe(
            path: [ObjectPath.uploads, id.name, Self.dataName], from: trail[0].attributes.inode,
            attribute: StoredRecord.attribute
        ).trail
        guard found.count == 4, case .upload(let record)? = StoredRecord(found[2].value),
            record.key == address.key
        else { throw S3Error.noSuchUpload }
        (self.store, self.id, self.record) = (store, id, record)
        (container, directory, data) = (
            found[1].attributes, found[2].attributes, found[3].attributes
        )
        guard store.caller.owns(directory) || store.caller.owns(trail[0].attributes) else {
            throw Self.foreign
        }
    }

    private static let foreign = S3Error(.accessDenied, "Another user has started this upload.")

    /// Only the initiator may use the content. A user of a mount could have moved the file of
    /// another user here, so the owner of each file counts.
    func requireOwn(_ file: Attributes) throws {
        guard file.kind == .file, file.links == 1, store.caller.owns(file) else {
            throw Self.foreign
        }
    }

    func openData() throws -> StoredFile {
        try requireOwn(data)
        return try Self.whileOpen { try store.openFile(data.inode, forWriting: true) }
    }

    /// Runs requests that fail with a missing name or inode if the upload has ended.
    static func whileOpen<Value>(_ body: () throws -> Value) throws -> Value {
        do {
            return try body()
        } catch FileError.notFound, FileError.stale {
            throw S3Error.noSuchUpload
        }
    }

    /// Throws unless the upload is still open. Returns the descriptions of `names`, as of the same
    /// moment.
    @discardableResult func requireOpen(describing names: [[UInt8]] = []) throws -> [Description?] {
        let found = try Self.whileOpen {
            try store.describe([Self.dataName] + names, in: directory.inode)
        }
        guard found[0]?.attributes.inode == data.inode else { throw S3Error.noSuchUpload }
        return Array(found[1...])
    }

    static func name(ofPart number: Int) -> [UInt8] {
        Array("\(100_000 + number).tmp".utf8.dropFirst())
    }

    /// The recorded parts, by number.
    func parts() throws -> [Int: UploadedPart] {
        var parts: [Int: UploadedPart] = [:]
        var numbers: Set<Int> = []
        try Self.whileOpen {
            try store.readPages(of: directory.inode) { entries in
                numbers.formUnion(entries.compactMap { Int(String(utf8: $0.name.prefix(5))) })
                return true
            }
        }
        let sorted = numbers.filter((1...S3Limits.parts).contains).sorted()
        let found = try requireOpen(describing: sorted.map(Self.name(ofPart:)))
        for case (let number, let entry?) in zip(sorted, found) {
            guard case .part(let record)? = StoredRecord(entry.value) else { continue }
            parts[number] = UploadedPart(record: record, attributes: entry.attributes)
        }
        return parts
    }

    /// The distance between slots, once a part has fixed it.
    func stride() throws -> UInt64? {
        let value = try Self.whileOpen {
            try store.attribute(Self.strideAttribute, of: directory.inode)
        }
        return value.map { min(UInt64(digits: $0) ?? 0, S3Limits.content) }
    }

    /// Fixes the stride, unless another part has done so. Returns the stride.
    func propose(stride: UInt64) throws -> UInt64? {
        do {
            try Self.whileOpen {
                try store.fileSystem.setExtendedAttribute(
                    directory.inode, Self.strideAttribute, Array("\(stride)".utf8), flags: .create)
            }
            return stride
        } catch FileError.exists {
            return try self.stride()
        }
    }

    /// Removes what is left of an upload that has ended. After a failure, the next sweep does.
    func cleanUp() {
        do {
            try store.removeUpload(named: id.name, directory, in: container)
            try store.removeContainerIfEmpty(in: container)
        } catch {
            gatewayLog.warning("the parts of an upload stay until the next sweep: \(error)")
        }
    }
}

struct UploadedPart {
    let record: PartRecord
    let attributes: Attributes
}

/// An upload in a listing.
struct ListedUpload: Sendable {
    let id: UploadID
    let record: UploadRecord
    let directory: Attributes
}

extension ObjectStore {
    /// Threads that remove the files of one upload. The masters commit their changes together.
    private static let removers = 8

    package func createUpload(_ record: UploadRecord, in bucket: [UInt8]) throws -> UploadID {
        let path = try ObjectPath(ObjectAddress(bucket: bucket, key: record.key))
        guard !path.isDirectory else { throw S3Error.contentOfDirectory }
        return try retrying {
            let destination = try Destination(path, Preconditions(), in: self)
            let (top, parent) = (
                destination.location.trail[0].attributes, destination.location.parent
            )
            // The file inherits from the object's directory, but must be in the bucket's volume.
            let data = try destination.createFile(in: parent.volume == top.volume ? nil : top)
            let id = UploadID(initiated: try now(), nonce: random())
            let container = try describe([ObjectPath.uploads], in: top.inode)[0]?.attributes
            var directories = [
                NewDirectory(name: id.name, mode: 0o700, value: StoredRecord.upload(record).bytes)
            ]
            let missing = NewDirectory(
                name: ObjectPath.uploads, mode: top.mode & 0o1777 | 0o700, value: nil)
            if container == nil { directories.insert(missing, at: 0) }
            var publication = publication(in: container ?? top, creating: directories)
            (publication.umask, publication.name) = (0, Upload.dataName)
            publication.modified = id.initiated
            do {
                _ = try fileSystem.publisher.publish(data.handle, publication)
                return id
            } catch FileError.accessDenied where container == nil {
                guard let steward else { throw FileError.accessDenied }
                _ = try steward.publisher.publish(
                    nil, self.publication(in: top, creating: [missing]))
                // The next attempt finds the directory.
                throw FileError.exists
            }
        }
    }

    package func abortUpload(_ id: UploadID?, of address: ObjectAddress) throws {
        let upload = try Upload(id, of: address, in: self)
        try Upload.whileOpen {
            try fileSystem.publisher.remove(
                upload.directory.inode, Upload.dataName, if: .any, keepsDeleted: false)
        }
        upload.cleanUp()
    }

    /// The open uploads that the caller may see, by key and then by ID.
    func uploads(in bucket: [UInt8], where isWanted: ([UInt8], UploadID) -> Bool) throws
        -> [ListedUpload]
    {
        let top = try self.bucket(bucket).attributes
        try requireOfBucket(.read, top)
        let prefix = scope.keyPrefix ?? []
        var found: [ListedUpload] = []
        _ = try forEachUpload(in: top) { id, directory, _ in
            guard case .upload(let record)? = StoredRecord(directory.value),
                record.key.starts(with: prefix), isWanted(record.key, id),
                !id.hasExpired(at: try now()),
                caller.owns(directory.attributes) || caller.owns(top)
            else { return }
            var listed = record
            listed.metadata = ObjectMetadata()
            found.append(ListedUpload(id: id, record: listed, directory: directory.attributes))
        }
        func order(_ upload: ListedUpload) -> [UInt8] { upload.record.key + [0] + upload.id.name }
        return found.sorted { order($0).lexicographicallyPrecedes(order($1)) }
    }

    func isOpen(_ directory: Attributes) throws -> Bool {
        do {
            return try describe([Upload.dataName], in: directory.inode)[0] != nil
        } catch FileError.stale, FileError.notFound {
            return false
        }
    }

    /// Removes expired uploads, and the remains of those whose gateway failed at their end.
    package func sweepUploads(in bucket: [UInt8]) throws {
        try discardUploads(in: bucket) { id, directory in
            try id.hasExpired(at: now()) || !isOpen(directory.attributes)
        }
    }

    func abortUploads(in bucket: [UInt8], by rules: LifecycleRules) throws {
        try discardUploads(in: bucket) { id, directory in
            guard case .upload(let record)? = StoredRecord(directory.value) else { return false }
            return rules.aborts(id, of: record.key, now: try now())
        }
    }

    /// An upload in which a mount has left other files does not stop the removal of the rest.
    func discardUploads(in bucket: [UInt8], where isDue: (UploadID, Description) throws -> Bool)
        throws
    {
        var failure: S3Error?
        let container = try forEachUpload(in: try self.bucket(bucket).attributes) {
            id, directory, container in
            guard try isDue(id, directory) else { return }
            do {
                try removeUpload(named: id.name, directory.attributes, in: container)
            } catch is S3Error {
                failure = S3Error(
                    .bucketNotEmpty,
                    "The directory of upload \(String(utf8: id.name)) has other files; remove them "
                        + "through a mount.")
            }
        }
        if let failure { throw failure }
        if let container { try removeContainerIfEmpty(in: container) }
    }

    /// `body` gets an upload's directory and the container. Returns the container, if there is one.
    private func forEachUpload(
        in bucket: Attributes, _ body: (UploadID, Description, Attributes) throws -> Void
    ) throws -> Attributes? {
        guard let container = try describe([ObjectPath.uploads], in: bucket.inode)[0]?.attributes,
            container.kind == .directory
        else { return nil }
        try unlessGone {
            try readPages(of: container.inode) { entries in
                let ids = entries.filter { $0.kind == .directory }
                    .compactMap { UploadID(name: $0.name) }
                let found = try describe(ids.map(\.name), in: container.inode)
                for case (let id, let directory?) in zip(ids, found) {
                    try body(id, directory, container)
                }
                return true
            }
        }
        return container
    }

    private func unlessGone(_ body: () throws -> Void) throws {
        do {
            try body()
        } catch FileError.notFound, FileError.stale {
            // Another gateway has removed it.
        }
    }

    /// The data file goes first, so that an upload is never open with some of its parts removed.
    fileprivate func removeUpload(
        named name: [UInt8], _ directory: Attributes, in container: Attributes
    ) throws {
        @Sendable func remove(_ name: [UInt8]) throws {
            try unlessGone {
                try fileSystem.publisher.remove(
                    directory.inode, name, if: .any, keepsDeleted: false)
            }
        }
        // A late part can add a file before it notices that the upload has ended.
        try retrying {
            try unlessGone {
                if try isOpen(directory) { try remove(Upload.dataName) }
                try readPages(of: directory.inode) { entries in
                    // The gateway's rights must not remove what a user of a mount has put here.
                    let names = entries.map(\.name).filter {
                        $0.dropFirst(5) == Upload.dataName[4...]
                    }
                    let results = RequestAuthor.inParallel(names, threads: Self.removers) { name in
                        Result { try remove(name) }
                    }
                    for result in results { try result.get() }
                    return true
                }
                try fileSystem.publisher.remove(
                    container.inode, name, if: .any, keepsDeleted: false)
            }
        }
    }

    fileprivate func removeContainerIfEmpty(in container: Attributes) throws {
        do {
            let bucket = try fileSystem.lookup(container.inode, Array("..".utf8))
            guard let current = try describe([ObjectPath.uploads], in: bucket.inode)[0],
                current.isEmpty
            else { return }
            try fileSystem.publisher.remove(
                bucket.inode, ObjectPath.uploads, if: .unchanged(current.attributes),
                keepsDeleted: false)
        } catch let error as FileError
            where error.isRace || error == .accessDenied || error == .notPermitted
        {
            // Another upload has begun, or the directory is not this key's to remove.
        }
    }
}
