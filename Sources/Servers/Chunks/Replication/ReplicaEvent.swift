// The input and output of `SetReplica`.

package import Base

/// The state of a replica on its disk at startup.
package struct RestoredReplica: Hashable, Sendable {
    /// The durable epoch starts, ascending. Empty if the set is new on this disk.
    package var starts: [EpochStart]
    /// The highest epoch of any record. It exceeds the last start's only if damage has destroyed
    /// the start of that epoch.
    package var recordEpoch: Epoch
    /// The last record on the disk that no epoch start has truncated, even if it is damaged.
    package var prepared: RecordNumber
    /// The last record known to be committed.
    package var committed: RecordNumber
    /// Records that are damaged, ascending.
    package var damaged: [RecordNumber]

    package init(
        starts: [EpochStart], prepared: RecordNumber, committed: RecordNumber,
        damaged: [RecordNumber], recordEpoch: Epoch = .none
    ) {
        self.starts = starts
        self.recordEpoch = recordEpoch
        self.prepared = prepared
        self.committed = committed
        self.damaged = damaged
    }
}

/// A record that has no number yet.
package struct RecordDraft: Hashable, Sendable {
    package var session: SessionID
    package var sequence: RequestNumber
    package var firstUnacked: RequestNumber
    package var truncation: UInt32
    package var body: RecordBody

    package init(
        session: SessionID, sequence: RequestNumber, firstUnacked: RequestNumber,
        truncation: UInt32, body: RecordBody
    ) {
        self.session = session
        self.sequence = sequence
        self.firstUnacked = firstUnacked
        self.truncation = truncation
        self.body = body
    }
    /// A record that belongs to no client session.
    package init(_ body: RecordBody, truncation: UInt32 = 0) {
        self.init(
            session: .none, sequence: RequestNumber(rawValue: 0),
            firstUnacked: RequestNumber(rawValue: 0), truncation: truncation, body: body)
    }
}

/// Records that get one answer, when the last one commits or the replica ceases to be the primary.
package struct WriteDraft: Hashable, Sendable {
    /// Identifies the write in its answer.
    package var tag: UInt64
    package var records: [RecordDraft]

    package init(tag: UInt64, _ records: [RecordDraft]) {
        self.tag = tag
        self.records = records
    }
}

package enum ReplicaEvent: Hashable, Sendable {
    /// A configuration from the masters (C1). An outdated one is ignored.
    case configure(SetConfiguration)
    /// The masters know that clients have synced this record. It precedes `configure` (C30).
    case require(RecordNumber)
    /// Writes to number in order and to send together. Allowed only while `takesWrites` is true.
    case writes([WriteDraft])
    /// A peer's message. The host has verified the sender.
    case message(ReplicationMessage)
    /// The disk's log is durable up to this number.
    case durable(through: LogNumber)
    /// The answer to `load`.
    case loaded(RecordNumber, LoadResult)
    /// A record was found to be damaged.
    case damaged(RecordNumber)
    /// The last connection to the disk's server broke, so messages may have been lost.
    case lost(DiskID)
    /// The masters order the backfill of a learner (C9). Ignored in another epoch, and while
    /// another learner is counted.
    case fill(Epoch, learner: DiskID)
    /// The masters order this stray replica to be emptied, because all members have adopted this
    /// epoch (C14). Ignored by a member, and by a replica that knows a later epoch.
    case discard(SetConfiguration)
    /// The host lets the primary load the next batch for its learner; see `backfillTarget`.
    case backfill
    /// A read waits for the primary's lease (C11).
    case wantLease
    /// This backup's disk is full, and has blocks of the set that need compaction.
    case wantFold
    /// Time has passed.
    case tick
}

extension ReplicaEvent {
    /// A single write.
    package static func write(tag: UInt64, _ records: [RecordDraft]) -> ReplicaEvent {
        .writes([WriteDraft(tag: tag, records)])
    }
}

/// An action for the host, which performs the actions in order.
package enum ReplicaEffect: Hashable, Sendable {
    /// Appends to the disk's log. The host calls `placed` for each append, in order.
    case appendEpoch(EpochStart)
    case append(Record)
    /// Every record up to this is committed.
    case commit(through: RecordNumber)
    /// Sent at most once, to `receiver`.
    case send(ReplicationMessage)
    /// Reads the record with this number. The host answers with `loaded`.
    case load(RecordNumber)
    case answer(tag: UInt64, WriteOutcome)
    /// A good copy that replaces a damaged record on the disk. The body `nothing` means that later
    /// records have superseded it.
    case repaired(Record)
    /// No member can supply this damaged record, and the epoch accepts the loss. The host replaces
    /// it with a record that has no payload (decision 0020).
    case givenUp(RecordNumber)
    /// A message for the operator.
    case alarm(String)
}

package enum WriteOutcome: Hashable, Sendable {
    /// The write is durable on every member (C5). The number is that of its last record.
    case committed(RecordNumber)
    /// This replica is not the primary, or the set has too few members. The outcome is unknown, so
    /// the client resends the write with the same sequence (S7, C15).
    case notPrimary
}
