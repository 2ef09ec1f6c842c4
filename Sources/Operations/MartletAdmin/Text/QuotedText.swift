// Strings in the configuration files of other programs.

extension String {
    /// The text in double quotes, with a backslash before each quote and backslash, as curl and
    /// NFS-Ganesha read it. It must have no control characters.
    package var doubleQuoted: String {
        let escaped = unicodeScalars.map { $0 == "\"" || $0 == "\\" ? "\\\($0)" : "\($0)" }
        return "\"\(escaped.joined())\""
    }
}
