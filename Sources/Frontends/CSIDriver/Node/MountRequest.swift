// A validated request to stage or publish a volume.

import Base
import MartletKit

package struct MountRequest: Sendable {
    /// The volume's handle. That of a static volume can be any text.
    let volume: String
    /// The directory to mount, below the root of the nodes.
    let directory: RemotePath
    let staging: String
    let capability: Capability

    /// The entry `path` of `context` makes the volume a static one.
    package init(
        volume: String, staging: String, capability: Capability, context: [String: String] = [:]
    ) throws {
        try checkText(volume, field: "volume ID")
        try checkNames(of: context, known: ["path"])
        if let path = context["path"] {
            try checkText(path, field: "attribute path")
            do {
                directory = try RemotePath(path)
            } catch {
                throw DriverError(.invalidArgument, "the attribute path: \(error)")
            }
            // `martlet mount` would take the text before it for the name of the cell.
            guard !path.contains(":/") else {
                throw DriverError(.invalidArgument, "the attribute path must not contain ':/'")
            }
        } else {
            let id = try ObjectID(volume, field: "volume ID")
            directory = RemotePath(names: [id.bytes, VolumeDirectory.data])
        }
        try checkLocalPath(staging, field: "staging path")
        (self.volume, self.staging, self.capability) = (volume, staging, capability)
    }
}

/// Requires a text that fits on one line of a log.
func checkText(_ text: String, field: String) throws {
    guard !text.isEmpty else { throw DriverError.missing(field) }
    guard text.utf8.count < 4_096, !text.utf8.contains(where: { $0 < 0x20 }) else {
        throw DriverError(
            .invalidArgument, "the \(field) has a control character or more than 4095 bytes")
    }
}

func checkLocalPath(_ path: String, field: String) throws {
    try checkText(path, field: field)
    let names = path.split(separator: "/")
    guard path.hasPrefix("/"), !names.isEmpty, !names.contains("..") else {
        throw DriverError(
            .invalidArgument, "the \(field) '\(path)' must be an absolute path without '..'")
    }
}
