// The query for the descriptions of several names, and its reply (K39).

package import Base

package struct DescribeRequest: Hashable, Coded {
    package enum Scope: UInt8, CaseIterable, Coded {
        /// The names are entries of the directory.
        case entries
        /// The names are the components of a path. The directory itself is described first.
        case path
        /// The same, and a regular file at the end of the path is opened for reading.
        case openedPath
    }
    package static let maxNames = Limits.directoryPage

    package var directory: InodeID
    package var names: [[UInt8]]
    /// The name of the extended attribute.
    package var attribute: [UInt8]
    package var scope: Scope

    package init(directory: InodeID, names: [[UInt8]], attribute: [UInt8], scope: Scope) {
        (self.directory, self.names) = (directory, names)
        (self.attribute, self.scope) = (attribute, scope)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.write(directory)
        writer.writeList(names) { $0.writeBytes($1) }
        writer.writeBytes(attribute)
        writer.write(scope.rawValue)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        directory = try reader.read()
        names = try reader.readList(bound: Self.maxNames) { (reader) throws(DecodeError) in
            try reader.readName()
        }
        attribute = try reader.readName()
        scope = try Scope(from: &reader)
    }
}

package struct DescribeReply: Hashable, Coded {
    /// One item for each name, nil for a missing one. A path has only those that exist.
    package var items: [Description?]
    /// False if the remaining items did not fit into the reply.
    package var isComplete: Bool
    /// The layout of the last item, if the query has opened it.
    package var layout: Layout?

    package init(items: [Description?], isComplete: Bool, layout: Layout? = nil) {
        (self.items, self.isComplete, self.layout) = (items, isComplete, layout)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.writeList(items) { $0.writeOptional($1) { $1.encode(into: &$0) } }
        writer.write(isComplete)
        writer.writeOptional(layout) { $1.encode(into: &$0) }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        items = try reader.readList(bound: DescribeRequest.maxNames + 1) {
            (reader) throws(DecodeError) in try reader.readOptional(Description.init(from:))
        }
        isComplete = try reader.readBool()
        layout = try reader.readOptional(Layout.init(from:))
    }
}
