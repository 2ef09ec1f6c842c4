// The entry point of the library: a connection to a cell, and the operations on its paths.

import Base
package import Client

/// A connection to a cell that acts for one user.
///
/// Paths are absolute and must not contain `..`. Every call blocks its thread until the cell has
/// answered, so do not call it on Swift's cooperative thread pool. Any number of threads may call
/// at the same time. A change of names is durable when its call returns.
public final class Cell: Sendable {
    /// Where a cell is, and which key opens it. Environment variables do not override it.
    public enum Location: Sendable {
        /// The masters, each as `HOST[:PORT]`, and the path of a key file.
        case hosts([String], keyFile: String)
        /// The NAME of a file NAME.conf in ~/.config/martlet or /etc/martlet.
        case configuration(String)
        /// A folder that `martlet up` created on this machine.
        case folder(String)
    }

    private let connection: Connection
    package let caller: CallerContext

    private init(_ connection: Connection, _ credentials: Credentials) {
        self.connection = connection
        caller = CallerContext(fileSystem: connection.fileSystem, credentials: credentials)
    }

    /// Takes over a client that is already connected.
    package convenience init(_ fileSystem: FileSystem, as credentials: Credentials) {
        self.init(Connection(fileSystem), credentials)
    }

    /// Connects to the leader of a cell.
    ///
    /// - Parameters:
    ///   - credentials: The user whose permissions are checked, and who owns new files.
    ///   - label: The name of this client in `martlet client list`, at most 200 bytes.
    ///   - timeout: How long this call, and each later request, waits for the cell. A request may
    ///     have to wait 30 s for the files of a client that has crashed.
    public static func connect(
        to location: Location, as credentials: Credentials = .process,
        label: String = "MartletKit", timeout: Duration = .seconds(60)
    ) throws(MartletError) -> Cell {
        guard timeout > .zero, timeout < .seconds(1_000_000_000) else {
            throw MartletError(.usage, "the timeout must be positive and below 10^9 seconds")
        }
        guard label.utf8.count <= 200 else {
            throw MartletError(.usage, "the label is longer than 200 bytes")
        }
        let deadline = Interval(nanoseconds: Int64(timeout / .nanoseconds(1)))
        let address = try CellAddress(location)
        return Cell(try Connection(to: address, label: label, deadline: deadline), credentials)
    }

    /// The same connection, acting for another user. Closing either closes both.
    public func acting(as credentials: Credentials) -> Cell { Cell(connection, credentials) }

    /// Waits for running calls, makes all written data durable, and disconnects.
    ///
    /// The connection is closed even if the call throws. Later calls, also on its files, throw
    /// `closed`. Closing twice does nothing. A connection that is no longer referenced closes
    /// itself, but cannot report an error.
    public func close() throws(MartletError) { try connection.close(syncing: true) }

    /// Disconnects without reporting errors, for callers that have no unsynced data.
    package func disconnect() { try? connection.close(syncing: false) }

    /// The attributes of a file, directory or other object.
    public func stat(_ path: String, followSymlink: Bool = true) throws(MartletError) -> FileInfo {
        try with(path) { (path) throws(MartletError) in
            FileInfo(path.name, try path.resolve(as: caller, followLast: followSymlink))
        }
    }

    /// The entries of a directory without `.` and `..`, sorted by the bytes of their names.
    /// Requires read and search permission on the directory.
    public func list(_ path: String) throws(MartletError) -> [FileInfo] {
        try list(path, limit: .max)
    }

    /// Opens a regular file. `mode` applies if the file is created; no umask is subtracted.
    public func open(
        _ path: String, _ options: File.Options = .read, mode: UInt16 = 0o644
    ) throws(MartletError) -> File {
        try with(path) { (path) throws(MartletError) in
            let handle = try caller.open(path, options, mode: mode)
            return File(handle, at: path, isWritable: options.contains(.write), caller, connection)
        }
    }

    /// Creates a directory with the given `mode`; no umask is subtracted. `withParents` also
    /// creates missing parents, and accepts a directory that exists.
    public func makeDirectory(
        _ path: String, mode: UInt16 = 0o755, withParents: Bool = false
    ) throws(MartletError) {
        try with(path) { (path) throws(MartletError) in
            if withParents { return try caller.makeDirectories(path, mode: mode) }
            let parent = try path.resolveParent(as: caller).inode
            _ = try attempt(path.text) { () throws(FileError) in
                try caller.makeDirectory(parent, path.name, mode: mode)
            }
        }
    }

    /// Removes a file, a symbolic link or an empty directory. `recursive` first removes the
    /// contents of a directory, and stops at the first error.
    public func remove(_ path: String, recursive: Bool = false) throws(MartletError) {
        try with(path) { (path) throws(MartletError) in
            try caller.remove(path, recursive: recursive)
        }
    }

    /// Renames atomically, like rename(2): `newPath` is the new name, not a directory to move into.
    public func rename(
        _ path: String, to newPath: String, replace: Bool = true
    ) throws(MartletError) {
        try with(path) { (path) throws(MartletError) in
            try caller.rename(path, to: try RemotePath(newPath), replace: replace)
        }
    }

