// The writer of the text format 0.0.4 of Prometheus.

package struct PrometheusText {
    package enum Kind: String {
        case counter, gauge, histogram
    }

    package private(set) var text = ""

    package init() {}

    /// Begins a metric. All of its samples must follow before the next metric begins.
    package mutating func begin(_ name: String, _ kind: Kind, help: String) {
        text += "# HELP \(name) \(help)\n# TYPE \(name) \(kind)\n"
    }

    package mutating func sample(_ name: String, _ labels: [MeasureLabel] = [], _ value: String) {
        let pairs = labels.map { "\($0.name)=\"\($0.value.escaped)\"" }.joined(separator: ",")
        text += labels.isEmpty ? "\(name) \(value)\n" : "\(name){\(pairs)} \(value)\n"
    }

    /// Each bucket counts all observations up to its bound.
    package mutating func histogram(
        _ name: String, _ labels: [MeasureLabel], buckets: [(bound: String, count: UInt64)],
        sum: String, count: UInt64
    ) {
        for bucket in buckets + [(bound: "+Inf", count: count)] {
            sample(name + "_bucket", labels + [MeasureLabel("le", bucket.bound)], "\(bucket.count)")
        }
        sample(name + "_sum", labels, sum)
        sample(name + "_count", labels, "\(count)")
    }
}

extension String {
    /// As the value of a label.
    fileprivate var escaped: String {
        let special = [UInt8(ascii: "\\"), UInt8(ascii: "\""), UInt8(ascii: "\n")]
        guard utf8.contains(where: special.contains) else { return self }
        // A quote and a combining accent would be one `Character`.
        return unicodeScalars.reduce(into: "") { text, scalar in
            switch scalar {
            case "\\": text += "\\\\"
            case "\"": text += "\\\""
            case "\n": text += "\\n"
            default: text.unicodeScalars.append(scalar)
            }
        }
    }
}
