// The frame: all that crosses a socket. FORMATS.md has its table and test vectors.
//
//  offset  size  field
//       0     4  magic "MRTF"
//       4     1  version of the frame format
//       5     1  flags, 0
//       6     2  kind of message
//       8     8  request id; 0 where no reply belongs to the message
//      16     4  bytes of the head, at most Limits.frameHead
//      20     4  bytes of the payload, at most Limits.framePayload
//      24     4  CRC32C of the head
//      28     4  CRC32C of bytes 0 ..< 28
//      32        head: the coded message; then payload: stored bytes with checksums of their own
//
// Invariant: no frame is accepted, nor memory set aside for it, before its header proved right.

package import Base

/// What a frame carries. The raw value is the coding on the wire.
package enum FrameKind: UInt16, Hashable, Sendable, CaseIterable {
    case hello = 1
    case challenge = 2
    case proof = 3
    case welcome = 4
    case refused = 5
    case metadataRequest = 16
    case metadataReply = 17
    case relayRequest = 18
    case writeRequest = 32
    case writeReply = 33
    case readRequest = 34
    case readReply = 35
    case copyRequest = 36
    case pageRequest = 37
    case fillRequest = 38
    case overlayWrite = 46
    case reserveRequest = 47
    case replication = 48
    case paxos = 64
    case checkpoint = 65
    case relayed = 70
    case faultNotice = 71
    case pathProbe = 72
    case report = 80
    case orders = 81
    case linkProbe = 83
    case keyReport = 84
    // 82 and 85 are retired.
    case volumeReceipt = 86
    case hostReport = 87
    /// A leader of protocol 8 sends it, and a chunk server ignores it. 89 is retired.
    case auditRequest = 88
    case logMark = 90
    case encryptionReport = 91
    case archiveWrite = 92
    case archiveQuery = 93
    case archiveReply = 94
    case diskLabel = 95
    case probeRequest = 98
    case probeReply = 99
    case measures = 96
    case permitNotice = 104
    case partialReceipt = 105
    case keyListUpdate = 112
    case keyListRequest = 113
    case mediumOrder = 120
}

/// One message on its way: its kind, the request it belongs to, and its bytes.
package struct Frame: Hashable, Sendable {
    /// Bytes of a frame's header.
    package static let headerSize = 32
    /// The only version so far.
    package static let version: UInt8 = 1
    private static let magic: UInt32 = 0x4654_524D  // "MRTF"

    package var kind: FrameKind
    /// Chosen by who asks, repeated in the reply; 0 where no reply belongs to the message.
    package var request: UInt64
    /// The coded message.
    package var head: [UInt8]
    /// Stored bytes of extents, in the order in which the head names them. They are sent from
    /// where they are; a frame that was received has one piece.
    package var pieces: [ArraySlice<UInt8>]

    /// A frame of one piece, or none.
    package init(
        kind: FrameKind, request: UInt64 = 0, head: [UInt8], payload: ArraySlice<UInt8> = []
    ) {
        self.init(
            kind: kind, request: request, head: head, pieces: payload.isEmpty ? [] : [payload])
    }
    package init(kind: FrameKind, request: UInt64, head: [UInt8], pieces: [ArraySlice<UInt8>]) {
        self.kind = kind
        self.request = request
        self.head = head
        self.pieces = pieces
    }

    /// All pieces in one; copied if there are several.
    package var payload: ArraySlice<UInt8> {
        get {
            guard pieces.count > 1 else { return pieces.first ?? [] }
            // `joined` would copy byte by byte.
            var bytes: [UInt8] = []
            bytes.reserveCapacity(payloadLength)
            for piece in pieces { bytes += piece }
            return bytes[...]
        }
        set { pieces = newValue.isEmpty ? [] : [newValue] }
    }
    package var payloadLength: Int { pieces.reduce(0) { $0 + $1.count } }
    /// Bytes of head and payload.
    package var bodyLength: Int { head.count + payloadLength }

    /// Whether a peer accepts a frame of this size. Only such a frame has a header.
    package var isWithinLimits: Bool {
        head.count <= Limits.frameHead && payloadLength <= Limits.framePayload
    }

    /// The 32 bytes that go before head and payload.
    package var header: [UInt8] {
        var bytes = [UInt8](repeating: 0, count: Self.headerSize)
        bytes.withUnsafeMutableBytes(writeHeader)
        return bytes
    }
    /// Writes the header to the start of `room`.
    package func writeHeader(to room: UnsafeMutableRawBufferPointer) {
        precondition(isWithinLimits && room.count >= Self.headerSize, "frame over its bounds")
        func store<Value: FixedWidthInteger & BitwiseCopyable>(_ value: Value, at offset: Int) {
            room.storeBytes(of: value.littleEndian, toByteOffset: offset, as: Value.self)
        }
        store(Self.magic, at: 0)
        store(Self.version, at: 4)
        store(0 as UInt8, at: 5)
        store(kind.rawValue, at: 6)
        store(request, at: 8)
        store(UInt32(head.count), at: 16)
        store(UInt32(payloadLength), at: 20)
        store(Checksum(of: head).value, at: 24)
        store(Checksum(of: UnsafeRawBufferPointer(rebasing: room[..<28])).value, at: 28)
    }
}

