// The arguments that mount(8) and umount(8) pass to the helper of a file system type:
//
//     mount.TYPE SOURCE DIRECTORY [-sfnv] [-N NAMESPACE] [-o OPTIONS] [-t TYPE]
//     umount.TYPE DIRECTORY [-flnrv] [-N NAMESPACE] [-t TYPE]

import Glibc
import Platform

/// The parsed arguments.
package struct MountingWords: Hashable, Sendable {
    /// Source and directory, or the directory alone.
    package private(set) var words: [String] = []
    package private(set) var options: [String] = []
    /// The flags that take no value.
    package private(set) var letters: Set<Character> = []
    /// The file of another mount namespace.
    package private(set) var namespace: String?

    /// Returns nil if an option lacks its value, or if a flag is unknown.
    package init?(_ arguments: [String]) {
        var rest = arguments[...]
        while let word = rest.popFirst() {
            guard word.hasPrefix("-"), word.count > 1 else {
                words.append(word)
                continue
            }
            var letters = word.dropFirst()
            while let letter = letters.popFirst() {
                guard "oNt".contains(letter) else {
                    self.letters.insert(letter)
                    continue
                }
                // The value is the rest of this argument, or else the next argument.
                guard let value = letters.isEmpty ? rest.popFirst() : String(letters) else {
                    return nil
                }
                if letter == "o" { options.append(value) }
                if letter == "N" { namespace = value }
                letters = ""
            }
        }
        guard letters.isSubset(of: "sfnvrl") else { return nil }
    }
}

// mount(8) withholds the options `suid` and `dev` from a helper, because other file systems have
// them by default. A helper must read them where mount(8) did.
extension MountingWords {
    /// Those of the two options that the process `caller` was given for a mount point, in its
    /// arguments or in fstab. Returns none unless that process is mount(8).
    package static func privileges(for point: MountPoint, of caller: Int32) -> [String] {
        guard readProcessFile("comm", of: caller) == "mount\n" else { return [] }
        let words = MountProcess.arguments(of: caller)
        let table = values(of: "T", "--fstab", in: words).last ?? "/etc/fstab"
        return privileges(in: words, fstab: readSmallFile(table), for: point.path)
    }

    package static func privileges(in arguments: [String], fstab: String, for path: String)
        -> [String]
    {
        let listed = fstab.split(separator: "\n").compactMap { line -> String? in
            let fields = line.split { $0 == " " || $0 == "\t" }
            guard fields.count > 3, !fields[0].hasPrefix("#"), fields[2].hasSuffix("martlet"),
                MountPoint(MountEntry.unescape(fields[1])).path == path
            else { return nil }
            return String(fields[3])
        }
        return (listed.prefix(1) + values(of: "o", "--options", in: arguments))
            .flatMap { SystemOptions.split($0) ?? [] }.filter { $0 == "suid" || $0 == "dev" }
    }

    /// The values of an option of mount(8), in its short and its long form.
    private static func values(of letter: Character, _ long: String, in arguments: [String])
        -> [String]
    {
        zip(arguments, arguments.dropFirst() + [""]).compactMap { word, next -> String? in
            if word == long { return next }
            if word.hasPrefix(long + "=") { return String(word.dropFirst(long.count + 1)) }
            guard word.hasPrefix("-"), !word.hasPrefix("--"),
                let index = word.firstIndex(of: letter)
            else { return nil }
            let rest = word[index...].dropFirst()
            return rest.isEmpty ? next : String(rest)
        }
    }
}
