// The requests of an S3 client, as calls of one gateway's `ObjectStore`.

import Base
import MartletKit
import S3Gateway
import S3Protocol

struct ObjectClient {
    static let bucket = PromisesProgram.name(0)
    /// The least size of a part, and of an object that is cloned.
    static let part = 5_000

    let program: PromisesProgram
    let store: ObjectStore

    /// A gateway with a client key sees only the bucket.
    init(_ program: PromisesProgram, hasKey: Bool) {
        var tuning = ObjectStore.Tuning()
        (tuning.smallestPart, tuning.frozenSize) = (UInt64(Self.part), UInt64(Self.part))
        self.program = program
        // The smaller cache holds only a few names of a directory.
        let names = NameCache(limit: program.random.chance(1, of: 2) ? 48 : 1 << 20, smallest: 1)
        store = ObjectStore(
            program.files, as: Credentials(user: 7, group: 7),
            scope: hasKey ? .single(name: Self.bucket) : .all(root: []), names: names,
            tuning: tuning
        ) { program.random.next() }
    }

    static func address(_ key: String) -> ObjectAddress {
        ObjectAddress(bucket: bucket, key: Array(key.utf8))
    }
    static func digests(of bytes: [UInt8]) -> ContentDigests {
        var digester = ContentDigester(nil)
        bytes.withUnsafeBytes { digester.update($0) }
        return digester.finish()
    }

    @discardableResult func put(
        _ key: String, _ bytes: [UInt8], if conditions: Preconditions = Preconditions()
    ) throws -> ObjectInfo {
        let writer = try ObjectWriter(to: Self.address(key), if: conditions, in: store)
        try bytes.withUnsafeBytes(writer.write)
        return try writer.finish(Self.digests(of: bytes))
    }

    func get(_ key: String) throws -> (info: ObjectInfo, bytes: [UInt8])? {
        do {
            let (info, file) = try store.open(Self.address(key))
            var bytes = [UInt8](repeating: 0, count: Int(info.size))
            try bytes.withUnsafeMutableBytes { try file?.read(at: 0, into: $0) }
            return (info, bytes)
        } catch let error as S3Error where error.code == .noSuchKey {
            return nil
        }
    }

    func copy(_ key: String, to target: String) throws {
        let source = try store.open(Self.address(key))
        let writer = try ObjectWriter(to: Self.address(target), in: store)
        let copy = try ObjectCopy(of: source, to: writer, in: store)
        while try copy.advance() == nil {}
    }

    /// The keys and common prefixes of all pages, in their order.
    func list(prefix: String = "", delimiter: String = "", after: String = "", limit: Int) throws
        -> [String]
    {
        var (found, marker) = ([String](), Array(after.utf8))
        while true {
            let page = try store.list(
                Self.bucket,
                ListingPage(
                    prefix: Array(prefix.utf8), delimiter: Array(delimiter.utf8), marker: marker,
                    limit: limit))
            let keys = page.items.map { String(decoding: $0.key, as: UTF8.self) }
            let prefixes = page.commonPrefixes.map { String(decoding: $0, as: UTF8.self) }
            found += prefixes.isEmpty ? keys : (keys + prefixes).sorted()
            guard page.isTruncated, let last = page.last else { return found }
            marker = last
        }
    }

    // MARK: Multipart uploads

    struct Upload {
        let key: String
        let id: UploadID
    }

    func begin(_ key: String) throws -> Upload {
        let record = UploadRecord(key: Array(key.utf8))
        return Upload(key: key, id: try store.createUpload(record, in: Self.bucket))
    }

    func writer(_ number: Int, length: Int, of upload: Upload) throws -> PartWriter {
        let writer = try PartWriter(
            number: number, length: UInt64(length), of: upload.id, Self.address(upload.key),
            in: store)
        guard let writer else { throw FileError.invalid }
        return writer
    }

    @discardableResult func put(part number: Int, _ bytes: [UInt8], of upload: Upload) throws
        -> PartRecord
    {
        let writer = try writer(number, length: bytes.count, of: upload)
        try bytes.withUnsafeBytes(writer.write)
        return try writer.finish(Self.digests(of: bytes))
    }

    func completion(of upload: Upload, _ parts: [Int: [UInt8]]) -> UploadCompletion {
        let entries = parts.sorted { $0.key < $1.key }.map {
            PartList.Entry(number: $0, etag: Self.digests(of: $1).md5.hexadecimal)
        }
        return UploadCompletion(
            of: upload.id, Self.address(upload.key), parts: PartList(entries), in: store)
    }

    func complete(_ upload: Upload, _ parts: [Int: [UInt8]]) throws {
        let completion = completion(of: upload, parts)
        while try completion.advance() == nil {}
    }
}
