// The driver's metrics and sockets.

import Base
import CSIDriver
import Foundation
import Testing

@Test("Calls are counted by method and code, with a cumulative histogram")
func metrics() async {
    let runner = CallRunner()
    let result: Result<Int, DriverError> = await withCheckedContinuation { continuation in
        runner.run("Get", { throw DriverError(.notFound, "x") }) {
            continuation.resume(returning: $0)
        }
    }
    #expect(throws: DriverError.self) { try result.get() }
    for seconds: Int64 in [2, 200] { runner.metrics.record("Put", nil, .seconds(seconds)) }
    let lines = runner.metrics.text(with: []).split(separator: "\n")
    let expected: [Substring] = [
        #"martlet_csi_calls_total{method="Get",code="NOT_FOUND"} 1"#,
        #"martlet_csi_calls_total{method="Put",code="OK"} 2"#,
        #"martlet_csi_call_seconds_bucket{method="Put",le="1.0"} 0"#,
        #"martlet_csi_call_seconds_bucket{method="Put",le="100.0"} 1"#,
        #"martlet_csi_call_seconds_bucket{method="Put",le="+Inf"} 2"#,
        #"martlet_csi_call_seconds_sum{method="Put"} 202.0"#,
    ]
    #expect(expected.filter { !lines.contains($0) } == [])
}

@Test("A socket replaces that of its predecessor, which then leaves it alone")
func sockets() throws {
    let files = FileManager.default
    let folder = "/tmp/martlet-socket-\(UUID())"
    try files.createDirectory(atPath: folder, withIntermediateDirectories: false)
    defer { try? files.removeItem(atPath: folder) }
    let old = try ServiceSocket(at: folder + "/csi.sock", mode: 0o600)
    let new = try ServiceSocket(at: folder + "/csi.sock", mode: 0o600)
    defer { for socket in [old, new] { close(socket.descriptor) } }
    old.remove()
    #expect(try files.contentsOfDirectory(atPath: folder) == ["csi.sock"])
    new.remove()
    #expect(try files.contentsOfDirectory(atPath: folder) == [])
    try Data().write(to: URL(fileURLWithPath: folder + "/file"))
    #expect(throws: (any Error).self) { try ServiceSocket(at: folder + "/file", mode: 0o600) }
}
