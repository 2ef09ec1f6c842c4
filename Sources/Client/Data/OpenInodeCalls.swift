// What the calls of the file system ask of an open file, and what they tell it.

package import Base
import ClientMetadata
import ClientPure
package import ClientSessions

extension OpenInode {
    package var session: ClientSession { inspect { $0.session } }
    /// The cached attributes and size. Both include buffered writes.
    package var attributes: Attributes { inspect { $0.shown } }
    package var size: UInt64 { inspect { $0.size } }
    var flags: InodeFlags { inspect { $0.attributes.flags } }
    package var hasUnsettledWrites: Bool { inspect { !$0.buffer.isClean } }

    /// The request for blocks under the present layout.
    func read(of first: FileBlock, count: Int = 1, at place: BlockPlace) -> BlockRead {
        inspect { $0.read(of: first, count: count, at: place) }
    }

    // MARK: Handles

    /// Applies the reply to an open. `isNew` means that this object was made from it. `isCounted`
    /// is false if the open belongs to another session than the file, and must be closed.
    func addHandle(
        _ version: FileVersion, _ counter: OpenCounter, _ options: OpenOptions, isNew: Bool
    ) -> (shown: Attributes, isCounted: Bool) {
        let attributes = version.attributes
        return change { state in
            // A reader may have its label from a cached directory that predates the volume (V27).
            if options.write, !state.isWritable, !state.writes.isWriting {
                let label = VolumeLabel(volume: attributes.volume, epoch: version.epoch)
                state.relabel(label, attributes, version.layout)
            }
            state.handles.countWriter(options, by: 1)
            guard case .leader(let lacksCapability) = counter else {
                if !isNew { state.adopt(attributes, own: attributes.size) }
                return (state.shown, true)
            }
            if !isNew { state.adopt(attributes, version.layout, chunks: 1) }
            // The next read must check whether an own change has hidden another client's write.
            if state.hasUnvalidatedChange { state.validity.expire() }
            if lacksCapability, state.attributes == attributes {
                state.validity.noteCapability(isAbsent: true)
            }
            let isCounted = state.session === version.session
            if isCounted { state.handles.countOpen() }
            return (state.shown, isCounted)
        }
    }

    /// The kernel writes mapped pages after the last `close`, and ignores errors of a release.
    func removeWriter(_ options: OpenOptions) {
        let loss = change { state -> FileError? in
            state.handles.countWriter(options, by: -1)
            if !state.isRemoved { state.buffer.deferWrites() }
            return state.handles.writers == 0 ? state.unreportedLoss : nil
        }
        if let loss { losses.record(inode, loss, "writes failed after the last close") }
    }

    /// The caches are known to have been current at this time.
    func renew(at time: Instant) { note { $0.validity.renew(at: time) } }

    // MARK: Creation and removal

    /// The open that has returned this file has also created it.
    package func noteCreation() {
        note { state in
            state.validity.noteCapability(isAbsent: true)
            state.writes.noteTailChecked(at: state.validity.validatedAt)
            state.writes.isNew = true
        }
    }
    /// Whether a `close` or a sync will make the file's name and attributes durable (K46).
    package var awaitsFirstClose: Bool { inspect { $0.writes.isNew } }
    package func noteFirstClose() { note { $0.writes.isNew = false } }

    /// This client has removed the last name, so no other change has to wait for the content.
    package func noteRemoval() {
        change { state in
            state.markRemoved()
            state.buffer.endDeferral()
        }
    }
    /// The last handle of a file that never had a name is being closed.
    func discardNameless() {
        change { state in
            state.markRemoved()
            state.buffer.abandon(nil)
        }
    }

    // MARK: Attributes

    /// Applies the reply to a change of attributes, and returns those to show. If the change
    /// `setsTime`, all further commits of the buffered writes carry the new mtime (K45).
    package func applyChange(_ changed: Attributes, setsTime: Bool, isDelegated: Bool) -> Attributes
    {
        change { state in
            // The leader may have missed the open of a reader, and with it another client's write
            // that this change hides. A reader thus takes its change for another's.
            state.adopt(changed, own: isDelegated || state.isWritable ? 0 : nil)
            if setsTime {
                state.buffer.date(changed.modified)
                state.writes.noteTime(isExplicit: true)
            }
            return state.shown
        }
    }

    /// Queries `security.capability`, unless it was absent and the file has not changed since.
    package func capability(_ query: () throws(FileError) -> [UInt8]?) throws(FileError) -> [UInt8]?
    {
        let (isAbsent, changes) = inspect { ($0.validity.lacksCapability, $0.validity.changes) }
        if isAbsent { return nil }
        if let value = try query() { return value }
        note { if $0.validity.changes == changes { $0.validity.noteCapability(isAbsent: true) } }
        return nil
    }
    package func forgetCapability() { note { $0.validity.noteCapability(isAbsent: false) } }

    // MARK: Publications

    /// Throws any loss of a nameless file, even one that `write` has reported.
    package func requireCompleteIfNameless() throws(FileError) {
        guard let loss = inspect({ $0.isNameless ? $0.buffer.lastFailure : nil }) else { return }
        throw loss == .noSpace || loss == .quota ? loss : .io
    }

    /// Gives this empty nameless file the layers of `source`, through `request`. Errors: invalid,
    /// notSupported (the source has no layers, or has unsettled writes), and those of `request`.
    package func clone(_ source: OpenInode, by request: () throws(FileError) -> Outcome)
        throws(FileError)
    {
        guard inspect({ $0.isNameless && $0.size == 0 }) else { throw .invalid }
        guard source.inspect({ $0.map.isLayered && $0.buffer.isClean }) else { throw .notSupported }
        guard case .opened(let attributes, let layout) = try request() else { throw .io }
        change { _ = $0.applyTruncation(attributes, layout, to: attributes.size) }
    }
}
