// Directories that clients read from copies of their own (K17): a change waits until every copy of
// what it touches was given back, or can't be used any more.
//
//   the client                           the leader
//   asks for a copy                      counts it from then on, and answers when all is applied
//                                        that was proposed before
//   has heard from this leader within    lets no change happen there, and says in the answer to
//   `Limits.shareTerm`                   the client's next `wanted` which copies are in the way
//   gives a copy back, or was not heard  goes on
//   for longer
//
// Invariants:
//  1. A client is heard with each `wanted` of its, and each answer to one has all copies that were
//     in the way before: a client that was silent for long learns of them before it relies on any.
//  2. A new leader knows of no copies: it changes nothing until all older sessions have said that
//     they have only its own, or their time is over.

import Base

/// See the head of this file.
struct SharedDirectories: Sendable {
    private struct Share: Sendable {
        var session: SessionID
        /// The client's number of it.
        var number: UInt64
    }
    private struct Reader: Sendable {
        /// It relies on its copies until then.
        var until: Instant
        /// Those that it has are from this leadership.
        var isFollower = false
        var directories: Set<InodeID> = []
        /// Those that are in the way of changes.
        var wanted: Set<InodeID> = []
    }
    /// A directory that is changed again and again is not copied for a while.
    private struct Pause: Sendable {
        var until: Instant
        var length: Interval
    }
    /// A clock may run slower than another by this part of a term.
    private static let margin = Limits.shareTerm / 20
    private static let longestPause: Int64 = 60
    private static let mostPauses = 65_536

    /// What clients call this leadership.
    let leader: UInt64
    private var shares: [InodeID: [Share]] = [:]
    private var readers: [SessionID: Reader] = [:]
    private var pauses: [InodeID: Pause] = [:]
    /// Sessions that may rely on what a leader before this one gave them, and until when.
    private var silent: Set<SessionID>
    let silentUntil: Instant
    private let pause: Interval

    /// `pause`: the shortest time without new copies of a directory that was changed.
    init(leader: UInt64, older: [SessionID], pause: Interval, now: Instant) {
        self.leader = leader
        silent = Set(older)
        silentUntil = now + Limits.shareTerm + Self.margin
        self.pause = pause
    }

    /// A client said whose copies it has.
    mutating func heard(_ session: SessionID, follows leader: UInt64, now: Instant) {
        var reader = readers[session] ?? Reader(until: now)
        reader.until = now + Limits.shareTerm + Self.margin
        reader.isFollower = leader == self.leader
        if reader.isFollower { silent.remove(session) }
        readers[session] = reader
    }
    func isFollowed(by session: SessionID) -> Bool { readers[session]?.isFollower ?? false }
    /// Those that were heard, in ascending order.
    var sessions: [SessionID] { readers.keys.sorted() }
    /// The session ended.
    mutating func end(_ session: SessionID) {
        silent.remove(session)
        for directory in readers.removeValue(forKey: session)?.directories.sorted() ?? [] {
            remove(session, from: directory)
        }
    }

    /// Whether the session may have a copy, which counts from now on.
    mutating func add(
        _ directory: InodeID, number: UInt64, of session: SessionID, now: Instant
    ) -> Bool {
        if let pause = pauses[directory], now < pause.until { return false }
        guard let reader = readers[session], reader.directories.count < Limits.copies,
            !has(session, directory, newerThan: number)
        else { return false }
        remove(session, from: directory)
        shares[directory, default: []].append(Share(session: session, number: number))
        readers[session]?.directories.insert(directory)
        readers[session]?.wanted.remove(directory)
        return true
    }
    /// The session does not rely on copies up to a number, of all directories if none is named.
    mutating func remove(_ directories: [InodeID], through number: UInt64, of session: SessionID) {
        let all = readers[session]?.directories.sorted() ?? []
        for directory in directories.isEmpty ? all : directories {
            if has(session, directory, newerThan: number) { continue }
            remove(session, from: directory)
            readers[session]?.directories.remove(directory)
            readers[session]?.wanted.remove(directory)
        }
    }
    private func has(
        _ session: SessionID, _ directory: InodeID, newerThan number: UInt64
    ) -> Bool {
        shares[directory]?.contains { $0.session == session && $0.number > number } ?? false
    }
    private mutating func remove(_ session: SessionID, from directory: InodeID) {
        shares[directory]?.removeAll { $0.session == session }
        if shares[directory]?.isEmpty ?? false { shares[directory] = nil }
    }

    /// Whether others than a session have copies.
    func isShared(_ directory: InodeID, beside session: SessionID) -> Bool {
        shares[directory]?.contains { $0.session != session } ?? false
    }
    /// Whether nobody can say yet who has copies.
    func isUnknown(now: Instant) -> Bool { !silent.isEmpty && now < silentUntil }

    /// Whether a change of a directory has to wait. If so, or if it had to if others were heard,
    /// they are told.
    mutating func delays(_ directory: InodeID, now: Instant) -> Bool {
        guard let found = shares[directory] else { return false }
        var isDelayed = false
        var isNews = false
        for share in found {
            guard let reader = readers[share.session] else { continue }
            if now < reader.until { isDelayed = true }
            if readers[share.session]?.wanted.insert(directory).inserted ?? false { isNews = true }
        }
        if isNews { noteChange(directory, now) }
        return isDelayed
    }
    private mutating func noteChange(_ directory: InodeID, _ now: Instant) {
        if pauses.count >= Self.mostPauses { pauses = [:] }
        var length = pause
        if let last = pauses[directory], now < last.until + last.length {
            length = min(last.length * 2, pause * Self.longestPause)
        }
        pauses[directory] = Pause(until: now + length, length: length)
    }

    func hasReader(_ session: SessionID) -> Bool {
        readers[session].map { !$0.directories.isEmpty } ?? false
    }
    /// Copies of a session that are in the way.
    func wanted(of session: SessionID) -> [InodeID] { readers[session]?.wanted.sorted() ?? [] }
}
