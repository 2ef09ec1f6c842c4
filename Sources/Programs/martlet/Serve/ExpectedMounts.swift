// Tells an empty disk from the bare mount point of a disk that failed to mount.
//
// A mount point is expected if /etc/fstab lists it, or if the server has had a disk on it. It
// counts as mounted if its device differs from its parent's. The mount table cannot tell, because
// systemd bind-mounts a service's writable paths whether or not their disks are there.

import Base
import Glibc
import Logging
import MartletKit
import Mount

struct ExpectedMounts {
    private static let table = "/etc/fstab"

    /// The file in the server's directory that lists the mount points of its disks.
    private let record: String
    private let recorded: [String]
    private let listed: [String]

    init(ofServerIn folder: String) {
        record = folder + "/mount-points"
        recorded = Self.lines(of: record).map(String.init)
        listed = Self.lines(of: Self.table).compactMap { line in
            let fields = line.split(whereSeparator: \.isWhitespace)
            guard fields.count >= 2, !fields[0].hasPrefix("#"), fields[1].hasPrefix("/") else {
                return nil
            }
            // A bind mount can have the device of its parent.
            let options = fields.dropFirst(3).first?.split(separator: ",") ?? []
            guard !options.contains("bind"), !options.contains("rbind") else { return nil }
            return "/" + MountEntry.unescape(fields[1]).split(separator: "/").joined(separator: "/")
        }
    }

    /// The reason not to initialize a disk or a server in a directory, if there is one.
    func refusal(toFill path: String) -> MartletError? {
        let (given, real) = (LocalFile.absolute(path), Self.resolved(path))
        for (source, points) in [(Self.table, listed), (record, recorded)] {
            for point in points where Self.encloses(point, real) || Self.encloses(point, given) {
                if Self.isMounted(point) { continue }
                return MartletError(
                    .notFound,
                    "\(path) is empty, and no file system is mounted on \(point). Mount the "
                        + "disk; to use the directory without one, remove that path from \(source)")
            }
        }
        return nil
    }

    /// The reason not to create the default disk of a server that was started without `--disk`.
    func refusal(toCreateDefault path: String) -> MartletError? {
        let real = Self.resolved(path)
        let others = recorded.filter { !Self.encloses($0, real) }
        guard !others.isEmpty, !LocalFile.exists(path) else { return nil }
        return MartletError(
            .notFound,
            "this server has disks on \(others.joined(separator: ", ")), but no --disk names them. "
                + "Add their options; to start with an empty disk instead, create \(path)")
    }

    /// Records the mount points of the disks, and keeps those of disks that are absent.
    func remember(_ paths: [String], _ logger: Logger) {
        let paths = paths.map(Self.resolved)
        let kept = recorded.filter { point in paths.contains { Self.encloses(point, $0) } }
        let points = Set(kept + paths.compactMap(Self.mountPoint)).sorted()
        guard points != recorded else { return }
        do throws(MartletError) {
            try LocalFile.write(points.flatMap { ($0 + "\n").pathBytes }, to: record)
        } catch {
            logger.warning("cannot record the mount points of the disks: \(error)")
        }
    }

    /// A file that is missing or unreadable expects nothing.
    private static func lines(of path: String) -> [Substring] {
        ((try? LocalFile.read(path)) ?? []).text.split(separator: "\n")
    }

    private static func encloses(_ point: String, _ path: String) -> Bool {
        (path + "/").hasPrefix(point + "/")
    }

    private static func isMounted(_ point: String) -> Bool {
        LocalFile.status(point).map { $0.st_dev != LocalFile.status(point + "/..")?.st_dev }
            ?? false
    }

    /// The innermost mount point above a path; nil for the root file system.
    private static func mountPoint(of path: String) -> String? {
        sequence(first: path) { $0 == "/" ? nil : $0.directoryPart }.first(where: isMounted)
    }

    /// Resolves the symbolic links in the part of the path that exists.
    private static func resolved(_ path: String) -> String {
        let path = LocalFile.absolute(path)
        guard !LocalFile.exists(path), path.directoryPart != path else { return path }
        return resolved(path.directoryPart).pathBytes.appending(path.pathBytes.lastPart).text
    }
}
