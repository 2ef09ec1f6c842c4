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

    var isSmall: Bool {
        status.st_mode & S_IFMT == S_IFREG && status.st_size <= TransferOptions.smallFile
    }
}

/// An additional hard link to a file that another job uploads.
private struct UploadLink: Sendable {
    var key: FileKey
    var job: UploadJob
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
    private let uploaded = Uploaded()
    private var links: [UploadLink] = []
    private var known: Set<FileKey> = []
    /// The times of directories are set last, because each new entry changes them.
    private var directories: [(inode: InodeID, changes: AttributeChanges)] = []

    private var fileSystem: FileSystem { caller.fileSystem }

    init(_ caller: CallerContext, _ options: TransferOptions, _ progress: TransferProgress) {
        uploader = FileUploader(caller: caller, options: options, progress: progress)
        self.caller = caller
        self.options = options
        self.progress = progress
    }

    func run(_ sources: [LocalSource], to target: RemotePath) throws(MartletError) {
        let current = try target.resolveIfPresent(as: caller)
        let isInto = sources.count > 1 || target.meansDirectory
        if isInto, current?.kind != .directory {
            throw current == nil
                ? MartletError(
                    .notFound, "\(target.text): no such directory; create it with `martlet mkdir`")
                : MartletError(file: .notDirectory, target.text)
        }
        let workers = try startWorkers()
        var parents: Set<InodeID> = []
        for source in sources {
            do throws(MartletError) {
                parents.insert(try addTop(source, target, current, isInto))
            } catch {
                progress.fail(source.name, error)
            }
        }
        progress.finishWalk()
        queue.finish()
        workers.join()
        finishLinks()
        finishDirectories()
        for parent in parents { TemporaryName.clean(parent, as: caller) }
        do throws(FileError) {
            try fileSystem.syncNames(progress.cancellation)
        } catch {
            progress.stop(MartletError(file: error, "cannot store the upload; run it again"))
        }
    }

    private func startWorkers() throws(MartletError) -> ThreadGroup {
        try ThreadGroup(upTo: options.jobs) { [uploader, queue, uploaded, options] in
            while let jobs = queue.take(atMost: options.batchLength, isSmall: \.isSmall) {
                uploader.copy(jobs, recordingIn: uploaded)
            }
        }
    }

    /// Adds a top-level source, and returns the directory that receives it. File content is written
    /// through a symbolic link in the cell, as with cp(1).
    private func addTop(
        _ source: LocalSource, _ target: RemotePath, _ current: Attributes?, _ isInto: Bool
    ) throws(MartletError) -> InodeID {
        let status = try source.status(keepsLinks: options.recursive)
        let kind = status.st_mode & S_IFMT
        if kind == S_IFDIR, !options.recursive {
            throw MartletError(
                .failed, "\(source.name): is a directory; copy it recursively (-r)", errno: EISDIR)
        }
        var path = target
        var parent: InodeID?
        if let current, current.kind == .directory {
            if kind == S_IFDIR, !isInto {
                try attempt(target.text) { () throws(FileError) in try requireFilling(current) }
                fill(source.path, status, current, isNew: false)
                return current.inode
            }
            path = target.appending(try source.nameInDirectory())
            parent = current.inode
        }
        let isContent = kind == S_IFREG || source.descriptor != nil || !options.recursive
        let place = try path.place(as: caller, below: parent, followLast: isContent)
        try attempt(path.text) { () throws(FileError) in
            // Merging into a directory changes no name in its parent.
            if kind == S_IFDIR, place.existing?.kind == .directory { return }
            try caller.requireChange(in: place.parent, of: place.existing)
        }
        add(UploadJob(source: source, status: status, place: place), isContent: isContent)
        return place.parent
    }

    private func add(_ job: UploadJob, isContent: Bool) {
        if progress.isStopped { return }
        switch job.status.st_mode & S_IFMT {
        case S_IFDIR: addDirectory(job)
        case S_IFREG where job.source.descriptor == nil:
            progress.addBytes(found: UInt64(job.status.st_size))
            if job.status.st_nlink > 1, !known.insert(FileKey(job.status)).inserted {
                links.append(UploadLink(key: FileKey(job.status), job: job))
            } else {
                queue.add(job)
            }
        case _ where isContent: queue.add(job)
        default:
            do throws(MartletError) {
                try uploader.copySpecial(job.source.path, job.status, to: job.place)
            } catch {
                progress.fail(job.source.name, error)
            }
        }
    }

