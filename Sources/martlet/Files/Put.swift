// `martlet put`: local files into the cell.

import ArgumentParser
import Base
import Client
import Glibc
import MartletKit
import Synchronization

struct Put: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "put", abstract: "Copy local files into the cell.",
        discussion: """
            One directory becomes REMOTE itself, or adds to it; REMOTE/ or several sources go \
            into REMOTE. Modes, times, symbolic and hard links and holes are kept. What is there \
            already with the same size and time is skipped, so an interrupted put can be run \
            again. `-` is standard input; of pipes and devices the content is copied, with -r \
            they are copied as what they are.
            """)

    @Argument(help: "Local files, and the target in the cell.")
    var paths: [String]
    @OptionGroup var transfer: TransferOptions
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if paths.count < 2 { throw ValidationError("put needs LOCAL… and REMOTE") }
    }

    mutating func run() throws {
        let target = try RemotePath(paths[paths.count - 1])
        let sources = try paths.dropLast().map { (path) throws(MartletError) in
            try LocalSource(named: path.pathBytes, keepsLinks: transfer.recursive)
        }
        let tally = Tally()
        tally.stopOnSignals()
        let fileSystem = try cell.connect("put", forFiles: true)
        let upload = Upload(fileSystem: fileSystem, options: transfer, tally: tally)
        tally.showProgress(!transfer.quiet && !transfer.json)
        let outcome = Result { () throws(MartletError) in try upload.run(sources, to: target) }
        fileSystem.close()
        try outcome.get()
        try tally.finish(transfer, "put")
    }
}

/// A local file on its way into the cell.
private struct UploadJob: Sendable {
    var source: LocalSource
    var status: stat
    var place: RemotePlace
}

/// A name for a file that another name brings.
private struct UploadLink: Sendable {
    var key: FileKey
    var job: UploadJob
}

/// Which local file it is, whatever its names.
struct FileKey: Hashable, Sendable {
    var device: UInt
    var number: UInt
    init(_ status: stat) {
        device = status.st_dev
        number = status.st_ino
    }
}

/// Walks the local tree on the calling thread, copies files on others.
private final class Upload {
    let fileSystem: FileSystem
    let options: TransferOptions
    let tally: Tally
    private let queue = JobQueue<UploadJob>()
    private let uploaded = Uploaded()
    private var links: [UploadLink] = []
    private var known: Set<FileKey> = []
    /// Directories get their times when nothing is written into them any more.
    private var directories: [(inode: InodeID, changes: AttributeChanges)] = []

    init(fileSystem: FileSystem, options: TransferOptions, tally: Tally) {
        self.fileSystem = fileSystem
        self.options = options
        self.tally = tally
    }

    func run(_ sources: [LocalSource], to target: RemotePath) throws(MartletError) {
        let there = try target.resolveIfThere(in: fileSystem)
        let isInto = sources.count > 1 || target.meansDirectory
        if isInto, there?.kind != .directory {
            throw there == nil
                ? MartletError(
                    .notFound, "\(target.text): no such directory (`martlet mkdir` makes it)")
                : MartletError(file: .notDirectory, target.text)
        }
        let workers = startWorkers()
        var parents: Set<InodeID> = []
        for source in sources {
            do throws(MartletError) {
                parents.insert(try addTop(source, target, there, isInto))
            } catch {
                tally.fail(source.name, error)
            }
        }
        tally.counts.withLock { $0.isComplete = true }
        queue.finish()
        workers.join()
        finishLinks()
        finishDirectories()
        for parent in parents { TemporaryName.clean(parent, of: fileSystem) }
    }

    private func startWorkers() -> ThreadGroup {
        let uploader = FileUploader(
            fileSystem: fileSystem, tally: tally, verifies: options.verify,
            skipsSame: !options.force)
        return ThreadGroup(count: options.jobs) { [queue, uploaded, tally] in
            while let job = queue.take() {
                if tally.isStopped { continue }
                do throws(MartletError) {
                    let inode = try uploader.copy(job.source, to: job.place)
                    uploaded.set(
                        FileKey(job.status), Uploaded.Copy(inode: inode, place: job.place))
                } catch {
                    tally.fail(job.source.name, error)
                }
            }
        }
    }

    /// One source of the command line; the directory that it goes to. What is copied as a file is
    /// written through a symbolic link in the cell, as cp(1) does it.
    private func addTop(
        _ source: LocalSource, _ target: RemotePath, _ there: Attributes?, _ isInto: Bool
    ) throws(MartletError) -> InodeID {
        let status = try source.status(keepsLinks: options.recursive)
        let kind = status.st_mode & S_IFMT
        if kind == S_IFDIR, !options.recursive {
            throw MartletError(.failed, "\(source.name): is a directory (-r copies it)")
        }
        var path = target
        var parent: InodeID?
        if let there, there.kind == .directory {
            if kind == S_IFDIR, !isInto {
                fill(source.path, status, there.inode, isNew: false)
                return there.inode
            }
            path = target.appending(try source.nameInDirectory())
            parent = there.inode
        }
        let isContent = kind == S_IFREG || source.descriptor != nil || !options.recursive
        let place = try path.place(in: fileSystem, below: parent, followLast: isContent)
        add(UploadJob(source: source, status: status, place: place), isContent: isContent)
        return place.parent
    }

