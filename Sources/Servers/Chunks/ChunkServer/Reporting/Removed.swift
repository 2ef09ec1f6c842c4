// What a chunk server says that its masters do not know any more.

extension ChunkServer {
    /// Why the loop of such a disk halts.
    package static let removed =
        "this chunk server was removed from its cell: start it with an empty directory"
}
