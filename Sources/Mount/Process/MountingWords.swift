// The arguments that mount(8) and umount(8) pass to the helper of a file system type:
//
//     mount.TYPE SOURCE DIRECTORY [-sfnv] [-N NAMESPACE] [-o OPTIONS] [-t TYPE]
//     umount.TYPE DIRECTORY [-flnrv] [-N NAMESPACE] [-t TYPE]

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
