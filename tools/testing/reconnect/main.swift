// `reconnect FOLDER COUNT`: connects to a cell COUNT times, writes and reads a file each time, and
// prints the resources of this process after a warm-up and at the end. LibraryTests compares them.
// This is a program of its own, because tests share their process.

import Glibc
import MartletKit

/// A number from /proc/self/status.
func status(_ field: String) -> Int {
    let lines = ((try? TextFile(reading: "/proc/self/status"))?.text ?? "").split(separator: "\n")
    let line = lines.first { $0.hasPrefix(field + ":") } ?? ""
    return Int(String(line.filter(\.isNumber))) ?? -1
}

func report(_ moment: String) {
    // A thread that has been told to end may still be listed for a moment.
    sleep(1)
    // Memory that malloc keeps for reuse is no leak. Swift does not import <malloc.h>.
    if let trim = dlsym(nil, "malloc_trim") {
        _ = unsafeBitCast(trim, to: (@convention(c) (Int) -> Int32).self)(0)
    }
    let descriptors = (try? LocalFile.names(in: Array("/proc/self/fd".utf8)).get().count) ?? -1
    print(
        """
        "\(moment)_kib": \(status("RssAnon")), "\(moment)_threads": \(status("Threads")), \
        "\(moment)_descriptors": \(descriptors)
        """)
}

func useOnce(_ folder: String, _ content: [UInt8]) throws(MartletError) {
    let cell = try Cell.connect(to: .folder(folder), label: "reconnect")
    let writer = try cell.open("/reconnect", [.write, .create])
    try writer.write(content, at: 0)
    try writer.close()
    let reader = try cell.open("/reconnect")
    guard try reader.read(count: .max, at: 0) == content else {
        throw MartletError(.failed, "the file differs from what was written")
    }
    try reader.close()
    try cell.close()
}

guard CommandLine.arguments.count == 3, let count = Int(CommandLine.arguments[2]), count > 0 else {
    print("usage: reconnect FOLDER COUNT")
    exit(2)
}
do throws(MartletError) {
    let content = (0..<64 << 10).map { _ in UInt8.random(in: 0...255) }
    for _ in 0..<50 { try useOnce(CommandLine.arguments[1], content) }
    report("first")
    for _ in 0..<count { try useOnce(CommandLine.arguments[1], content) }
    report("last")
} catch {
    print("reconnect: \(error)")
    exit(1)
}