    private func addDirectory(_ job: UploadJob) {
        let (place, name) = (job.place, job.source.name)
        if let existing = place.existing {
            guard existing.kind == .directory else {
                return progress.fail(name, MartletError(file: .notDirectory, place.name.name))
            }
            do throws(FileError) { try requireFilling(existing) } catch {
                return progress.fail(name, MartletError(file: error, place.name.name))
            }
            return fill(job.source.path, job.status, existing, isNew: false)
        }
        do throws(FileError) {
            let owner = uploader.owner(job.status)
            let made = try fileSystem.makeNode(
                place.parent, place.name, kind: .directory,
                mode: UInt16(job.status.st_mode & 0o7777), user: owner.user, group: owner.group,
                device: 0, progress.cancellation)
            fill(job.source.path, job.status, made, isNew: true)
        } catch {
            // Another upload may have created the directory since the lookup.
            if error == .exists, let existing = try? fileSystem.lookup(place.parent, place.name) {
                var again = job
                again.place.existing = existing
                return addDirectory(again)
            }
            progress.fail(name, MartletError(file: error, "cannot upload \(name)"))
        }
    }

    /// The owner of a directory needs no write permission, because the upload sets the mode anyway.
    /// A tree with read-only directories can therefore be uploaded, as with `cp -r`.
    private func requireFilling(_ directory: Attributes) throws(FileError) {
        if !caller.owns(directory) { try caller.require([.write, .search], on: directory) }
    }

    /// Copies the entries of a local directory into a directory of the cell.
    private func fill(_ local: [UInt8], _ status: stat, _ directory: Attributes, isNew: Bool) {
        let inode = directory.inode
        var existing: [[UInt8]: Attributes] = [:]
        do throws(FileError) {
            if !isNew {
                try fileSystem.forEachEntry(of: inode, progress.cancellation) { entry in
                    existing[entry.name] = entry.attributes
                    TemporaryName.clean(entry, in: inode, as: caller)
                }
            }
        } catch {
            return progress.fail(local.name, MartletError(file: error, local.name))
        }
        switch LocalFile.names(in: local) {
        case .failure(let error):
            progress.fail(local.name, MartletError(errno: error.code, local.name))
        case .success(let names):
            for name in names {
                let source = LocalSource(path: local.appending(name))
                do throws(MartletError) {
                    let status = try source.status(keepsLinks: true)
                    let place = RemotePlace(parent: inode, name: name, existing: existing[name])
                    if let old = place.existing, old.kind != .directory {
                        try attempt(name.name) { () throws(FileError) in
                            try caller.requireSticky(directory, allows: old)
                        }
                    }
                    add(UploadJob(source: source, status: status, place: place), isContent: false)
                } catch {
                    progress.fail(source.name, error)
                }
            }
        }
        if caller.owns(directory) { directories.append((inode, uploader.changes(for: status))) }
        progress.count(.directory)
    }

    /// Creates the additional hard links, after their files have been uploaded.
    private func finishLinks() {
        for link in links where !progress.isStopped {
            let name = link.job.source.name
            guard let copy = uploaded.copy(of: link.key) else {
                progress.fail(
                    name,
                    MartletError(
                        .failed, "\(name): the file that this hard link refers to was not copied"))
                continue
            }
            do throws(FileError) {
                try finish(link.job.place, copy)
                progress.count(.link, bytesSkipped: UInt64(link.job.status.st_size))
            } catch {
                progress.fail(name, MartletError(file: error, "cannot upload \(name)"))
            }
        }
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
        if progress.isStopped { return }
        let failures = inParallel(directories, threads: options.jobs) { [fileSystem] directory in
            do throws(FileError) {
                _ = try fileSystem.setAttributes(directory.inode, directory.changes, size: nil)
                return nil as FileError?
            } catch {
                return error
            }
        }
        for error in failures.compactMap({ $0 }) {
            progress.fail(
                "directories", MartletError(file: error, "cannot set the attributes of a directory")
            )
        }
    }
}
