// The download of files and trees.
//
// Invariant: nothing is written through an entry that is found in the target. Only a target that
// the caller has named can be a link that is followed, a pipe or a device.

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
    fileprivate var stream: LocalObject?
    package var isStream: Bool { stream != nil }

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
        guard allowsStream, !isInto,
            let file = path == LocalStream.dash ? 1 : LocalStream.descriptor(behind: path)
        else { return }
        stream = try LocalObject(try LocalStream.duplicate(file, path.name), path.name)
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
    /// The local directories that have received entries.
    private var written: Set<LocalPath> = []
    /// The directories that get their properties last, the inner ones first.
    private var directories: [(local: LocalPath, rest: DirectoryRest)] = []

    init(_ caller: CallerContext, _ options: TransferOptions, _ progress: TransferProgress) {
        downloader = FileDownloader(caller: caller, options: options, progress: progress)
        self.caller = caller
        self.options = options
        self.progress = progress
    }

    func run(_ sources: [RemotePath], to target: DownloadTarget) throws(MartletError) {
        try TargetRules.requireDistinct(
            sources.map { ($0.text, $0.given.endsInDot ? [] : $0.name) })
        let directory = target.isInto ? try resolve(target.path, for: .directory).path : nil
        let workers = try ThreadGroup(upTo: options.jobs) { [downloader, queue, options] in
            while let jobs = queue.take(atMost: options.batchLength, isSmall: \.isSmall) {
                downloader.copy(jobs)
            }
        }
        for source in sources {
            progress.run(source.text) { () throws(MartletError) in
                try addTop(source, target, in: directory)
            }
        }
        progress.finishWalk()
        queue.finish()
        workers.join()
        let failed = Set(progress.state.failures.map(\.path))
        for (first, job) in links {
            progress.run(job.remote) { () throws(MartletError) in
                // After a failure, the first path may hold old content.
                if failed.contains(first.remote) { return downloader.copy([job]) }
                try downloader.link(first.local, to: job)
            }
        }
        _ = inParallel(Array(written), threads: options.jobs) { [progress] path in
            do throws(MartletError) { try Self.sync(path) } catch {
                progress.fail(path.text, error)
            }
        }
        for (local, rest) in directories {
            progress.run(local.text) { () throws(MartletError) in
                try local.openDirectory().leave(rest, progress)
            }
        }
    }

    /// Removes abandoned temporary files from a directory, and makes its entries durable.
    private static func sync(_ path: LocalPath) throws(MartletError) {
        let directory = try path.openDirectory()
        TemporaryName.clean(directory)
        let code = LocalFile.sync(directory: directory.alias)
        if code != 0 { throw MartletError(errno: code, directory.name) }
    }

    /// Finds the target that the caller has named, for a source of this kind.
    private func resolve(_ given: [UInt8], for source: FileKind) throws(MartletError)
        -> (path: LocalPath, kind: FileKind?)
    {
        let path = LocalPath(given)
        guard let found = try path.directory.openDirectory().find(path.name, as: path.text) else {
            return (path, nil)
        }
        let attributes = try found.attributes()
        guard attributes.kind == .symlink, source != .symlink else {
            return (path, attributes.kind)
        }
        try TargetRules.requireFollowing(
            attributes, path.text, as: found.credentials, isRecursive: options.recursive)
        let way = try found.linkTarget()
        let isAbsolute = way.first == UInt8(ascii: "/")
        guard let real = LocalFile.real(isAbsolute ? way : given.directoryPart.appending(way))
        else {
            throw MartletError(
                .failed,
                "\(path.text) is a symbolic link to nothing; remove it or create its target"
            )
        }
        return (LocalPath(real), try LocalPath(real).open().attributes().kind)
    }

    private func addTop(_ source: RemotePath, _ target: DownloadTarget, in directory: LocalPath?)
        throws(MartletError)
    {
        let found = try source.resolve(as: caller, followLast: !options.recursive)
        if options.salvages, found.kind != .file { throw Self.irregular(source, found.kind) }
        if found.kind == .directory, !options.recursive { throw TargetRules.directory(source.text) }
        var job = DownloadJob(
            attributes: found, remote: source.text, local: LocalPath(target.path), isTop: true)
        var stream = target.stream
        if let directory {
            let isContent =
                source.names.isEmpty || source.given.endsInDot && found.kind == .directory
            job.local = isContent ? directory : directory.appending(source.name)
        } else if stream == nil {
            let (path, kind) = try resolve(target.path, for: found.kind)
            let goesInto = kind == .directory && found.kind != .directory
            job.local = goesInto ? path.appending(source.name) : path
            if found.kind == .file, let kind, ![.file, .directory].contains(kind) {
                stream = try openStream(path, kind)
            }
        }
        guard let stream else {
            _ = try job.local.directory.openDirectory()
            written.insert(job.local.directory)
            return try add(job)
        }
        guard found.kind == .file else { throw Self.irregular(source, found.kind) }
        try admit(job)
        progress.finishWalk()
        try downloader.copy(job, to: stream)
    }

    private static func irregular(_ source: RemotePath, _ kind: FileKind) -> MartletError {
        MartletError(.failed, "\(source.text): is not a regular file (\(kind))")
    }

    /// Opens a device, or a FIFO once it has a reader.
    private func openStream(_ path: LocalPath, _ kind: FileKind) throws(MartletError) -> LocalObject
    {
        if kind == .socket {
            throw MartletError(.failed, "\(path.text) is a socket and cannot be written to")
        }
        while !progress.isStopped {
            do throws(MartletError) {
                let stream = try path.open(O_WRONLY | O_NOCTTY | O_NONBLOCK)
                if try stream.attributes().kind == kind { return stream }
                throw MartletError(errno: ESTALE, path.text)
            } catch {
                guard error.errno == ENXIO, kind == .fifo else { throw error }
            }
            usleep(50_000)
        }
        throw MartletError(file: .interrupted, path.text)
    }

    /// Checks that the caller may read a source, and counts its bytes.
    private func admit(_ job: DownloadJob) throws(MartletError) {
        try attempt(job.remote) { () throws(FileError) in try caller.requireReading(job.attributes)
        }
        if job.attributes.kind == .file { progress.addBytes(found: job.attributes.size) }
    }

    private func add(_ job: DownloadJob) throws(MartletError) {
        try admit(job)
        let attributes = job.attributes
        switch attributes.kind {
        case .directory: try addDirectory(job)
        case .file:
            if attributes.links > 1, job.cover == nil, let first = first[attributes.inode] {
                links.append((first, job))
            } else {
                if attributes.links > 1 { first[attributes.inode] = job }
                queue.add(job)
            }
        default: try downloader.copySpecial(job)
        }
    }

    private func addDirectory(_ job: DownloadJob) throws(MartletError) {
        let source = try downloader.properties(of: job)
        let isNew = try makeDirectory(job)
        let rest = try job.local.openDirectory().enter(
            for: source, isNew: isNew, isTop: job.isTop, progress)
        let cover = job.isTop && !isNew ? try job.local.openDirectory().cover(from: source) : nil
        written.insert(job.local)
        defer { if let rest { directories.append((job.local, rest)) } }
        try attempt(job.remote) { () throws(FileError) in
            try caller.fileSystem.forEachEntry(of: job.attributes.inode, progress.cancellation) {
                guard let attributes = $0.attributes else { return }
                let inner = DownloadJob(
                    attributes: attributes,
                    remote: (job.remote == "/" ? "" : job.remote) + "/" + $0.name.name,
                    local: job.local.appending($0.name), cover: cover)
                progress.run(inner.remote) { () throws(MartletError) in try add(inner) }
            }
        }
        progress.count(.directory)
    }

    /// Creates a directory, also in the place of a symbolic link. Returns false if it exists.
    private func makeDirectory(_ job: DownloadJob) throws(MartletError) -> Bool {
        let (parent, name) = (try job.local.directory.openDirectory(), job.local.name)
        let old = try downloader.existing(job, in: parent)
        if old?.kind == .directory { return false }
        // Another download may make the same changes at the same time.
        if old != nil, name.withPath({ unlinkat(parent.file, $0, 0) }) != 0,
            errno != ENOENT, errno != EISDIR
        {
            throw MartletError(errno: errno, job.local.text)
        }
        if name.withPath({ mkdirat(parent.file, $0, 0o700) }) == 0 { return true }
        guard errno == EEXIST else { throw MartletError(errno: errno, job.local.text) }
        return false
    }
}
