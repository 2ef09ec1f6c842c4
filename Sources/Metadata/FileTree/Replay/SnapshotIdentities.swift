// Before log format 5, a metadata restore gave every snapshot a new identity.

import Base

extension SnapshotTable {
    mutating func renewIdentities(salt: UInt32) {
        for key in entries.map(\.key) {
            update(key) { $0.identity = ($0.identity ^ UInt64(salt)) &* 0x9E37_79B9_7F4A_7C15 | 1 }
        }
    }
}
