// The staging directory of a mirror. It holds each new object of a stream, and a clone of each file
// that gets new content, under the sender's inode number. Every step can be repeated.

import Base
import Client
import ClientData
import ClientSessions
import MartletKit
import Wire

struct StreamStaging {
    private static let threads = 32

    private let service: VolumeService
    private let progress: ToolProgress
    let directory: InodeID
    /// The staged objects by the sender's inode numbers.
    let objects: SpillTable<InodeID>

    static func name(of id: InodeID) -> [UInt8] { Array("\(id)".utf8) }

    /// The extended attribute with the fingerprint of the staged stream.
    private static let marker = Array("trusted.martlet.stream".utf8)

    /// The fingerprint of the stream that is staged in a live or historical root, if there is one.
    static func fingerprint(in root: InodeID, _ fileSystem: FileSystem) throws -> [UInt8]? {
        do {
            let directory = try fileSystem.lookup(root, StreamCatalog.stagingName)
            return try fileSystem.extendedAttribute(directory.inode, marker)
        } catch FileError.notFound, FileError.noAttribute {
            return nil
        }
    }

    /// Opens or creates the directory.
    init(in root: InodeID, fingerprint: [UInt8], _ service: VolumeService, _ progress: ToolProgress)
        throws
    {
        (self.service, self.progress) = (service, progress)
        objects = SpillTable(service.spill)
        let (fileSystem, name) = (service.fileSystem, StreamCatalog.stagingName)
        try service.clearFlags(of: [fileSystem.attributes(root)])
        directory =
            try
            (fileSystem.find(name, in: root)
            ?? fileSystem.makeNode(
                root, name, kind: .directory, mode: 0o700, user: 0, group: 0, device: 0)).inode
        // Its entries must not inherit the root's group or default ACL.
        let mark = ExtendedAttribute(name: Self.marker, value: fingerprint)
        let plain = Attributes(inode: directory, kind: .directory, mode: 0o700)
        let image = InodeImage(attributes: plain, extended: [mark], target: [])
        try service.applyImages([ImageTarget(image: image, inode: directory)])
        try scanStaged { page in
            for (id, attributes) in page { try objects.set(id, attributes.inode) }
        }
    }

    /// Lists the directory page by page.
    private func scanStaged(_ body: ([(InodeID, Attributes)]) throws -> Void) throws {
        let fileSystem = service.fileSystem
        var next: UInt64? = 0
        while let cookie = next {
            let page = try fileSystem.readDirectory(
                directory, after: cookie, limit: Limits.directoryPage, withAttributes: true)
            let staged = try page.entries.compactMap { entry -> (InodeID, Attributes)? in
                guard let id = UInt64(entry.name.text) else { return nil }
                let attributes = try entry.attributes ?? fileSystem.attributes(entry.inode)
                return (InodeID(rawValue: id), attributes)
            }
            try body(staged)
            next = page.atEnd ? nil : page.entries.last?.cookie
        }
    }

    /// Whether every new or rewritten object is staged.
    func isPopulated(_ difference: TreeDifference) throws -> Bool {
        let next = difference.entries.reader()
        while let row = try next() {
            let isNeeded = row.value.old == nil || row.value.hasNewContent
            if isNeeded, try !objects.contains(row.id) { return false }
        }
        return true
    }

    /// Creates the objects that are missing. The old objects of `difference` are in a snapshot.
    /// With `isWhole`, the stream has all the content of its files, so none begins as a clone.
    func populate(_ difference: TreeDifference, isWhole: Bool) throws {
        progress.begin("creating objects")
        try difference.entries.scanBatches { rows in
            let missing = try rows.filter { try !objects.contains($0.id) }.map { row in
                isWhole && row.value.hasNewContent
                    ? InodeValue(row.id, TreeDifference.Entry(new: row.value.new)) : row
            }
            try create(missing)
        }
    }

