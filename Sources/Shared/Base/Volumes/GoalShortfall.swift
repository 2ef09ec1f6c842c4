// A finding of `fsck`: a file with data in a replica set of a lower goal than its volume's (V12).

package struct GoalShortfall: Hashable, Coded {
    package var path: [UInt8] = []
    package var volume: VolumeID
    package var replicas: UInt8
    package var goal: UInt8
    /// The layer workers will move the data without further action.
    package var isMoving: Bool

    package init(volume: VolumeID, replicas: UInt8, goal: UInt8, isMoving: Bool) {
        (self.volume, self.replicas, self.goal, self.isMoving) = (volume, replicas, goal, isMoving)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(volume, replicas, goal, isMoving, path)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            volume: reader.get(), replicas: reader.get(), goal: reader.get(), isMoving: reader.get()
        )
        path = try reader.get()
    }
}
