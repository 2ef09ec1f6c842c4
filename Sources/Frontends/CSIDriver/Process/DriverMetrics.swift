// The driver's metrics, in the text format of Prometheus.

package import Base
import Platform
import Transport
import Wire

/// The present value of a counter or a gauge.
package struct Sample: Sendable {
    package enum Name: String, Sendable {
        case clones = "martlet_csi_clones"
        case deletions = "martlet_csi_pending_deletions"
        case mounts = "martlet_csi_mounts"
        case unserved = "martlet_csi_unserved_mounts"
        case takeovers = "martlet_csi_takeovers_total"
        case losses = "martlet_csi_unstage_losses_total"
        case aborts = "martlet_csi_aborted_mounts_total"
        case peer = "martlet_csi_peer_connected"

        var help: String {
            switch self {
            case .clones: "Clones and restores that are running or waiting."
            case .deletions: "Deleted volumes that are being emptied or removed."
            case .mounts: "Mounts whose descriptors this process has."
            case .unserved: "Mounts that wait for a mount process."
            case .takeovers: "Existing mounts for which this plugin has started a mount process."
            case .losses: "Unstaged mounts whose process reported lost changes."
            case .aborts: "Mounts that this process has given up."
            case .peer: "1 if the node's plugin and holder are connected."
            }
        }
    }
    package let name: Name
    package let value: Int

    init(_ name: Name, _ value: Int) { (self.name, self.value) = (name, value) }
}

package final class DriverMetrics: Sendable {
    private struct Calls {
        var byCode: [String: UInt64] = [:]
        /// The calls within each bound.
        var within = [UInt64](repeating: 0, count: DriverMetrics.bounds.count)
        var seconds = 0.0
    }
    private static let bounds = [0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100]

    private let calls = Locked<[String: Calls]>([:])

    package init() {}

    /// `code` is nil for a success.
    package func record(_ method: String, _ code: DriverError.Code?, _ duration: Interval) {
        calls.withLock { all in
            var calls = all[method] ?? Calls()
            calls.byCode[code?.name ?? "OK", default: 0] += 1
            calls.seconds += duration.seconds
            for (index, bound) in Self.bounds.enumerated() where duration.seconds <= bound {
                calls.within[index] += 1
            }
            all[method] = calls
        }
    }

    package func text(with samples: [Sample]) -> String {
        let (total, seconds) = ("martlet_csi_calls_total", "martlet_csi_call_seconds")
        let methods = calls.withLock { $0 }.sorted { $0.key < $1.key }
        var output = PrometheusText()
        output.begin(total, .counter, help: "CSI calls, by method and status code.")
        for (method, calls) in methods {
            for (code, count) in calls.byCode.sorted(by: <) {
                let labels = [MeasureLabel("method", method), MeasureLabel("code", code)]
                output.sample(total, labels, "\(count)")
            }
        }
        output.begin(seconds, .histogram, help: "Duration of CSI calls, by method.")
        for (method, calls) in methods {
            output.histogram(
                seconds, [MeasureLabel("method", method)],
                buckets: zip(Self.bounds, calls.within).map { ("\($0)", $1) },
                sum: "\(calls.seconds)", count: calls.byCode.values.reduce(0, +))
        }
        for sample in samples {
            let name = sample.name.rawValue
            output.begin(name, name.hasSuffix("_total") ? .counter : .gauge, help: sample.name.help)
            output.sample(name, [], "\(sample.value)")
        }
        return output.text + Measures(Measure.ofProcess).text
    }

}
