// The upload of local files and trees.

import Base
import Client
import Glibc
import Platform

/// A local object and its destination in the cell.
struct UploadJob: Sendable {
    var source: LocalSource
    var status: stat
    var place: RemotePlace
    /// The directory of `place`, for permission checks.
    var directory: Attributes
    /// The caller has named the source; the walk of a tree did not find it.
    var isTop = false
    /// The source is a pipe, a device or an open descriptor, whose content becomes a file.
    var isStream = false
    /// The directory of the source, if the directory of the copy admits more users.
    var cover: Properties?
    /// A full disk has refused an earlier copy.
    var wasRefused = false

    /// The kind of the copy.
    var kind: FileKind { isStream ? .file : FileKind(typeBits: status.st_mode) ?? .file }
    var isSmall: Bool { !isStream && status.st_size <= TransferOptions.smallFile }
    /// The subject of a message about the copy.
    var subject: String { "the copy of \(source.name)" }
}

/// The identity of a local file, shared by its hard links.
struct FileKey: Hashable, Sendable {
    var device: UInt
    var number: UInt
    init(_ status: stat) {
        device = status.st_dev
        number = status.st_ino
    }
}

/// Walks the local tree on the calling thread, and copies files on worker threads.
final class Upload {
    private let caller: CallerContext
    private let options: TransferOptions
    private let progress: TransferProgress
    private let uploader: FileUploader
    private let queue = JobQueue<UploadJob>()
    /// The additional hard links to files that other jobs upload.
    private var links: [UploadJob] = []
    private var known: Set<FileKey> = []
    private var directories: [(job: UploadJob, inode: InodeID, rest: DirectoryRest)] = []

    private var fileSystem: FileSystem { caller.fileSystem }

    init(_ caller: CallerContext, _ options: TransferOptions, _ progress: TransferProgress) {
        uploader = FileUploader(caller: caller, options: options, progress: progress)
        self.caller = caller
        self.options = options
        self.progress = progress
    }

    func run(_ sources: [LocalSource], to target: RemotePath) throws(MartletError) {
        let isInto = sources.count > 1 || target.meansDirectory
        if isInto {
            try TargetRules.requireDistinct(
                try sources.map { (source) throws(MartletError) in
                    (source.name, try source.nameInDirectory())
                })
        }
        var current = try target.resolveIfPresent(as: caller, followLast: false)
        var isFollowed = false
        if let link = current, link.kind == .symlink,
            isInto || (try? sources[0].status()).map(Attributes.init)?.kind != .symlink
        {
            try TargetRules.requireFollowing(
                link, target.text, as: caller.credentials, isRecursive: options.recursive)
            (current, isFollowed) = (try target.resolveIfPresent(as: caller), true)
        }
        if isInto, current?.kind != .directory {
            throw current == nil
                ? MartletError(
                    .notFound, "\(target.text): no such directory; create it with `martlet mkdir`")
                : MartletError(file: .notDirectory, target.text)
        }
        let workers = try ThreadGroup(upTo: options.jobs) { [uploader, queue, options] in
            while let jobs = queue.take(atMost: options.batchLength, isSmall: \.isSmall) {
                uploader.copy(jobs)
            }
        }
        var parents: Set<InodeID> = []
        for source in sources {
            progress.run(source.name) { () throws(MartletError) in
                let job = try topJob(source, target, current, isInto, isFollowed: isFollowed)
                parents.insert(job.place.parent)
                try add(job)
            }
        }
        progress.finishWalk()
        queue.finish()
        workers.join()
        for link in links {
            progress.run(link.source.name) { () throws(MartletError) in try finish(link: link) }
        }
        finishDirectories()
        for parent in parents { TemporaryName.clean(parent, as: caller) }
        do throws(FileError) {
            try fileSystem.syncNames(progress.cancellation)
        } catch {
            progress.stop(MartletError(file: error, "cannot store the upload; run it again"))
        }
    }

    /// `current` is the object at the target, or behind it if the target is a link that
    /// `isFollowed`.
    private func topJob(
        _ source: LocalSource, _ target: RemotePath, _ current: Attributes?, _ isInto: Bool,
        isFollowed: Bool
    ) throws(MartletError) -> UploadJob {
        let status = try source.status()
        let kind = status.st_mode & S_IFMT
        if kind == S_IFDIR, !options.recursive { throw TargetRules.directory(source.name) }
        let place: RemotePlace
        let directory: Attributes
        if let current, current.kind == .directory {
            directory = current
            if kind == S_IFDIR, !isInto || source.path.bytes.endsInDot {
                place = RemotePlace(parent: current.inode, name: [], existing: current)
            } else {
                place = try target.appending(try source.nameInDirectory())
                    .place(as: caller, below: current.inode, followLast: false)
            }
        } else {
            place = try target.place(as: caller, followLast: isFollowed)
            directory = try attempt(target.text) { () throws(FileError) in
                try fileSystem.attributes(place.parent, progress.cancellation)
            }
        }
        return UploadJob(
            source: source, status: status, place: place, directory: directory, isTop: true,
            isStream: source.descriptor != nil || kind != S_IFREG && !options.recursive)
    }

