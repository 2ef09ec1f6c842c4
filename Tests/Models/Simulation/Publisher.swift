// The calls of a program that publishes whole files, as an S3 gateway does.

import Base
import Client
import ClientData
import ClientSessions

extension PromisesProgram {
    static let tag = Array("user.version".utf8)

    /// A nameless file with buffered content.
    func stage(_ bytes: [UInt8], in directory: InodeID) throws -> OpenFile {
        let file = try files.create(
            directory, [], mode: 0o644, user: 7, group: 7, exclusive: true,
            options: OpenOptions(read: true, write: true)
        ).0
        try write(bytes, to: file)
        return file
    }

    /// A publication that freezes the file, and tags it with its size unless a `value` is given.
    func publication(
        _ number: Int, in parent: InodeID, size: Int, if condition: NameCondition = .any,
        value: [UInt8]? = nil
    ) -> Publication {
        Publication(
            parent: parent, user: 7, group: 7, name: Self.name(number), condition: condition,
            attribute: Self.tag, value: value ?? Array("\(size)".utf8), size: UInt64(size),
            modified: files.now, freezes: true)
    }

    @discardableResult func publish(
        _ bytes: [UInt8], as number: Int, in parent: InodeID, if condition: NameCondition = .any,
        adjust: (inout Publication) -> Void = { _ in }
    ) throws -> Attributes {
        let file = try stage(bytes, in: parent)
        defer { files.release(file) }
        var new = publication(number, in: parent, size: bytes.count, if: condition)
        adjust(&new)
        return try files.publisher.publish(file, new)
    }

    /// Describes and opens a path. The caller releases the file.
    func find(_ path: [[UInt8]], from directory: InodeID) throws -> (Description, OpenFile)? {
        let (trail, file) = try files.publisher.describe(
            path: path, from: directory, attribute: Self.tag, opens: true)
        return file.map { (trail[path.count], $0) }
    }

    func fetch(_ path: [[UInt8]], from directory: InodeID) throws -> (Description, [UInt8])? {
        guard let (found, file) = try find(path, from: directory) else { return nil }
        defer { files.release(file) }
        return (found, try read(file))
    }

    @discardableResult func clone(_ source: OpenFile, as number: Int, in parent: InodeID) throws
        -> Attributes
    {
        let file = try stage([], in: parent)
        defer { files.release(file) }
        try files.publisher.clone(source, into: file)
        let size = Int(files.attributes(of: file).size)
        return try files.publisher.publish(file, publication(number, in: parent, size: size))
    }
}

extension Description {
    var condition: NameCondition { .unchanged(attributes.inode, changed: attributes.changed) }
}
