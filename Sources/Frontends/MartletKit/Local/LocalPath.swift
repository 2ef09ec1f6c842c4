// A path in a local tree that other users can change while it is walked.
//
// Invariant: only the start of a path, which the caller has named, is resolved through symbolic
// links. Each further name is opened relative to its directory with O_NOFOLLOW.

import Base
import Glibc
import Platform

/// It holds no descriptor, so a transfer can queue any number of paths.
struct LocalPath: Hashable, Sendable {
    private var start: [UInt8]
    private var names: [[UInt8]]
    /// The whole path, for messages.
    private(set) var bytes: [UInt8]

    /// The object that a path leads to.
    init(following path: [UInt8]) { (start, names, bytes) = (path, [], path) }

    /// The directory entry that a path names. A final slash, `.` or `..` names the directory.
    init(_ path: [UInt8]) {
        self.init(following: path)
        guard path.last != UInt8(ascii: "/"), !["", ".", ".."].contains(path.lastPart.text) else {
            return
        }
        (start, names) = (path.directoryPart, [path.lastPart])
    }

    var name: [UInt8] { names.last ?? [UInt8(ascii: ".")] }
    var text: String { bytes.name }

    /// The directory in which `name` is looked up.
    var directory: LocalPath {
        if names.isEmpty { return self }
        var above = self
        (above.names, above.bytes) = (names.dropLast(), bytes.directoryPart)
        return above
    }

    func appending(_ name: [UInt8]) -> LocalPath {
        var below = self
        below.names.append(name)
        below.bytes = bytes.appending(name)
        return below
    }

    /// By default, the descriptor allows no I/O, and opening it has no effect on a device.
    func open(_ flags: Int32 = Descriptor.pathOnly) throws(MartletError) -> LocalObject {
        let passing = Descriptor.pathOnly | O_DIRECTORY
        let first = start.withPath { Glibc.open($0, (names.isEmpty ? flags : passing) | O_CLOEXEC) }
        var object = try LocalObject(first, text)
        for index in names.indices {
            let isLast = index == names.count - 1
            object = try object.open(names[index], isLast ? flags : passing, as: object.name)
        }
        return object
    }

    func openDirectory() throws(MartletError) -> LocalObject {
        try open(Descriptor.pathOnly | O_DIRECTORY)
    }
}
