// Resolves host names outside of the event loops and caches the results.
//
// Invariants:
//  1. Only the first lookup of a name makes callers wait. Later callers get the cached result at
//     once, and refresh it in the background.
//  2. A failed lookup never replaces known addresses.
//  3. Each lookup has its own thread, so a slow name does not delay other names.

package import Base
import Glibc
package import NIOCore
import Platform

/// Why a host name has no address.
package struct LookupFailure: Error, Hashable, Sendable, CustomStringConvertible {
    package let description: String
    /// The name service answered that the name does not exist.
    package let isUnknownName: Bool

    /// A failure to resolve `host`.
    package init(host: String, reason: String, isUnknownName: Bool = false) {
        description = "cannot resolve the host name \(host) (DNS, /etc/hosts): \(reason)"
        self.isUnknownName = isUnknownName
    }
    static func timeout(_ host: String) -> Self { Self(host: host, reason: "the lookup timed out") }
}

/// A caching resolver. Safe from any thread.
package final class HostResolver: Sendable {
    /// At least one address, each with port 0, or the reason why there is none.
    package typealias Answer = Result<[SocketAddress], LookupFailure>

    private struct Entry {
        var answer: Answer?
        var refreshTime = Instant.zero
        var isInProgress = false
        var waiters: [@Sendable (Answer) -> Void] = []
    }
    private struct State {
        var entries: [String: Entry] = [:]
        var queue: [String] = []
        var threads = 0
    }

    /// The resolver of this process, which uses getaddrinfo(3).
    package static let system = HostResolver(lookup: systemLookup)
    /// The longest wait for a first lookup. It outlasts two silent name servers at 5 s each.
    package static let timeout = Interval.seconds(12)
    private static let (threadLimit, nameLimit, addressLimit) = (64, 8_192, 16)

    private let lookup: @Sendable (String) -> Answer
    private let refreshInterval: Interval
    private let state = Locked(State())

    /// `lookup` may block.
    package init(
        refreshInterval: Interval = .seconds(1), lookup: @escaping @Sendable (String) -> Answer
    ) {
        self.refreshInterval = refreshInterval
        self.lookup = lookup
    }

    /// Calls `completion` once, on this thread or on that of the lookup.
    func resolve(_ host: String, completion: @escaping @Sendable (Answer) -> Void) {
        if let literal = try? SocketAddress(ipAddress: host, port: 0) {
            return completion(.success([literal]))
        }
        let cached = state.withLock { state in
            if state.entries.count >= Self.nameLimit {
                state.entries = state.entries.filter(\.value.isInProgress)
            }
            var entry = state.entries[host] ?? Entry()
            if entry.answer == nil { entry.waiters.append(completion) }
            if !entry.isInProgress, monotonicNow() >= entry.refreshTime {
                entry.isInProgress = true
                state.queue.append(host)
            }
            state.entries[host] = entry
            // If no thread can be started, the name stays queued for the next call.
            if !state.queue.isEmpty, state.threads < Self.threadLimit, startThread() {
                state.threads += 1
            }
            return entry.answer
        }
        if let cached { completion(cached) }
    }

    /// Starts the lookups of peers that may be needed later, when the name server may be down.
    package func prefetch(_ peers: [PeerAddress]) {
        for name in peers.compactMap({ NetworkName($0.network) }) { resolve(name.host) { _ in } }
    }

    /// Resolves hosts in parallel and blocks until all have an answer, `isEnough` accepts one, or
    /// the time is over. Hosts without an answer by then have a timeout failure.
    package func resolve(
        _ hosts: [String], within limit: Interval = HostResolver.timeout,
        until isEnough: (Answer) -> Bool = { _ in false }
    ) -> [Answer] {
        let waiter = Waiter<(Int, Answer)>()
        for (index, host) in hosts.enumerated() { resolve(host) { waiter.add((index, $0)) } }
        let deadline = monotonicNow() + limit
        var answers = hosts.map { Answer.failure(.timeout($0)) }
        for _ in hosts {
            guard let (index, answer) = try? waiter.next(deadline: deadline, isCancelled: { false })
            else { break }
            answers[index] = answer
            if isEnough(answer) { break }
        }
        return answers
    }

    /// Blocks until one of the hosts has an address, and returns nothing then. Otherwise returns
    /// the failure of each host. Unfinished lookups continue in the background.
    package func failures(ofAll hosts: [String], within limit: Interval) -> [LookupFailure] {
        let answers = resolve(hosts, within: limit) { (try? $0.get()) != nil }
        let failures = answers.compactMap {
            if case .failure(let error) = $0 { error } else { nil }
        }
        return failures.count == hosts.count ? failures : []
    }

    /// Fails the callers that wait for the first lookup of `host`. A late answer is still cached.
    func stopWaiting(for host: String) { record(.failure(.timeout(host)), for: host) }

    /// Moves an address that did not work behind the other addresses of its host.
    func demote(_ address: SocketAddress, of host: String) {
        state.withLock { state in
            guard case .success(let known)? = state.entries[host]?.answer else { return }
            state.entries[host]?.answer = .success(
                known.filter { $0 != address } + known.filter { $0 == address })
        }
    }

    private func record(_ answer: Answer, for host: String) {
        let waiters = state.withLock { state -> [@Sendable (Answer) -> Void] in
            guard var entry = state.entries[host] else { return [] }
            switch (entry.answer, answer) {
            case (.success(let old)?, .success(let new)):
                entry.answer = .success(old.filter(new.contains) + new.filter { !old.contains($0) })
            case (.success?, .failure): break
            default: entry.answer = answer
            }
            let waiters = entry.waiters
            entry.waiters = []
            state.entries[host] = entry
            return waiters
        }
        for waiter in waiters { waiter(answer) }
    }

    private func startThread() -> Bool {
        // The process may not have blocked its signals yet, and this thread must not take them.
        var (all, previous) = (sigset_t(), sigset_t())
        sigfillset(&all)
        pthread_sigmask(SIG_BLOCK, &all, &previous)
        defer { pthread_sigmask(SIG_SETMASK, &previous, nil) }
        var thread = pthread_t()
        let resolver = Unmanaged.passRetained(self)
        let result = pthread_create(
            &thread, nil,
            { argument in
                Unmanaged<HostResolver>.fromOpaque(argument!).takeRetainedValue().drainQueue()
                return nil
            }, resolver.toOpaque())
        if result == 0 { pthread_detach(thread) } else { resolver.release() }
        return result == 0
    }

    private func drainQueue() {
        while let host = nextHost() {
            record(lookup(host), for: host)
            state.withLock { state in
                state.entries[host]?.isInProgress = false
                state.entries[host]?.refreshTime = monotonicNow() + refreshInterval
            }
        }
    }
    private func nextHost() -> String? {
        state.withLock { state in
            guard state.queue.isEmpty else { return state.queue.removeFirst() }
            state.threads -= 1
            return nil
        }
    }

    private static func systemLookup(_ host: String) -> Answer {
        var hints = addrinfo()
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        var list: UnsafeMutablePointer<addrinfo>?
        let code = getaddrinfo(host, nil, &hints, &list)
        guard code == 0, let list else {
            let reason = String(cString: gai_strerror(code))
            return .failure(
                LookupFailure(host: host, reason: reason, isUnknownName: code == EAI_NONAME))
        }
        defer { freeaddrinfo(list) }
        var addresses: [SocketAddress] = []
        for item in sequence(first: list, next: { $0.pointee.ai_next }) {
            let raw = UnsafeRawPointer(item.pointee.ai_addr!)
            let address =
                item.pointee.ai_family == AF_INET6
                ? SocketAddress(raw.load(as: sockaddr_in6.self), host: "")
                : SocketAddress(raw.load(as: sockaddr_in.self), host: "")
            if !addresses.contains(address) { addresses.append(address) }
        }
        return .success(Array(addresses.prefix(addressLimit)))
    }
}

/// The location of a host name or an IP address, relative to this machine.
package enum HostLocation: Sendable {
    /// 0.0.0.0 or ::, which only a listener can use.
    case wildcard
    /// Loopback addresses only.
    case loopback
    /// An address of one of this machine's network interfaces.
    case thisMachine
    case otherMachine
    case unresolved

    /// Locates hosts in parallel. Blocks while names are resolved.
    package static func of(_ hosts: [String], resolver: HostResolver = .system) -> [HostLocation] {
        resolver.resolve(hosts).map { answer in
            guard case .success(let addresses) = answer else { return .unresolved }
            if addresses.contains(where: \.isWildcard) { return .wildcard }
            if addresses.allSatisfy(\.isLocal) { return .loopback }
            return addresses.contains(where: Machine.has) ? .thisMachine : .otherMachine
        }
    }
}
