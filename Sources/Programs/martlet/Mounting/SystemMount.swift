// The program under the names by which mount(8) and umount(8) call it for file systems of the types
// `martlet`, `fuse.martlet` and `fuseblk.martlet`, with their exit codes: 1 for a wrong call or
// missing rights, 32 for all else.

import ArgumentParser
import Glibc
import MartletKit
import Mount

struct SystemMount {
    private let name: String

    /// nil for all other names.
    init?(name: String) {
        let types = ["martlet", MountEntry.plainType, MountEntry.blockType]
        guard types.contains(where: { name == "mount.\($0)" || name == "umount.\($0)" }) else {
            return nil
        }
        self.name = name
    }

    func run(_ arguments: [String]) -> Never {
        do {
            if name.hasPrefix("u") { try unmount(arguments) } else { try mount(arguments) }
            exit(0)
        } catch let failure as MartletError {
            write(error: "\(name): \(failure.message)")
            exit(failure.status == .usage || failure.status == .denied ? 1 : 32)
        } catch {
            write(error: "\(name): \(MountCommand.message(for: error))")
            exit(1)
        }
    }

    private func mount(_ arguments: [String]) throws {
        guard let call = MountingWords(arguments), call.words.count == 2 else {
            throw MartletError(
                .usage, "usage: \(name) CELL[:/PATH] DIR [-sfnv] [-N NAMESPACE] [-o OPTIONS]")
        }
        if call.letters.contains("f") { return }
        try enter(call.namespace)
        let privileges = MountingWords.privileges(for: MountPoint(call.words[1]), of: getppid())
        let given = privileges + call.options + (call.letters.contains("r") ? ["ro"] : [])
        let options = try MountOptions(
            given.joined(separator: ","), isSloppy: call.letters.contains("s")
        ).words
        var words = call.words
        if !options.isEmpty { words += ["-o", options.joined(separator: ",")] }
        var command = try MountCommand.parse(words)
        try command.run()
        if call.letters.contains("v") {
            print("\(name): \(call.words[0]) mounted on \(call.words[1]).")
        }
    }

    private func unmount(_ arguments: [String]) throws {
        guard let call = MountingWords(arguments), call.words.count == 1 else {
            throw MartletError(.usage, "usage: \(name) DIR [-flnrv] [-N NAMESPACE]")
        }
        try enter(call.namespace)
        var command = try Unmount.parse(call.words)
        command.lazy = call.letters.contains("l")
        command.force = call.letters.contains("f")
        try command.run()
        if call.letters.contains("v") { print("\(name): \(call.words[0]) unmounted") }
    }

    /// Sees the mounts of others from now on, and mounts among them (`mount -N`).
    private func enter(_ namespace: String?) throws(MartletError) {
        guard let namespace else { return }
        let result = MountPoint.enter(namespace: namespace)
        guard result == 0 else { throw MartletError(errno: result, namespace) }
    }
}