/// A frame's header, checked, before its body has come.
package struct FrameHeader: Hashable, Sendable {
    package let kind: FrameKind
    package let request: UInt64
    /// Bytes of the head that follow.
    package let headLength: Int
    /// Bytes of the payload that follow the head.
    package let payloadLength: Int
    private let headChecksum: Checksum

    /// Checks 32 bytes. Errors: another magic or version, a bad checksum, an unknown kind, a
    /// length over its bound.
    package init(_ bytes: ArraySlice<UInt8>) throws(DecodeError) {
        self = try bytes.withUnsafeBytes(Self.parse).get()
    }
    /// The same, for callers whose closures cannot throw a typed error.
    package static func parse(_ raw: UnsafeRawBufferPointer) -> Result<FrameHeader, DecodeError> {
        do throws(DecodeError) { return .success(try FrameHeader(raw)) } catch {
            return .failure(error)
        }
    }
    private init(_ raw: UnsafeRawBufferPointer) throws(DecodeError) {
        func load<Value: FixedWidthInteger & BitwiseCopyable>(at offset: Int) -> Value {
            Value(littleEndian: raw.loadUnaligned(fromByteOffset: offset, as: Value.self))
        }
        guard raw.count >= Frame.headerSize else { throw .truncated }
        let magic: UInt32 = load(at: 0)
        guard magic == 0x4654_524D else { throw .version("frame magic", found: UInt64(magic)) }
        let (version, flags, kind): (UInt8, UInt8, UInt16) = (raw[4], raw[5], load(at: 6))
        let (head, payload): (UInt32, UInt32) = (load(at: 16), load(at: 20))
        request = load(at: 8)
        headChecksum = Checksum(value: load(at: 24))
        guard
            Checksum(of: UnsafeRawBufferPointer(rebasing: raw[..<28]))
                == Checksum(value: load(at: 28))
        else {
            throw .checksum("frame header")
        }
        guard raw.count == Frame.headerSize else {
            throw .trailing(count: raw.count - Frame.headerSize)
        }
        guard version == Frame.version else {
            throw .version("frame", found: UInt64(version))
        }
        guard flags == 0 else { throw .invalid(field: "frame flags", value: UInt64(flags)) }
        guard let kind = FrameKind(rawValue: kind) else {
            throw .invalid(field: "frame kind", value: UInt64(kind))
        }
        guard head <= Limits.frameHead else {
            throw .oversize(count: Int(head), bound: Limits.frameHead)
        }
        guard payload <= Limits.framePayload else {
            throw .oversize(count: Int(payload), bound: Limits.framePayload)
        }
        self.kind = kind
        headLength = Int(head)
        payloadLength = Int(payload)
    }

    /// Joins the header with its body, whose lengths must be as announced.
    package func frame(
        head: [UInt8], payload: ArraySlice<UInt8>
    ) throws(DecodeError) -> Frame {
        precondition(head.count == headLength && payload.count == payloadLength)
        guard Checksum(of: head) == headChecksum else { throw .checksum("frame head") }
        return Frame(kind: kind, request: request, head: head, payload: payload)
    }
}

/// What a frame can carry: a value that codes itself into a head and a payload.
package protocol Message: Hashable, Sendable {
    static var kind: FrameKind { get }
    /// Writes all but the payload.
    func encode(into writer: inout ByteWriter)
    /// The bytes to reserve for `encode`.
    var usualSize: Int { get }
    /// The stored bytes that travel after the head; none for most messages.
    var payloads: [ArraySlice<UInt8>] { get }
    /// Reads what `encode` wrote, and takes stored bytes from `payload`.
    init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError)
}

extension Message {
    package var payloads: [ArraySlice<UInt8>] { [] }
    package var usualSize: Int { 128 }

    package func frame(request: UInt64 = 0) -> Frame {
        var writer = ByteWriter(capacity: usualSize)
        encode(into: &writer)
        return Frame(kind: Self.kind, request: request, head: writer.bytes, pieces: payloads)
    }
    /// The message of a frame, which must be of its kind and have no byte too many.
    package init(_ frame: Frame) throws(DecodeError) {
        guard frame.kind == Self.kind else {
            throw .invalid(field: "frame kind", value: UInt64(frame.kind.rawValue))
        }
        var reader = ByteReader(frame.head)
        var payload = ByteReader(frame.payload)
        try self.init(from: &reader, payload: &payload)
        try reader.finish()
        try payload.finish()
    }
}

extension Sequence where Element: Coded {
    /// One page of a list: the leading elements whose encodings total at most `bytes`. The first
    /// element is always included, so that paging makes progress.
    package func prefix(fitting bytes: Int) -> [Element] {
        var writer = ByteWriter(capacity: 0)
        var page: [Element] = []
        for element in self {
            element.encode(into: &writer)
            guard writer.count <= bytes || page.isEmpty else { break }
            page.append(element)
        }
        return page
    }
}
