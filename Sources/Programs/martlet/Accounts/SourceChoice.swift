// Chooses between a key and a mount for the commands that also serve users without a key.

import Glibc
import MartletKit
import VolumeTools

extension CellOptions {
    /// No option names a cell or a key, and the defaults lead to no key that the user can read.
    var lacksKey: Bool {
        guard cell == nil, key == nil else { return false }
        guard let address = try? address() else { return true }
        return address.keyPath.withPath { access($0, R_OK) } != 0
    }

    /// The mount that a path is on, if the user must work through it.
    func mount(for path: PathArgument) throws(MartletError) -> MountedSource? {
        guard lacksKey, let mounted = MountedPath(path.text) else { return nil }
        return try MountedSource(mounted)
    }

    /// Runs `body` for each path, with its source and its place in that source.
    func withSources(
        _ label: String, of paths: [PathArgument],
        _ body: (PathArgument, RemotePath, any UserSource) throws -> Void
    ) throws {
        let mounts = try paths.compactMap { try mount(for: $0) }
        guard mounts.count == paths.count else {
            return try withVolumes(label, needs: .files) { service in
                for path in paths { try body(path, path.resolve(service), service) }
            }
        }
        for (path, mount) in zip(paths, mounts) { try body(path, mount.resolve(path), mount) }
    }
}
