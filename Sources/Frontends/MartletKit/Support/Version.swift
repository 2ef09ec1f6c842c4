// What `--version` says.

import Base
import Glibc
import Wire

package enum Version {
    package static let release = "0.4.0"

    package static var text: String {
        """
        martlet \(release) (\(commit))
        formats: cell \(CellDescription.format), protocol \(Hello.versions.upperBound)
        """
    }

    /// The build writes the commit beside the program.
    private static var commit: String {
        let bytes = try? LocalFile.read(ownProgram() + ".commit", bound: 100)
        let text = bytes?.text.split(separator: "\n").first.map(String.init)
        return text.map { "commit \($0)" } ?? "unknown commit"
    }
}

/// The path of this program, or /proc/self/exe if its file has been replaced.
package func ownProgram() -> String {
    guard let path = realpath("/proc/self/exe", nil) else { return "/proc/self/exe" }
    defer { free(path) }
    return String(cString: path)
}
