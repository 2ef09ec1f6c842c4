// Keeps the dynamic loader of a successor away from its own mount, whose calls wait for it.

import Glibc

package enum LoaderPaths {
    /// Resolves the paths in the loader's variables, and drops those that could lead to the mount.
    /// Must be called before the mount exists, and before any thread starts.
    package static func confine(outside point: MountPoint) {
        rewrite("LD_LIBRARY_PATH", separators: ":;") { resolve($0.isEmpty ? "." : $0, point) }
        for variable in ["LD_PRELOAD", "LD_AUDIT"] {
            rewrite(variable, separators: ": ") { $0.contains("/") ? resolve($0, point) : $0 }
        }
    }

    private static func rewrite(
        _ variable: String, separators: String, _ transform: (String) -> String?
    ) {
        guard let old = getenv(variable).map({ String(cString: $0) }), !old.isEmpty else { return }
        let paths = old.split(omittingEmptySubsequences: false, whereSeparator: separators.contains)
        setenv(variable, paths.compactMap { transform(String($0)) }.joined(separator: ":"), 1)
    }

    /// A path that does not exist yet may appear with the mount.
    private static func resolve(_ path: String, _ point: MountPoint) -> String? {
        // The loader expands tokens such as $ORIGIN and $LIB itself.
        let isFixed = !path.contains("$")
        let real = isFixed ? realpath(path, nil) : strdup(path)
        defer { free(real) }
        return real.map { String(cString: $0) }.flatMap {
            ($0 + "/").hasPrefix(point.path + "/") ? nil : $0
        }
    }
}
