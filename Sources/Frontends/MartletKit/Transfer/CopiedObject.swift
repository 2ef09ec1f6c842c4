// The source or the target of a copy, and the rules that uploads and downloads share.
//
//   closed to others ─► owner ─► extended attributes ─► access ACL ─► mode, times
//
// Invariant: after each of these steps, the target gives no more rights than it did before the
// first step, or than it will after the last.

import Base
import FileTree
import Glibc

/// An object in the cell or on a local file system.
protocol CopiedObject {
    /// For messages.
    var name: String { get }
    /// The user who reads and changes the object.
    var credentials: Credentials { get }

    func attributes() throws(MartletError) -> Attributes
    func read(at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer) throws(MartletError)
        -> Int
    func extendedNames() throws(MartletError) -> [[UInt8]]
    /// Nil if the attribute does not exist.
    func extendedValue(_ key: [UInt8]) throws(MartletError) -> [UInt8]?
    /// Nil removes the attribute, if it exists.
    func setExtended(_ key: [UInt8], to value: [UInt8]?) throws(MartletError)
    /// The owner that the object is expected to get instead of `wanted`.
    func stored(_ wanted: Owner) -> Owner
    /// Returns the owner that the object has got. `set(mode:timesOf:)` must follow.
    func setOwner(_ wanted: Owner) throws(MartletError) -> Owner
    func set(mode: UInt16?, timesOf source: Attributes?) throws(MartletError)
}

/// The properties that a directory gets from its source once it is filled.
enum DirectoryRest: Sendable {
    case all(Properties)
    case times(Attributes)
}

extension CopiedObject {
    /// `known` saves the request for the attributes.
    func properties(_ known: Attributes? = nil) throws(MartletError) -> Properties {
        let attributes = if let known { known } else { try self.attributes() }
        var properties = Properties(attributes: attributes)
        for key in try extendedNames() where Properties.isCopied(key, by: credentials) {
            properties.extended[key] = try extendedValue(key)
        }
        return properties
    }

    private func wanted(of source: Properties, for owner: Owner) -> Properties {
        var wanted = source.narrowed(to: owner)
        wanted.extended = wanted.extended.filter { Properties.isCopied($0.key, by: credentials) }
        return wanted
    }

    /// Whether an object with the properties `current` needs no change to be a copy of `source`.
    private func matches(_ source: Properties, _ current: Properties) -> Bool {
        let has = current.attributes
        let wanted = wanted(
            of: source, for: stored(source.owner(for: credentials, instead: has.owner)))
        return wanted.attributes.owner == has.owner && wanted.extended == current.extended
            && (wanted.attributes.mode == has.mode || has.kind == .symlink)
            && (wanted.attributes.modified == has.modified || !source.hasTimes)
    }

    /// Replaces the properties `current` by those of a source. A property that the target cannot
    /// store is recorded as a failure, and the object remains usable.
    func apply(_ source: Properties, over current: Properties, _ progress: TransferProgress)
        throws(MartletError)
    {
        let has = current.attributes
        var owner = stored(source.owner(for: credentials, instead: has.owner))
        let isRewritten =
            owner != has.owner || wanted(of: source, for: owner).extended != current.extended
        do throws(MartletError) {
            // The owner needs write permission to set an extended attribute.
            let closed = has.mode & 0o100 | 0o600
            if isRewritten, has.mode & 0o777 != closed, has.kind != .symlink {
                try set(mode: closed, timesOf: nil)
            }
            if owner != has.owner { owner = try setOwner(owner) }
            var wanted = wanted(of: source, for: owner)
            if isRewritten { try replaceExtended(current, by: &wanted, progress) }
            try set(
                mode: has.kind == .symlink ? nil : wanted.attributes.mode,
                timesOf: source.hasTimes ? source.attributes : nil)
        } catch {
            guard let code = error.errno, [EPERM, ENOTSUP, ENOSYS].contains(code) else {
                throw error
            }
            reportMissing("its mode and times", error, progress)
        }
    }

    private func replaceExtended(
        _ current: Properties, by wanted: inout Properties, _ progress: TransferProgress
    ) throws(MartletError) {
        // The access ACL sets the mode, so it comes last.
        let keys = wanted.extended.keys.filter { $0 != AccessList.access } + [AccessList.access]
        for key in current.extended.keys where wanted.extended[key] == nil {
            try setExtended(key, to: nil)
        }
        var failures: [(key: String, error: MartletError)] = []
        for key in keys {
            guard let value = wanted.extended[key] else { continue }
            do throws(MartletError) {
                try setExtended(key, to: value)
            } catch {
                failures.append((key.name, error))
                // The mode alone would admit users whom the ACL excludes.
                if key == AccessList.access { wanted.attributes.mode &= 0o1700 }
            }
        }
        guard let first = failures.first?.error else { return }
        reportMissing(
            "the attribute \(failures.map(\.key).joined(separator: ", "))", first, progress)
    }

