// Decodes the body of a request, and verifies everything that the request says about it.
//
// Invariant: `finish` returns only if the length, all signatures and all checksums are right (G4).

import Base

/// What the headers say about a body.
package struct BodyPlan: Sendable {
    fileprivate enum Framing {
        case plain(sha256: [UInt8]?)
        case chunked(SignatureChain?, hasTrailer: Bool)
        /// The parser is at the start of the file.
        case form(FormParser, least: UInt64)
    }
    fileprivate let framing: Framing
    /// The length of the content, if the request declares it.
    package let length: UInt64?
    fileprivate let limit: UInt64
    fileprivate let tooLarge: S3Error
    fileprivate let md5: [UInt8]?
    /// The checksum to compute. The receiver may set it if the request has none.
    package var algorithm: ChecksumAlgorithm?
    fileprivate var checksum: String?
    fileprivate var isInTrailer = false
    /// The hashes of the content that `BodyDecoder.finish` needs.
    package var hashes: Set<ChecksumAlgorithm> {
        var hashes: Set<ChecksumAlgorithm> = [.md5, algorithm ?? .md5]
        if case .plain(_?) = framing { hashes.insert(.sha256) }
        return hashes
    }

    package init(_ signed: SignedRequest, for operation: S3Operation) throws(S3Error) {
        let request = signed.request
        framing = try Self.framing(of: signed)
        if case .chunked = framing {
            length = try request.number(header: "x-amz-decoded-content-length")
        } else {
            length = try request.number(header: "content-length")
        }
        if operation.hasContent {
            limit = S3Limits.content
            tooLarge = S3Error(.entityTooLarge, "One request can upload 5 GiB; use more parts.")
            guard request["content-length"] ?? request["transfer-encoding"] != nil else {
                throw S3Error(.missingContentLength, "The request needs a Content-Length.")
            }
        } else {
            limit = UInt64(S3Limits.document)
            tooLarge = S3Error(.messageTooLong, "The body of this request is limited to 4 MiB.")
        }
        guard length ?? 0 <= limit else { throw tooLarge }
        md5 = try Self.md5(of: request)
        // The checksum header of Complete is that of the object.
        if operation != .completeMultipartUpload { try readChecksum(of: request) }
    }

    init(_ request: S3Request, form: FormParser, sizes: (least: UInt64, most: UInt64))
        throws(S3Error)
    {
        (framing, length, limit) = (.form(form, least: sizes.least), nil, sizes.most)
        tooLarge = S3Error(.entityTooLarge, "The form allows a file of at most \(limit) bytes.")
        md5 = try Self.md5(of: request)
        try readChecksum(of: request)
    }

    private static func md5(of request: S3Request) throws(S3Error) -> [UInt8]? {
        guard let text = request["content-md5"] else { return nil }
        guard let value = [UInt8](base64: text), value.count == 16 else {
            throw S3Error(.invalidDigest, "Content-MD5 must be 16 bytes in Base64.")
        }
        return value
    }

    private static func framing(of signed: SignedRequest) throws(S3Error) -> Framing {
        let mode = signed.request["x-amz-content-sha256"] ?? BodyDecoder.unsigned
        let signedMode = "STREAMING-\(Signature.algorithm)-PAYLOAD"
        switch mode {
        case BodyDecoder.unsigned: return .plain(sha256: nil)
        case "STREAMING-UNSIGNED-PAYLOAD-TRAILER": return .chunked(nil, hasTrailer: true)
        case signedMode, signedMode + "-TRAILER":
            guard signed.chain != nil else { break }
            return .chunked(signed.chain, hasTrailer: mode != signedMode)
        default:
            if let hash = [UInt8](hexadecimal: mode), hash.count == 32 {
                return .plain(sha256: hash)
            }
        }
        throw S3Error(
            .invalidArgument,
            "x-amz-content-sha256 must be a SHA-256, UNSIGNED-PAYLOAD, or a streaming form of "
                + "\(Signature.algorithm).")
    }

    private mutating func readChecksum(of request: S3Request) throws(S3Error) {
        (algorithm, checksum) = try request.checksum().map { ($0, $1) } ?? (nil, nil)
        if let trailer = request["x-amz-trailer"] {
            guard algorithm == nil, case .chunked(_, hasTrailer: true) = framing,
                let named = ChecksumAlgorithm(header: trailer.lowercased())
            else {
                throw S3Error(
                    .invalidRequest,
                    "x-amz-trailer must name the only checksum, and needs a body with a trailer.")
            }
            (algorithm, isInTrailer) = (named, true)
        }
        let named = try ChecksumAlgorithm.named(by: "x-amz-sdk-checksum-algorithm", of: request)
        if algorithm == nil { algorithm = named }
    }
}

