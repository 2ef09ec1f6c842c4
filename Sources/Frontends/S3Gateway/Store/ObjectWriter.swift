// PutObject: the content goes into a nameless file, and one change then gives it its name, its
// record and its missing directories.
//
// Invariant: until that change, nothing is visible and nothing has to be cleaned up (G7).

import Base
import Client
import FileTree
import MartletKit
import Platform
package import S3Protocol

/// The key that a write goes to, and the conditions on what it replaces.
struct Destination {
    /// A mount may move the directory, so an older location is looked up again.
    private static let freshness = Interval.milliseconds(100)

    private let store: ObjectStore
    private let conditions: Preconditions
    private(set) var location: ObjectLocation
    private let located = BootClock.now()

    /// Throws if the write would be refused now.
    init(_ path: ObjectPath, _ conditions: Preconditions, in store: ObjectStore) throws {
        (self.store, self.conditions) = (store, conditions)
        location = try store.locate(path)
        if let target = location.target, !path.isDirectory, target.isImplicitDirectory,
            try store.removeIfUnused(target, named: path.names.last ?? [], in: location.parent)
        {
            location = try store.locate(path)
        }
        let kind: FileKind = path.isDirectory ? .directory : .file
        guard location.parent.kind == .directory, location.target?.attributes.kind ?? kind == kind
        else {
            throw S3Error(
                .keyConflict,
                "Keys are paths of files, so `a` cannot exist beside `a/b`. A file, directory or "
                    + "symbolic link is in the way of this key; delete it or choose another key.")
        }
        if path.isDirectory, let target = location.target {
            try store.caller.require(.write, on: target.attributes)
        } else {
            try store.caller.requireChange(in: location.parent, of: location.target?.attributes)
        }
        try conditions.requireForWrite(of: location.object)
    }

    /// The masters check that the name still has what the conditions were evaluated for (G7).
    private var condition: NameCondition {
        if conditions.isEmpty, !location.parent.isSticky(for: store.caller.credentials.user) {
            return .any
        }
        return location.target.map { .unchanged($0.attributes) } ?? .absent
    }

    /// Creates the nameless file of the object, by default in its nearest directory.
    func createFile(in directory: Attributes? = nil) throws -> StoredFile {
        let file = try attempting { try store.createFile(in: directory ?? $0.location.parent) }
        try store.admitOwner(to: file, at: location)
        return file
    }

    /// Runs `body` with a current location, and again with a new one after each race (G8).
    private func attempting<Value>(
        willRetry: (() throws -> Void)? = nil, _ body: (Destination) throws -> Value
    ) throws -> Value {
        var known = BootClock.now() - located < Self.freshness ? self : nil
        return try store.retrying {
            if let current = known.take() { return try body(current) }
            try willRetry?()
            return try body(try Destination(location.path, conditions, in: store))
        }
    }

    /// A file in an upload's directory that the publication removes.
    struct Staging {
        var place: NamePlace
        /// Has the locks that the publication depends on.
        var lockHolder: StoredFile?
        /// Throws if the upload is no longer open.
        var requireOpen: () throws -> Void
    }

    /// Makes `file` the object. It is nil for a key that ends in a slash.
    func publish(
        _ file: StoredFile?, size: UInt64, _ record: ObjectRecord, staging: Staging? = nil
    ) throws -> ObjectInfo {
        try attempting(willRetry: staging?.requireOpen) {
            try $0.attempt(file, size, record, staging)
        }
    }

    private func attempt(
        _ file: StoredFile?, _ size: UInt64, _ record: ObjectRecord, _ staging: Staging?
    ) throws -> ObjectInfo {
        let (names, now) = (location.path.names, try store.now())
        var record = record
        record.content?.modified = now
        let value = StoredRecord.object(record).bytes
        guard value.count <= Limits.attributeValue else {
            throw S3Error(.metadataTooLarge, "The parts' sizes and the metadata exceed 64 KiB.")
        }
        var publication = store.publication(
            in: location.parent,
            creating: names.dropLast().dropFirst(location.trail.count - 1).map {
                NewDirectory(name: $0, mode: 0o777, value: StoredRecord.implicitDirectory.bytes)
            })
        let name = names[names.count - 1]
        if let file {
            if let old = location.target { try store.close(file, replacing: old.attributes) }
            // Without a default ACL, which overrides the umask, the list is from `admitOwner`.
            if file.hasAccessList { publication.umask &= ObjectStore.passableUmask }
            (publication.name, publication.condition) = (name, condition)
            publication.value = value
            (publication.size, publication.modified) = (size, now)
            publication.freezes = size >= store.tuning.frozenSize
            (publication.staged, publication.remover) = (staging?.place, store.removals.single())
        } else if let directory = location.target?.attributes {
            try store.requireNoOpening(of: location)
            try store.mark(location, as: .object(record), ifUnchanged: !conditions.isEmpty)
            return ObjectInfo(directory, record)
        } else {
            publication.directories.append(
                NewDirectory(name: name, mode: store.newMode(of: .directory), value: value))
        }
        let attributes = try store.fileSystem.publisher.publish(
            file?.handle, publication, lockedBy: staging?.lockHolder?.handle)
        return ObjectInfo(attributes, record)
    }
}

extension NameCondition {
    static func unchanged(_ inode: Attributes) -> Self {
        .unchanged(inode.inode, changed: inode.changed)
    }
}

extension S3Error {
    static let contentOfDirectory = S3Error(
        .invalidArgument, "A key that ends in a slash is a directory, and cannot have content.")
}

/// Receives the content of an object or of a part.
package protocol ContentWriter: AnyObject {
    func write(_ bytes: UnsafeRawBufferPointer) throws
}

package final class ObjectWriter: ContentWriter {
    private let destination: Destination
    private let metadata: ObjectMetadata
    /// Nil for a key that ends in a slash.
    var cursor: WriteCursor?

    package init(
        to address: ObjectAddress, metadata: ObjectMetadata = ObjectMetadata(),
        if conditions: Preconditions = Preconditions(), in store: ObjectStore
    ) throws {
        let path = try ObjectPath(address)
        self.metadata = metadata
        destination = try Destination(path, conditions, in: store)
        cursor = path.isDirectory ? nil : WriteCursor(file: try destination.createFile())
    }

    package func write(_ bytes: UnsafeRawBufferPointer) throws {
        guard cursor != nil || bytes.isEmpty else { throw S3Error.contentOfDirectory }
        try cursor?.write(bytes)
    }

    package func finish(_ digests: ContentDigests) throws -> ObjectInfo {
        try finish(content: ObjectContent(digests))
    }

    func finish(content: ObjectContent?) throws -> ObjectInfo {
        try destination.publish(
            cursor?.file, size: cursor?.offset ?? 0,
            ObjectRecord(metadata: metadata, content: content))
    }
}
