// Reads the changes at or below a path, in order and without gaps.

package import Base
import Platform
import Wire

/// The changes at or below a path that the reader's key and user may see.
///
/// Process the result of `next`, and then store `cursor`. A reader that continues from the stored
/// cursor gets each change at least once.
public struct ChangeFeed: Sendable {
    package enum Beginning {
        case seconds(UInt32)
        case cursor(ChangeCursor)
    }
    package static let pollInterval = Interval.milliseconds(250)

    /// The position after the changes that `next` has returned.
    public private(set) var cursor: ChangeCursor
    /// Whether the last call of `next` has reached the newest change.
    public private(set) var isCurrent = false
    /// The first few paths that keep no history: the feed's own, or volumes below it.
    public var unrecorded: [String] { unrecordedPaths.map(\.argument) }
    /// If the history begins later than was asked: the time from which it is complete.
    public var completeSince: Duration? {
        start.completeSince.map { .nanoseconds($0.nanoseconds) }
    }

    package private(set) var start: ChangeStart
    private let source: any UserSource
    private let path: RemotePath
    /// Until the first page has been read, a loss only moves the beginning.
    private var seconds: UInt32?
    var connection: Connection?

    /// With `gathers`, the feed has every call that has returned on any client.
    package init(
        at path: RemotePath, from beginning: Beginning, gathers: Bool = true,
        _ source: any UserSource
    ) throws(MartletError) {
        let (path, shown) = (RemotePath(names: path.names), source.shown(path.names))
        let seconds: UInt32? = if case .seconds(let seconds) = beginning { seconds } else { nil }
        (self.source, self.path, self.seconds) = (source, path, seconds)
        guard path.bytes.count <= Limits.symlinkTarget else {
            throw MartletError(
                .usage,
                "the path of a history has at most \(Limits.symlinkTarget) bytes; give a directory "
                    + "above it")
        }
        do throws(FileError) {
            let directory = try source.directory(around: path)
            guard !directory.isHistorical else { throw .readOnly }
            if gathers { try source.gather(below: directory) }
            start = try Self.start(at: path, seconds: seconds ?? 0, source)
        } catch {
            throw Self.failure(error, shown.name)
        }
        guard case .cursor(let given) = beginning else {
            cursor = ChangeCursor(start, of: shown)
            return
        }
        guard given.belongs(to: shown) else {
            throw MartletError(
                .usage, "the cursor belongs to another path than \(shown.name); use one for each")
        }
        (cursor, start.completeSince) = (given, nil)
    }

    /// The next changes, oldest first. If there are none, it waits for them up to `timeout`.
    ///
    /// After `timedOut`, the call can be repeated. After `cursorLost`, changes are missing: scan
    /// the tree, and begin a new feed.
    public mutating func next(waiting timeout: Duration = .zero) throws(MartletError)
        -> [FileChange]
    {
        let began = BootClock.now()
        while true {
            let changes: [FileChange]
            if let connection {
                changes = try connection.use { () throws(MartletError) in try nextPage() }
            } else {
                changes = try nextPage()
            }
            guard changes.isEmpty else { return changes }
            guard isCurrent else { continue }
            guard Duration.nanoseconds((BootClock.now() - began).nanoseconds) < timeout else {
                return []
            }
            BootClock.sleep(Self.pollInterval)
        }
    }

    /// Passes on the changes up to the time when the feed began.
    package mutating func forEachPresent(_ body: (FileChange) -> Void) throws(MartletError) {
        repeat {
            try nextPage().forEach(body)
        } while cursor.position.number < start.last
    }

    /// The path as the user knows it.
    package var shownPath: [UInt8] { source.shown(path.names) }
    package var unrecordedPaths: [RemotePath] {
        start.unrecorded.map {
            RemotePath(names: source.prefix + $0.pathNames)
        }
    }

    private mutating func nextPage() throws(MartletError) -> [FileChange] {
        let what = shownPath.name
        let page: ChangePage
        do throws(FileError) {
            let reply = try source.ask(.changes(path: path.bytes, after: cursor.position))
            guard case .changes(let found) = reply else { throw .io }
            page = found
            if page.dropped > max(cursor.position.number, cursor.lostBefore), let seconds {
                start = try Self.start(at: path, seconds: seconds, source)
                cursor = ChangeCursor(start, of: shownPath)
                return []
            }
        } catch {
            guard error == .stale else { throw Self.failure(error, what) }
            throw MartletError(
                lostCursor: "\(what): the cursor belongs to another cell, or the cell's metadata "
                    + "has been restored since")
        }
        guard page.dropped <= max(cursor.position.number, cursor.lostBefore) else {
            throw MartletError(
                lostCursor: "\(what): the reader was overtaken: the history no longer has all "
                    + "changes after its cursor (`martlet volume set --changes` keeps more)")
        }
        (cursor.position.number, isCurrent, seconds) = (
            page.through, page.through >= page.last, nil
        )
        return page.records.map { [source] in FileChange($0, below: source.prefix) }
    }

    private static func start(at path: RemotePath, seconds: UInt32, _ source: any UserSource)
        throws(FileError) -> ChangeStart
    {
        guard case .start(let start) = try source.ask(.start(path: path.bytes, seconds: seconds))
        else { throw .io }
        return start
    }

    private static func failure(_ error: FileError, _ what: String) -> MartletError {
        switch error {
        case .notSupported: MartletError(needingUpgrade: what)
        case .loop:
            MartletError(.usage, "\(what) leads through a symbolic link; give the real path")
        case .readOnly:
            MartletError(
                .usage, "\(what) is in a snapshot, which never changes; give the live path")
        default: MartletError(file: error, what)
        }
    }
}
