// The process that removes a name, and the names that programs give to their temporary files.

/// What a client reports with a removal. It requires log format 4.
package struct Remover: Hashable, Coded {
    package var user: UInt32
    /// The process ID on the client's host; 0 if the client cannot see the process.
    package var process: UInt32
    /// The names that one call of `rm -r` or its equivalent removes share this number.
    package var removal: UInt32
    /// The name is a `TemporaryKind`, and the process has created it itself.
    package var isCreator = false
    package let program: [UInt8]

    private static let programLength = 16

    package init(user: UInt32, process: UInt32, removal: UInt32, program: [UInt8]) {
        (self.user, self.process, self.removal) = (user, process, removal)
        self.program = Array(program.prefix(Self.programLength))
    }

    /// A program that pauses for this long between two names begins a new removal.
    package static let pause = Interval.seconds(2)

    package func encode(into writer: inout ByteWriter) {
        writer.write(user)
        writer.write(process)
        writer.write(removal)
        writer.write(isCreator)
        writer.writeBytes(program)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (user, process, removal) = try (reader.read(), reader.read(), reader.read())
        isCreator = try reader.readBool()
        program = Array(try reader.readBytes(bound: Self.programLength))
    }
}

/// The purpose that a name suggests. The masters' state depends on these rules, so a change needs
/// a new log format.
package enum TemporaryKind: Hashable, Sendable {
    /// A rollback journal, a write-ahead log or its index, with the name of the database.
    case journal(database: [UInt8])
    /// A lock file, or another file that tells a program of unfinished work.
    case lock
    case scratch

    private static func list(_ words: String) -> [[UInt8]] {
        words.utf8.split(separator: UInt8(ascii: " ")).map(Array.init)
    }
    private static let journalSuffixes = list("-journal -wal -shm .wal .journal")
    private static let lockSuffixes = list(".lock -lock _lock .lck .pid .swp .swo .swx .laccdb")
    private static let lockPrefixes = list("~$ .~lock. .#")
    private static let lockNames = list("lock LOCK lockfile .lockfile")
    private static let scratchSuffixes = list(".tmp .TMP .temp")
    private static let scratchPrefixes = list("tmp .tmp")
    /// These record the versions of dependencies.
    private static let manifests = list(
        "Cargo.lock Gemfile.lock Pipfile.lock Podfile.lock bun.lock composer.lock deno.lock "
            + "flake.lock mix.lock pdm.lock pixi.lock poetry.lock pubspec.lock uv.lock yarn.lock")

    package init?(name: [UInt8]) {
        func isSuffix(_ suffix: [UInt8]) -> Bool { name.reversed().starts(with: suffix.reversed()) }
        if let suffix = Self.journalSuffixes.first(where: isSuffix) {
            self = .journal(database: name.dropLast(suffix.count))
        } else if Self.lockSuffixes.contains(where: isSuffix) && !Self.manifests.contains(name)
            || Self.lockPrefixes.contains(where: { name.starts(with: $0) })
            || Self.lockNames.contains(name)
        {
            self = .lock
        } else if Self.scratchSuffixes.contains(where: isSuffix)
            || Self.scratchPrefixes.contains(where: { name.starts(with: $0) })
        {
            self = .scratch
        } else {
            return nil
        }
    }
}

extension Change {
    package var remover: Remover? {
        switch self {
        case .publish(let request): request.publication.remover
        case .remove(let removal): removal.remover
        default: prefixedRemover
        }
    }

    /// The remover of the changes whose encoding predates removers.
    var prefixedRemover: Remover? {
        switch self {
        case .unlink(_, _, _, let remover), .removeDirectory(_, _, let remover),
            .rename(_, _, _, _, _, _, _, let remover):
            remover
        default: nil
        }
    }
}
