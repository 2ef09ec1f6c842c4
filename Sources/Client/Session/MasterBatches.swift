// Sends many independent requests to the leader in one round trip.
//
// Invariant: a request that gets no final reply is retried like a single one, and a change keeps
// its number (M12). The requests of a batch can therefore take effect in any order.

package import Base
import ClientPure
import Platform
package import Wire

extension MasterSession {
    /// The requests in one round trip. The changes leave a quarter of the session's numbers free,
    /// so the session can be renewed while they wait.
    package static let batchLength = Limits.repliesPerSession * 3 / 4

    private typealias Answer = (reply: Result<MetadataReply, FileError>, isRepeated: Bool)

    /// Like `ask`, for each query. `deadline` returns that of one round trip.
    /// Errors: interrupted, timedOut.
    package func askTogether<Reply>(
        _ queries: [Query<Reply>], in session: ClientSession? = nil, _ deadline: () -> Deadline
    ) throws(FileError) -> [Result<Reply, FileError>] {
        var results: [Result<Reply, FileError>] = []
        while results.count < queries.count {
            let batch = queries[results.count...].prefix(Self.batchLength)
            let id = (session ?? liveSession)?.id ?? SessionID.none
            let requests = batch.map { MetadataRequest(session: id, query: $0.message) }
            for (query, answer) in zip(batch, try answers(to: requests, deadline)) {
                results.append(
                    Result { () throws(FileError) -> Reply in
                        let reply = try answer.reply.get()
                        if case .outcome(.sessionDead) = reply {
                            return try ask(query, in: session, deadline())
                        }
                        guard let value = try query.decode(reply) else { throw .io }
                        return value
                    })
            }
        }
        return results
    }

    /// Like `send`, for each change. Errors: interrupted, timedOut, and those of `session`.
    package func sendTogether(_ changes: [Change], _ deadline: () -> Deadline) throws(FileError)
        -> [Result<MetadataReply, FileError>]
    {
        var results: [Result<MetadataReply, FileError>] = []
        while results.count < changes.count {
            let batch = changes[results.count...].prefix(Self.batchLength)
            let (session, sent) = (try self.session(deadline()), BootClock.now())
            for (change, answer) in zip(batch, try answers(to: batch, in: session, deadline)) {
                results.append(
                    Result { () throws(FileError) -> MetadataReply in
                        let reply = try answer.reply.get()
                        let isDone = try accept(reply, to: session, sentAt: sent)
                        if !isDone, answer.isRepeated { throw .io }
                        return isDone ? reply : try send(change, in: nil, deadline())
                    })
            }
        }
        return results
    }

    private func answers(
        to changes: ArraySlice<Change>, in session: ClientSession, _ deadline: () -> Deadline
    ) throws(FileError) -> [Answer] {
        let first = try session.window.wait(deadline()) { $0.take(changes.count) }
        let numbers = (0..<changes.count).map {
            RequestNumber(rawValue: first.rawValue + UInt64($0))
        }
        defer { session.window.update { for number in numbers { $0.finish(number) } } }
        return try answers(
            to: zip(changes, numbers).map { request($0, number: $1, in: session) }, deadline)
    }

    /// After a round with failures, one request goes alone. It finds the leader, and waits as long
    /// as the leader demands.
    private func answers(to requests: [MetadataRequest], _ deadline: () -> Deadline)
        throws(FileError) -> [Answer]
    {
        var found = [Answer?](repeating: nil, count: requests.count)
        var open = Array(requests.indices)
        while !open.isEmpty {
            let isRepeated = open.count < requests.count
            for (index, reply) in zip(open, try attempt(open.map { requests[$0] }, deadline())) {
                switch reply {
                case nil, .notLeader?, .outcome(.retry)?, .outcome(.failed(.busy))?,
                    .outcome(.failed(.interrupted))?:
                    break
                case .outcome(.failed(let error))?: found[index] = (.failure(error), isRepeated)
                case let reply?: found[index] = (.success(reply), isRepeated)
                }
            }
            if let index = open.first(where: { found[$0] == nil }) {
                do throws(FileError) {
                    found[index] = (.success(try exchange(requests[index], deadline()).reply), true)
                } catch {
                    if error == .interrupted || error == .timedOut { throw error }
                    found[index] = (.failure(error), true)
                }
            }
            open.removeAll { found[$0] != nil }
        }
        return found.compactMap { $0 }
    }
}
