// What the kernel layer asks of an open file, and what it tells it about the kernel's page cache.
// `PageRetention` and `InvalidationOrder` have the rules (K11, K24).

package import Base
package import ClientPure
package import ClientSessions

// MARK: Retention

extension OpenInode {
    /// Whether the kernel may have dirty mapped pages, which this client has not seen.
    package var mayBeMapped: Bool { inspect { $0.handles.mappers > 0 } }
    package var mayHavePages: Bool { inspect { $0.pages.isCached || $0.pages.hasStalePages } }

    package func markPagesCached() { note { $0.pages.markCached() } }
    /// Each of these two makes the next open drop the pages.
    package func markPagesDiverged() { note { $0.pages.retention.markDiverged() } }
    func markPagesOutdated() { note { $0.pages.retention.markOutdated() } }

    /// Decides for an open. Returns nil if the kernel keeps its pages, and may then serve reads
    /// without a request.
    package func pagesToDrop(at open: OpenOptions) -> PageRetention.Drop? {
        note { state in
            let isTrusted =
                switch state.pageTrust {
                case .current: true
                case .unconfirmed: !open.read
                case .outdated, .diverged: false
                }
            // Without a record of pages, the kernel drops any that this process does not know of.
            guard isTrusted, state.pages.retention.hasPages, state.pages.isSettled, !open.truncate
            else { return state.pages.retention.drop }
            // Kept pages cause no read request, but the file must be revalidated (K2).
            state.pages.markCached()
            return nil
        }
    }
    package func didDropPages(_ drop: PageRetention.Drop) {
        note { $0.pages.retention.finish(drop) }
    }

    /// The kernel has the file open from an earlier process, which has recorded this truncation
    /// number for the kernel's size (K34).
    package func distrustPages(truncation: UInt32?, hasLoss: Bool) {
        note { $0.pages.distrust(mayBeShorter: hasLoss || truncation != $0.map.truncation) }
        recordSize()
    }

    /// The kernel discards a mapped page whose write-back has failed.
    package func recordLostPage(_ error: FileError) {
        guard !inspect({ $0.isRemoved }) else { return }
        losses.record(inode, error, "mapped pages are lost: \(error)", pausesRemovals: false)
    }
}

// MARK: Invalidations

extension OpenInode {
    /// Whether finished invalidations cover all known changes.
    package var isKernelCurrent: Bool { inspect { $0.pages.order.isCurrent } }
    /// The next invalidation must cover a change that the attributes do not show.
    package func outdateKernel() { note { $0.pages.order.noteChange() } }
    /// An append has ended beyond the kernel's size. The next invalidation must install the true
    /// size, because it voids the reply that would show it.
    package func outdateKernelSize() {
        note { state in
            state.pages.order.noteGrowth()
            state.pages.order.noteChange()
        }
    }

    /// Begins an invalidation if one is due. Returns the size for `KernelNotifier.dropPages`.
    package func beginDueInvalidation() -> UInt64? { note { $0.pages.order.begin(size: $0.size) } }
    /// Waits for the running invalidation, and begins another one.
    package func beginInvalidation() -> UInt64 {
        wait { state in
            guard !state.pages.order.isRunning else { return nil }
            state.pages.order.noteChange()
            state.pages.order.request()
            return state.pages.order.begin(size: state.size)
        }
    }
    package func endInvalidation() { change { $0.pages.order.end() } }

    /// The kernel's size was raised. Returns whether an invalidation is due. One is also needed if
    /// a truncation has passed the extension.
    package func didExtendKernel(to size: UInt64) -> Bool {
        note { state in
            if state.size < size {
                state.pages.order.noteEarlierSize(size)
                state.pages.order.noteChange()
                state.pages.order.request()
            }
            return state.pages.order.isDue
        }
    }
    /// Runs `discard` under the lock. It makes the kernel ignore the replies to earlier requests.
    package func discardReplies(by discard: () -> Void) {
        note { state in
            discard()
            state.pages.order.noteDiscard()
        }
    }
}

// MARK: Replies

extension OpenInode {
    /// Whether the reply to an attribute request must precede the invalidation that would void it.
    package func replyPrecedesInvalidation() -> Bool {
        note { $0.pages.order.precedesInvalidation() }
    }