    /// Copies a local file or directory tree into the cell, like `martlet put`.
    ///
    /// Each file is written under a temporary name, read back and then renamed, so that readers see
    /// the old or the new file, never a part. If `path` is a directory, a file is copied into it,
    /// and a directory is merged with it. A copy keeps the owner, group, mode, times, ACLs and
    /// extended attributes as far as the caller may set them, and never admits more users than its
    /// source. If some files fail, the others are still copied, and the first error is thrown.
    @discardableResult public func upload(
        _ localPath: String, to path: String, options: TransferOptions = TransferOptions()
    ) throws(MartletError) -> TransferSummary {
        let source = LocalSource(try Self.local(localPath), keepsLinks: options.recursive)
        let progress = TransferProgress()
        try upload([source], to: try RemotePath(path), options, progress)
        return try progress.result()
    }

    /// Copies a file or directory tree out of the cell, like `martlet get`.
    ///
    /// The rules of `upload` apply, and each local file is synced.
    @discardableResult public func download(
        _ path: String, to localPath: String, options: TransferOptions = TransferOptions()
    ) throws(MartletError) -> TransferSummary {
        let target = try DownloadTarget(try Self.local(localPath), sources: 1, allowsStream: false)
        let progress = TransferProgress()
        try download([try RemotePath(path)], to: target, options, progress)
        return try progress.result()
    }

    /// The totals of a directory tree, like `martlet du`. A symbolic link is not followed.
    public func usage(of path: String) throws(MartletError) -> TreeUsage {
        try with(path) { (path) throws(MartletError) in
            try attempt(path.text) { () throws(FileError) in
                let survey = try TreeSurvey(of: path, KeyedSource(caller))
                guard survey.unreadable.isEmpty else { throw .accessDenied }
                return TreeUsage(totals: survey.rows[0].totals)
            }
        }
    }

    /// The changes at or below a path, which need not exist any more. The feed begins `age` ago,
    /// or else with the oldest change that is kept.
    public func changes(at path: String, since age: Duration? = nil) throws(MartletError)
        -> ChangeFeed
    {
        let seconds = age.map { UInt32(clamping: $0.components.seconds) }
        return try changes(at: path, from: .seconds(seconds ?? .max))
    }

    /// Continues an earlier feed of the same path.
    public func changes(at path: String, after cursor: ChangeCursor) throws(MartletError)
        -> ChangeFeed
    {
        try changes(at: path, from: .cursor(cursor))
    }

    private func changes(at path: String, from beginning: ChangeFeed.Beginning)
        throws(MartletError) -> ChangeFeed
    {
        try with(path) { (path) throws(MartletError) in
            var feed = try ChangeFeed(at: path, from: beginning, KeyedSource(caller))
            feed.connection = connection
            return feed
        }
    }

    private static func local(_ path: String) throws(MartletError) -> [UInt8] {
        guard !path.isEmpty, !path.pathBytes.contains(0) else {
            throw MartletError(.usage, "a local path must not be empty or contain a zero byte")
        }
        return path.pathBytes
    }

    private func with<Value>(
        _ path: String, _ body: (RemotePath) throws(MartletError) -> Value
    ) throws(MartletError) -> Value {
        try connection.use { () throws(MartletError) in try body(try RemotePath(path)) }
    }

    // MARK: For the command line

    /// Reads at most `limit` entries, in the directory's own order, and sorts those.
    package func list(_ path: String, limit: Int) throws(MartletError) -> [FileInfo] {
        try with(path) { (path) throws(MartletError) in
            try caller.list(path, limit: limit).map { FileInfo($0.name, $0.attributes) }
        }
    }

    package func move(_ sources: [RemotePath], to target: RemotePath, replace: Bool)
        throws(MartletError)
    {
        try connection.use { () throws(MartletError) in
            try caller.move(sources, to: target, replace: replace)
        }
    }

    /// Whether the connection uses the cell key.
    package var hasCellKey: Bool { caller.fileSystem.ownKey == nil }

    /// Like `stat`, but nil if the path does not exist.
    package func find(_ path: String) throws(MartletError) -> FileInfo? {
        try with(path) { (path) throws(MartletError) in
            try path.resolveIfPresent(as: caller).map { FileInfo(path.name, $0) }
        }
    }

    /// Only the key limits this change; the credentials are not checked.
    package func setOwner(of path: String, user: UInt32, group: UInt32) throws(MartletError) {
        var changes = AttributeChanges()
        (changes.user, changes.group) = (user, group)
        try with(path) { (path) throws(MartletError) in
            let inode = try path.resolve(as: caller).inode
            _ = try attempt(path.text) { () throws(FileError) in
                try caller.fileSystem.setAttributes(inode, changes, size: nil)
            }
        }
    }

    /// The target of a symbolic link; nil for any other object.
    package func linkTarget(of file: FileInfo) throws(MartletError) -> [UInt8]? {
        guard file.kind == .symlink else { return nil }
        return try connection.use { () throws(MartletError) in
            try attempt(file.name.pathBytes.name) { () throws(FileError) in
                try caller.fileSystem.readLink(file.attributes.inode)
            }
        }
    }

    /// Errors of single files are recorded in `progress`, not thrown.
    package func upload(
        _ sources: [LocalSource], to target: RemotePath, _ options: TransferOptions,
        _ progress: TransferProgress
    ) throws(MartletError) {
        try options.validate()
        try connection.use { () throws(MartletError) in
            try Upload(caller, try options.heedingLosses(in: caller.fileSystem), progress).run(
                sources, to: target)
        }
    }

    /// Errors of single files are recorded in `progress`, not thrown.
    package func download(
        _ sources: [RemotePath], to target: DownloadTarget, _ options: TransferOptions,
        _ progress: TransferProgress
    ) throws(MartletError) {
        try options.validate()
        try connection.use { () throws(MartletError) in
            try Download(caller, options, progress).run(sources, to: target)
        }
    }
}
