// `martlet get`: files of the cell to the local file system.

import ArgumentParser
import Base
import Client
import Glibc
import MartletKit
import Synchronization

struct Get: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "get", abstract: "Copy files of the cell here.",
        discussion: """
            One directory becomes LOCAL itself, or adds to it; LOCAL/ or several sources go into \
            LOCAL. Modes, times, symbolic and hard links are kept, runs of zeros become holes. \
            What is there already with the same size and time is skipped, so an interrupted get \
            can be run again. `-` is standard output; into pipes and devices the content is written.
            """)

    @Argument(help: "Absolute paths in the cell, and the local target.")
    var paths: [String]
    @OptionGroup var transfer: TransferOptions
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if paths.count < 2 { throw ValidationError("get needs REMOTE… and LOCAL") }
    }

    mutating func run() throws {
        let sources = try paths.dropLast().map { (text) throws(MartletError) in
            try RemotePath(text)
        }
        let target = paths[paths.count - 1].pathBytes
        let isInto = sources.count > 1 || target.last == UInt8(ascii: "/")
        if isInto { try Self.checkDirectory(target) }
        let stream = try Self.stream(target)
        let tally = Tally()
        tally.stopOnSignals()
        let fileSystem = try cell.connect("get", forFiles: true)
        let download = Download(fileSystem: fileSystem, options: transfer, tally: tally)
        tally.showProgress(!transfer.quiet && !transfer.json)
        download.run(sources, to: target, stream, isInto: isInto)
        fileSystem.close()
        // What is written to standard output is the file and nothing else.
        try tally.finish(transfer, "got", summaryTo: stream == nil ? 1 : 2)
    }

    private static func checkDirectory(_ target: [UInt8]) throws(MartletError) {
        guard let status = LocalFile.status(target.directoryPart.appending(target.lastPart)) else {
            throw MartletError(.notFound, "\(target.name): no such directory (mkdir makes it)")
        }
        guard status.st_mode & S_IFMT == S_IFDIR else {
            throw MartletError(errno: ENOTDIR, target.name)
        }
    }

    /// The descriptor that a target stands for.
    private static func stream(_ target: [UInt8]) throws(MartletError) -> Int32? {
        let file = target == LocalStream.dash ? 1 : LocalStream.descriptor(behind: target)
        guard let file else { return nil }
        return try LocalStream.duplicate(file, target.name)
    }
}

/// Walks the cell's tree on the calling thread, copies files on others.
private final class Download {
    let fileSystem: FileSystem
    let options: TransferOptions
    let tally: Tally
    private let queue = JobQueue<DownloadJob>()
    /// Where the first name of a file with several went.
    private var first: [InodeID: [UInt8]] = [:]
    private var links: [(first: [UInt8], job: DownloadJob)] = []
    private var directories: [(local: [UInt8], attributes: Attributes)] = []
    /// Directories that get names, besides `directories`.
    private var parents: Set<[UInt8]> = []

    init(fileSystem: FileSystem, options: TransferOptions, tally: Tally) {
        self.fileSystem = fileSystem
        self.options = options
        self.tally = tally
    }

    func run(_ sources: [RemotePath], to target: [UInt8], _ stream: Int32?, isInto: Bool) {
        let downloader = FileDownloader(
            fileSystem: fileSystem, tally: tally, verifies: options.verify,
            skipsSame: !options.force)
        let workers = ThreadGroup(count: options.jobs) { [queue, tally] in
            while let job = queue.take() {
                if tally.isStopped { continue }
                do throws(MartletError) { try downloader.copy(job) } catch {
                    tally.fail(job.remote, error)
                }
            }
        }
        for source in sources { addTop(source, target, stream, isInto) }
        tally.counts.withLock { $0.isComplete = true }
        queue.finish()
        workers.join()
        for (first, job) in links where !tally.isStopped {
            do throws(MartletError) { try downloader.link(first, to: job) } catch {
                tally.fail(job.remote, error)
            }
        }
        for parent in parents { finish(parent) }
        for directory in directories.reversed() {
            finish(directory.local)
            if !tally.isStopped {
                downloader.setAttributes(of: directory.local, directory.attributes)
            }
        }
    }

    /// Nothing is left of dead copies there, and what got a name keeps it through a power cut.
    private func finish(_ directory: [UInt8]) {
        TemporaryName.clean(directory)
        let code = LocalFile.sync(directory: directory)
        if code != 0 {
            tally.fail(directory.name, MartletError(errno: code, directory.name))
        }
    }

    private func addTop(
        _ source: RemotePath, _ target: [UInt8], _ stream: Int32?, _ isInto: Bool
    ) {
        do throws(MartletError) {
            let found = try source.resolve(in: fileSystem, followLast: !options.recursive)
            if found.kind == .directory, !options.recursive {
                throw MartletError(.failed, "\(source.text): is a directory (-r copies it)")
            }
            if stream != nil, found.kind != .file {
                throw MartletError(.failed, "\(source.text): is no file (\(found.kind))")
            }
            let isThere = LocalFile.status(target).map { $0.st_mode & S_IFMT == S_IFDIR } ?? false
            let goesInto = isInto || (found.kind != .directory && isThere && stream == nil)
            let local = goesInto ? target.appending(source.name) : target
            if stream == nil { parents.insert((LocalFile.real(local) ?? local).directoryPart) }
            add(
                DownloadJob(
                    attributes: found, remote: source.text, local: local, descriptor: stream,
                    isNamed: true))
        } catch {
            tally.fail(source.text, error)
        }
    }

    private func add(_ job: DownloadJob) {
        if tally.isStopped { return }
        let attributes = job.attributes
        switch attributes.kind {
        case .directory: addDirectory(job)
        case .file:
            tally.counts.withLock { $0.bytesKnown += attributes.size }
            if attributes.links > 1, let first = first[attributes.inode] {
                links.append((first, job))
            } else {
                if attributes.links > 1 { first[attributes.inode] = job.local }
                queue.add(job)
            }
        default:
            do throws(MartletError) {
                try FileDownloader(fileSystem: fileSystem, tally: tally, verifies: false)
                    .copySpecial(job)
            } catch {
                tally.fail(job.remote, error)
            }
        }
    }

    private func addDirectory(_ job: DownloadJob) {
        if job.local.withPath({ mkdir($0, 0o700) }) != 0 {
            let code = errno
            let there = LocalFile.status(job.local).map { $0.st_mode & S_IFMT }
            guard code == EEXIST, there == S_IFDIR else {
                return tally.fail(job.remote, MartletError(errno: code, job.local.name))
            }
        }
        do throws(FileError) {
            try fileSystem.forEachEntry(of: job.attributes.inode, tally.cancellation) { entry in
                guard let attributes = entry.attributes else { return }
                let path = (job.remote == "/" ? "" : job.remote) + "/" + entry.name.name
                add(
                    DownloadJob(
                        attributes: attributes, remote: path, local: job.local.appending(entry.name)
                    ))
            }
        } catch {
            tally.fail(job.remote, MartletError(file: error, job.remote))
        }
        directories.append((job.local, job.attributes))
        tally.counts.withLock { $0.directories += 1 }
    }
}