    /// Counts a handle of the kernel. With the first one, this file takes over from the record in
    /// `references`, which `refresh` brings up to date. If `isEmptied`, the kernel sets the size.
    package func addKernelHandle(
        in references: InodeReferences, isEmptied: Bool,
        refresh: (inout InodeReferences.Copy, _ new: InodeReferences.Copy) -> Void
    ) -> (size: UInt64, mayLackSize: Bool) {
        note { state in
            let new = InodeReferences.Copy(state.shown)
            var mayLackSize = false
            references.update(inode) { copy in
                defer { mayLackSize = copy.mayLackSize }
                if !isEmptied { copy.noteSize(new.size) }
                copy.handles += 1
                guard copy.handles == 1, !isEmptied else { return }
                refresh(&copy, new)
                state.pages.order.noteEarlierSize(copy.sizeBound)
            }
            return (state.size, mayLackSize)
        }
    }
    /// Leaves in `references` what the kernel knows of the file.
    package func removeKernelHandle(in references: InodeReferences) {
        inspect { state in
            var last = InodeReferences.Copy(state.shown)
            last.sizeBound = max(last.sizeBound, state.pages.order.sizeBound)
            if !state.pages.order.isCurrent { last.digest = 0 }
            references.update(inode) { copy in
                last.handles = max(0, copy.handles - 1)
                last.mayLackSize = copy.mayLackSize
                last.isResizedRemotely = copy.isResizedRemotely || state.isResizedRemotely
                copy = last
            }
        }
    }
    /// The file's ctime, if another client has changed its size (K26).
    package func lastChangeIfResized(_ references: InodeReferences) -> Timestamp? {
        var (isResized, changed) = inspect { ($0.isResizedRemotely, $0.attributes.changed) }
        references.update(inode) { if $0.isResizedRemotely { isResized = true } }
        return isResized ? changed : nil
    }

    /// Whether a read that returns `count` bytes can show a smaller size, or follows stale pages.
    package func review(_ read: Range<UInt64>, count: Int) -> (mayShrink: Bool, isStale: Bool) {
        inspect {
            ($0.pages.order.mayShrink(read, count: count, size: $0.size), $0.pages.hasStalePages)
        }
    }

    package enum ShortRead {
        case sent, refused
        /// An invalidation must finish first.
        case waiting
        /// The kernel must request this size first. `endShrink` must follow.
        case shrinking(to: UInt64)
    }
    /// Makes one attempt to reply to a read that can show a smaller size. `isBlocked` tells whether
    /// the invalidation cannot finish. The closures run under the lock, which keeps the next
    /// invalidation from starting before the reply.
    package func sendShort(
        _ read: Range<UInt64>, count: Int, pageSize: Int, mayRequestSize: Bool,
        reply: () -> Void, isBlocked: () -> Bool, discardReplies: () -> Void
    ) -> ShortRead {
        note { state in
            let size = state.size
            switch state.pages.order.admit(read, count: count, size: size, pageSize: pageSize) {
            case .send:
                reply()
                return .sent
            case .refuse: return .refused
            case .wait: guard isBlocked() else { return .waiting }
            }
            if mayRequestSize {
                state.pages.order.beginShrink()
                return .shrinking(to: state.size)
            }
            if !state.pages.order.hasRefusals { discardReplies() }
            state.pages.order.refuse(read)
            return .refused
        }
    }
    /// `taken` is the size that the kernel now has, if it has taken one.
    package func endShrink(to taken: UInt64?) {
        note { $0.pages.order.endShrink(to: taken, size: $0.size) }
    }
}

// MARK: Prefills

/// The version of a file's content. There is none while this client may be changing it.
package struct ContentVersion: Equatable {
    private let changes, writes, size: UInt64

    fileprivate init?(_ state: InodeState) {
        guard state.handles.writers == 0, !state.writes.isWriting, !state.validity.isInconsistent,
            state.buffer.isClean
        else { return nil }
        (changes, writes, size) = (state.pages.order.changes, state.buffer.tick, state.size)
    }
}

extension OpenInode {
    /// Reserves the ranges to prefill after a read of `count` bytes, until `endPlan`.
    package func planPrefill(around offset: UInt64, count: Int)
        -> (ContentVersion, [Range<UInt64>])?
    {
        note { state in
            guard let version = ContentVersion(state) else { return nil }
            let ranges = state.pages.planPrefill(around: offset, count: count, size: state.size)
            return ranges.isEmpty ? nil : (version, ranges)
        }
    }
    package func endPlan(_ ranges: [Range<UInt64>]) { note { $0.pages.endPlan(ranges) } }

    /// Holds writes back until `endPrefill`. Returns false instead if the content has changed.
    package func beginPrefill(of version: ContentVersion) -> Bool {
        note { state in
            // A missing block may be the result of a truncation that only the masters know of.
            let isSame = ContentVersion(state) == version && state.validity.isLayoutProven
            if isSame { state.pages.beginPrefill() }
            return isSame
        }
    }
    /// Returns false if the prefill may have stored outdated pages, which need an invalidation.
    package func endPrefill() -> Bool { change { $0.pages.endPrefill() } }

    /// Errors: interrupted, timedOut.
    package func awaitPrefills(_ deadline: Deadline) throws(FileError) {
        try wait(deadline) { $0.pages.prefills > 0 ? nil : () }
    }
    /// An outdated prefill could store its pages after the kernel has dropped the others.
    package func awaitStalePrefills() {
        wait(atMost: Limits.lockPark) { !$0.pages.hasStalePrefill }
    }
}

extension InodeState {
    /// A local truncation counts as a change, but restores `changedAt`.
    fileprivate var isResizedRemotely: Bool { pages.order.isResized && validity.changedAt > .zero }
}
