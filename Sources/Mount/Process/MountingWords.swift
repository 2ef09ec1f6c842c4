// What mount(8) and umount(8) say to the program that knows a kind of file system:
//
//     mount.TYPE SOURCE DIRECTORY [-sfnv] [-N NAMESPACE] [-o OPTIONS] [-t TYPE]
//     umount.TYPE DIRECTORY [-flnrv] [-N NAMESPACE] [-t TYPE]

/// Such a call, taken apart.
package struct MountingWords: Hashable, Sendable {
    /// Source and directory, or the directory alone.
    package private(set) var words: [String] = []
    package private(set) var options: [String] = []
    /// The single letters that have no value.
    package private(set) var letters: Set<Character> = []
    /// The file of another mount namespace.
    package private(set) var namespace: String?

    /// nil if the value of a letter is missing or more is said than there is to say.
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
                // The rest of the word is the value, or else the next one.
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
