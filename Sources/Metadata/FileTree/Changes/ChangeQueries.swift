// Finds the changes at or below a path, in the order of their numbers (H4, H5).

package import Base

extension TreeAccess {
    /// The numbers that are merged at a time, and the most records that one query examines.
    private static let window: UInt64 = 2_048
    private static let examined = 8_192
    private static let namedVolumes = 2

    /// A path that the caller asks about. It need not exist any more.
    struct Subject {
        var path: [UInt8]
        /// What the path refers to now, and the innermost directory on it.
        var inode: InodeID?
        var directory: InodeID
    }

    private var sequence: UInt64 {
        UInt64(truncatingIfNeeded: tree.changes.birth.nanoseconds) &+ UInt64(tree.firstTruncation)
    }

    /// Throws loop for a path that leads through a symbolic link.
    private func subject(at path: [UInt8]) throws(FileError) -> Subject {
        let names = path.pathNames
        var subject = Subject(
            path: names.flatMap { [UInt8(ascii: "/")] + $0 }, inode: base,
            directory: try enter(base).inode)
        for name in names {
            guard let last = subject.inode, last == subject.directory else {
                if let last = subject.inode, try tree.attributes(of: last).kind == .symlink {
                    throw .loop
                }
                subject.inode = nil
                break
            }
            guard has(.search, on: try tree.attributes(of: last)) else { throw .accessDenied }
            subject.inode = tree.child(last, name)
            if let next = subject.inode, tree.home(of: next) == next { subject.directory = next }
        }
        if subject.inode == subject.directory, !mayList(try tree.attributes(of: subject.directory))
        {
            throw .accessDenied
        }
        return subject
    }

    /// Whether a volume lies below the subject, and the caller can find it from there.
    private func isNested(_ volume: Volume, in subject: Subject) -> Bool {
        subject.inode == subject.directory && volume.root != subject.directory
            && volume.state == .active
            && tree.ancestors(of: volume.root).contains(subject.directory)
            && (try? enter(volume.root)) != nil
            && tree.ancestors(of: volume.root).dropFirst().prefix { $0 != subject.directory }
                .allSatisfy { (try? tree.attributes(of: $0)).map(mayList) == true }
    }

    /// The histories that can have something to tell after a number. Those of the outer volumes
    /// have only moves of the subject's ancestors, so their losses do not count.
    private func logs(for subject: Subject, after number: UInt64)
        -> (logs: [ChangeLog], inner: [ChangeLog])
    {
        let around = tree.volumes.enclosing(tree.volume(of: subject.directory))
        let innermost = around.first { tree.volumes[$0]?.state == .active } ?? .none
        var (logs, inner) = ([ChangeLog](), [ChangeLog]())
        for log in tree.changes.logs
        where number == 0 || max(log.open.key.last, log.dropped) > number
            || log.open.isEmpty && log.sealedBytes > 0
        {
            let volume = log.heir ?? log.key
            let isInner =
                volume == innermost
                || tree.volumes[volume].map { isNested($0, in: subject) } == true
            if isInner { inner.append(log) }
            if isInner || around.contains(volume) { logs.append(log) }
        }
        return (logs, inner)
    }

    /// The position before the first change since a time.
    package func start(at path: [UInt8], since time: Timestamp) throws(FileError) -> ChangeStart {
        let (subject, last) = (try subject(at: path), tree.changes.last)
        let (logs, inner) = logs(for: subject, after: 0)
        var start = ChangeStart(
            position: ChangePosition(sequence: sequence, number: last), last: last)
        for log in logs {
            guard
                let block = tree.changes.blocks(of: log, after: 0).first(where: { $0.end >= time }),
                case let position = block.position(since: time), position < block.count
            else { continue }
            start.position.number = min(start.position.number, block.number(at: position) - 1)
        }
        let kept = inner.filter(\.retention.isOn)
        start.dropped = inner.map(\.dropped).max() ?? 0
        start.completeSince = kept.map(\.completeSince).filter { $0 > max(time, .zero) }.max()
        start.volumes = UInt32(kept.count { $0.heir == nil })
        let own = tree.volumes.chain(tree.volume(of: subject.directory))
            .first { $0.volume.state == .active }
        if !tree.changes.retention(of: own?.key ?? .none).isOn { start.unrecorded = [subject.path] }
        start.unrecorded += tree.volumes.all.lazy.filter {
            !tree.changes.retention(of: $0.id).isOn && isNested($0, in: subject)
        }.prefix(Self.namedVolumes).compactMap { self.path(of: $0.root) }
        return start
    }

    /// One page of at most `bytes`. Throws stale for a position that is not in this sequence.
    package func changes(at path: [UInt8], after position: ChangePosition, bytes: Int)
        throws(FileError) -> ChangePage
    {
        let (subject, last) = (try subject(at: path), tree.changes.last)
        guard position.sequence == sequence, position.number <= last else { throw .stale }
        var page = ChangePage(records: [], through: position.number, last: last, dropped: 0)
        guard position.number < last else { return page }
        let (logs, inner) = logs(for: subject, after: position.number)
        page.dropped = inner.map(\.dropped).max() ?? 0
        var readers: [ChangeBlock.Key: BlockReader] = [:]
        var (room, left) = (bytes - 64, Self.examined)
        while left > 0 {
            let (found, end) = nextRecords(of: logs, after: page.through)
            left -= found.count + logs.count + 1
            for (block, position) in found {
                let record: ChangeRecord?
                do throws(DecodeError) {
                    record = try readers[block.key, default: BlockReader(block, self, subject)]
                        .record(at: position)
                } catch {
                    throw .io
                }
                if let record {
                    room -= record.encodedSize
                    guard room >= 0 || page.records.isEmpty else { return page }
                    page.records.append(record)
                }
                page.through = block.number(at: position)
            }
            page.through = min(end, last)
            if page.through == last { break }
        }
        return page
    }

    /// The records from the first one after a number up to `end`. The numbers of a cell are dense,
    /// so a range of them bounds the work, however many volumes share it.
    private func nextRecords(of logs: [ChangeLog], after number: UInt64)
        -> (records: [(ChangeBlock, Int)], end: UInt64)
    {
        let firsts = logs.compactMap { log in
            tree.changes.blocks(of: log, after: number).first { _ in true }
                .map { $0.number(at: $0.position(after: number)) }
        }
        guard let end = firsts.min().map({ $0 + Self.window }) else { return ([], .max) }
        var (blocks, found) = ([ChangeBlock](), [(number: UInt64, block: Int, position: Int)]())
        for log in logs {
            for block in tree.changes.blocks(of: log, after: number) {
                guard block.first <= end else { break }
                for position in block.position(after: number)..<block.position(after: end) {
                    found.append((block.number(at: position), blocks.count, position))
                }
                blocks.append(block)
            }
        }
        found.sort { $0.number < $1.number }
        return (found.map { (blocks[$0.block], $0.position) }, end)
    }
}

extension ChangeRecord {
    /// An upper bound.
    fileprivate var encodedSize: Int {
        let texts = origin.program.count + origin.host.count + origin.key.utf8.count
        return 80 + (path?.count ?? 0) + (source?.count ?? 0) + texts + origin.client.utf8.count
    }
}
