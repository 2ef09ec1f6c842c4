// Queries for the attributes and one extended attribute of many names (K39). The leader answers
// each of them; no cache is used.

package import Base
package import ClientData
import ClientMetadata
package import ClientSessions
import Wire

extension Publisher {
    private static let reading = OpenOptions(read: true)

    /// Describes entries of a directory; nil for a missing one. Errors: stale, notDirectory.
    package func describe(
        _ names: [[UInt8]], in directory: InodeID, attribute: [UInt8],
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [Description?] {
        let deadline = client.deadline(cancellation)
        var found: [Description?] = []
        while found.count < names.count {
            let request = Self.request(names[found.count...], directory, attribute, .entries)
            let items = try describe(request, in: nil, deadline).items
            guard (1...request.names.count).contains(items.count) else { throw .io }
            found += items
        }
        return found
    }

    /// Describes `directory` and then each component of a path, up to a missing name or one that is
    /// not a directory. With `opens`, a regular file at the end of the whole path is opened for
    /// reading. With a client key, `.root` is the key's directory.
    /// Errors: stale (`directory` is gone), accessDenied, nameTooLong (the path).
    package func describe(
        path: [[UInt8]], from directory: InodeID, attribute: [UInt8], opens: Bool = false,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (trail: [Description], file: OpenFile?) {
        guard path.count <= DescribeRequest.maxNames else { throw .nameTooLong }
        let deadline = client.deadline(cancellation)
        let directory = directory == .root ? client.ownKey?.root ?? .root : directory
        while true {
            var (trail, file) = try walk(path, from: directory, attribute, opens: opens, deadline)
            guard opens, trail.count == path.count + 1, let last = trail.last?.attributes,
                last.kind == .file
            else { return (trail, nil) }
            do throws(FileError) {
                (file, trail[path.count].attributes) = try client.finishOpen(
                    of: last.inode, file, Self.reading, cancellation)
                return (trail, file)
            } catch {
                // The query could not open the file, and it was removed before the second request.
                guard error == .stale else { throw error }
                try deadline.check()
            }
        }
    }

    /// Takes several queries only if the extended attributes exceed a reply.
    private func walk(
        _ path: [[UInt8]], from directory: InodeID, _ attribute: [UInt8], opens: Bool,
        _ deadline: Deadline
    ) throws(FileError) -> (trail: [Description], file: OpenFile?) {
        var trail: [Description] = []
        while true {
            let request = Self.request(
                path[max(trail.count - 1, 0)...], trail.last?.attributes.inode ?? directory,
                attribute, opens ? .openedPath : .path)
            let (reply, file): (DescribeReply, OpenFile?)
            do throws(FileError) {
                (reply, file) =
                    opens
                    ? try describeAndOpen(request, deadline)
                    : (try describe(request, in: nil, deadline), nil)
            } catch {
                guard error == .stale, !trail.isEmpty else { throw error }
                return (trail.dropLast(), nil)
            }
            trail = trail.dropLast() + reply.items.compactMap { $0 }
            guard !trail.isEmpty else { throw .io }
            if reply.isComplete { return (trail, file) }
        }
    }

    private func describeAndOpen(_ request: DescribeRequest, _ deadline: Deadline)
        throws(FileError) -> (DescribeReply, OpenFile?)
    {
        try client.masters.inSession(deadline) { (session) throws(FileError) in
            let epoch = client.grants.epoch
            return try metadata.opens.during { () throws(FileError) in
                try client.table.watching { (mark) throws(FileError) in
                    let reply = try describe(request, in: session, deadline)
                    guard let layout = reply.layout, case let last?? = reply.items.last else {
                        return (reply, nil)
                    }
                    let version = FileVersion(last.attributes, layout, session, epoch: epoch)
                    return (reply, client.adopt(version, Self.reading, since: mark))
                }
            }
        }
    }

    private func describe(
        _ request: DescribeRequest, in session: ClientSession?, _ deadline: Deadline
    ) throws(FileError) -> DescribeReply {
        guard (1...Limits.attributeName).contains(request.attribute.count) else { throw .range }
        return try metadata.ask(.describe(request), in: session, deadline)
    }

    /// No entry has an overlong name, so an empty one stands in for it.
    private static func request(
        _ names: ArraySlice<[UInt8]>, _ directory: InodeID, _ attribute: [UInt8],
        _ scope: DescribeRequest.Scope
    ) -> DescribeRequest {
        let page = names.prefix(DescribeRequest.maxNames).map {
            $0.count > Limits.nameLength ? [] : $0
        }
        return DescribeRequest(
            directory: directory, names: page, attribute: attribute, scope: scope)
    }
}