    private func add(_ job: UploadJob, isContent: Bool) {
        if tally.isStopped { return }
        switch job.status.st_mode & S_IFMT {
        case S_IFDIR: addDirectory(job)
        case S_IFREG where job.source.descriptor == nil:
            tally.counts.withLock { $0.bytesKnown += UInt64(job.status.st_size) }
            if job.status.st_nlink > 1, !known.insert(FileKey(job.status)).inserted {
                links.append(UploadLink(key: FileKey(job.status), job: job))
            } else {
                queue.add(job)
            }
        case _ where isContent: queue.add(job)
        default:
            do throws(MartletError) {
                try FileUploader(fileSystem: fileSystem, tally: tally, verifies: false)
                    .copySpecial(job.source.path, job.status, to: job.place)
            } catch {
                tally.fail(job.source.name, error)
            }
        }
    }

    private func addDirectory(_ job: UploadJob) {
        let (place, name) = (job.place, job.source.name)
        if let existing = place.existing {
            guard existing.kind == .directory else {
                return tally.fail(name, MartletError(file: .notDirectory, place.name.name))
            }
            return fill(job.source.path, job.status, existing.inode, isNew: false)
        }
        do throws(FileError) {
            let owner = owner(job.status)
            let made = try fileSystem.makeNode(
                place.parent, place.name, kind: .directory,
                mode: UInt16(job.status.st_mode & 0o7777), user: owner.user, group: owner.group,
                device: 0, tally.cancellation)
            fill(job.source.path, job.status, made.inode, isNew: true)
        } catch {
            // Another put may have made it meanwhile.
            if error == .exists, let existing = try? fileSystem.lookup(place.parent, place.name) {
                var again = job
                again.place.existing = existing
                return addDirectory(again)
            }
            tally.fail(name, MartletError(file: error, name))
        }
    }

    /// Copies what is in a local directory into one of the cell.
    private func fill(_ local: [UInt8], _ status: stat, _ inode: InodeID, isNew: Bool) {
        var existing: [[UInt8]: Attributes] = [:]
        do throws(FileError) {
            if !isNew {
                try fileSystem.forEachEntry(of: inode, tally.cancellation) { entry in
                    existing[entry.name] = entry.attributes
                    TemporaryName.clean(entry, in: inode, of: fileSystem)
                }
            }
        } catch {
            return tally.fail(local.name, MartletError(file: error, local.name))
        }
        switch LocalFile.names(in: local) {
        case .failure(let error):
            tally.fail(local.name, MartletError(errno: error.code, local.name))
        case .success(let names):
            for name in names {
                let source = LocalSource(path: local.appending(name))
                do throws(MartletError) {
                    let status = try source.status(keepsLinks: true)
                    let place = RemotePlace(parent: inode, name: name, existing: existing[name])
                    add(UploadJob(source: source, status: status, place: place), isContent: false)
                } catch {
                    tally.fail(source.name, error)
                }
            }
        }
        directories.append((inode, changes(for: status)))
        tally.counts.withLock { $0.directories += 1 }
    }

    /// Names of files that are there now.
    private func finishLinks() {
        for link in links where !tally.isStopped {
            let name = link.job.source.name
            guard let copy = uploaded.copy(of: link.key) else {
                tally.fail(name, MartletError(.failed, "\(name): its file was not copied"))
                continue
            }
            do throws(FileError) {
                try finish(link.job.place, copy)
                tally.counts.withLock {
                    $0.links += 1
                    $0.bytesDone += UInt64(link.job.status.st_size)
                    $0.bytesSkipped += UInt64(link.job.status.st_size)
                }
            } catch {
                tally.fail(name, MartletError(file: error, name))
            }
        }
    }

    private func finish(_ place: RemotePlace, _ copy: Uploaded.Copy) throws(FileError) {
        var copy = copy
        while true {
            do throws(FileError) {
                return try finish(place, copy.inode)
            } catch {
                // Another put may have replaced the copy meanwhile; it may still have it open.
                guard error == .stale || error == .notFound else { throw error }
                let now = try fileSystem.lookup(
                    copy.place.parent, copy.place.name, tally.cancellation)
                if now.inode == copy.inode { throw error }
                copy.inode = now.inode
            }
        }
    }

    private func finish(_ place: RemotePlace, _ inode: InodeID) throws(FileError) {
        if place.existing?.inode == inode { return }
        if place.existing == nil {
            do throws(FileError) {
                _ = try fileSystem.link(inode, place.parent, place.name, tally.cancellation)
                return
            } catch {
                // Another put may have made the name meanwhile.
                if error != .exists { throw error }
            }
        }
        let temporary = TemporaryName.next()
        _ = try fileSystem.link(inode, place.parent, temporary, tally.cancellation)
        // A rename between two names of one file leaves both; after any other there is none.
        defer { try? fileSystem.unlink(place.parent, temporary) }
        try fileSystem.rename(place.parent, temporary, place.parent, place.name, flags: [])
    }

    private func finishDirectories() {
        if tally.isStopped { return }
        let failures = inParallel(directories, threads: options.jobs) { [fileSystem] directory in
            do throws(FileError) {
                _ = try fileSystem.setAttributes(directory.inode, directory.changes, size: nil)
                return nil as FileError?
            } catch {
                return error
            }
        }
        for error in failures.compactMap({ $0 }) {
            tally.fail("directories", MartletError(file: error, "times of a directory"))
        }
    }
}
