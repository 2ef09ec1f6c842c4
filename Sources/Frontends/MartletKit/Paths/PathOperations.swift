// The operations of `Cell` on single paths: each resolves, checks permissions, and then acts.

import Base
import Client
import ClientData
import ClientSessions
import Glibc
import Platform

extension CallerContext {
    func open(
        _ path: RemotePath, _ options: File.Options, mode: UInt16
    ) throws(MartletError) -> OpenFile {
        let wanted = OpenOptions(
            read: options.contains(.read), write: options.contains(.write),
            truncate: options.contains(.truncate))
        let (creates, isExclusive) = (options.contains(.create), options.contains(.exclusive))
        guard wanted.write || wanted.read && !wanted.truncate, creates || !isExclusive else {
            throw MartletError(
                .usage,
                "\(path.text): open needs read or write; truncate needs write, and exclusive "
                    + "needs create")
        }
        guard creates else {
            let found = try path.resolve(as: self)
            return try attempt(path.text) { () throws(FileError) in try open(found, wanted) }
        }
        if path.meansDirectory { throw MartletError(file: .isDirectory, path.text) }
        while true {
            let place = try path.place(as: self, followLast: !isExclusive)
            do throws(FileError) {
                guard let existing = place.existing else { return try create(place, wanted, mode) }
                if isExclusive { throw .exists }
                return try open(existing, wanted)
            } catch {
                // Another client may have created or removed the file since the lookup.
                let isRace = error == (place.existing == nil ? .exists : .stale)
                if isExclusive || !isRace { throw MartletError(file: error, path.text) }
            }
        }
    }

    private func open(_ file: Attributes, _ options: OpenOptions) throws(FileError) -> OpenFile {
        guard file.kind == .file else { throw file.kind == .directory ? .isDirectory : .invalid }
        try require(options.rights, on: file)
        let (handle, _) = try fileSystem.open(file.inode, options: options)
        do throws(FileError) {
            if options.truncate { try dropPrivileges(of: file.inode) }
        } catch {
            fileSystem.release(handle)
            throw error
        }
        return handle
    }

    private func create(
        _ place: RemotePlace, _ options: OpenOptions, _ mode: UInt16
    ) throws(FileError) -> OpenFile {
        try requireChange(in: place.parent, of: nil)
        var mode = mode & 0o7777
        if !credentials.isPrivileged, mode & 0o2010 == 0o2010 {
            // The file inherits the group of a set-gid directory. Only members may lend its rights.
            let parent = try fileSystem.attributes(place.parent)
            if parent.mode & 0o2000 != 0, !credentials.isMember(of: parent.group) {
                mode &= ~0o2000
            }
        }
        return try fileSystem.create(
            place.parent, place.name, mode: mode, user: credentials.user, group: credentials.group,
            exclusive: true, options: OpenOptions(read: options.read, write: options.write)
        ).0
    }

    func list(
        _ path: RemotePath, limit: Int
    ) throws(MartletError) -> [(name: [UInt8], attributes: Attributes)] {
        let directory = try path.resolve(as: self)
        var entries: [(name: [UInt8], attributes: Attributes)] = []
        try attempt(path.text) { () throws(FileError) in
            guard directory.kind == .directory else { throw .notDirectory }
            try requireReading(directory)
            try fileSystem.forEachEntry(of: directory.inode, atMost: limit) { entry in
                if let attributes = entry.attributes { entries.append((entry.name, attributes)) }
            }
        }
        return entries.sorted { $0.name.lexicographicallyPrecedes($1.name) }
    }

    func makeDirectory(
        _ parent: InodeID, _ name: [UInt8], mode: UInt16
    ) throws(FileError) -> Attributes {
        // Linux reports an existing name before a missing write permission.
        if !credentials.isPrivileged, try find(name, in: parent) != nil { throw .exists }
        try requireChange(in: parent, of: nil)
        return try fileSystem.makeNode(
            parent, name, kind: .directory, mode: mode & 0o1777, user: credentials.user,
            group: credentials.group, device: 0)
    }

    func makeDirectories(_ path: RemotePath, mode: UInt16) throws(MartletError) {
        var directory = try RemotePath(names: []).resolve(as: self).inode
        for (index, name) in path.names.enumerated() {
            let here = RemotePath(names: Array(path.names[...index]))
            let found: Attributes
            if let existing = try here.resolveIfPresent(as: self) {
                found = existing
            } else {
                do throws(FileError) {
                    found = try makeDirectory(directory, name, mode: mode)
                } catch {
                    // Another client may have created the directory since the lookup.
                    guard error == .exists else { throw MartletError(file: error, here.text) }
                    found = try here.resolve(as: self)
                }
            }
            guard found.kind == .directory else {
                throw MartletError(file: .notDirectory, here.text)
            }
            directory = found.inode
        }
    }

