// The layout of a server's directory, which `--dir` names.

package enum ServerDirectory {
    /// The default path of a disk. Only `martlet up --disks` creates more than one.
    package static func disk(_ number: Int = 1, in directory: String) -> String {
        directory + (number == 1 ? "/disk" : "/disk-\(number)")
    }

    /// The default paths of the first `count` disks.
    package static func disks(_ count: Int, in directory: String) -> [String] {
        (1...count).map { disk($0, in: directory) }
    }
}
