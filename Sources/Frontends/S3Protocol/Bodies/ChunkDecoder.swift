// The `aws-chunked` framing of a body:
//
//   SIZE[;chunk-signature=SIGNATURE] CRLF DATA CRLF     for each chunk; SIZE is hexadecimal
//   0[;chunk-signature=SIGNATURE] CRLF
//   NAME:VALUE CRLF                                     with a trailer
//   x-amz-trailer-signature:SIGNATURE CRLF              with a signed trailer
//   CRLF
//
// The decoder buffers no data. It passes data on before it has verified the chunk's signature, so
// the receiver must not publish anything before `finish` returns.

import Base

struct ChunkDecoder: ~Copyable {
    private enum State {
        case header
        case data(remaining: UInt64)
        case endOfData
        case trailer
    }
    /// The limit on a line, and on all lines after the last chunk.
    private static let textLimit = 1_024
    private static let lineEnd = Array("\r\n".utf8)

    private var state = State.header
    private var text: [UInt8] = []
    /// Nil for unsigned chunks.
    private var chain: SignatureChain?
    private var signature = ""
    private var hasher: ContentHasher?
    private let hasTrailer: Bool

    init(chain: SignatureChain?, hasTrailer: Bool) {
        (self.chain, self.hasTrailer) = (chain, hasTrailer)
    }

    private static func malformed(_ reason: String) -> S3Error {
        S3Error(.incompleteBody, "The aws-chunked body is not valid: \(reason).")
    }

    /// Consumes `input` up to the end of the next run of data, and returns that run. Returns nil
    /// when all input is consumed.
    mutating func next(from input: inout UnsafeRawBufferPointer) throws(S3Error)
        -> UnsafeRawBufferPointer?
    {
        while let byte = input.first {
            if case .data(let remaining) = state {
                let count = Int(min(remaining, UInt64(input.count)))
                let data = UnsafeRawBufferPointer(rebasing: input[..<count])
                input = UnsafeRawBufferPointer(rebasing: input[count...])
                hasher?.update(data)
                state = remaining > count ? .data(remaining: remaining - UInt64(count)) : .endOfData
                return data
            }
            input = UnsafeRawBufferPointer(rebasing: input[1...])
            guard text.count < Self.textLimit else { throw Self.malformed("a line is too long") }
            text.append(byte)
            if byte == UInt8(ascii: "\n") { try endLine() }
        }
        return nil
    }

    private mutating func endLine() throws(S3Error) {
        switch state {
        case .data, .trailer: return
        case .endOfData:
            guard text == Self.lineEnd else { throw Self.malformed("a chunk exceeds its size") }
            try verifyChunk()
            state = .header
        case .header:
            let (digits, rest) = text.dropLast(2).cut(at: ";")
            let claimed = rest.flatMap { String(utf8: $0).after("chunk-signature=") }
            guard text.suffix(2) == Self.lineEnd[...], digits.allSatisfy({ $0.hexValue != nil }),
                let size = UInt64(String(utf8: digits), radix: 16),
                chain == nil ? rest == nil : claimed != nil
            else { throw Self.malformed("a chunk has a wrong header") }
            if let claimed {
                signature = claimed
                hasher = ContentHasher(.sha256)
            }
            if size == 0 { try verifyChunk() }
            state = size == 0 ? .trailer : .data(remaining: size)
        }
        text.removeAll(keepingCapacity: true)
    }

    private mutating func verifyChunk() throws(S3Error) {
        guard let hash = hasher?.finish() else { return }
        try chain?.verify(
            signature, of: "PAYLOAD", hashes: "\(Signature.emptyHash)\n\(hash.hexadecimal)")
    }

    /// Checks that the body is complete, and returns its trailer.
    mutating func finish() throws(S3Error) -> [HTTPField] {
        // Clients differ in the ends of the trailer's lines, and in empty lines between them.
        guard case .trailer = state,
            text == Self.lineEnd || hasTrailer && text.suffix(3).elementsEqual("\n\r\n".utf8)
        else { throw Self.malformed("it does not end with an empty chunk and an empty line") }
        var fields = text.split(whereSeparator: Self.lineEnd.contains).map { line in
            let (name, value) = line.cut(at: ":")
            return HTTPField(String(utf8: name).lowercased(), String(utf8: (value ?? []).trimmed))
        }
        guard hasTrailer, chain != nil else { return fields }
        guard let last = fields.popLast(), last.name == "x-amz-trailer-signature" else {
            throw S3Error(.malformedTrailer, "The trailer has no signature.")
        }
        let signed = fields.flatMap { "\($0.name):\($0.value)\n".utf8 }
        try chain?.verify(
            last.value, of: "TRAILER", hashes: Digest(sha256: signed).bytes.hexadecimal)
        return fields
    }
}
