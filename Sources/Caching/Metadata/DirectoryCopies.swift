// Copies of directories that others may change and read as well (K17): questions about them are
// answered here for as long as the leader lets nobody change them.
//
//   a copy    event                                            next
//   (none)    asked for                                        coming
//   coming    all of its names are here                        there
//   either    others want to change it, this client does so,   (none): the leader hears it
//             or nobody asked for long
//   either    another master leads                             (none)
//
// Invariant: a copy answers only before `until`: the leader was asked less than
// `Limits.shareTerm` before, and said then what others want to change.

package import Base
package import FileTree

/// See the head of this file.
package struct DirectoryCopies: KnownNames, Sendable {
    /// Nobody asked for it for so long: it goes.
    private static let idle = Interval.seconds(5)

    private let session: SessionID
    private var part: FileTree
    /// When each was used last.
    private var used: [InodeID: Instant] = [:]
    private var coming: [InodeID: UInt64] = [:]
    /// The number of the last that was asked for.
    package private(set) var number: UInt64 = 0
    /// The leadership that gave them.
    package private(set) var leader: UInt64 = 0
    private var until = Instant.zero

    /// None, of a session.
    package init(of session: SessionID) {
        self.session = session
        part = FileTree.partial
    }
    package var count: Int { used.count }

    // MARK: Having them

    /// The leader answered a question of `asked`: these are in the way of others. Returns what is
    /// to be given back, up to `number`.
    package mutating func heard(
        _ leader: UInt64, _ wanted: [InodeID], asked: Instant, now: Instant
    ) -> [InodeID] {
        if leader != self.leader {
            let number = self.number
            self = DirectoryCopies(of: session)
            (self.leader, self.number) = (leader, number)
        }
        let unused = used.filter { now - $0.value > Self.idle }.keys.sorted()
        drop(wanted + unused)
        until = max(until, asked + Limits.shareTerm)
        return Array((wanted + unused).prefix(Limits.copies))
    }

    /// The number under which a directory may be asked for; nil: there are too many, or it is on
    /// its way.
    package mutating func wish(for directory: InodeID) -> UInt64? {
        guard leader != 0, coming[directory] == nil, used[directory] == nil,
            used.count + coming.count < Limits.copies, part.inodeCount < Limits.heldInodes / 2
        else { return nil }
        number += 1
        coming[directory] = number
        return number
    }
    /// What was asked for has come, or has not: then nil. False: it can't be used, and goes back.
    package mutating func came(
        _ directory: InodeID, _ number: UInt64, _ found: (Attributes, DirectoryContent)?,
        now: Instant
    ) -> Bool {
        guard coming[directory] == number else { return false }
        coming[directory] = nil
        guard let (attributes, content) = found else { return false }
        part.take(attributes, content, for: session)
        used[directory] = now
        return true
    }

    private mutating func drop(_ directories: [InodeID]) {
        for directory in directories {
            coming[directory] = nil
            if used.removeValue(forKey: directory) != nil { part.forget(directory, of: session) }
        }
    }
    /// What this client is about to change is not answered from here. Returns those directories.
    package mutating func drop(touchedBy change: Change) -> [InodeID] {
        guard !used.isEmpty else { return [] }
        var touched = part.touched(by: change)
        if case .lock(let wish, _) = change {
            touched = wish.flavour == .names ? [wish.inode] : []
        }
        let gone = Set(touched.compactMap { part.home(of: $0) }.filter { used[$0] != nil }).sorted()
        drop(gone)
        return gone
    }

    // MARK: Questions

    package func serves(_ inode: InodeID) -> Bool { part.isHeld(inode, by: session) }

    /// Answers a question about an inode; nil: the masters have to be asked.
    package mutating func ask<Value>(
        about inode: InodeID, now: Instant, _ body: (FileTree) throws(FileError) -> Value
    ) -> Result<Value, FileError>? {
        guard now < until, serves(inode), let home = part.home(of: inode) else { return nil }
        used[home] = now
        do throws(FileError) { return .success(try body(part)) } catch { return .failure(error) }
    }
}