    private func add(_ job: UploadJob) throws(MartletError) {
        switch job.kind {
        case .directory: try addDirectory(job)
        case .file where job.isStream: queue.add(job)
        case .file:
            progress.addBytes(found: UInt64(job.status.st_size))
            if job.status.st_nlink > 1, job.cover == nil,
                !known.insert(FileKey(job.status)).inserted
            {
                links.append(job)
            } else {
                queue.add(job)
            }
        default: try uploader.copySpecial(job)
        }
    }

    /// Copies the entries of a local directory into a directory of the cell.
    private func addDirectory(_ job: UploadJob) throws(MartletError) {
        let local = try job.source.path.openDirectory()
        let (source, names) = (try local.properties().closed(like: job.cover), try local.entries())
        var (directory, isNew) = try makeDirectory(job, source)
        let inode = directory.inode
        let target = uploader.target(inode, job)
        let rest = try target.enter(for: source, isNew: isNew, isTop: job.isTop, progress)
        let cover = job.isTop && !isNew ? try target.cover(from: source) : nil
        if case .all? = rest { directory.mode |= 0o700 }
        if let rest { directories.append((job, inode, rest)) }
        var existing: [[UInt8]: Attributes] = [:]
        try attempt(job.subject) { () throws(FileError) in
            try caller.require(.search, on: directory)
            if isNew { return }
            try fileSystem.forEachEntry(of: inode, progress.cancellation) { entry in
                existing[entry.name] = entry.attributes
                TemporaryName.clean(entry, in: inode, as: caller)
            }
        }
        for name in names {
            let source = LocalSource(job.source.path.appending(name))
            progress.run(source.name) { () throws(MartletError) in
                guard let status = local.status(of: name) else {
                    throw MartletError(errno: errno, source.name)
                }
                let place = RemotePlace(parent: inode, name: name, existing: existing[name])
                try add(
                    UploadJob(
                        source: source, status: status, place: place, directory: directory,
                        cover: cover))
            }
        }
        progress.count(.directory)
    }

    /// Finds or creates a directory, also in the place of a symbolic link.
    private func makeDirectory(_ job: UploadJob, _ source: Properties) throws(MartletError)
        -> (Attributes, isNew: Bool)
    {
        let (place, owner) = (job.place, uploader.owner(source))
        if let existing = place.existing, existing.kind == .directory { return (existing, false) }
        try uploader.requireChange(job)
        do throws(FileError) {
            if place.existing != nil { try fileSystem.unlink(place.parent, place.name) }
            let made = try fileSystem.makeNode(
                place.parent, place.name, kind: .directory, mode: 0o700, user: owner.user,
                group: owner.group, device: 0, progress.cancellation)
            return (made, true)
        } catch {
            // Another upload may have created the directory since the lookup.
            guard error == .exists || error == .isDirectory,
                let found = try? fileSystem.lookup(place.parent, place.name),
                found.kind == .directory
            else { throw MartletError(file: error, job.subject) }
            return (found, false)
        }
    }

    /// Creates an additional hard link, after its file has been uploaded.
    private func finish(link job: UploadJob) throws(MartletError) {
        guard let copy = uploader.uploaded.copy(of: FileKey(job.status)) else {
            throw MartletError(
                .failed,
                "\(job.source.name): the file that this hard link refers to was not copied")
        }
        if job.place.existing?.inode != copy.inode { try uploader.requireChange(job) }
        try attempt(job.subject) { () throws(FileError) in try finish(job.place, copy) }
        progress.count(.link, bytesSkipped: UInt64(job.status.st_size))
    }

    private func finish(_ place: RemotePlace, _ copy: Uploaded.Copy) throws(FileError) {
        var copy = copy
        while true {
            do throws(FileError) {
                return try finish(place, copy.inode)
            } catch {
                // Another upload may have replaced the copy, and may still hold it open.
                guard error == .stale || error == .notFound else { throw error }
                let now = try fileSystem.lookup(
                    copy.place.parent, copy.place.name, progress.cancellation)
                if now.inode == copy.inode { throw error }
                copy.inode = now.inode
            }
        }
    }

    private func finish(_ place: RemotePlace, _ inode: InodeID) throws(FileError) {
        if place.existing?.inode == inode { return }
        if place.existing == nil {
            do throws(FileError) {
                _ = try fileSystem.link(inode, place.parent, place.name, progress.cancellation)
                return
            } catch {
                // Another upload may have created the name since the lookup.
                if error != .exists { throw error }
            }
        }
        let temporary = TemporaryName.next()
        _ = try fileSystem.link(inode, place.parent, temporary, progress.cancellation)
        // A rename between two links to one file keeps both, so the temporary name may remain.
        defer { try? fileSystem.unlink(place.parent, temporary) }
        try fileSystem.rename(place.parent, temporary, place.parent, place.name, flags: [])
    }

    private func finishDirectories() {
        _ = inParallel(directories, threads: options.jobs) { [uploader, progress] directory in
            progress.run(directory.job.source.name) { () throws(MartletError) in
                try uploader.target(directory.inode, directory.job).leave(directory.rest, progress)
            }
        }
    }
}
