// The change in one server's metrics between two readings.

package import Wire

/// After a restart of the server, the new values count in full.
package struct MeasureChange {
    private let old: [String: [Measure]]
    private let new: [String: [Measure]]
    private let seconds: Double

    package init(old: [Measure], new: [Measure], seconds: Double) {
        self.old = Dictionary(grouping: old, by: \.name)
        self.new = Dictionary(grouping: new, by: \.name)
        self.seconds = seconds
    }

    func rate(_ name: MeasureName) -> Double { rates(name).first?.1 ?? 0 }

    /// The distributions of a metric, keyed by the value of a label.
    func times(_ name: MeasureName, by label: String = "") -> [(String, Distribution)] {
        pairs(name).compactMap { measure, before in
            guard let times = Distribution(measure.values) else { return nil }
            let earlier = before.flatMap { Distribution($0) }
            return (measure.label(label), earlier.map(times.since) ?? times)
        }
    }

    /// The growth of counters per second, keyed by the value of a label. A server lists at most
    /// `limit` of them. A counter that enters a full list is omitted, because its age is unknown.
    package func rates(_ name: MeasureName, by label: String = "", limit: Int = .max)
        -> [(String, Double)]
    {
        let wasFull = old[name.rawValue, default: []].count >= limit
        return pairs(name).compactMap { measure, before in
            if wasFull, before == nil { return nil }
            let growth = Self.growth(from: before?.first ?? 0, to: measure.values.first ?? 0)
            return (measure.label(label), growth / seconds)
        }
    }

    static func growth(from old: UInt64, to new: UInt64) -> Double {
        Double(new >= old ? new - old : new)
    }

    private func pairs(_ name: MeasureName) -> [(Measure, [UInt64]?)] {
        let before = Dictionary(old[name.rawValue, default: []].map { ($0.labels, $0.values) }) {
            $1
        }
        return new[name.rawValue, default: []].map { ($0, before[$0.labels]) }
    }
}
