// Applies the lifecycle rules of all buckets. Objects expire at midnight, so each gateway lists a
// bucket's prefixes once a day, and again after its rules have changed. Buckets take turns.
//
// Invariant: an object is removed by its bucket's owner, and only if the rules that are stored at
// that moment select the object that has the key at that moment (G17). So gateways need not agree
// on who scans.

import Base
import Client
import Logging
import MartletKit
import Platform
import S3Protocol
import Synchronization

final class Lifecycle: Sendable {
    private struct Configuration {
        let document: [UInt8]
        /// Nil if the document is not valid.
        let rules: LifecycleRules?
    }
    /// The progress of one day in one bucket.
    private struct Scan {
        let bucket: Attributes
        let document: [UInt8]
        let day: Int64
        /// Nil until the uploads are done.
        var prefixes: [[UInt8]]?
        var marker: [UInt8] = []
        var removed = 0
        var refused = 0
        var firstRefused: [UInt8]?

        /// Whether the bucket still has the rules and the owner with which the scan began.
        func applies(to directory: Description) -> Bool {
            let now = directory.attributes
            return directory.value == document
                && (now.inode, now.user, now.group) == (bucket.inode, bucket.user, bucket.group)
        }
    }
    private static let pageSize = 256
    private static let removers = 8

    private let root: BucketRoot
    private let day: Interval
    /// How often the rules are read, and a failed scan continues.
    private let interval: Interval
    private let configurations = Locked<[[UInt8]: Configuration]>([:])
    private let hasChanged = Monitor(false)
    private let removed = Atomic<UInt64>(0)

    init(_ root: BucketRoot, day: Interval) {
        (self.root, self.day) = (root, day)
        interval = min(.seconds(60), Interval(nanoseconds: day.nanoseconds / 10))
    }

    var expiredCount: UInt64 { removed.load(ordering: .relaxed) }

    /// A change through another gateway takes up to a minute to show.
    func rules(of bucket: [UInt8]) -> LifecycleRules? {
        configurations.withLock { $0.isEmpty ? nil : $0[bucket]?.rules }
    }

    /// A request has changed the rules of a bucket.
    func note(_ document: [UInt8]?, of bucket: [UInt8]) {
        let new = document.map { configuration($0, of: bucket) }
        configurations.withLock { $0[bucket] = new }
        hasChanged.update { $0 = true }
    }

    private func configuration(_ document: [UInt8], of bucket: [UInt8]) -> Configuration {
        Configuration(
            document: document, rules: LifecycleRules(stored: document, of: bucket, day: day))
    }

    /// Does not return.
    func run() {
        var scans: [[UInt8]: Scan] = [:]
        while true {
            let end = BootClock.now() + interval
            do {
                scans = try currentScans(continuing: scans)
            } catch {
                gatewayLog.warning("cannot read lifecycle rules: \(S3Error(error).message)")
            }
            var active = scans.filter { $1.prefixes != [] }.map(\.key)
            while !active.isEmpty, BootClock.now() < end {
                active = active.filter { name in
                    guard var scan = scans[name] else { return false }
                    defer { scans[name] = scan }
                    return advance(&scan, in: name)
                }
            }
            _ = hasChanged.wait(atMost: max(.zero, end - BootClock.now())) { changed in
                exchange(&changed, with: false) ? () : nil
            }
        }
    }

    /// A scan that takes more than a day continues, so that it reaches the last keys too.
    private func currentScans(continuing old: [[UInt8]: Scan]) throws -> [[UInt8]: Scan] {
        let (store, known) = (root.store, configurations.withLock { $0 })
        var (scans, current) = ([[UInt8]: Scan](), [[UInt8]: Configuration]())
        for (name, directory) in try store.buckets(attribute: BucketDocument.lifecycle.attribute) {
            guard let document = directory.value else { continue }
            current[name] =
                known[name]?.document == document ? known[name] : configuration(document, of: name)
            let today = try store.now().nanoseconds / day.nanoseconds
            if let scan = old[name], scan.applies(to: directory),
                scan.day == today || scan.prefixes != []
            {
                scans[name] = scan
            } else if store.fileSystem.ownKey?.isReadOnly != true {
                scans[name] = Scan(bucket: directory.attributes, document: document, day: today)
            }
        }
        configurations.withLock { $0 = current }
        return scans
    }

    /// Handles the uploads or one page. Throws if the cell fails, so that the step is repeated.
    private func step(_ scan: inout Scan, in name: [UInt8]) throws {
        let store = root.store(ofOwnerOf: scan.bucket)
        @Sendable func isCurrent(_ scan: Scan) throws -> Bool {
            let attribute = BucketDocument.lifecycle.attribute
            let bucket = try root.store.walk([], in: name, attribute: attribute).trail[0]
            return scan.applies(to: bucket)
        }
        guard let current = configurations.withLock({ $0[name] }),
            current.document == scan.document,
            let rules = current.rules, try isCurrent(scan)
        else {
            scan.prefixes = []
            return
        }
        guard let prefix = scan.prefixes?.first else {
            try store.abortUploads(in: name, by: rules)
            scan.prefixes = rules.prefixes
            return
        }
        let page = try store.list(
            name, ListingPage(prefix: prefix, marker: scan.marker, limit: Self.pageSize))
        let now = try store.now()
        let due = page.items.filter { rules.hasExpired($0.item, at: $0.key, now: now) }.map(\.key)
        let results = inParallel(due, threads: Self.removers) { [scan] key in
            Result {
                try isCurrent(scan)
                    && store.expire(ObjectAddress(bucket: name, key: key), by: rules, now: now)
            }
        }
        let count = results.count { (try? $0.get()) == true }
        removed.add(UInt64(count), ordering: .relaxed)
        scan.removed += count
        for case (let key, .failure(let error)) in zip(due, results) {
            guard Self.isLasting(error), error as? FileError != .readOnly else { throw error }
            (scan.refused, scan.firstRefused) = (scan.refused + 1, scan.firstRefused ?? key)
        }
        scan.marker = page.isTruncated ? page.last ?? [] : []
        if !page.isTruncated { scan.prefixes?.removeFirst() }
    }

    private static func isLasting(_ error: any Error) -> Bool { S3Error(error).code.status < 500 }

    /// Returns whether the scan can continue at once.
    private func advance(_ scan: inout Scan, in name: [UInt8]) -> Bool {
        let bucket = name.name.printable
        do {
            try step(&scan, in: name)
        } catch FileError.readOnly {
            // A mirror loses its objects when its source does.
            scan.prefixes = []
        } catch {
            gatewayLog.warning("lifecycle rules of \(bucket): \(S3Error(error).message)")
            guard Self.isLasting(error) else { return false }
            let rest = scan.prefixes.map { Array($0.dropFirst()) } ?? rules(of: name)?.prefixes
            (scan.prefixes, scan.marker) = (rest ?? [], [])
        }
        guard scan.prefixes == [] else { return true }
        if scan.removed > 0 { gatewayLog.info("\(scan.removed) objects of \(bucket) have expired") }
        if let key = scan.firstRefused {
            let reason = "its owner may not delete them, such as \(key.name.printable)"
            gatewayLog.warning("\(scan.refused) expired objects of \(bucket) stay: \(reason)")
        }
        return false
    }
}
