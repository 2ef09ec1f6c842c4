// swift-tools-version: 6.2
// The target list is the architecture diagram: a module names all it may import.
import PackageDescription

let strict: [SwiftSetting] = [
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("InternalImportsByDefault"),
    .enableUpcomingFeature("MemberImportVisibility"),
    .treatAllWarnings(as: .error),
    // Generic and small functions of one module are specialised in the others: 15 % less CPU.
    .unsafeFlags(["-cross-module-optimization"]),
]

/// For commands, which parse, ask and print; what is hot is in the modules. Optimizing what the
/// generics of ArgumentParser become takes a tenth of the whole build.
let unoptimized: [SwiftSetting] = [.unsafeFlags(["-Onone"])]

let nio: [Target.Dependency] = [
    .product(name: "NIOCore", package: "swift-nio"),
    .product(name: "NIOPosix", package: "swift-nio"),
    .product(name: "NIOHTTP1", package: "swift-nio"),
    .product(name: "NIOSSL", package: "swift-nio-ssl"),
]
let deque: Target.Dependency = .product(name: "DequeModule", package: "swift-collections")
let log: Target.Dependency = .product(name: "Logging", package: "swift-log")
let arguments: Target.Dependency = .product(
    name: "ArgumentParser", package: "swift-argument-parser")

func library(_ name: String) -> Target { .systemLibrary(name: name, path: "Sources/\(name)") }

func module(
    _ name: String, _ dependencies: Target.Dependency..., path: String? = nil,
    settings: [SwiftSetting] = []
) -> Target {
    .target(
        name: name, dependencies: dependencies, path: path ?? "Sources/\(name)",
        swiftSettings: strict + settings)
}

func program(
    _ name: String, _ dependencies: Target.Dependency..., path: String,
    files: [String] = [], settings: [SwiftSetting] = []
) -> Target {
    .executableTarget(
        name: name, dependencies: dependencies, path: path,
        resources: files.map { .embedInCode($0) }, swiftSettings: strict + settings)
}

/// Tests that wait for processes and sockets have nothing hot.
func tests(
    _ name: String, _ dependencies: Target.Dependency..., settings: [SwiftSetting] = []
) -> Target {
    .testTarget(
        name: name, dependencies: dependencies, path: "Tests/\(name)",
        swiftSettings: strict + settings)
}

