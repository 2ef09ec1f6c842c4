// The staging directory of a mirror. It holds each new object of a stream, and a clone of each file
// that gets new content, under the sender's inode number. Every step can be repeated.

import Base
import Client
import MartletKit
import Wire

struct StreamStaging {
    private let service: VolumeService
    private let progress: ToolProgress
    let directory: InodeID
    /// The staged objects by the sender's inode numbers.
    private(set) var objects: [InodeID: InodeID] = [:]

    static func name(of id: InodeID) -> [UInt8] { Array("\(id)".utf8) }

    /// The extended attribute with the fingerprint of the staged stream.
    private static let marker = Array("trusted.martlet.stream".utf8)

    /// The fingerprint of the stream that is staged in a live or historical root, if there is one.
    static func fingerprint(in root: InodeID, _ fileSystem: FileSystem) throws -> [UInt8]? {
        do {
            let directory = try fileSystem.lookup(root, StreamCatalog.stagingName)
            return try fileSystem.extendedAttribute(directory.inode, marker)
        } catch FileError.notFound, FileError.noAttribute {
            return nil
        }
    }

    /// Opens or creates the directory.
    init(in root: InodeID, fingerprint: [UInt8], _ service: VolumeService, _ progress: ToolProgress)
        throws
    {
        (self.service, self.progress) = (service, progress)
        let (fileSystem, name) = (service.fileSystem, StreamCatalog.stagingName)
        try fileSystem.clearFlags(of: try fileSystem.attributes(root))
        directory =
            try
            (fileSystem.find(name, in: root)
            ?? fileSystem.makeNode(
                root, name, kind: .directory, mode: 0o700, user: 0, group: 0, device: 0)).inode
        // Its entries must not inherit the root's group or default ACL.
        let mark = ExtendedAttribute(name: Self.marker, value: fingerprint)
        let plain = Attributes(inode: directory, kind: .directory, mode: 0o700)
        try fileSystem.apply(
            InodeImage(attributes: plain, extended: [mark], target: []), to: directory,
            isFresh: false)
        try forEachStaged { id, attributes in objects[id] = attributes.inode }
    }

    private func forEachStaged(_ body: (InodeID, Attributes) -> Void) throws {
        try service.fileSystem.forEachEntry(of: directory) { entry in
            guard let id = UInt64(entry.name.text), let attributes = entry.attributes else {
                return
            }
            body(InodeID(rawValue: id), attributes)
        }
    }

    /// Whether every new or rewritten object is staged.
    func isPopulated(_ difference: TreeDifference) -> Bool {
        difference.entries.allSatisfy { id, entry in
            objects[id] != nil || entry.old != nil && !entry.hasNewContent
        }
    }

    /// Creates the objects that are missing. The old objects of `difference` are in a snapshot.
    mutating func populate(_ difference: TreeDifference) throws {
        progress.begin("creating objects")
        let (fileSystem, directory, progress) = (service.fileSystem, directory, progress)
        let missing = difference.entries.ordered.filter { objects[$0.key] == nil }
        let images = missing.filter { $0.value.old == nil }.compactMap(\.value.new)
        let made = try concurrently(images, threads: 32) { image in
            try progress.check()
            defer { progress.add(objects: 1) }
            let (new, name) = (image.attributes, Self.name(of: image.attributes.inode))
            guard new.kind != .symlink else {
                return try fileSystem.makeSymlink(
                    directory, name, target: image.target, user: new.user, group: new.group
                ).inode
            }
            return try fileSystem.makeNode(
                directory, name, kind: new.kind, mode: new.mode & 0o777, user: new.user,
                group: new.group, device: new.device
            ).inode
        }
        for (image, inode) in zip(images, made) { objects[image.attributes.inode] = inode }
        let rewritten = missing.compactMap { id, entry in
            entry.old.flatMap { entry.hasNewContent ? (id: id, inode: $0.inode) : nil }
        }
        let items = rewritten.map {
            CloneItem($0.inode, .create, directory, name: Self.name(of: $0.id))
        }
        let clones = try service.clone(items, progress)
        for (file, inode) in zip(rewritten, clones) { objects[file.id] = inode }
    }

    /// Writes data and holes durably. The records of a file must be adjacent.
    func write(_ records: [(id: InodeID, record: StreamRecord)]) throws {
        let (fileSystem, objects, progress) = (service.fileSystem, objects, progress)
        try concurrently(records.grouped(by: \.id), threads: 32) { group in
            guard let inode = objects[group[0].id] else { throw FileError.stale }
            let (file, _) = try fileSystem.open(inode, options: OpenOptions(write: true))
            defer { fileSystem.release(file) }
            for (_, record) in group {
                switch record {
                case .data(_, let offset, let bytes):
                    try bytes.withUnsafeBytes { try fileSystem.write(file, at: offset, $0) }
                    progress.add(bytes: bytes.count)
                case .hole(_, let offset, let length):
                    try fileSystem.allocate(
                        file, offset..<offset + UInt64(length), isZeroed: true, keepsSize: true)
                default: throw FileError.invalid
                }
            }
            try fileSystem.flush(file)
            progress.add(objects: 1)
        }
    }

    /// Whether the staged files already have the data of these records.
    func contains(_ records: [(id: InodeID, record: StreamRecord)]) throws -> Bool {
        let (fileSystem, objects) = (service.fileSystem, objects)
        return try concurrently(records) { id, record in
            guard case .data(_, let offset, let bytes) = record else { return true }
            guard let inode = objects[id] else { return false }
            let (file, attributes) = try fileSystem.open(inode, options: OpenOptions(read: true))
            defer { fileSystem.release(file) }
            let end = offset + UInt64(bytes.count)
            return try end <= attributes.size && fileSystem.read(offset..<end, of: file) == bytes
        }.allSatisfy { $0 }
    }

    /// Gives each file its size, where the data has not done so.
    func setSizes(_ difference: TreeDifference) throws {
        var wrong: [(inode: InodeID, size: UInt64)] = []
        try forEachStaged { id, found in
            guard found.kind == .file, let size = difference.entries[id]?.new?.attributes.size,
                size != found.size
            else { return }
            wrong.append((found.inode, size))
        }
        try concurrently(wrong) { [service] inode, size in
            _ = try service.fileSystem.setAttributes(inode, AttributeChanges(), size: size)
        }
    }
}

extension FileSystem {
    /// Gives a live inode the metadata of an image. One that `isFresh` already has the right owner,
    /// and no extended attributes.
    @discardableResult func apply(_ image: InodeImage, to inode: InodeID, isFresh: Bool) throws
        -> Attributes
    {
        let new = image.attributes
        if !isFresh {
            // A change of the owner may clear privileges, so it comes first.
            var owner = AttributeChanges()
            (owner.user, owner.group) = (new.user, new.group)
            _ = try setAttributes(inode, owner, size: nil)
            let kept = Set(image.extended.map(\.name))
            for name in try extendedAttributes(inode) where !kept.contains(name) {
                try removeExtendedAttribute(inode, name)
            }
        }
        for attribute in image.extended {
            try setExtendedAttribute(inode, attribute.name, attribute.value, flags: [])
        }
        var changes = AttributeChanges()
        (changes.accessed, changes.modified) = (.at(new.accessed), .at(new.modified))
        if new.kind != .symlink { changes.mode = new.mode }
        if new.isFlagged { changes.flags = new.flags.intersection(.settable) }
        return try setAttributes(inode, changes, size: nil)
    }
}
