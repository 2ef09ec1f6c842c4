// The options that mount(8) and fstab have for every file system.

package import Client
import Glibc

/// What `-o` says to the kernel, and not to Martlet.
package struct SystemOptions: Hashable, Sendable {
    /// MS_… of mount(2). Programs of others get no rights from a mount unless it is said.
    package private(set) var flags = UInt(MS_NOSUID | MS_NODEV)
    /// What libfuse or the kernel's security modules take as text.
    package private(set) var texts: [String] = []
    /// The kernel asks for access control lists, and keeps to them.
    package private(set) var hasAccessLists = true
    /// The mount that is there gets other options.
    package private(set) var isRemount = false

    /// None.
    package init() {}
    /// Whether changes are to be on disk before they are answered.
    package var areSynchronous: Bool { flags & UInt(MS_SYNCHRONOUS | MS_DIRSYNC) != 0 }
    /// When a read of a file, or of a directory, changes the time of the last one.
    package var accessRules: (files: AccessRule, directories: AccessRule) {
        if flags & UInt(MS_NOATIME | MS_RDONLY) != 0 { return (.never, .never) }
        let rule = flags & UInt(MS_STRICTATIME) != 0 ? AccessRule.always : .relative
        return (rule, flags & UInt(MS_NODIRATIME) != 0 ? .never : rule)
    }
    /// Those of a mount as mountinfo shows them; the rest of them can't be changed.
    package init(shown words: [String]) {
        flags = 0
        for word in words { _ = add(word) }
        texts = []
    }

    /// Words that are flags, each with the ones it ends.
    private static let known: [String: (set: Int, clear: Int)] = [
        "ro": (MS_RDONLY, 0), "rw": (0, MS_RDONLY),
        "nosuid": (MS_NOSUID, 0), "suid": (0, MS_NOSUID),
        "nodev": (MS_NODEV, 0), "dev": (0, MS_NODEV),
        "noexec": (MS_NOEXEC, 0), "exec": (0, MS_NOEXEC),
        "sync": (MS_SYNCHRONOUS, 0), "async": (0, MS_SYNCHRONOUS),
        "dirsync": (MS_DIRSYNC, 0),
        "noatime": (MS_NOATIME, atimes), "atime": (0, MS_NOATIME),
        "relatime": (MS_RELATIME, atimes), "norelatime": (0, MS_RELATIME),
        "strictatime": (MS_STRICTATIME, atimes), "nostrictatime": (0, MS_STRICTATIME),
        "nodiratime": (MS_NODIRATIME, 0), "diratime": (0, MS_NODIRATIME),
        "nosymfollow": (noLinks, 0), "symfollow": (0, noLinks),
    ]
    private static let atimes = MS_NOATIME | MS_RELATIME | MS_STRICTATIME
    /// MS_NOSYMFOLLOW, which older C libraries do not name.
    private static let noLinks = 256

    /// Words for libfuse and the kernel, which do not come as flags; some have a value.
    private static let passed: Set<String> = [
        "allow_other", "allow_root", "context", "fscontext", "defcontext", "rootcontext",
    ]
    /// Words for mount(8), for who reads fstab, or for what this kind of file system does not have;
    /// and what the kernel shows of a mount, which mount(8) repeats for a remount.
    private static let ignored: Set<String> = [
        "defaults", "auto", "noauto", "nofail", "_netdev", "_rnetdev", "nobootwait", "comment",
        "user", "nouser", "users", "nousers", "owner", "noowner", "group", "nogroup", "uhelper",
        "helper", "silent", "loud", "quiet", "mand", "nomand", "iversion", "noiversion",
        "lazytime", "nolazytime",
        "user_id", "group_id", "rootmode", "default_permissions", "max_read", "blksize",
    ]

    /// All words, for hints.
    package static var names: [String] {
        (Array(known.keys) + passed + ignored + ["acl", "noacl", "remount"]).sorted()
    }
    /// Those worth telling.
    package static let usual = [
        "ro", "nosuid", "nodev", "noexec", "sync", "dirsync", "noatime", "noacl", "nosymfollow",
        "allow_other", "allow_root", "remount",
    ]

    /// Splits an option list at commas outside of double quotes, as mount(8) does. Nil if a quote
    /// is not closed.
    package static func split(_ text: String) -> [String]? {
        var words = [""]
        var isQuoted = false
        for character in text {
            if character == "\"" { isQuoted.toggle() }
            if character == ",", !isQuoted {
                words.append("")
            } else {
                words[words.count - 1].append(character)
            }
        }
        return isQuoted ? nil : words.filter { !$0.isEmpty }
    }

    /// Takes one word; false if it is none of these.
    package mutating func add(_ word: String) -> Bool {
        let name = String(word.prefix { $0 != "=" })
        if let (set, clear) = Self.known[word] {
            flags = flags & ~UInt(clear) | UInt(set)
        } else if word == "remount" {
            isRemount = true
        } else if word == "acl" || word == "noacl" {
            hasAccessLists = word == "acl"
        } else if Self.passed.contains(name) {
            texts.append(word)
        } else {
            return Self.ignored.contains(name) || word.lowercased().hasPrefix("x-")
        }
        return true
    }

    /// What libfuse understands of it. It takes flags as words, and not all of them.
    package var forLibrary: [String] {
        func word(_ flag: Int, _ set: String, _ clear: String) -> String {
            flags & UInt(flag) == 0 ? clear : set
        }
        var words = [
            word(MS_RDONLY, "ro", "rw"), word(MS_NOSUID, "nosuid", "suid"),
            word(MS_NODEV, "nodev", "dev"), word(MS_NOEXEC, "noexec", "exec"),
            word(MS_SYNCHRONOUS, "sync", "async"),
        ]
        // libfuse 3.15 and later refuse "atime".
        if flags & UInt(MS_NOATIME) != 0 { words.append("noatime") }
        if flags & UInt(MS_DIRSYNC) != 0 { words.append("dirsync") }
        return words + texts.map(\.escapedForLibrary)
    }
    /// Whether links are not to be followed: a promise that others may build on.
    var refusesLinks: Bool { flags & UInt(Self.noLinks) != 0 }
    /// Whether flags are left that libfuse does not know.
    var needMore: Bool {
        flags & UInt(MS_NODIRATIME | MS_STRICTATIME | Self.noLinks) != 0
    }
}

extension String {
    /// As a value among libfuse's options, where a comma ends it.
    var escapedForLibrary: String {
        replacing("\\", with: "\\\\").replacing(",", with: "\\,")
    }
}
