// The source argument of a mount.

/// `CELL[:/PATH]`, as mount takes it.
struct MountSource {
    let cell: String
    /// Absolute, in the cell.
    let path: String

    init(_ text: String) {
        let bytes = Array(text)
        let split = bytes.indices.last {
            bytes[$0] == ":" && $0 + 1 < bytes.count && bytes[$0 + 1] == "/"
        }
        cell = split.map { String(bytes[..<$0]) } ?? text
        path = split.map { String(bytes[($0 + 1)...]) } ?? "/"
    }
}
