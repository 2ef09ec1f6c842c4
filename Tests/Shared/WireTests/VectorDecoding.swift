// Decodes a byte vector, and summarizes the decoded values and the decoder's checks.

import Base
import MasterState
import Wire

/// The coding of one top-level type.
struct VectorCoding {
    /// Returns the decoded value and its new encoding.
    let decode: (inout ByteReader) throws -> (value: Any, bytes: [UInt8])

    static var byName: [String: VectorCoding] {
        [
            "request": request, "reply": message(MetadataReply.self),
            "report": message(ServerReport.self), "orders": message(ServerOrders.self),
            "probe": message(ProbeRequest.self), "facts": message(ProbeReply.self),
            "keys": message(KeyReport.self),
            "receipt": message(VolumeReceipt.self),
            "archive": message(ArchiveReply.self),
            "keyupdate": message(KeyListUpdate.self), "keyrequest": message(KeyListRequest.self),
            "permitnotice": message(PermitNotice.self),
            "partialreceipt": message(PartialReceipt.self),
            "checkpoint": VectorCoding { reader in
                let head = try (0..<reader.remaining).map { _ in try reader.read(UInt8.self) }
                let value = try CheckpointMessage(Frame(kind: .checkpoint, head: head, payload: []))
                return (value, value.frame.head)
            },
            "command": VectorCoding { reader in
                let command = try Command(from: &reader)
                var writer = ByteWriter()
                command.encode(into: &writer)
                return (command, writer.bytes)
            },
        ]
    }

    /// A request is always encoded with a marker before its tag, but decodes without one too.
    private static var request: VectorCoding {
        VectorCoding { reader in
            var (ahead, payload) = (reader, ByteReader([UInt8]()))
            let value = try MetadataRequest(from: &reader, payload: &payload)
            let hasMarker = try ahead.take(25).last == 65
            var bytes = Array(value.frame().head)
            if !hasMarker, bytes[24] == 65 { bytes.remove(at: 24) }
            return ((value, hasMarker), bytes)
        }
    }

    private static func message<Value: Message>(_: Value.Type) -> VectorCoding {
        VectorCoding { reader in
            var payload = ByteReader([UInt8]())
            let value = try Value(from: &reader, payload: &payload)
            return (value, value.frame().head)
        }
    }

    /// A digest of the numbers, flags and texts in `value`, in the order of their declaration.
    /// It detects two fields that are swapped in both the encoder and the decoder.
    static func valueDigest(_ value: Any) -> String {
        func leaves(_ value: Any) -> [String] {
            if let peer = value as? PeerAddress {
                return [peer.network, peer.socket, peer.machine]
            }
            var value = value
            // The vectors have random values in the bit that became `isLost`. No release set it.
            if var set = value as? SetConfiguration, set.isLost {
                set.minMembers |= 8
                value = set
            }
            // The same holds for the bit that became `isDoubted`.
            if var view = value as? SetView, view.isDoubted {
                view.number = RecordNumber(rawValue: view.number.rawValue | 1 << 62)
                value = view
            }
            // Protocol 8 has a flag at the end of each of these.
            if let bounds = value as? LayerBounds {
                return leaves((bounds.truncation, bounds.length, bounds.isFrozen, false))
            }
            if let range = value as? LostRange {
                let place = (range.inode, range.path, range.set, range.offset, range.length)
                return leaves((place, range.kind == .lost))
            }
            // Protocol 8 has a flag in place of the role.
            if let role = value as? ClientKey.Role { return leaves(role == .volumes) }
            let children = Mirror(reflecting: value).children.filter {
                !(value is SetConfiguration && $0.label == "isLost")
                    && !["isMediumFixed", "isDoubted", "hasLostBlocks", "isVouched"].contains(
                        $0.label)
                    && !(["limitsOwners", "schedulesNested"].contains($0.label)
                        && $0.value as? Bool == false)
                    && !($0.label == "lockSeconds" && $0.value as? UInt32 == 0)
                    && !($0.value is ColdBarriers || $0.value as? StripeID == StripeID.none)
            }
            guard children.isEmpty else { return children.flatMap { leaves($0.value) } }
            return value is any BinaryInteger || value is Bool || value is String
                ? ["\(value)"] : []
        }
        return digest(leaves(value))
    }

    /// A digest of the decoder's verdicts when each byte in turn is 255. The error for a count
    /// names its bound, so the digest covers the bounds too.
    func verdictDigest(_ bytes: [UInt8]) -> String {
        let verdicts = bytes.indices.map { index -> String in
            var changed = bytes
            changed[index] = 255
            var reader = ByteReader(changed)
            do {
                _ = try decode(&reader)
                return "accepted"
            } catch DecodeError.oversize(_, let bound) {
                return "at most \(bound)"
            } catch {
                return "refused"
            }
        }
        return Self.digest(verdicts)
    }

    private static func digest(_ words: [String]) -> String {
        let bytes = words.joined(separator: ",").utf8
        return String(bytes.reduce(UInt32(1)) { $0 &* 16_777_619 ^ UInt32($1) }, radix: 16)
    }
}