    private func create(_ missing: [InodeValue<TreeDifference.Entry>]) throws {
        let images = missing.filter { $0.value.old == nil }.compactMap(\.value.new)
        for batch in images.batches(of: MasterSession.batchLength) {
            try progress.check()
            let changes = batch.map { image -> Change in
                let new = image.attributes
                return .create(
                    Creation(
                        parent: directory, name: Self.name(of: new.inode), kind: new.kind,
                        mode: new.kind == .symlink ? 0o777 : new.mode & 0o777, user: new.user,
                        group: new.group, device: new.kind == .symlink ? 0 : new.device,
                        target: image.target))
            }
            for (image, made) in zip(batch, try service.apply(changes, progress)) {
                try objects.set(image.attributes.inode, made.object.inode)
            }
        }
        let rewritten = missing.compactMap { row in
            row.value.old.flatMap { row.value.hasNewContent ? (id: row.id, inode: $0.inode) : nil }
        }
        let items = rewritten.map {
            CloneItem($0.inode, .create, directory, name: Self.name(of: $0.id))
        }
        let clones = try service.clone(items, progress)
        for (file, inode) in zip(rewritten, clones) { try objects.set(file.id, inode) }
    }

    /// Writes data and holes durably. The records of a file must be adjacent. New files share their
    /// round trips. A file that `isOld` is a clone, whose first write needs requests of its own.
    func write(_ records: [(id: InodeID, record: StreamRecord)], isOld: (InodeID) throws -> Bool)
        throws
    {
        let (fileSystem, progress) = (service.fileSystem, progress)
        let files = try records.grouped(by: \.id).map { group in
            guard let inode = try objects[group[0].id] else { throw FileError.stale }
            return (inode: inode, records: group.map(\.record), isOld: try isOld(group[0].id))
        }
        let limit = StreamFormat.largestData
        let batches = files.batches(for: Self.threads, count: Limits.extendedFiles, limit: limit) {
            $0.isOld ? limit : $0.records.reduce(0) { $0 + $1.dataCount }
        }
        try concurrently(batches, threads: Self.threads) { batch in
            try fileSystem.withFiles(batch.map(\.inode), forWriting: true) { opened in
                for (file, content) in zip(opened, batch) {
                    for record in content.records {
                        try fileSystem.write(record, to: file)
                        progress.add(bytes: record.dataCount)
                    }
                }
                if opened.count > 1 { try fileSystem.flushTogether(opened) }
                for file in opened { try fileSystem.flush(file) }
            }
            progress.add(objects: batch.count)
        }
    }

    /// Whether the staged files already have the data of these records.
    func contains(_ records: [(id: InodeID, record: StreamRecord)]) throws -> Bool {
        let fileSystem = service.fileSystem
        let staged = try records.map { (try objects[$0.id], $0.record) }
        return try concurrently(staged) { inode, record in
            guard case .data(_, let offset, let bytes) = record else { return true }
            guard let inode else { return false }
            let (file, attributes) = try fileSystem.open(inode, options: OpenOptions(read: true))
            defer { fileSystem.release(file) }
            let end = offset + UInt64(bytes.count)
            return try end <= attributes.size && fileSystem.read(offset..<end, of: file) == bytes
        }.allSatisfy { $0 }
    }

    /// Gives each file its size, where the data has not done so.
    func setSizes(_ difference: TreeDifference) throws {
        try scanStaged { page in
            var wrong: [(inode: InodeID, size: UInt64)] = []
            for (id, found) in page where found.kind == .file {
                let size = try difference.entries[id]?.new?.attributes.size
                if let size, size != found.size { wrong.append((found.inode, size)) }
            }
            try concurrently(wrong) { [service] inode, size in
                _ = try service.fileSystem.setAttributes(inode, AttributeChanges(), size: size)
            }
        }
    }
}

extension FileSystem {
    fileprivate func write(_ record: StreamRecord, to file: OpenFile) throws {
        switch record {
        case .data(_, let offset, let bytes):
            try bytes.withUnsafeBytes { try write(file, at: offset, $0) }
        case .hole(_, let offset, let length):
            try editor.allocate(
                file, offset..<offset + UInt64(length), isZeroed: true, keepsSize: true)
        default: throw FileError.invalid
        }
    }
}
