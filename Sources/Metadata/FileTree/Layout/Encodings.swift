// The changes that give a frozen layer a stripe, and that move a stripe to another group.

package import Base

extension FileTree {
    package var stripes: StripeTable { _read { yield layers.stripes } }

    /// A frozen chunk with its whole length; nil if nothing refers to it.
    package func frozenLayer(_ id: ChunkID) -> ChunkLayer? {
        layers.frozen[id].map { layer($0, length: $0.length) }
    }

    /// Whether the masters still need a layer in this form: it is the layer's place, or its open
    /// encoding.
    package func holds(_ layer: ChunkLayer) -> Bool {
        guard let stripe = layer.stripe?.id else { return recordedChunk(layer.place) != nil }
        return stripes.contains(stripe, in: layer.set)
            || stripes.encodings[layer.chunk]?.stripe == stripe
    }

    func stripe(_ id: StripeID, length: UInt32, in group: SetID) -> Stripe? {
        stripes[group].map { Stripe(id, code: $0.code, length: length, columns: $0.columns) }
    }

    /// The layer as it would be stored in a group.
    package func layer(_ layer: ChunkLayer, as id: StripeID, in group: SetID) -> ChunkLayer {
        var coded = layer
        (coded.set, coded.stripe) = (group, stripe(id, length: layer.bounds.length, in: group))
        return coded
    }

    /// A session that repeats an encoding gives up its earlier attempt.
    package mutating func beginEncoding(
        _ id: ChunkID, in group: SetID, as stripe: StripeID, by session: SessionID, _ rules: Rules
    ) -> Outcome {
        guard let source = frozenLayer(id),
            layers.frozen[id]?.parent == nil || rules.has(.safeDefaults),
            stripes.encodings[id]?.session ?? session == session,
            let target = stripes[group], target.takesStripes
        else { return .refused(Refusal(.changedChain, 0)) }
        layers.stripes.cancelEncoding(of: id, &chunks)
        layers.stripes.add(
            OpenEncoding(
                key: id, stripe: stripe, group: group, session: session,
                length: source.bounds.length))
        layers.stripes.uncounted += target.columns
        return .encoding(source, into: layer(source, as: stripe, in: group))
    }

    /// Makes the stripe the layer's place, and releases the old copy (E11).
    mutating func finishEncoding(_ stored: StoredStripe) -> Outcome {
        guard let encoding = stripes.encodings[stored.layer], encoding.stripe == stored.stripe,
            stripes[encoding.group]?.takesStripes == true, let chunk = layers.frozen[stored.layer]
        else { return .refused(Refusal(.changedChain, 0)) }
        let volume = owner(of: chunk, context.rules).volume
        layers.stripes.removeEncoding(of: chunk.key)
        layers.releaseCopy(of: chunk, &chunks)
        layers.stripes.add(
            StripeEntry(
                key: StripeEntry.Key(group: encoding.group, stripe: stored.stripe),
                layer: chunk.key, volume: volume, length: chunk.length))
        layers.place(chunk.key, as: stored.stripe, in: encoding.group)
        return .done
    }

    mutating func cancelEncoding(_ layer: ChunkID, _ stripe: StripeID) {
        guard stripes.encodings[layer]?.stripe == stripe else { return }
        layers.stripes.cancelEncoding(of: layer, &chunks)
    }

    mutating func cancelEncodings(of session: SessionID) {
        for encoding in stripes.encodings where encoding.session == session {
            layers.stripes.cancelEncoding(of: encoding.key, &chunks)
        }
    }

    /// Moves a stripe to the newest replacement of its group (E13).
    mutating func moveStripe(_ stored: StoredStripe) -> Outcome {
        guard let key = layers.frozen[stored.layer]?.stripeKey, key.stripe == stored.stripe,
            stripes[key.group]?.replacement == stored.group
        else { return .refused(Refusal(.changedChain, 0)) }
        layers.stripes.move(key, &chunks)
        layers.place(stored.layer, as: stored.stripe, in: stored.group)
        return .done
    }

    /// The volume that decides the code of a layer: that of its only referrer, or else that of its
    /// own file, or of a clone once that file has given it up (E4). A layer below a shared one
    /// counts as shared.
    func owner(of layer: FrozenChunk, _ rules: Rules) -> (volume: VolumeID, isShared: Bool) {
        var (chunk, isShared) = (layer, false)
        // The count bounds the walk even if a damaged checkpoint contained a cycle.
        for _ in 0..<layers.frozenCount {
            var referrer = chunk.soleReferrer
            if referrer == nil {
                guard rules.has(.safeDefaults) else { break }
                guard chunk.references == chunk.cloneReferences else {
                    return (lastVolume(of: chunk.key.inode), true)
                }
                (referrer, isShared) = (layers.firstClone(of: chunk.key), true)
            }
            if case .live(let file, _)? = referrer { return (lastVolume(of: file), isShared) }
            guard case .frozen(let id)? = referrer, let child = layers.frozen[id] else { break }
            chunk = child
        }
        return (lastVolume(of: layer.key.inode), true)
    }

    /// The volume of a file that is live or in a snapshot.
    func lastVolume(of file: InodeID) -> VolumeID {
        inodes.find(file).map { inodes[$0].volume } ?? history.content(of: file, in: .none)?.volume
            ?? .none
    }

    // MARK: Groups

    package mutating func addGroup(_ group: StripeGroup, replacing old: SetID?) {
        if let old { layers.stripes.replace(old, with: group) } else { layers.stripes.add(group) }
    }

    package mutating func retireGroup(_ group: SetID, in slot: Slot) {
        layers.stripes.retire(group, in: slot)
    }

    /// Returns the columns that end with the group. Their deletions are no longer ordered.
    package mutating func removeGroup(_ group: StripeGroup) -> [SetID] {
        let ended = layers.stripes.remove(group)
        for column in ended { chunks.forgetDeletions(in: column) }
        return ended
    }

    /// Returns each column once for every shard that it has got since the last call.
    package mutating func takeUncountedShards() -> [SetID] {
        stripes.uncounted.isEmpty ? [] : exchange(&layers.stripes.uncounted, with: [])
    }

    // MARK: Restores

    /// An encoding of the dump may have been finished later, so its shards are kept (A6). Returns
    /// each column once for every such shard.
    package mutating func forgetEncodings() -> [SetID] {
        layers.stripes.settings?.keepsGroups = true
        return Array(stripes.encodings).flatMap { encoding in
            layers.stripes.removeEncoding(of: encoding.key)
            return stripes[encoding.group]?.columns ?? []
        }
    }

    package mutating func releaseRestoredGroups() { layers.stripes.settings?.keepsGroups = false }
}
