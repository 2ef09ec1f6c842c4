// The objects behind the kernel's handles. A handle is a number, which stays valid in a successor.

import Client
import Synchronization

/// An open file.
final class FileHandle: Sendable {
    let file: OpenFile
    /// Reads and writes through this handle bypass the page cache; mappings do not.
    let isDirect: Bool
    /// What its open did with the page cache; nil if an earlier process opened it.
    let pages: PageKeeper.Decision?

    init(file: OpenFile, isDirect: Bool, pages: PageKeeper.Decision?) {
        (self.file, self.isDirect, self.pages) = (file, isDirect, pages)
    }
}

/// The open files, by `OpenFile.number`.
final class FileHandles: Sendable {
    private let handles = Mutex<[UInt64: FileHandle]>([:])

    /// Nil for an inherited handle whose file was lost.
    subscript(number: UInt64) -> FileHandle? { handles.withLock { $0[number] } }
    func add(_ handle: FileHandle) { handles.withLock { $0[handle.file.number] = handle } }
    func remove(_ number: UInt64) -> FileHandle? {
        handles.withLock { $0.removeValue(forKey: number) }
    }
}

/// The open directories, by the number of the request that opened them. A directory handle holds
/// only a cache, so it is created when it is first used, in whichever process that is.
final class DirectoryHandles: Sendable {
    private let handles = Mutex<[UInt64: DirectoryHandle]>([:])

    subscript(number: UInt64) -> DirectoryHandle {
        handles.withLock { handles in
            if let known = handles[number] { return known }
            let new = DirectoryHandle()
            handles[number] = new
            return new
        }
    }
    func remove(_ number: UInt64) { handles.withLock { $0[number] = nil } }
}