extension S3Request {
    /// The checksum that a header gives, as text.
    package func checksum() throws(S3Error) -> (algorithm: ChecksumAlgorithm, value: String)? {
        let found = headers.compactMap { field in
            ChecksumAlgorithm(header: field.name).map { ($0, field.value) }
        }
        guard found.count <= 1 else {
            throw S3Error(.invalidRequest, "A request can have only one x-amz-checksum- header.")
        }
        return found.first
    }
}

package struct BodyDecoder: ~Copyable {
    static let unsigned = "UNSIGNED-PAYLOAD"

    private let plan: BodyPlan
    private var chunks: ChunkDecoder?
    private var form: FormParser?
    private var size: UInt64 = 0

    package init(_ plan: BodyPlan) {
        self.plan = plan
        switch plan.framing {
        case .plain: break
        case .chunked(let chain, let hasTrailer):
            chunks = ChunkDecoder(chain: chain, hasTrailer: hasTrailer)
        case .form(let parser, _): form = parser
        }
    }

    private static let wrongLength = S3Error(
        .incompleteBody, "The body does not have the length that the request declares.")

    /// Passes the content within `input` to `receive`, which never gets more than the declared
    /// length.
    package mutating func decode(
        _ input: UnsafeRawBufferPointer, _ receive: (UnsafeRawBufferPointer) throws -> Void
    ) throws {
        var rest = input
        switch plan.framing {
        case .plain:
            try accept(input, receive)
        case .chunked:
            while let data = try chunks?.next(from: &rest) { try accept(data, receive) }
        case .form:
            var parser = form.take()
            try parser?.read(&rest) { try accept($0, receive) }
            form = parser
        }
    }

    private mutating func accept(
        _ data: UnsafeRawBufferPointer, _ receive: (UnsafeRawBufferPointer) throws -> Void
    ) throws {
        guard size + UInt64(data.count) <= plan.length ?? plan.limit else {
            throw plan.length == nil ? plan.tooLarge : Self.wrongLength
        }
        size += UInt64(data.count)
        try receive(data)
    }

    /// `hashes` has the plan's hashes of all that `receive` got.
    package mutating func finish(hashes: [ChecksumAlgorithm: [UInt8]]) throws(S3Error)
        -> ContentDigests
    {
        precondition(hashes.count == plan.hashes.count, "the hashes differ from the plan")
        let trailer = try chunks?.finish() ?? []
        try form?.finish()
        let digests = ContentDigests(
            size: size, md5: hashes[.md5] ?? [],
            checksum: plan.algorithm.map { ContentChecksum($0, hashes[$0] ?? []) })
        if case .form(_, let least) = plan.framing, digests.size < least {
            throw S3Error(.entityTooSmall, "The form allows a file of at least \(least) bytes.")
        }
        guard plan.length ?? digests.size == digests.size else { throw Self.wrongLength }
        if case .plain(let hash?) = plan.framing, hashes[.sha256] != hash {
            throw S3Error(.contentHashMismatch, "The body does not match x-amz-content-sha256.")
        }
        guard plan.md5 ?? digests.md5 == digests.md5 else {
            throw S3Error(.badDigest, "The body does not match Content-MD5.")
        }
        let expected = plan.isInTrailer ? [plan.algorithm?.header] : []
        guard trailer.map(\.name) == expected else {
            throw S3Error(.malformedTrailer, "The trailer differs from x-amz-trailer.")
        }
        if let claimed = plan.checksum ?? trailer.first?.value, let actual = digests.checksum,
            actual.value.base64 != claimed
        {
            throw S3Error(.badDigest, "The body does not match \(actual.algorithm.header).")
        }
        return digests
    }
}
