// What a copy or a move may follow, replace and skip in its target.

import Base
import Glibc

enum TargetRules {
    /// Refuses sources that would replace each other in one directory.
    static func requireDistinct(_ sources: [(path: String, name: [UInt8])]) throws(MartletError) {
        var first: [[UInt8]: String] = [:]
        for (path, name) in sources {
            guard let other = first.updateValue(path, forKey: name) else { continue }
            throw MartletError(
                .refusedAsUnsafe,
                "\(other) and \(path) would get the same name in the target, so nothing was "
                    + "changed; give each its own target")
        }
    }

    /// Refuses to follow a symbolic link that the caller has named as the target, if another user
    /// may have chosen where it leads. An earlier recursive copy may have brought such a link, and
    /// given it to the caller.
    static func requireFollowing(
        _ link: Attributes, _ path: String, as credentials: Credentials, isRecursive: Bool
    ) throws(MartletError) {
        guard isRecursive || link.user != credentials.user && link.user != 0 else { return }
        let cause = isRecursive ? ", which -r does not follow" : " of user \(link.user)"
        throw MartletError(
            .refusedAsUnsafe,
            "the target \(path) is a symbolic link\(cause); remove it, or name the path that it "
                + "leads to")
    }

    /// Refuses to replace a directory or a special file. Only a directory merges with a directory.
    static func requireReplacing(_ target: Attributes, by kind: FileKind, _ path: String)
        throws(MartletError)
    {
        if target.kind == .symlink || target.kind == kind { return }
        if kind == .directory { throw MartletError(errno: ENOTDIR, path) }
        if target.kind == .directory { throw MartletError(errno: EISDIR, path) }
        guard target.kind != .file else { return }
        throw MartletError(
            .refusedAsUnsafe,
            "\(path): the target is not a regular file (\(target.kind)); remove it first")
    }

    static func directory(_ path: String) -> MartletError {
        MartletError(.failed, "\(path): is a directory; copy it recursively (-r)", errno: EISDIR)
    }
}

extension TransferOptions {
    /// Refuses to replace a write-protected file, as cp(1) does. The copy of a write-protected
    /// source has that mode too, and can be updated.
    func requireOverwriting(
        _ target: Attributes, by source: Attributes, as credentials: Credentials, _ path: String
    ) throws(MartletError) {
        guard !force, !credentials.isPrivileged, target.kind == .file,
            target.mode & 0o222 == 0, source.mode & 0o222 != 0
        else { return }
        throw MartletError(
            .denied, "\(path): the target is write-protected; make it writable, or use --force",
            errno: EACCES)
    }

    /// Whether a file is skipped if its target turns out to have the same content.
    func maySkip(_ source: Attributes, _ target: Attributes, isTop: Bool) -> Bool {
        skipUnchanged && !isTop && target.kind == .file && target.size == source.size
            && target.modified == source.modified
    }
}
