// The encryption of a cell's disks, as its servers report it.

package import Base
import Client
import ClientSessions
package import MartletKit
import Transport
import Wire

package struct EncryptionStatus {
    private struct Node: Hashable {
        let role: PeerRole
        let id: UInt64
    }
    private var reports: [Node: EncryptionReport] = [:]
    private var copiedKey: UInt64 = 0

    /// The status of a cell without a storage key.
    package init() {}
    fileprivate init(_ facts: EncryptionFacts) {
        reports = Dictionary(facts.reports.map { (Node(role: $0.role, id: $0.node), $0) }) { $1 }
        copiedKey = facts.copiedKey
    }

    /// The fingerprints of the servers' storage keys.
    package var storageKeys: Set<UInt64> { Set(reports.values.map(\.storageKey)) }

    /// Refuses a key file that would not open the disks.
    package func require(_ key: StorageKey?, in path: String) throws(MartletError) {
        guard storageKeys.contains(where: { $0 != key?.fingerprint }) else { return }
        throw MartletError(
            .refusedAsUnsafe,
            "\(path) lacks the storage key of the servers, so it cannot open their disks: replace "
                + "it with the key file of a server")
    }

    /// The notice of `martlet health`.
    var note: String? {
        guard storageKeys.contains(where: { $0 != copiedKey }) else { return nil }
        return
            "notice        without the key file, the data of encrypted disks is lost. Keep a copy "
            + "outside the servers, and verify it with martlet key check COPY"
    }

    /// The value of the column ENCRYPTED. A server that is down may not have reported yet.
    func text(of role: PeerRole, _ id: UInt64, isUp: Bool) -> String {
        guard let report = reports[Node(role: role, id: id)] else { return isUp ? "no" : "-" }
        return !report.isEncrypted ? "no" : report.isBesideKey ? "yes, key on same device" : "yes"
    }

    func json(of role: PeerRole, _ id: UInt64, isUp: Bool) -> JSON {
        let report = reports[Node(role: role, id: id)]
        return JSON([
            "encrypted": report?.isEncrypted ?? (isUp ? false : nil),
            "key_on_same_device": report?.isBesideKey,
        ])
    }
}

extension Admin {
    /// Nil until the upgrade of the cell is complete.
    package func encryption() throws(MartletError) -> EncryptionStatus? {
        guard try isUpgraded() else { return nil }
        guard case .encryption(let facts) = try reply(to: .encryption, "encryption") else {
            throw MartletError(file: .io, "encryption")
        }
        return EncryptionStatus(facts)
    }

    /// Keeps a key file without the cell's storage key from being passed on.
    package func requireStorageKey(in path: String) throws(MartletError) {
        try encryption()?.require(target.keys.storage, in: path)
    }
}
