// The checks of a change that do not depend on the state: bounds and malformed names.

package import Base

extension Change {
    /// The error that refuses the change in every state, or nil. Apply checks it again, so the
    /// leader may reply with it at once and save a log entry.
    package var fault: FileError? {
        switch self {
        case .create(let creation): return creation.fault
        case .link(_, _, let name), .removeDirectory(_, let name, _):
            return nameFault(name)
        case .unlink(_, let name, let holders, _):
            return nameFault(name) ?? listFault(holders.count, Limits.sessions)
        case .rename(_, let name, _, let newName, let flags, let holders, let whiteout, _):
            let known: RenameFlags = [.noReplace, .exchange, .whiteout]
            guard known.isSuperset(of: flags), !flags.contains(.exchange) || flags == .exchange,
                flags.contains(.whiteout) == (whiteout != nil)
            else { return .invalid }
            return nameFault(name) ?? nameFault(newName)
                ?? listFault(holders.count, Limits.sessions)
        case .setAttributes(_, let changes):
            let isKnown = InodeFlags.settable.isSuperset(of: changes.flags ?? [])
            return (changes.mode ?? 0) > 0o7777 || !isKnown ? .invalid : nil
        case .truncate(_, let size):
            return size > Limits.fileSize && size != Self.currentSize ? .tooLarge : nil
        case .extend(let files, _):
            return files.isEmpty ? .invalid : listFault(files.count, Limits.extendedFiles)
        case .allocate(_, let first, let sets):
            guard !sets.isEmpty, sets.count <= Limits.chunksPerAllocation else {
                return .invalid
            }
            let end = UInt64(first) + UInt64(sets.count)
            return end * UInt64(Limits.chunk) > Limits.fileSize ? .tooLarge : nil
        case .setExtendedAttribute(_, let name, let value, let flags):
            guard flags.rawValue <= 3 else { return .invalid }
            return attributeNameFault(name)
                ?? (value.count > Limits.attributeValue ? .listTooLong : nil)
        case .removeExtendedAttribute(_, let name): return attributeNameFault(name)
        case .lock(let request, _): return request.fault
        case .unlock(let ranges):
            // A partial unlock can split a lock and exceed the limit, so it must come alone.
            guard ranges.count < 2 || ranges.allSatisfy(\.isWhole) else { return .invalid }
            return ranges.lazy.compactMap(\.fault).first
                ?? listFault(ranges.count, Limits.unlocks)
        case .access(let accesses):
            return accesses.isEmpty ? .invalid : listFault(accesses.count, Limits.accesses)
        case .delegate(let directories, _):
            return listFault(directories.count, Limits.grantedDirectories)
        case .reserve(let count): return count > Limits.reservedInodes ? .invalid : nil
        case .journal(let entries):
            return entries.isEmpty ? .invalid : listFault(entries.count, Limits.journalBatch)
        case .volume(let change): return change.fault
        case .publish(let request): return request.fault
        case .remove(let removal): return nameFault(removal.place.name)
        case .succeed(.claim(let owners)): return inheritanceFault(owners)
        case .succeed(.replay(let changes)): return inheritanceFault(changes.map(\.range))
        // Opening a session is a separate command.
        case .openSession: return .invalid
        case .reallocate: return nil
        case .releaseOrphans, .renewSession, .closeSession, .operate, .succeed: return nil
        }
    }
}

extension FileLock {
    var fault: FileError? {
        first <= last && last <= Self.end && (flavour == .posix || isWhole) ? nil : .invalid
    }
}

extension Creation {
    fileprivate var fault: FileError? {
        if let fault = nameFault(name), kind != .file || !name.isEmpty { return fault }
        guard mode <= 0o7777, umask <= 0o777 else { return .invalid }
        guard kind == .symlink else { return target.isEmpty ? nil : .invalid }
        guard !target.isEmpty else { return .notFound }
        guard target.count <= Limits.symlinkTarget else { return .nameTooLong }
        return target.contains(0) ? .invalid : nil
    }
}

/// Names are 1 to `Limits.nameLength` bytes without `/` and NUL, and not "." or "..".
func nameFault(_ name: [UInt8]) -> FileError? {
    if name.count > Limits.nameLength { return .nameTooLong }
    if name.count <= 2, name.allSatisfy({ $0 == 0x2E }) { return .invalid }
    return name.contains { $0 == 0x2F || $0 == 0 } ? .invalid : nil
}

func attributeNameFault(_ name: [UInt8]) -> FileError? {
    guard !name.isEmpty, name.count <= Limits.attributeName else { return .range }
    return name.contains(0) ? .invalid : nil
}

private func inheritanceFault(_ locks: [FileLock]) -> FileError? {
    locks.allSatisfy { $0.flavour.isOfApplications && $0.fault == nil } ? nil : .invalid
}

private func listFault(_ count: Int, _ bound: Int) -> FileError? {
    count > bound ? .invalid : nil
}

extension Change {
    /// Whether a client may apply such a change locally and journal it.
    package var isForJournals: Bool {
        switch self {
        case .create, .link, .unlink, .removeDirectory, .rename, .setAttributes, .truncate, .extend,
            .allocate, .setExtendedAttribute, .removeExtendedAttribute, .releaseOrphans:
            true
        case .lock(let request, _): request.flavour.isForJournals && !request.isFileDelegation
        case .unlock(let ranges): ranges.allSatisfy(\.flavour.isForJournals)
        default: false
        }
    }
    /// Whether the change only returns directory delegations. From log format 3 on, a journal may
    /// contain such a change.
    package var isDelegationReturn: Bool {
        guard case .unlock(let ranges) = self else { return false }
        return ranges.allSatisfy { $0.flavour == .names }
    }
}

extension Outcome {
    /// Whether the whole change succeeded.
    package var isSuccess: Bool {
        switch self {
        case .done, .entry, .created, .opened, .layout: true
        case .extended(let outcomes):
            outcomes.allSatisfy { if case .done = $0 { true } else { false } }
        default: false
        }
    }
}
