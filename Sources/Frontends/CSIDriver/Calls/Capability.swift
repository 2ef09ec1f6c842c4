// How a pod wants to use a volume: the access mode and the mount options.

import Base
import Glibc
import MartletKit
import Mount

package struct Capability: Sendable {
    /// The raw values are those of CSI.
    package enum AccessMode: Int32, Sendable {
        case singleNodeWriter = 1
        case singleNodeReader, multiNodeReader, multiNodeSingleWriter, multiNodeMultiWriter
        case singleNodeSingleWriter, singleNodeMultiWriter

        var isReadOnly: Bool { self == .singleNodeReader || self == .multiNodeReader }
        /// Whether the volume may be published at only one path of a node.
        var allowsOnePod: Bool {
            [.singleNodeWriter, .singleNodeReader, .singleNodeSingleWriter].contains(self)
        }
    }

    let mode: AccessMode
    /// The options of `martlet mount`. They end with `ro` for a read-only mount.
    package let options: [String]
    /// The MS_… flags that the options amount to.
    let flags: UInt

    var isReadOnly: Bool { flags & UInt(MS_RDONLY) != 0 }
    /// Whether no other node may write to the volume meanwhile.
    var isExclusive: Bool { !isReadOnly && mode != .multiNodeMultiWriter }

    /// Throws INVALID_ARGUMENT for anything that the driver does not support.
    package init(
        mode: Int32, isBlock: Bool = false, fileSystemType: String = "", mountFlags: [String] = []
    ) throws {
        guard !isBlock else {
            throw DriverError(
                .invalidArgument, "block volumes are not supported; use volumeMode: Filesystem")
        }
        guard let mode = AccessMode(rawValue: mode) else {
            throw DriverError(.invalidArgument, "the access mode \(mode) is unknown")
        }
        guard ["", "martlet"].contains(fileSystemType) else {
            throw DriverError(
                .invalidArgument,
                "the file system type '\(fileSystemType)' is not supported; omit fsType")
        }
        var words = try mountFlags.flatMap(Self.split)
        // A later `rw` must not undo the access mode or an earlier `ro`.
        let isReadOnly = mode.isReadOnly || words.contains("ro")
        words.removeAll { $0 == "ro" || $0 == "rw" }
        if isReadOnly { words.append("ro") }
        var system = SystemOptions()
        for word in words { try Self.add(word, to: &system) }
        (self.mode, options, flags) = (mode, words, system.flags)
    }

    private static func split(_ flag: String) throws -> [String] {
        guard flag.utf8.count <= 1_024, !flag.utf8.contains(where: { $0 < 0x20 }),
            let words = SystemOptions.split(flag)
        else {
            throw DriverError(
                .invalidArgument,
                "a mount option has an unterminated quote, a control character or over 1024 bytes")
        }
        return words
    }

    /// Refuses the options that name files or addresses, or that change how the process runs.
    private static func add(_ word: String, to system: inout SystemOptions) throws {
        do throws(TuningOption.InvalidValue) {
            if try TuningOption(word) != nil { return }
        } catch {
            throw DriverError(.invalidArgument, error.message)
        }
        let name = String(word.prefix { $0 != "=" })
        let refused = ["remount", "allow_root"]
        guard refused.contains(name) || !system.add(word) else { return }
        let usual = SystemOptions.usual.filter { !refused.contains($0) }
        throw DriverError(
            .invalidArgument,
            "the mount option '\(name)' is not supported. Options: cache=SIZE buffer=SIZE keeper=N "
                + usual.joined(separator: " "))
    }
}
