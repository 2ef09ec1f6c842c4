// An object in the cell, as the source or the target of a copy.

import Base
import Client
import ClientData
import ClientSessions

final class CellObject: CopiedObject {
    let inode: InodeID
    let name: String
    private let caller: CallerContext
    private let cancellation: Cancellation
    private var handle: OpenFile?
    /// A new owner travels with the next change of the mode, which saves a request.
    private var pending = AttributeChanges()

    private var fileSystem: FileSystem { caller.fileSystem }
    var credentials: Credentials { caller.credentials }

    /// Takes over the `handle` of an open file.
    init(
        _ inode: InodeID, _ name: String, handle: OpenFile? = nil, _ caller: CallerContext,
        _ progress: TransferProgress
    ) {
        (self.inode, self.name, self.handle) = (inode, name, handle)
        (self.caller, cancellation) = (caller, progress.cancellation)
    }
    deinit { close() }

    func close() { if let handle = handle.take() { fileSystem.release(handle) } }

    /// Opens the file for reading, unless it is open.
    func file() throws(MartletError) -> OpenFile {
        if let handle { return handle }
        let (opened, _) = try attempt(name) { () throws(FileError) in
            try fileSystem.open(inode, options: OpenOptions(read: true), cancellation)
        }
        handle = opened
        return opened
    }

    func attributes() throws(MartletError) -> Attributes {
        try attempt(name) { () throws(FileError) in try fileSystem.attributes(inode, cancellation) }
    }

    func read(at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer) throws(MartletError)
        -> Int
    {
        let file = try file()
        return try attempt(name) { () throws(FileError) in
            try fileSystem.read(file, at: offset, into: buffer, cancellation)
        }
    }

    func linkTarget() throws(MartletError) -> [UInt8] {
        try attempt(name) { () throws(FileError) in try fileSystem.readLink(inode, cancellation) }
    }

    func extendedNames() throws(MartletError) -> [[UInt8]] {
        let names = try attempt(name) { () throws(FileError) in
            try fileSystem.extendedAttributes(inode, cancellation)
        }
        return names.filter { !caller.squashesRoot || !$0.starts(with: "trusted.".utf8) }
    }

    func extendedValue(_ key: [UInt8]) throws(MartletError) -> [UInt8]? {
        do throws(FileError) {
            return try fileSystem.extendedAttribute(inode, key, cancellation)
        } catch {
            if error == .noAttribute { return nil }
            throw MartletError(file: error, name)
        }
    }

    func setExtended(_ key: [UInt8], to value: [UInt8]?) throws(MartletError) {
        if pending != AttributeChanges() { try set(mode: nil, timesOf: nil) }
        do throws(FileError) {
            guard let value else {
                return try fileSystem.removeExtendedAttribute(inode, key, cancellation)
            }
            try fileSystem.setExtendedAttribute(inode, key, value, flags: [], cancellation)
        } catch {
            if error != .noAttribute { throw MartletError(file: error, name) }
        }
    }

    func stored(_ wanted: Owner) -> Owner {
        guard let root = fileSystem.ownKey?.rootAccount else { return wanted }
        return Owner(
            user: wanted.user == 0 ? root.user : wanted.user,
            group: wanted.group == 0 ? root.group : wanted.group)
    }

    func setOwner(_ wanted: Owner) -> Owner {
        (pending.user, pending.group) = (wanted.user, wanted.group)
        return wanted
    }

    func set(mode: UInt16?, timesOf source: Attributes?) throws(MartletError) {
        var changes = exchange(&pending, with: AttributeChanges())
        changes.mode = mode
        changes.accessed = source.map { .at($0.accessed) }
        changes.modified = source.map { .at($0.modified) }
        _ = try attempt(name) { () throws(FileError) in
            try fileSystem.setAttributes(inode, changes, size: nil, cancellation)
        }
    }

    /// The properties of an object that has just been created with these attributes. It can have
    /// inherited only ACLs.
    func properties(ofNew made: Attributes) throws(MartletError) -> Properties {
        made.flags.contains(.accessList) ? try properties(made) : Properties(attributes: made)
    }
}
