// Where a download creates an object: beside its target, under a temporary name.
//
// Invariant: the object gets its name only when it is complete. Otherwise it is removed.

import Base
import Glibc
import Platform

final class LocalWriter {
    private let directory: LocalObject
    private let path: LocalPath
    private let temporary = TemporaryName.next()
    private var mayRemain = true

    /// `directory` is the open directory of `path`.
    init(_ path: LocalPath, in directory: LocalObject) {
        (self.path, self.directory) = (path, directory)
    }
    deinit { if mayRemain { temporary.withPath { _ = unlinkat(directory.file, $0, 0) } } }

    func makeFile() throws(MartletError) -> LocalObject {
        try directory.open(temporary, O_RDWR | O_CREAT | O_EXCL, as: path.text)
    }

    /// Creates a symbolic link to `target`, or else a special file like `source`.
    func makeSpecial(like source: Attributes, target: [UInt8]?) throws(MartletError) -> LocalObject
    {
        try check(
            temporary.withPath { name in
                target?.withPath { symlinkat($0, directory.file, name) }
                    ?? mknodat(
                        directory.file, name, source.kind.typeBits | 0o600, dev_t(source.device))
            })
        let made = try directory.open(temporary, Descriptor.pathOnly, as: path.text)
        let found = try made.attributes()
        // Whoever can write to the directory may have exchanged the entry.
        guard found.kind == source.kind, found.links == 1 else {
            throw MartletError(errno: ESTALE, path.text)
        }
        return made
    }

    func makeLink(to first: LocalPath) throws(MartletError) {
        let home = try first.directory.openDirectory()
        try check(
            first.name.withPath { old in
                temporary.withPath { linkat(home.file, old, directory.file, $0, 0) }
            })
    }

    /// Gives the object its name. A rename between two links to one file keeps both names.
    func publish(isLink: Bool = false) throws(MartletError) {
        try check(
            temporary.withPath { old in
                path.name.withPath { renameat(directory.file, old, directory.file, $0) }
            })
        mayRemain = isLink
    }

    private func check(_ result: Int32) throws(MartletError) {
        if result < 0 { throw MartletError(errno: errno, path.text) }
    }
}
