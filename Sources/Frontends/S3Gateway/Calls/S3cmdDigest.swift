// The MD5 that s3cmd needs to compare a file that a mount has written.
//
// The ETag of such a file has a hyphen, because SDKs take any other ETag for an MD5. s3cmd then
// sends a HEAD, and compares only sizes unless its own header has an MD5 (S3/FileLists.py).

import Base
import S3Protocol

/// Reads the file in pieces, so that it does not keep a thread.
final class S3cmdDigest {
    private static let sizeLimit: UInt64 = 1 << 30

    private let etag: String
    /// Nil for a file above the limit.
    private var source: ReadCursor?
    private var digester = ContentDigester(nil)

    /// s3cmd names no user agent, and Python's HTTP client asks for this encoding.
    static func isWanted(by request: S3Request) -> Bool {
        request["user-agent"] == nil && request["accept-encoding"] == "identity"
    }

    init(of object: ObjectInfo, _ file: StoredFile) {
        etag = object.etag
        source = object.size <= Self.sizeLimit ? ReadCursor(file, 0..<object.size) : nil
    }

    /// Returns the header after the last piece.
    func advance() throws -> HTTPField? {
        // s3cmd copies one file in place of another with the same value, so each needs its own.
        guard source != nil else { return header("unknown." + etag.prefix { $0 != "-" }) }
        try source?.readPiece { digester.update($0) }
        guard let source, source.rest.isEmpty else { return nil }
        try source.file.requireUnchanged()
        return header(digester.finish().md5.hexadecimal)
    }

    private func header(_ md5: String) -> HTTPField {
        HTTPField("x-amz-meta-s3cmd-attrs", "md5:" + md5)
    }
}
