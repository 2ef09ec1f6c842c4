// The histories of the scenario "histories". Seeds enumerate them, the shorter ones first.

struct History: CustomStringConvertible {
    enum Call: CaseIterable {
        case overwrite, overwriteAndSync, overwriteKeepingTime, append, truncate
        case setTime, setMode, setAttribute
        case rename, move, link, unlink, replace
    }
    /// What the two mounts have cached before the first step.
    enum Caches: CaseIterable {
        /// The first mount has a delegation, and the file's pages.
        case delegated
        /// Both have leases and pages.
        case leased
        /// The same, and both have just opened the file.
        case opened
        /// The file has a name in two directories.
        case linked
    }
    enum Fault: Equatable {
        case none
        /// The other mount is cut off during this step, for longer than its leases last.
        case suspension(step: Int)
        /// The mount of the last step, or else the other one, dies when that step has returned.
        case crash(isActor: Bool)
    }

    let caches: Caches
    let steps: [(mount: Int, call: Call)]
    let fault: Fault

    private static let longest = 3
    private static let choices = 2 * Call.allCases.count
    /// Coprime to every count, so that consecutive seeds differ in all parts of their histories.
    private static let stride = 104_729

    private static func faults(steps: Int) -> [Fault] {
        [.none, .crash(isActor: true), .crash(isActor: false)]
            + (0..<steps).map(Fault.suspension)
    }
    private static func count(steps: Int) -> Int {
        (0..<steps).reduce(Caches.allCases.count * faults(steps: steps).count) { count, _ in
            count * choices
        }
    }

    init(seed: UInt64) {
        let total = (1...Self.longest).reduce(0) { $0 + Self.count(steps: $1) }
        var (index, length) = (Int(seed % UInt64(total)), 1)
        while index >= Self.count(steps: length) {
            index -= Self.count(steps: length)
            length += 1
        }
        index = index * Self.stride % Self.count(steps: length)
        func choose<Value>(_ values: [Value]) -> Value {
            defer { index /= values.count }
            return values[index % values.count]
        }
        caches = choose(Caches.allCases)
        fault = choose(Self.faults(steps: length))
        steps = (0..<length).map { _ in (choose([0, 1]), choose(Call.allCases)) }
    }

    var description: String {
        "\(caches), \(steps.map { "\($0.mount):\($0.call)" }.joined(separator: " ")), \(fault)"
    }
}
