// The options of mount(8) and fstab that apply to every file system.

package import ClientSessions
import Glibc

/// The `-o` options that are meant for the kernel, not for Martlet.
package struct SystemOptions: Hashable, Sendable {
    /// The MS_… flags of mount(2). Set-uid programs and devices are disabled by default.
    package private(set) var flags = UInt(MS_NOSUID | MS_NODEV)
    /// The options that libfuse or the kernel's security modules take as text.
    package private(set) var texts: [String] = []
    /// The kernel fetches and enforces ACLs.
    package private(set) var hasAccessLists = true
    /// The kernel allows idmapped bind mounts, and then withholds the ids of most callers.
    package private(set) var allowsIDMaps = false
    /// The choice of `writeback` or `nowriteback`. Without one, a mount writes back if it can hold
    /// a sync and an unmount (K46).
    package private(set) var writesBack: Bool?
    /// The options are for an existing mount.
    package private(set) var isRemount = false

    /// Creates the default options.
    package init() {}
    /// Whether each change must be durable before its reply.
    package var areSynchronous: Bool { flags & UInt(MS_SYNCHRONOUS | MS_DIRSYNC) != 0 }
    /// When reading a file or a directory updates its atime.
    package var accessRules: (files: AccessRule, directories: AccessRule) {
        if flags & UInt(MS_NOATIME | MS_RDONLY) != 0 { return (.never, .never) }
        let rule = flags & UInt(MS_STRICTATIME) != 0 ? AccessRule.always : .relative
        return (rule, flags & UInt(MS_NODIRATIME) != 0 ? .never : rule)
    }
    /// Takes the flags of a mount from mountinfo. Its other options cannot be changed.
    package init(shown words: [String]) {
        flags = 0
        for word in words { _ = add(word) }
        texts = []
    }

    /// The options that are flags, with the bits that each sets and clears.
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
    /// MS_NOSYMFOLLOW, which older C libraries do not define.
    private static let noLinks = 256

    /// The options that are passed to libfuse and the kernel as text. Some have a value.
    private static let passed: Set<String> = [
        "allow_other", "allow_root", "context", "fscontext", "defcontext", "rootcontext",
    ]
    /// The options for mount(8), for other readers of fstab, and for features that Martlet lacks.
    /// The last ones appear in mountinfo, and mount(8) repeats them on a remount.
    private static let ignored: Set<String> = [
        "defaults", "auto", "noauto", "nofail", "_netdev", "_rnetdev", "nobootwait", "comment",
        "user", "nouser", "users", "nousers", "owner", "noowner", "group", "nogroup", "uhelper",
        "helper", "silent", "loud", "quiet", "mand", "nomand", "iversion", "noiversion",
        "lazytime", "nolazytime",
        "user_id", "group_id", "rootmode", "default_permissions", "max_read", "blksize",
    ]

    private static let others = ["acl", "noacl", "idmap", "remount", "writeback", "nowriteback"]

    /// All option names, for spelling suggestions.
    package static var names: [String] {
        (Array(known.keys) + passed + ignored + others).sorted()
    }
    /// The options that messages list.
    package static let usual = [
        "ro", "nosuid", "nodev", "noexec", "sync", "dirsync", "noatime", "noacl", "nosymfollow",
        "allow_other", "allow_root", "idmap", "writeback", "nowriteback", "remount",
    ]

    /// Splits an option list at commas outside of double quotes, as mount(8) does. Nil if a quote
    /// is not closed.
    package static func split(_ text: String) -> [String]? {
        var words = [""]
        var isQuoted = false
        for character in text.unicodeScalars {
            if character == "\"" { isQuoted.toggle() }
            if character == ",", !isQuoted {
                words.append("")
            } else {
                words[words.count - 1].unicodeScalars.append(character)
            }
        }
        return isQuoted ? nil : words.filter { !$0.isEmpty }
    }

    /// Adds one option. Returns false if it is not a system option.
    package mutating func add(_ word: String) -> Bool {
        let name = String(word.prefix { $0 != "=" })
        if let (set, clear) = Self.known[word] {
            flags = flags & ~UInt(clear) | UInt(set)
        } else if word == "remount" {
            isRemount = true
        } else if word == "idmap" {
            allowsIDMaps = true
        } else if word == "writeback" || word == "nowriteback" {
            writesBack = word == "writeback"
        } else if word == "acl" || word == "noacl" {
            hasAccessLists = word == "acl"
        } else if Self.passed.contains(name) {
            texts.append(word)
        } else {
            return Self.ignored.contains(name) || word.lowercased().hasPrefix("x-")
        }
        return true
    }

    /// The options for libfuse, which takes flags by name and does not know all of them.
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
    /// The contexts of SELinux.
    var forSecurityModules: [String] { texts.filter { !$0.hasPrefix("allow_") } }
    /// Whether `nosymfollow` is set. Users may rely on it for security.
    var refusesLinks: Bool { flags & UInt(Self.noLinks) != 0 }
    /// Whether any flag is set that libfuse does not know.
    var needMore: Bool {
        flags & UInt(MS_NODIRATIME | MS_STRICTATIME | Self.noLinks) != 0
    }
}

extension String {
    /// Escaped as the value of a libfuse option, which a comma would end.
    var escapedForLibrary: String {
        String(
            UnicodeScalarView(
                unicodeScalars.flatMap { $0 == "\\" || $0 == "," ? ["\\", $0] : [$0] }))
    }
}
