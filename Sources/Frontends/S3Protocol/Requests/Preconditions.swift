// The conditional headers of RFC 9110, and the byte ranges of reads.

package import Base

package struct Preconditions: Sendable {
    /// ETags without quotes, or `*`.
    package var match: [String]?
    package var noneMatch: [String]?
    package var modifiedSince: Timestamp?
    package var unmodifiedSince: Timestamp?
    /// Only a deletion has these two.
    package var size: UInt64?
    package var modified: Timestamp?

    package init(match: [String]? = nil, noneMatch: [String]? = nil) {
        (self.match, self.noneMatch) = (match, noneMatch)
    }

    /// `prefix` is `x-amz-copy-source-` for the conditions on the source of a copy.
    package init(of request: S3Request, prefix: String = "") throws(S3Error) {
        guard request.headers.contains(where: { $0.name.hasPrefix("if-") || Self.isOwn($0) }) else {
            return
        }
        func tags(_ name: String) -> [String]? { request[prefix + name]?.items(separatedBy: ",") }
        // A weak ETag never satisfies If-Match.
        match = tags("if-match")?.filter { !$0.hasPrefix("W/") }.map(Self.unquoted)
        noneMatch = tags("if-none-match")?.map(Self.unquoted)
        // RFC 9110 requires that a date that is not valid is ignored.
        modifiedSince = request[prefix + "if-modified-since"].flatMap(Timestamp.init(date:))
        unmodifiedSince = request[prefix + "if-unmodified-since"].flatMap(Timestamp.init(date:))
        size = try request.number(header: "x-amz-if-match-size")
        modified = try Self.time(request["x-amz-if-match-last-modified-time"])
    }
    private static func isOwn(_ field: HTTPField) -> Bool {
        field.name.hasPrefix("x-amz-if-") || field.name.hasPrefix("x-amz-copy-source-if-")
    }

    /// The conditions of one object in DeleteObjects.
    package init(of object: XMLElement) throws(S3Error) {
        match = object.first("ETag").map { [Self.unquoted($0.string)] }
        size = try object.first("Size")?.number()
        modified = try Self.time(object.first("LastModifiedTime")?.string)
    }

    private static func time(_ text: String?) throws(S3Error) -> Timestamp? {
        guard let text else { return nil }
        guard let time = Timestamp(date: text) else {
            throw S3Error(.invalidArgument, "The time of a condition is not valid.")
        }
        return time
    }

    package static func unquoted(_ tag: String) -> String {
        String(utf8: (tag.after("W/") ?? tag).utf8.filter { $0 != UInt8(ascii: "\"") })
    }

    package var isEmpty: Bool { match == nil && noneMatch == nil && size == nil && modified == nil }

    package static let failed = S3Error(
        .preconditionFailed, "At least one of the preconditions did not hold.")

    /// Returns false if the object is "not modified", and throws if another condition fails.
    package func allowRead(of object: ObjectInfo) throws(S3Error) -> Bool {
        func isAmong(_ tags: [String]) -> Bool { tags.contains("*") || tags.contains(object.etag) }
        let time = object.modified.seconds
        guard match.map(isAmong) ?? unmodifiedSince.map({ time <= $0.seconds }) ?? true,
            size ?? object.size == object.size, modified?.seconds ?? time == time
        else { throw Self.failed }
        return noneMatch.map { !isAmong($0) } ?? modifiedSince.map { time > $0.seconds } ?? true
    }

    /// Checks a write that replaces or removes `object`.
    package func requireForWrite(of object: ObjectInfo?) throws(S3Error) {
        guard let object else {
            if match != nil { throw .noSuchKey }
            return
        }
        guard try allowRead(of: object) else { throw Self.failed }
    }
}

extension S3Error {
    package static let noSuchKey = S3Error(.noSuchKey, "The specified key does not exist.")
}

package enum ByteRange {
    /// The bytes that a Range header selects. Returns nil for a header that must be ignored, such
    /// as one with several ranges.
    package static func parse(_ header: String, size: UInt64) throws(S3Error) -> Range<UInt64>? {
        let range: Range<UInt64>
        switch bounds(header) {
        case (let first?, let last)? where first <= last ?? .max:
            range = min(first, size)..<(last.map { $0 < size ? $0 + 1 : size } ?? size)
        case (nil, let count?)?: range = size - min(count, size)..<size
        default: return nil
        }
        guard !range.isEmpty else { throw unsatisfiable(size) }
        return range
    }

    /// The range of UploadPartCopy, which must name both ends.
    package static func parse(copied header: String, size: UInt64) throws(S3Error) -> Range<UInt64>
    {
        guard case (let first?, let last?)? = bounds(header), first <= last else {
            throw S3Error(.invalidArgument, "x-amz-copy-source-range must be bytes=FIRST-LAST.")
        }
        guard last < size else { throw unsatisfiable(size) }
        return first..<last + 1
    }

    private static func bounds(_ header: String) -> (UInt64?, UInt64?)? {
        guard let text = header.after("bytes="),
            case (let first, let last?) = ArraySlice(text.utf8).cut(at: "-"),
            (first + last).allSatisfy(\.isDigit)
        else { return nil }
        func number(_ digits: ArraySlice<UInt8>) -> UInt64? {
            digits.isEmpty ? nil : UInt64(digits: digits) ?? .max
        }
        return (number(first), number(last))
    }

    private static func unsatisfiable(_ size: UInt64) -> S3Error {
        var error = S3Error(.invalidRange, "The range is outside the object's \(size) bytes.")
        error.headers = [HTTPField("content-range", "bytes */\(size)")]
        return error
    }
}
