// The client keys with which a command works. The masters enforce the same rights; this check
// explains a refusal before the command has done anything.

package import Base
package import Client

package struct RequiredKey: Equatable, Sendable {
    /// The cell key is always sufficient.
    package let roles: [ClientKey.Role]

    package static let anyKey = Self(roles: ClientKey.Role.allCases)
    package static let files = Self(roles: [.files, .volumes, .backup, .gateway, .admin])
    /// Lists volumes.
    package static let listing = Self(roles: [.volumes, .backup, .monitor, .admin])
    /// Takes, lists and holds snapshots.
    package static let snapshots = Self(roles: [.volumes, .backup, .admin])
    package static let volumes = Self(roles: [.volumes, .admin])
    package static let backup = Self(roles: [.backup, .admin])
    package static let monitor = Self(roles: [.monitor, .admin])
    package static let admin = Self(roles: [.admin])
    package static let cell = Self(roles: [])

    package func check(_ key: ClientKey?) throws(MartletError) {
        guard let key, !roles.contains(key.role) else { return }
        let options = roles.map(\.option).joined(separator: " or ")
        throw MartletError(
            .denied,
            "\(key.name) is \(key.role.summary); this command needs the cell's key"
                + (roles.isEmpty ? "" : ", or a key that was created with \(options)"))
    }
}

extension ClientKey.Role {
    /// The option of `martlet key new` that selects it.
    package var option: String {
        switch self {
        case .files: "--path"
        case .volumes: "--manage-volumes"
        case .monitor: "--monitor"
        case .backup: "--backup"
        case .admin: "--admin"
        case .gateway: "--gateway"
        }
    }

    fileprivate var summary: String {
        switch self {
        case .files: "a client key, which gives access to files only"
        case .volumes: "a client key, which gives access to files and volumes only"
        case .monitor: "a monitor's key, which reads only the state of the cell"
        case .backup: "a backup key, which changes no file and removes no snapshot"
        case .gateway: "a gateway's key, which gives access to files and S3 keys only"
        case .admin: "an administrator's key"
        }
    }
}

extension FileSystem {
    /// Fails for a key that reaches no file.
    package func requireFiles() throws(MartletError) { try RequiredKey.files.check(ownKey) }
}