    func rename(_ path: RemotePath, to target: RemotePath, replace: Bool) throws(MartletError) {
        let (parent, moved) = try path.entry(as: self)
        let newParent = try target.resolveParent(as: self).inode
        try attempt("cannot move \(path.text) to \(target.text)") { () throws(FileError) in
            if target.meansDirectory, moved.kind != .directory { throw .notDirectory }
            if !credentials.isPrivileged {
                let replaced = try find(target.name, in: newParent)
                if replaced != nil, !replace { throw .exists }
                try requireChange(in: parent, of: moved)
                try requireChange(in: newParent, of: replaced)
                // Moving a directory changes its entry `..`.
                if moved.kind == .directory, parent != newParent { try require(.write, on: moved) }
            }
            try fileSystem.checkMove(to: target.name, in: newParent)
            try fileSystem.rename(
                parent, path.name, newParent, target.name, flags: replace ? [] : .noReplace)
        }
    }

    /// Moves like mv(1): into the target if that is a directory, and otherwise to its name.
    func move(_ sources: [RemotePath], to target: RemotePath, replace: Bool) throws(MartletError) {
        let named = try target.resolveIfPresent(as: self, followLast: false)
        let found = named?.kind == .symlink ? try target.resolveIfPresent(as: self) : named
        let isInto = found?.kind == .directory
        if sources.count > 1 || target.meansDirectory, !isInto {
            throw MartletError(errno: ENOTDIR, target.text)
        }
        if isInto, let named, named.kind == .symlink {
            try TargetRules.requireFollowing(
                named, target.text, as: credentials, isRecursive: false)
        }
        for source in sources { try source.requireOwnName() }
        try TargetRules.requireDistinct(sources.map { ($0.text, $0.name) })
        let moves = sources.map { ($0, isInto ? target.appending($0.name) : target) }
        // A symbolic link would destroy the file that it leads to, and a hard link would stay.
        for (source, newPath) in moves {
            guard let old = try newPath.resolveIfPresent(as: self, followLast: false),
                (try? source.resolve(as: self))?.inode == old.inode
            else { continue }
            throw MartletError(
                .refusedAsUnsafe,
                "\(source.text) and \(newPath.text) are the same file, so nothing was moved")
        }
        for (source, newPath) in moves { try rename(source, to: newPath, replace: replace) }
    }

    func remove(_ path: RemotePath, recursive: Bool) throws(MartletError) {
        let (parent, found) = try path.entry(as: self)
        try attempt(path.text) { () throws(FileError) in try requireChange(in: parent, of: found) }
        let remover = Remover(
            user: credentials.user, process: UInt32(getpid()),
            removal: UInt32(truncatingIfNeeded: Host.random()), program: [])
        if found.kind == .directory, recursive { try empty(found.inode, path.text, by: remover) }
        try attempt(path.text) { () throws(FileError) in
            try unlink(path.name, found.kind, in: parent, by: remover)
            try fileSystem.syncNames()
        }
    }

    private func unlink(_ name: [UInt8], _ kind: FileKind, in parent: InodeID, by remover: Remover)
        throws(FileError)
    {
        if kind == .directory { return try fileSystem.removeDirectory(parent, name, by: remover) }
        try fileSystem.unlink(parent, name, by: remover)
    }

    /// Removes the contents of a directory, in parallel while each removal needs the masters.
    private func empty(_ directory: InodeID, _ path: String, by remover: Remover)
        throws(MartletError)
    {
        while true {
            let page = try attempt(path) { () throws(FileError) in
                let page = try fileSystem.readDirectory(
                    directory, after: 0, limit: Limits.directoryPage, withAttributes: false)
                if !page.entries.isEmpty {
                    try require(.read, on: directory)
                    try requireChange(in: directory, of: nil)
                }
                return page
            }
            for entry in page.entries where entry.kind == .directory {
                try empty(entry.inode, "\(path)/\(entry.name.name)", by: remover)
            }
            @Sendable func remove(_ entry: DirectoryEntry) -> MartletError? {
                do throws(FileError) {
                    if !credentials.isPrivileged {
                        try requireChange(in: directory, of: try find(entry.name, in: directory))
                    }
                    try unlink(entry.name, entry.kind, in: directory, by: remover)
                    return nil
                } catch {
                    return error == .notFound
                        ? nil : MartletError(file: error, "\(path)/\(entry.name.name)")
                }
            }
            // The first removals acquire the delegation of the directory, if that is possible.
            var rest = page.entries[...]
            while rest.startIndex < 2 || fileSystem.isDelegated(directory),
                let entry = rest.popFirst()
            {
                if let failure = remove(entry) { throw failure }
            }
            if let failure = inParallel(Array(rest), threads: 8, remove).compactMap(\.self).first {
                throw failure
            }
            if page.atEnd { return }
        }
    }
}