    private func reportMissing(_ what: String, _ cause: MartletError, _ progress: TransferProgress)
    {
        var error = cause
        if let code = cause.errno {
            error.message =
                "\(name): the target cannot store \(what): \(MartletError.text(of: code))"
        }
        progress.fail(name, error)
    }

    /// Updates an existing target that has the content of its source. Returns false if the target
    /// must be replaced instead, because a change would also reach its other names.
    func adopt(_ source: Properties, _ has: Attributes, _ progress: TransferProgress)
        throws(MartletError) -> Bool
    {
        let current = try properties(has)
        if matches(source, current) { return true }
        guard has.links == 1, credentials.owns(has) else { return false }
        try apply(source, over: current, progress)
        return true
    }

    /// Prepares a directory for the entries of its source, and returns what `leave` must set.
    /// `isTop`: the caller has named the source.
    func enter(for source: Properties, isNew: Bool, isTop: Bool, _ progress: TransferProgress)
        throws(MartletError) -> DirectoryRest?
    {
        // A new directory has the mode 0700.
        if isNew, !isTop { return .all(source) }
        let has = try attributes()
        if isTop, !isNew {
            // It may have other files, so it keeps its owner and its permissions.
            let owner = stored(source.owner(for: credentials, instead: has.owner))
            return credentials.owns(has) && owner.user == has.user ? .times(source.attributes) : nil
        }
        guard isNew || credentials.owns(has) else {
            guard source.isMoreClosed(than: has) else { return nil }
            throw MartletError(
                .refusedAsUnsafe,
                "\(name): the target directory belongs to user \(has.user) and admits more users "
                    + "than its source; choose another target")
        }
        // The old mode must not expose the new entries. A repetition of an interrupted copy does
        // not change the top directory, so that gets its permissions first too.
        var writable = source
        (writable.attributes.mode, writable.hasTimes) = (source.attributes.mode | 0o700, false)
        let current = try properties(has)
        if !matches(writable, current) { try apply(writable, over: current, progress) }
        return .all(source)
    }

    /// Returns `source` if this existing top directory admits more users; otherwise nil.
    func cover(from source: Properties) throws(MartletError) -> Properties? {
        guard source.isMoreClosed(than: try attributes()) else { return nil }
        Warnings.report(
            "\(name): the directory admits more users than its source, so the copies directly in "
                + "it are closed to them")
        return source
    }

    /// Completes a directory after its last entry, because each new entry changes its times.
    func leave(_ rest: DirectoryRest, _ progress: TransferProgress) throws(MartletError) {
        switch rest {
        case .all(let source): try apply(source, over: try properties(), progress)
        case .times(let source): try set(mode: nil, timesOf: source)
        }
    }

    /// Whether two files have the same content. A file that cannot be read equals no other.
    func hasContent(of other: some CopiedObject, _ buffer: UnsafeMutableRawBufferPointer) -> Bool {
        let half = buffer.count / 2
        var offset: UInt64 = 0
        while let count = try? read(at: offset, into: .init(rebasing: buffer[..<half])) {
            let room = UnsafeMutableRawBufferPointer(
                rebasing: buffer[half...].prefix(max(1, count)))
            guard let otherCount = try? other.read(at: offset, into: room) else { return false }
            if count == 0 || otherCount == 0 { return count == otherCount }
            guard memcmp(buffer.baseAddress!, room.baseAddress!, otherCount) == 0 else {
                return false
            }
            offset += UInt64(otherCount)
        }
        return false
    }

    /// Whether the first and the last byte of each chunk can be read, which finds lost chunks.
    func isReadable(size: UInt64, _ buffer: UnsafeMutableRawBufferPointer) -> Bool {
        stride(from: 0, to: size, by: Limits.chunk).allSatisfy { offset in
            [offset, min(size, offset + UInt64(Limits.chunk)) - 1].allSatisfy {
                (try? read(at: $0, into: .init(rebasing: buffer[..<1]))) == 1
            }
        }
    }

    /// Whether the file has the content from which these checksums were computed.
    func has(_ extents: [ChecksummedRange], _ buffer: UnsafeMutableRawBufferPointer)
        throws(MartletError) -> Bool
    {
        for extent in extents {
            var seen = ChecksummedRange(at: extent.offset)
            while seen.length < extent.length {
                let rest = Int(min(UInt64(buffer.count), extent.length - seen.length))
                let count = try read(at: seen.end, into: .init(rebasing: buffer[..<rest]))
                if count == 0 { break }
                seen.append(UnsafeRawBufferPointer(rebasing: buffer[..<count]))
            }
            if seen != extent { return false }
        }
        return true
    }

    /// Reads a copy back.
    func verify(_ extents: [ChecksummedRange], _ buffer: UnsafeMutableRawBufferPointer)
        throws(MartletError)
    {
        if try has(extents, buffer) { return }
        throw MartletError(
            .failed, "\(name): verification failed: the target returned other data than was written"
        )
    }
}
