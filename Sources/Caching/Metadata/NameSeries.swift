// Predicts the next names of a program that creates numbered files, such as `part-0007.csv`. The
// kernel looks each name up before it creates it; a lease of its absence saves that query (K27).

package import Base

package struct NameSeries: Sendable {
    private struct Series: Sendable {
        /// The number in the name that counts; 0 is the last one.
        let field: Int
        let length: Int
    }
    private static let fields = 3
    private static let shortest = 3
    private static let capacity = 4_096

    /// The series, by the name that would continue each.
    private var series: [NamePlace: Series] = [:]

    package init() {}

    package mutating func noteCreation(of place: NamePlace) {
        let known = series.removeValue(forKey: place)
        if series.count >= Self.capacity { series = [:] }
        let length = (known?.length ?? 0) + 1
        for field in known.map({ $0.field..<$0.field + 1 }) ?? 0..<Self.fields {
            guard let name = Self.successor(of: place.name, field: field) else { return }
            let next = NamePlace(parent: place.parent, name: name)
            if series[next]?.length ?? 0 < length {
                series[next] = Series(field: field, length: length)
            }
        }
    }

    /// The names that are expected after this one. A longer series predicts more of them.
    package func names(after place: NamePlace, atMost limit: Int) -> [[UInt8]] {
        guard let known = series[place], known.length >= Self.shortest else { return [] }
        let names = sequence(first: place.name) { Self.successor(of: $0, field: known.field) }
        return Array(names.dropFirst().prefix(min(2 * known.length, limit)))
    }

    /// Increments a decimal number in a name, and keeps its leading zeros.
    private static func successor(of name: [UInt8], field: Int) -> [UInt8]? {
        let digits = UInt8(ascii: "0")...UInt8(ascii: "9")
        guard let number = name.split(whereSeparator: { !digits.contains($0) }).dropLast(field).last
        else { return nil }
        var next = name
        for index in number.indices.reversed() {
            let carries = next[index] == digits.upperBound
            next[index] = carries ? digits.lowerBound : next[index] + 1
            if !carries { return next }
        }
        next.insert(digits.lowerBound + 1, at: number.startIndex)
        return next.count <= Limits.nameLength ? next : nil
    }
}
