// What a claim asks for: a size, the parameters of its StorageClass, and the source of its content.

package import Base
import MartletAdmin
import MartletKit

/// The acceptable sizes in bytes. Zero leaves a bound open.
package struct CapacityRange: Sendable {
    private static let defaultBytes: UInt64 = 1 << 30

    let required: UInt64
    let limit: UInt64

    package init(required: Int64 = 0, limit: Int64 = 0) throws {
        guard required >= 0, limit >= 0, limit == 0 || required <= limit else {
            throw DriverError(
                .invalidArgument, "the capacity range from \(required) to \(limit) bytes is empty")
        }
        (self.required, self.limit) = (UInt64(required), limit == 0 ? .max : UInt64(limit))
    }

    func contains(_ bytes: UInt64) -> Bool { (required...limit).contains(bytes) }

    /// The size of a new volume with this much content.
    package func size(holding content: UInt64) throws -> UInt64 {
        let size = required > 0 ? required : min(limit, max(content, Self.defaultBytes))
        guard size >= content else {
            throw DriverError(
                .outOfRange,
                "the source has \(content) bytes, but the volume may have only \(size); request "
                    + "a larger size")
        }
        return size
    }
}

package enum ContentSource: Hashable, Sendable, CustomStringConvertible {
    case snapshot(ObjectID)
    case volume(ObjectID)

    package var description: String {
        switch self {
        case .snapshot(let id): "snapshot \(id)"
        case .volume(let id): "volume \(id)"
        }
    }
}

package struct VolumeRequest: Sendable {
    private static let parameterNames =
        ["goal", "files", "keepDeleted"] + StorageOptions.Name.allCases.map { "\($0)" }
    /// The driver's own directories count against the quota on files.
    private static let minimumFiles: UInt64 = 10

    package let id: ObjectID
    let capacity: CapacityRange
    let source: ContentSource?
    /// All settings except the quota on bytes.
    package let settings: VolumeSettings
    package let storage: StorageOptions

    package init(
        name: String, capacity: CapacityRange, parameters: [String: String] = [:],
        source: ContentSource? = nil
    ) throws {
        (id, self.capacity, self.source) = (try ObjectID(forName: name), capacity, source)
        (settings, storage) = try (Self.settings(from: parameters), Self.storage(from: parameters))
        guard source != .volume(id) else {
            throw DriverError(.invalidArgument, "the volume \(id) cannot be its own source")
        }
    }

    /// The text that a volume keeps of its request. It must not change between releases, because
    /// a repeated request is compared with it.
    package var record: String {
        let files = settings.quota.files
        return "goal=\(settings.goal.map { "\($0)" } ?? "inherit") "
            + "files=\(files == .max ? "none" : "\(files)") "
            + "keepDeleted=\(settings.keepDeletedSeconds ?? 0) "
            + "source=\(source?.description ?? "none")"
            + (storage.code.map { " code=\($0?.description ?? "none")" } ?? "")
            + (storage.coldAfterSeconds.map { " coldAfter=\($0)" } ?? "")
            + (storage.media.map { " media=" + Medium.text($0) } ?? "")
            + (storage.coldMedia.map { " coldMedia=" + Medium.text($0) } ?? "")
    }

    package static func storage(from parameters: [String: String]) throws -> StorageOptions {
        var options = StorageOptions()
        do throws(MartletError) {
            try options.apply({ parameters["\($0)"] }, label: { "the parameter \($0)" })
        } catch {
            throw DriverError(error)
        }
        return options
    }

    package static func settings(from parameters: [String: String]) throws -> VolumeSettings {
        try checkNames(of: parameters, known: parameterNames)
        var settings = VolumeSettings()
        if let goal = parameters["goal"], goal != "inherit" {
            settings.goal = UInt8(goal)
            guard (1...Limits.volumeGoal).contains(settings.goal ?? 0) else {
                throw DriverError(
                    .invalidArgument,
                    "the parameter goal '\(goal)': expected 1 to \(Limits.volumeGoal), or inherit")
            }
        }
        do throws(MartletError) {
            if let files = parameters["files"], files != "none" {
                settings.quota.files = try Amounts.count(files, of: "the parameter files")
            }
            settings.keepDeletedSeconds = try Amounts.seconds(
                parameters["keepDeleted"] ?? "0", of: "the parameter keepDeleted")
        } catch {
            throw DriverError(error)
        }
        guard settings.quota.files >= minimumFiles else {
            throw DriverError(
                .invalidArgument, "the parameter files must be at least \(minimumFiles)")
        }
        return settings
    }
}

/// Refuses unknown parameters. Those that Kubernetes adds by itself are ignored.
func checkNames(of parameters: [String: String], known: [String]) throws {
    let prefixes = ["csi.storage.k8s.io/", "storage.kubernetes.io/"]
    for name in parameters.keys.sorted()
    where !known.contains(name) && !prefixes.contains(where: name.hasPrefix) {
        throw DriverError(
            .invalidArgument,
            "unknown parameter '\(name)'.\(NearestName.hint(for: name, of: known)) Parameters: "
                + (known.isEmpty ? "none" : known.joined(separator: ", ")))
    }
}