let package = Package(
    name: "martlet",
    products: [
        .executable(name: "martlet", targets: ["martlet"]),
        .library(name: "MartletKit", targets: ["MartletKit"]),
    ],
    dependencies: [
        // Warnings are errors here, so a deprecation in a later minor release would stop the build.
        // SharedBytes.swift in Transport uses what only this minor release is known to have.
        .package(url: "https://github.com/apple/swift-nio", .upToNextMinor(from: "2.101.0")),
        .package(url: "https://github.com/apple/swift-nio-ssl", .upToNextMinor(from: "2.37.0")),
        .package(url: "https://github.com/apple/swift-collections", .upToNextMinor(from: "1.6.0")),
        .package(url: "https://github.com/apple/swift-log", .upToNextMinor(from: "1.16.0")),
        .package(
            url: "https://github.com/apple/swift-argument-parser", .upToNextMinor(from: "1.8.0")),
    ],
    targets: [
        // System libraries: a module map and a shim, no C files.
        library("CFuse"), library("CLZ4"), library("CISAL"), library("CCrypto"),

        // Pure: value types without I/O, clock, randomness or locks.
        module("Base", "CISAL", "CCrypto"),
        module("Platform", "Base"),
        module("Consensus", "Base"),
        module("FileTree", "Base"),
        module("MasterState", "Base", "FileTree"),
        module("Placement", "Base"),
        module("Replication", "Base", deque),
        module("Blocks", "Base", "CLZ4"),
        module("Store", "Base", "Blocks"),
        module("Caching", "Base", "FileTree"),
        module("Wire", "Base"),

        // Doors: the disk and the sockets.
        module("Storage", "Base", "Platform", "Store", log),
        module(
            "Transport", "Base", "Wire", "CCrypto", log, nio[0], nio[1], nio[2], nio[3]),
        module(
            "Node", "Base", "Platform", "Store", "Storage", "Wire", "Transport", log, nio[0], nio[1]
        ),

        // Roles.
        module(
            "Master", "Base", "Platform", "Consensus", "FileTree", "MasterState", "Placement",
            "Store", "Storage",
            "Wire",
            "Transport", "Node", log),
        module(
            "ChunkServer", "Base", "Replication", "Store", "Storage", "Wire", "Transport", "Node",
            deque, log),
        module(
            "Client", "Base", "Platform", "FileTree", "Caching", "Blocks", "Wire", "Transport", log
        ),
        module("Mount", "Base", "Platform", "Wire", "Transport", "Client", "CFuse", log),
        module("MartletKit", "Base", "Platform", "Wire", "Transport", "Client", log),
        module(
            "MartletAdmin", "Base", "Placement", "Wire", "Transport", "Node", "Master", "Client",
            "MartletKit", log, settings: unoptimized),
        program(
            "martlet", "MartletKit", "MartletAdmin", "Base", "Placement", "Store", "Master",
            "ChunkServer", "Client", "Mount",
            "Transport", "Wire", "Node", log, arguments, path: "Sources/martlet",
            files: ["Page/index.html", "Page/page.css", "Page/page.js"], settings: unoptimized),
        tests("StyleTests", "Base", "Wire"),
        tests("StorageTests", "Base", "Store", "Storage", log),
        tests(
            "TransportTests", "Base", "Wire", "Transport", log, nio[0], nio[1], nio[3],
            settings: unoptimized),
        tests(
            "NodeTests", "Base", "Store", "Storage", "Wire", "Transport", "Node", log, nio[0],
            nio[1]),
        module(
            "Simulation", "Base", "Platform", "Store", "Consensus", "FileTree", "MasterState",
            "Replication",
            "Caching",
            "Wire", "Transport", "Node", "Master", "ChunkServer", "Client", path: "Tests/Simulation"
        ),
        tests("SimulationTests", "Base", "Store", "Node", "Wire", "Simulation"),
        program("simulate", "Base", "Simulation", log, path: "tools/simulate"),
        module(
            "Exploration", "Base", "Consensus", "FileTree", "MasterState", "Replication",
            path: "Tests/Exploration"),
        tests("ExplorationTests", "Base", "Exploration"),
        program("explore", "Base", "Exploration", path: "tools/explore"),
        program("workload", "Base", path: "tools/workload"),
        program("reconnect", "MartletKit", path: "tools/reconnect"),
        program("lossyfs", "CFuse", path: "tools/lossyfs"),
        program(
            "bench", "Base", "Platform", "FileTree", "MasterState", "Store", "Storage", "Transport",
            "Client",
            "Wire", log,
            path: "tools/bench/micro"),
        tests("ReplicationTests", "Base", "Replication"),
        tests("MasterStateTests", "Base", "FileTree", "MasterState"),
        tests("PlacementTests", "Base", "Placement"),
        tests("ConsensusTests", "Base", "Consensus"),
        tests(
            "MasterTests", "Base", "Consensus", "FileTree", "MasterState", "Placement", "Store",
            "Wire", "Node",
            "Master"),
        tests("StoreTests", "Base", "Store"),
        tests("BaseTests", "Base"),
        tests("WireTests", "Base", "Wire"),
        tests("BlocksTests", "Base", "Blocks"),
        tests("CachingTests", "Base", "FileTree", "Caching"),
        tests(
            "ClientTests", "Base", "Platform", "Blocks", "Client", "Transport", "Wire", nio[0],
            nio[1],
            settings: unoptimized),
        tests(
            "MartletAdminTests", "Base", "Wire", "MartletKit", "MartletAdmin", settings: unoptimized
        ),
        tests("MountTests", "Base", "Mount"),
        tests("ChunkServerTests", "Base", "Replication", "Store", "Wire", "Node", "ChunkServer"),
        tests("ClusterTests", "Base", "MartletKit", settings: unoptimized),
    ]
)

// SwiftPM links all test targets into one program. MARTLET_TESTS names the ones to build.
if let selected = Context.environment["MARTLET_TESTS"]?.split(separator: " "), !selected.isEmpty {
    package.targets.removeAll { $0.isTest && !selected.contains($0.name[...]) }
}
