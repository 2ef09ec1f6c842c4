// The download of files and trees.

import Base
import Client
import Glibc
import Platform

/// The local destination of a download.
package struct DownloadTarget {
    let path: [UInt8]
    /// The sources go into the directory at `path`, under their own names.
    let isInto: Bool
    /// A duplicate of the open descriptor that `path` stands for, if any.
    package private(set) var stream: Int32?

    /// `allowsStream`: `-` and /dev/fd/N name descriptors. Call this before opening any file.
    package init(_ path: [UInt8], sources: Int, allowsStream: Bool) throws(MartletError) {
        self.path = path
        isInto = sources > 1 || path.last == UInt8(ascii: "/")
        if isInto {
            guard let status = LocalFile.status(path.directoryPart.appending(path.lastPart)) else {
                throw MartletError(.notFound, "\(path.name): no such directory; create it first")
            }
            guard status.st_mode & S_IFMT == S_IFDIR else {
                throw MartletError(errno: ENOTDIR, path.name)
            }
        }
        guard allowsStream,
            let file = path == LocalStream.dash ? 1 : LocalStream.descriptor(behind: path)
        else { return }
        stream = try LocalStream.duplicate(file, path.name)
    }
}

/// Walks the tree in the cell on the calling thread, and copies files on worker threads.
final class Download {
    private let caller: CallerContext
    private let options: TransferOptions
    private let progress: TransferProgress
    private let downloader: FileDownloader
    private let queue = JobQueue<DownloadJob>()
    /// The first link to each file that has several.
    private var first: [InodeID: DownloadJob] = [:]
    private var links: [(first: DownloadJob, job: DownloadJob)] = []
    private var directories: [(local: [UInt8], attributes: Attributes)] = []
    /// The local directories that receive the top-level sources.
    private var parents: Set<[UInt8]> = []

    private var fileSystem: FileSystem { caller.fileSystem }

    init(_ caller: CallerContext, _ options: TransferOptions, _ progress: TransferProgress) {
        downloader = FileDownloader(caller: caller, options: options, progress: progress)
        self.caller = caller
        self.options = options
        self.progress = progress
    }

    func run(_ sources: [RemotePath], to target: DownloadTarget) throws(MartletError) {
        let workers = try ThreadGroup(upTo: options.jobs) { [downloader, queue, options] in
            while let jobs = queue.take(atMost: options.batchLength, isSmall: \.isSmall) {
                downloader.copy(jobs)
            }
        }
        for source in sources { addTop(source, target.path, target.stream, target.isInto) }
        progress.finishWalk()
        queue.finish()
        workers.join()
        let failed = Set(progress.state.failures.map(\.path))
        for (first, job) in links where !progress.isStopped {
            do throws(MartletError) {
                // After a failure, the first path may hold old or partial content.
                if failed.contains(first.remote) {
                    downloader.copy([job])
                } else {
                    try downloader.link(first.local, to: job)
                }
            } catch {
                progress.fail(job.remote, error)
            }
        }
        let written = parents.sorted { $0.lexicographicallyPrecedes($1) } + directories.map(\.local)
        _ = inParallel(written, threads: options.jobs) { [progress] in Self.finish($0, progress) }
        for directory in directories.reversed() {
            if !progress.isStopped {
                downloader.setAttributes(of: directory.local, directory.attributes)
            }
        }
    }

    /// Removes abandoned temporary files from a directory, and makes its entries durable.
    private static func finish(_ directory: [UInt8], _ progress: TransferProgress) {
        TemporaryName.clean(directory)
        let code = LocalFile.sync(directory: directory)
        if code != 0 {
            progress.fail(directory.name, MartletError(errno: code, directory.name))
        }
    }

    private func addTop(
        _ source: RemotePath, _ target: [UInt8], _ stream: Int32?, _ isInto: Bool
    ) {
        do throws(MartletError) {
            let found = try source.resolve(as: caller, followLast: !options.recursive)
            if found.kind == .directory, !options.recursive {
                throw MartletError(
                    .failed, "\(source.text): is a directory; copy it recursively (-r)",
                    errno: EISDIR)
            }
            if stream != nil, found.kind != .file {
                throw MartletError(.failed, "\(source.text): is not a regular file (\(found.kind))")
            }
            let isPresent = LocalFile.status(target).map { $0.st_mode & S_IFMT == S_IFDIR } ?? false
            let goesInto = isInto || (found.kind != .directory && isPresent && stream == nil)
            let local = goesInto ? target.appending(source.name) : target
            if stream == nil { parents.insert((LocalFile.real(local) ?? local).directoryPart) }
            add(
                DownloadJob(
                    attributes: found, remote: source.text, local: local, descriptor: stream,
                    isNamed: true))
        } catch {
            progress.fail(source.text, error)
        }
    }

    private func add(_ job: DownloadJob) {
        if progress.isStopped { return }
        let attributes = job.attributes
        do throws(FileError) {
            if attributes.kind == .file { try caller.require(.read, on: attributes) }
            if attributes.kind == .directory { try caller.requireListing(of: attributes) }
        } catch {
            return progress.fail(job.remote, MartletError(file: error, job.remote))
        }
        switch attributes.kind {
        case .directory: addDirectory(job)
        case .file:
            progress.addBytes(found: attributes.size)
            if attributes.links > 1, let first = first[attributes.inode] {
                links.append((first, job))
            } else {
                if attributes.links > 1 { first[attributes.inode] = job }
                queue.add(job)
            }
        default:
            do throws(MartletError) {
                try downloader.copySpecial(job)
            } catch {
                progress.fail(job.remote, error)
            }
        }
    }

    private func addDirectory(_ job: DownloadJob) {
        if job.local.withPath({ mkdir($0, 0o700) }) != 0 {
            let code = errno
            let current = LocalFile.status(job.local).map { $0.st_mode & S_IFMT }
            guard code == EEXIST, current == S_IFDIR else {
                return progress.fail(job.remote, MartletError(errno: code, job.local.name))
            }
        }
        do throws(FileError) {
            try fileSystem.forEachEntry(of: job.attributes.inode, progress.cancellation) { entry in
                guard let attributes = entry.attributes else { return }
                let path = (job.remote == "/" ? "" : job.remote) + "/" + entry.name.name
                add(
                    DownloadJob(
                        attributes: attributes, remote: path, local: job.local.appending(entry.name)
                    ))
            }
        } catch {
            progress.fail(job.remote, MartletError(file: error, job.remote))
        }
        directories.append((job.local, job.attributes))
        progress.count(.directory)
    }
}
