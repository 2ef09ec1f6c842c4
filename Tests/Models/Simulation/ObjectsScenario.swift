// Scenario "objects": two S3 gateways and a mount use one bucket, under faults.
//
//  check      what holds
//  model      reads, listings and refusals are those of a sorted map (G7, G11)
//  listing    beside writers, a listing is sorted and has every key that did not change (G11)
//  winner     of the writes with one condition, exactly one succeeds (G7)
//  pruning    a PUT survives the removal of its directory, and only implicit ones go (G8, G9)
//  parts      a completed object has the listed parts, whatever is sent late (G10, G12, G13)
//  upload     an upload is completed or aborted, never both, and leaves nothing behind
//  expiry     a lifecycle rule removes no object that has replaced an expired one (G17)
//  frozen     the objects of a snapshot never change
//  space      once everything is removed, no set has a chunk

import Base
import Client
import S3Gateway
import S3Protocol
import Wire

final class ObjectsScenario: GatewayScenario, Scenario, @unchecked Sendable {
    private enum Story: CaseIterable {
        case model, churn, uploads, lateParts
    }
    private typealias Parts = [Int: [UInt8]]

    private let story: Story
    private var clients: [ObjectClient] = []
    private var objects: [String: [UInt8]] = [:]
    private var versions = 0
    /// The ETags that a conditional write has replaced.
    private var replaced: Set<String> = []

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        super.init(title: "\(story)", isVolume: random.chance(2, of: 3), random: &random)
    }

    func run() {
        defer {
            clients = []
            end()
        }
        prepare()
        for (index, gateway) in gateways.enumerated() {
            perform(gateway) { [self] in
                clients.append(ObjectClient($0, hasKey: index == 1 && key != nil))
            }
        }
        guard world.failure == nil else { return }
        switch story {
        case .model:
            followModel()
            rewriteWithOldTime()
            rewriteFileOfMount()
        case .churn:
            outliveDirectory()
            expireBesideWriter()
            putDirectoryOnce()
            churn()
        case .uploads: raceUploads()
        case .lateParts:
            sendPartAfterCompletion()
            failAttempts()
            if !isVolume { refuseBucketRemoval() }
        }
        expectNoLeak()
    }

    private func content(length: Int? = nil) -> [UInt8] {
        versions += 1
        return Program.content(versions, length: length)
    }
    private func pick<Item>(_ items: [Item]) -> Item { items[random.below(items.count)] }

    private func start(_ index: Int, _ body: @escaping @Sendable (ObjectClient) throws -> Void) {
        start(gateways[index]) { [self] _ in try body(clients[index]) }
    }
    private func perform(_ index: Int, _ body: @escaping @Sendable (ObjectClient) throws -> Void) {
        perform(gateways[index]) { [self] _ in try body(clients[index]) }
    }

    /// The code of the error, or nil after a success. Any other error ends the run.
    private func attempt(_ allowed: S3Error.Code..., body: () throws -> Void) throws -> S3Error
        .Code?
    {
        do {
            try body()
            return nil
        } catch let error as S3Error where allowed.contains(error.code) {
            return error.code
        }
    }

    private func expectObjects(_ check: String) {
        perform(gateways[0].process.isDead ? 1 : 0) { [self] client in
            for (key, bytes) in objects.sorted(by: { $0.key < $1.key }) {
                expect(try client.get(key)?.bytes == bytes, check, "\(key) differs")
            }
        }
    }

    // MARK: One request at a time

    /// Some of these names sort differently as directories.
    private func anyKey() -> String {
        (0...random.below(3)).map { _ in pick(["a", "a-b", "a.", "a0", "b"]) }.joined(
            separator: "/")
    }

    private func conflicts(_ key: String) -> Bool {
        objects.keys.contains { other in
            key.hasPrefix(other + "/") && !other.hasSuffix("/")
                || !key.hasSuffix("/") && other.hasPrefix(key + "/")
        }
    }

    private func change(by client: ObjectClient) throws {
        let existing = objects.isEmpty ? anyKey() : pick(objects.keys.sorted())
        let key =
            random.chance(1, of: 4) ? existing : anyKey() + (random.chance(1, of: 6) ? "/" : "")
        var bytes = key.hasSuffix("/") ? [] : content()
        var wanted = conflicts(key) ? S3Error.Code.keyConflict : nil
        let found: S3Error.Code?
        switch random.below(8) {
        case 0, 1:
            let victim = random.chance(3, of: 4) ? existing : key
            try client.store.delete(ObjectClient.address(victim))
            objects[victim] = nil
            return
        case 2 where !key.hasSuffix("/") && objects[existing] != nil:
            bytes = objects[existing] ?? []
            found = try attempt(.keyConflict) { try client.copy(existing, to: key) }
        case 3 where !key.hasSuffix("/"):
            if objects[key] != nil { wanted = .preconditionFailed }
            found = try attempt(.keyConflict, .preconditionFailed) {
                try client.put(key, bytes, if: Preconditions(noneMatch: ["*"]))
            }
        default: found = try attempt(.keyConflict) { try client.put(key, bytes) }
        }
        expect(found == wanted, "model", "\(key): \(found as Any) instead of \(wanted as Any)")
        if found == nil { objects[key] = bytes }
    }

    private func compareListing(by client: ObjectClient) throws {
        let prefix = String(anyKey().prefix(random.below(4)))
        let (delimiter, after) = (
            pick(["", "/", "/", "-"]), random.chance(1, of: 3) ? anyKey() : ""
        )
        let entries = objects.keys.filter { $0.hasPrefix(prefix) }.map { key -> String in
            let rest = key.dropFirst(prefix.count)
            return rest.firstIndex { String($0) == delimiter }.map { String(key[...$0]) } ?? key
        }
        let wanted = Set(entries).filter { $0 > after }.sorted()
        let found = try client.list(
            prefix: prefix, delimiter: delimiter, after: after, limit: pick([1, 2, 5, 1_000]))
        expect(found == wanted, "model", "\([prefix, delimiter, after]): \(found), not \(wanted)")
    }

    private func followModel() {
        var frozen: [String: [UInt8]] = [:]
        if random.chance(1, of: 2) { beginFaults(for: .seconds(2)) }
        for step in 0..<60 {
            if step == 40 { chaos?.calm() }
            let index = random.below(2)
            start(index) { [self] in try change(by: $0) }
            finishAfterFaults(gateways[index])
            start(1 - index) { [self] in try compareListing(by: $0) }
            finishAfterFaults(gateways[1 - index])
            if step % 10 == 9 { writeThroughMount(step) }
            guard step == 45, isVolume else { continue }
            perform(admin) { [self] _ in _ = try takeSnapshot() }
            frozen = objects
        }
        expectObjects("model")
        perform(1) { [self, frozen] client in
            for key in objects.keys.sorted() { try client.store.delete(ObjectClient.address(key)) }
            expect(try client.program.list(root).isEmpty, "pruning", "directories remain")
            guard isVolume else { return }
            let prefix = ".snapshots/s0/"
            let listed = try client.list(prefix: prefix, limit: 3)
            expect(listed == frozen.keys.sorted().map { prefix + $0 }, "frozen", "\(listed)")
            for (key, bytes) in frozen.sorted(by: { $0.key < $1.key }) {
                expect(try client.get(prefix + key)?.bytes == bytes, "frozen", "\(key) differs")
            }
        }
    }

    /// A node that a fault has stopped may stay down until the calm.
    private func finishAfterFaults(_ program: Program) {
        let deadline = world.now + .seconds(3)
        while !program.isIdle, world.now < deadline, world.failure == nil { wait(.milliseconds(5)) }
        if !program.isIdle { chaos?.calm() }
        finish(program)
    }

    private func writeThroughMount(_ number: Int) {
        let bytes = content()
        start(writer) { [self] in try $0.put(number, bytes, in: root) }
        finishAfterFaults(writer)
        objects["file-\(number)"] = bytes
    }

    /// A mount changes the content of objects, and restores their size and their mtime.
    private func rewriteWithOldTime() {
        let bytes = content(length: 100)
        nonisolated(unsafe) var old: [ObjectInfo] = []
        perform(0) { client in old = try (1...3).map { try client.put("r/file-\($0)", bytes) } }
        perform(writer) { [self] program in
            let directory = try program.files.lookup(root, Array("r".utf8)).inode
            for (index, file) in old.map(\.attributes).enumerated() {
                if index == 1 { try program.put(2, [0], in: directory) }
                if index == 2 { for size in [0, 100] { try program.resize(file.inode, to: size) } }
                var changes = AttributeChanges()
                (changes.modified, changes.mode) = (.at(file.modified), 0o664)
                _ = try program.files.setAttributes(file.inode, changes, size: nil)
            }
        }
        perform(1) { [self] client in
            let kept = try (1...3).map { try client.get("r/file-\($0)")?.info.etag == old[0].etag }
            expect(kept == [true, false, false], "model", "the ETags were kept: \(kept)")
        }
    }

    /// No gateway has seen this content, so only its version tells the rewrites apart (K43).
    private func rewriteFileOfMount() {
        nonisolated(unsafe) var etags: Set<String?> = []
        for _ in 0..<3 {
            let bytes = content(length: 100)
            perform(writer) { [self] program in
                try program.put(9, bytes, in: root)
                var changes = AttributeChanges()
                (changes.modified, changes.mode) = (.at(.zero), 0o644)
                let file = try program.files.lookup(root, Program.name(9)).inode
                _ = try program.files.setAttributes(file, changes, size: nil)
            }
            perform(1) { etags.insert(try $0.get("file-9")?.info.etag) }
        }
        expect(etags.count == 3, "model", "three contents have \(etags.count) ETags")
    }

    // MARK: Concurrent requests

    /// The rule selects only the old object, which is smaller than the new one.
    private func expireBesideWriter() {
        let document = """
            <LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><ObjectSizeLessThan>2\
            </ObjectSizeLessThan></Filter><Expiration><Date>1970-01-01T00:00:00Z</Date>\
            </Expiration></Rule></LifecycleConfiguration>
            """
        let address = ObjectClient.address("e/expiring")
        for _ in 0..<8 {
            perform(0) { try $0.put("e/expiring", [1]) }
            start(1) { try $0.put("e/expiring", [2, 2]) }
            start(0) { [self] client in
                client.program.pause(20_000)
                let (rules, now) = (
                    try LifecycleRules(document: Array(document.utf8)), client.program.files.now
                )
                reached.insert(
                    try client.store.expire(address, by: rules, now: now) ? "expired" : "spared")
            }
            gateways.forEach(finish)
            perform(0) { [self] in
                expect(
                    try $0.get("e/expiring")?.bytes == [2, 2], "expiry", "the new object is lost")
            }
        }
        perform(0) { try $0.store.delete(address) }
    }

    /// The directory exists for its entry, but is no key yet.
    private func putDirectoryOnce() {
        perform(0) { try $0.put("m/entry", [1]) }
        nonisolated(unsafe) var winners = 0
        for index in 0..<2 {
            start(index) { [self] client in
                let absent = Preconditions(noneMatch: ["*"])
                let code = try attempt(.preconditionFailed) { try client.put("m/", [], if: absent) }
                if code == nil { winners += 1 }
            }
        }
        gateways.forEach(finish)
        expect(winners == 1, "winner", "\(winners) writes have created one directory's key")
        perform(0) {
            for key in ["m/", "m/entry"] { try $0.store.delete(ObjectClient.address(key)) }
        }
    }

    private func runConcurrently(mayKill: Bool) {
        if random.chance(3, of: 4) { beginFaults(for: .seconds(2)) }
        waitRandomly(upTo: 400)
        if mayKill, random.chance(1, of: 3) {
            gateways[1].process.die()
            reached.insert("gateway-died")
        }
        wait(.seconds(2))
        chaos?.calm()
        for gateway in gateways { gateway.isStopping = true }
        gateways.forEach(finish)
    }

    private func increment(by client: ObjectClient) throws {
        let old = try client.get("counter")?.info.etag
        let conditions = old.map { Preconditions(match: [$0]) } ?? Preconditions(noneMatch: ["*"])
        let bytes = content(length: 100)
        if try attempt(
            .preconditionFailed, body: { try client.put("counter", bytes, if: conditions) })
            == nil
        {
            expect(replaced.insert(old ?? "").inserted, "winner", "two writes replaced one version")
        } else {
            reached.insert("condition-failed")
        }
    }

    /// The directory of a PUT is pruned while the content arrives.
    private func outliveDirectory() {
        perform(0) { [self] client in
            try client.put("p/q/old", [1])
            let writer = try ObjectWriter(to: ObjectClient.address("p/q/new"), in: client.store)
            try client.store.delete(ObjectClient.address("p/q/old"))
            _ = try writer.finish(ObjectClient.digests(of: []))
            expect(try client.list(limit: 9) == ["p/q/new"], "pruning", "the object is missing")
            try client.store.delete(ObjectClient.address("p/q/new"))
        }
    }

    private func churn() {
        objects = ["d-e": [1], "d.": [2], "d0/k": [3], "put/": []]
        perform(0) { [self] client in
            for key in objects.keys.sorted() { try client.put(key, objects[key] ?? []) }
        }
        perform(writer) { [self] program in
            _ = try program.files.makeNode(
                root, Array("made".utf8), kind: .directory, mode: 0o755, user: 7, group: 7,
                device: 0)
        }
        for thread in 0..<4 {
            start(thread % 2) { [self] client in
                while !client.program.isStopping {
                    let key = pick(["d/e/f/", "d/e/f/", "d/", "put/x/", "made/"]) + "\(thread)"
                    let bytes = content(length: 100)
                    try client.put(key, bytes)
                    expect(try client.get(key)?.bytes == bytes, "pruning", "\(key) is lost")
                    let listed = try client.list(limit: pick([2, 1_000]))
                    expect(
                        listed == Set(listed).sorted()
                            && Set(listed).isSuperset(of: Array(objects.keys) + [key]), "listing",
                        "\(listed) with \(key)")
                    try client.store.delete(ObjectClient.address(key))
                    try increment(by: client)
                    client.program.pause(pick([100, 100, 200_000]))
                }
            }
        }
        runConcurrently(mayKill: false)
        perform(0) { [self] client in
            let names = try client.program.list(root).map {
                String(decoding: $0.name, as: UTF8.self)
            }
            let wanted = ["counter", "d-e", "d.", "d0", "made", "put"]
            expect(names.sorted() == wanted, "pruning", "the bucket has \(names)")
        }
    }

    // MARK: Multipart uploads

    private func joined(_ parts: Parts) -> [UInt8] {
        parts.sorted { $0.key < $1.key }.flatMap(\.value)
    }

    /// Sends half of other content for a part, and drops the attempt.
    private func abandon(
        _ number: Int, _ length: Int, of upload: ObjectClient.Upload, by client: ObjectClient
    )
        throws
    {
        let writer = try client.writer(number, length: length, of: upload)
        try content(length: length / 2 + 1).withUnsafeBytes(writer.write)
        client.program.pause(pick([100, 100, 400_000]))
    }

    private func raceUploads() {
        nonisolated(unsafe) var upload: ObjectClient.Upload?
        perform(1) { upload = try $0.begin("dir/object") }
        guard let upload else { return }
        let stride = pick([ObjectClient.part, 70_000])
        let isRegular = random.chance(3, of: 4)
        var planned = Parts()
        for number in 1...4 where number == 4 || isRegular || random.chance(3, of: 4) {
            let length = number == 4 ? 1 + random.below(stride) : stride
            planned[number] = content(length: length + (isRegular ? 0 : random.below(3)))
        }
        let parts = planned
        nonisolated(unsafe) var (sent, completions, aborts) = (Set<Int>(), 0, 0)
        let mayAbort = random.chance(1, of: 3)
        for thread in 0..<4 {
            start(thread % 2) { [self] client in
                _ = try attempt(.noSuchUpload) {
                    while sent.count < parts.count || random.chance(1, of: 3) {
                        let missing = parts.keys.sorted().filter {
                            !sent.contains($0) || random.chance(1, of: 8)
                        }
                        let number = pick(missing.isEmpty ? parts.keys.sorted() : missing)
                        let bytes = parts[number] ?? []
                        if random.chance(1, of: 4) {
                            try abandon(number, bytes.count, of: upload, by: client)
                            continue
                        }
                        let record = try client.put(part: number, bytes, of: upload)
                        reached.insert(record.slot == nil ? "separate-part" : "slot")
                        sent.insert(number)
                    }
                    if mayAbort, thread == 0 {
                        try client.store.abortUpload(
                            upload.id, of: ObjectClient.address(upload.key))
                        aborts += 1
                        return
                    }
                    // A part that is sent again meanwhile can make one attempt fail.
                    while try attempt(.invalidPart, body: { try client.complete(upload, parts) })
                        != nil
                    {
                        client.program.pause(10_000)
                    }
                    completions += 1
                }
            }
        }
        runConcurrently(mayKill: true)
        perform(0) { [self] client in
            let found = try client.get(upload.key)?.bytes
            if aborts + completions == 0, found != nil, gateways[1].process.isDead {
                // The gateway has died before its reply, so its client repeats the request.
                try client.complete(upload, parts)
                completions += 1
                reached.insert("repeated-complete")
            }
            expect(aborts + completions > 0, "upload", "neither Abort nor Complete has succeeded")
            expect(aborts == 0 || completions == 0, "upload", "Abort and Complete have succeeded")
            expect(found == (aborts > 0 ? nil : joined(parts)), "parts", "the object differs")
            reached.insert(aborts > 0 ? "aborted" : "completed")
            if gateways[1].process.isDead { try client.store.sweepUploads(in: ObjectClient.bucket) }
            let names = try client.program.list(root).map(\.name)
            expect(!names.contains(ObjectPath.uploads), "upload", "the upload's directory remains")
            if let found { objects[upload.key] = found }
        }
        wait(.seconds(2))
        expectObjects("parts")
    }

    /// Starts an upload with three parts in their slots.
    private func beginUpload(_ key: String) -> (ObjectClient.Upload, Parts)? {
        let parts = Parts(
            uniqueKeysWithValues: (1...3).map { ($0, content(length: ObjectClient.part)) })
        nonisolated(unsafe) var upload: ObjectClient.Upload?
        perform(0) { client in
            let begun = try client.begin(key)
            for number in 1...3 { try client.put(part: number, parts[number] ?? [], of: begun) }
            upload = begun
        }
        return upload.map { ($0, parts) }
    }

    /// The request for a slot's lock is delayed until the upload is complete.
    private func sendPartAfterCompletion() {
        guard let (upload, parts) = beginUpload("late") else { return }
        let process = gateways[1].process
        process.losesRequest = { RequestNames.all[RequestNames.number(of: $0)] == "lock" }
        start(1) { [self] client in
            let code = try attempt(.noSuchUpload) {
                try client.put(part: 1, content(length: ObjectClient.part), of: upload)
            }
            expect(code != nil, "upload", "a part follows the completion")
        }
        wait(.milliseconds(200))
        perform(0) { try $0.complete(upload, parts) }
        process.losesRequest = { _ in false }
        finish(gateways[1])
        objects[upload.key] = joined(parts)
        perform(1) { try $0.complete(upload, parts) }
        expectObjects("parts")
    }

    private func failAttempts() {
        guard let (upload, first) = beginUpload("failed") else { return }
        var changed = first
        for number in 3...4 { changed[number] = content(length: ObjectClient.part) }
        let parts = changed
        perform(1) { [self] client in
            try abandon(1, ObjectClient.part, of: upload, by: client)
            try client.put(part: 3, parts[3] ?? [], of: upload)
            // This list would put part 3 into the slot of part 2. The request ends early.
            let other = client.completion(of: upload, parts.filter { [1, 3].contains($0.key) })
            expect(try other.advance() == nil, "parts", "a part was not copied")
        }
        // An attempt keeps its slot locked, and continues after the completion.
        nonisolated(unsafe) var slow: PartWriter?
        perform(1) { slow = try $0.writer(4, length: ObjectClient.part, of: upload) }
        perform(0) { client in
            try client.put(part: 4, parts[4] ?? [], of: upload)
            try client.complete(upload, parts)
        }
        perform(1) { [self] _ in
            guard let writer = slow.take() else { return }
            let bytes = content(length: ObjectClient.part)
            let code = try attempt(.noSuchUpload) {
                try bytes.withUnsafeBytes(writer.write)
                _ = try writer.finish(ObjectClient.digests(of: bytes))
            }
            expect(code != nil, "upload", "a part follows the completion")
        }
        objects[upload.key] = joined(parts)
        expectObjects("parts")
    }

    /// A bucket with an entry that only mounts see cannot be deleted, and keeps its uploads.
    private func refuseBucketRemoval() {
        perform(0) { [self] client in
            for key in objects.keys.sorted() { try client.store.delete(ObjectClient.address(key)) }
            _ = try client.program.files.makeSymlink(root, [97], target: [98], user: 7, group: 7)
            var open = AttributeChanges()
            open.mode = 0o777
            _ = try client.program.files.setAttributes(.root, open, size: nil)
            let upload = try client.begin("kept")
            let code = try attempt(.bucketNotEmpty) {
                try client.store.deleteBucket(ObjectClient.bucket)
            }
            expect(code != nil, "upload", "a bucket with a symbolic link was deleted")
            try client.put(part: 1, [1], of: upload)
            reached.insert("bucket-kept")
        }
    }
}
