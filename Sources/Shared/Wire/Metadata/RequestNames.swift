// What clients' requests are called where they are counted: by the tags with which they travel, so
// that nothing has to be decoded for it.

import Base

package enum RequestNames {
    /// By tag; a test holds them against the cases.
    package static let queries = [
        "", "lookup", "attributes", "readLink", "readDirectory", "extendedAttribute",
        "extendedAttributes", "layout", "open", "close", "sets", "statistics", "status", "map",
        "operations", "masters", "order", "snapshot", "part", "obstacle", "awaitLock", "wanted",
        "look", "clients", "content", "opened", "share", "unshare", "facts", "events", "keys",
        "permits", "cell", "report", "openForWriting", "writing", "flushed", "lease",
        "downgrade", "withdraw", "format", "checksums", "entries", "volume", "abandoned", "resolve",
        "describe", "", "registered", "locks",
    ]
    package static let changes = [
        "", "create", "link", "unlink", "removeDirectory", "rename", "setAttributes", "truncate",
        "", "allocate", "setExtendedAttribute", "removeExtendedAttribute", "renewSession",
        "releaseOrphans", "closeSession", "operate", "extend", "lock", "unlock", "openSession", "",
        "reserve", "journal", "access", "delegate", "volumeChange", "", "succeed", "publish",
        "remove",
    ]
    /// Of all requests; the number of one is its place here.
    package static let all: [String] =
        ["other", "read", "write", "copy"] + queries + changes + [last]
    /// The change whose tag lies beyond `changes`.
    private static let last = "reallocate"

    /// Whether such a request waits on purpose, until there is something to tell.
    package static func isPatient(_ name: String) -> Bool {
        name == "wanted" || name == "awaitLock" || name == "lock"
    }

    /// The number of a request.
    package static func number(of frame: Frame) -> Int {
        switch frame.kind {
        case .readRequest, .pageRequest: return 1
        case .writeRequest, .fillRequest, .overlayWrite: return 2
        case .copyRequest: return 3
        case .metadataRequest, .relayRequest:
            var tags = frame.head.dropFirst(MetadataRequest.tagOffset)
            if tags.first == MetadataRequest.marker { tags.removeFirst() }
            guard let tag = tags.popFirst() else { return 0 }
            guard tag == MetadataRequest.changeTag || tag == MetadataRequest.authoredTag,
                var found = tags.first
            else {
                // A report with a supplement has a tag of its own.
                return tag < queries.count ? 4 + Int(tag == 47 ? 33 : tag) : 0
            }
            if found == Change.removerTag {
                var reader = ByteReader(tags.dropFirst())
                guard (try? Remover(from: &reader)) != nil, let inner = try? reader.read(UInt8.self)
                else { return 0 }
                found = inner
            }
            if found == Change.reallocationTag { return all.count - 1 }
            let change = Change.plainTag(found)
            return change < changes.count ? 4 + queries.count + Int(change) : 0
        default: return 0
        }
    }
}
