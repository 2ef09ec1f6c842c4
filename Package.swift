// swift-tools-version: 6.2
// The target list is the architecture diagram: a module names all it may import.
import PackageDescription

let strict: [SwiftSetting] = [
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("InternalImportsByDefault"),
    .enableUpcomingFeature("MemberImportVisibility"),
    .treatAllWarnings(as: .error),
    .unsafeFlags(["-cross-module-optimization"]),
]

/// Lets other modules inline and specialize the small and the generic functions of this one.
/// Cross-module optimization skips `package` declarations unless the module is testable. Even the
/// comparison of two identifiers is then a dynamic call. Swift 6.3 crashes in that pass on a
/// function with a parameter pack, so each has `@_semantics("optimize.no.crossmodule")`.
let inlinable: [SwiftSetting] = [.unsafeFlags(["-enable-testing"])]
/// For code without hot loops. Optimizing the commands alone would take a tenth of the build.
let unoptimized: [SwiftSetting] = [.unsafeFlags(["-Onone"])]
/// SwiftPM appends -g, which only a frontend option overrides.
let withoutDebugInfo: [SwiftSetting] = [.unsafeFlags(["-Xfrontend", "-gnone"])]

let nioCore: Target.Dependency = .product(name: "NIOCore", package: "swift-nio")
let nioPosix: Target.Dependency = .product(name: "NIOPosix", package: "swift-nio")
let nioHTTP: Target.Dependency = .product(name: "NIOHTTP1", package: "swift-nio")
let nioSSL: Target.Dependency = .product(name: "NIOSSL", package: "swift-nio-ssl")
let deque: Target.Dependency = .product(name: "DequeModule", package: "swift-collections")
let log: Target.Dependency = .product(name: "Logging", package: "swift-log")
let arguments: Target.Dependency = .product(
    name: "ArgumentParser", package: "swift-argument-parser")

/// Places targets in a folder. The subfolder of a target has its name, unless it has a `path`.
func folder(_ path: String, _ targets: Target...) -> [Target] {
    for target in targets { target.path = path + "/" + (target.path ?? target.name) }
    return targets
}

func library(_ name: String) -> Target { .systemLibrary(name: name) }

func module(
    _ name: String, _ dependencies: Target.Dependency..., path: String? = nil,
    settings: [SwiftSetting] = []
) -> Target {
    .target(name: name, dependencies: dependencies, path: path, swiftSettings: strict + settings)
}

func program(
    _ name: String, _ dependencies: Target.Dependency..., path: String? = nil,
    files: [String] = [], settings: [SwiftSetting] = []
) -> Target {
    .executableTarget(
        name: name, dependencies: dependencies, path: path,
        resources: files.map { .embedInCode($0) }, swiftSettings: strict + settings)
}

/// Only tests with hot loops of their own repay the time to optimize them.
func tests(_ name: String, _ dependencies: Target.Dependency..., optimized: Bool = false) -> Target
{
    .testTarget(
        name: name, dependencies: dependencies,
        swiftSettings: strict + withoutDebugInfo + (optimized ? [] : unoptimized))
}

let folders: [[Target]] = [
    // Each is a module map and a shim, without C files.
    folder(
        "Sources/Shared/CLibraries",
        library("CFuse"),
        library("CLZ4"),
        library("CISAL"),
        library("CCrypto"),
        library("CExpat"),
        library("CXXHash"),
        library("CAIO")),
    folder(
        "Sources/Shared",
        module("Base", "CISAL", "CCrypto", settings: inlinable),
        module("Blocks", "Base", "CLZ4", "CISAL"),
        module("Wire", "Base"),
        module("Platform", "Base", settings: inlinable),
        module(
            "Transport", "Base", "Platform", "Wire", "CCrypto", log, nioCore, nioPosix, nioHTTP,
            nioSSL)),
    folder(
        "Sources/Metadata",
        module("FileTree", "Base"),
        module("MasterState", "Base", "FileTree")),
    folder(
        "Sources/Servers/Runtime",
        module("LogStore", "Base", "Blocks"),
        module("DiskIO", "Base", "Platform", "LogStore", "CAIO", "CCrypto", log),
        module(
            "Node", "Base", "Platform", "LogStore", "Wire", "DiskIO", "Transport", log, nioCore,
            nioPosix)),
    folder(
        "Sources/Servers/Masters",
        module("Consensus", "Base"),
        module("Placement", "Base"),
        module("Supervisor", "Base", "FileTree", "MasterState", "Placement", "Wire", deque),
        module(
            "Master", "Base", "Platform", "Consensus", "FileTree", "MasterState", "Placement",
            "Supervisor", "Blocks", "LogStore", "Wire", "DiskIO", "Node", log, deque)),
    folder(
        "Sources/Servers/Chunks",
        module("Replication", "Base", deque),
        module(
            "ChunkServer", "Base", "Platform", "Blocks", "Replication", "LogStore", "Wire",
            "DiskIO",
            "Transport", "Node", log, deque)),
    // The client's layers, from the bottom up.
    folder(
        "Sources/Client",
        module("ClientPure", "Base", "FileTree", path: "Pure", settings: inlinable),
        module(
            "ClientSessions", "Base", "Platform", "Wire", "Transport", "ClientPure", log,
            path: "Session", settings: inlinable),
        module(
            "ClientMetadata", "Base", "Platform", "FileTree", "Wire", "ClientPure",
            "ClientSessions", log, path: "Metadata"),
        module(
            "ClientData", "Base", "Platform", "FileTree", "Blocks", "Wire", "Transport",
            "ClientPure", "ClientSessions", "ClientMetadata", log, path: "Data"),
        module(
            "Client", "Base", "Platform", "FileTree", "Wire", "Transport", "ClientPure",
            "ClientSessions", "ClientMetadata", "ClientData", log, path: "Files"),
        module(
            "ClientKernel", "Base", "Platform", "ClientPure", "ClientSessions", "ClientMetadata",
            "ClientData", "Client", path: "Kernel"),
        module(
            "ClientAdmin", "Base", "Platform", "Wire", "ClientPure", "ClientSessions",
            "ClientMetadata", "ClientData", "Client", path: "Admin", settings: unoptimized)),
    folder(
        "Sources/Frontends",
        module(
            "Mount", "Base", "Platform", "FileTree", "Wire", "Transport", "ClientSessions",
            "ClientData", "Client", "ClientKernel", "CFuse", log),
        module(
            "MartletKit", "Base", "Platform", "FileTree", "Wire", "Transport", "ClientSessions",
            "ClientData", "Client", log, settings: unoptimized),
        module("S3Protocol", "Base", "CCrypto", "CISAL", "CExpat", "CXXHash"),
        module(
            "S3Gateway", "Base", "Platform", "FileTree", "Wire", "Transport", "ClientSessions",
            "ClientData", "Client", "ClientAdmin", "MartletKit", "S3Protocol", log, deque, nioCore,
            nioHTTP),
        module(
            "CSIDriver", "Base", "Platform", "Wire", "Transport", "ClientSessions", "Client",
            "Mount", "MartletKit", "VolumeTools", "MartletAdmin", log, settings: unoptimized)),
    folder(
        "Sources/Operations",
        module(
            "LayerWorker", "Base", "Platform", "Blocks", "Wire", "ClientSessions", "ClientMetadata",
            "ClientData", "Client", log),
        module(
            "VolumeTools", "Base", "Platform", "Wire", "ClientSessions", "ClientData", "Client",
            "ClientAdmin", "MartletKit"),
        module(
            "MartletAdmin", "Base", "Platform", "Placement", "Wire", "Transport", "Node", "Master",
            "MasterState", "Supervisor", "ClientSessions", "ClientData", "Client", "ClientAdmin",
            "MartletKit", "VolumeTools", log, settings: unoptimized)),
    // The Kubernetes driver's program is declared below.
    folder(
        "Sources/Programs",
        program(
            "martlet", "Base", "Platform", "LogStore", "DiskIO", "Wire", "Transport", "Node",
            "Master",
            "ChunkServer", "ClientSessions", "ClientData", "Client", "ClientAdmin", "LayerWorker",
            "Mount", "MartletKit", "VolumeTools", "MartletAdmin", "S3Gateway", log, arguments,
            files: [
                "Page/index.html", "Page/page.css", "Page/accounts.js", "Page/api.js",
                "Page/cell.js", "Page/elements.js", "Page/files.js", "Page/page.js",
                "Page/paths.js", "Page/treemap.js",
            ], settings: unoptimized)),
    folder(
        "tools/testing",
        program("simulate", "Base", "Simulation", log),
        program("explore", "Base", "Exploration"),
        program("workload", "Base"),
        program("reconnect", "MartletKit"),
        program("lossyfs", "CFuse")),
    folder(
        "tools",
        program(
            "bench", "Base", "Platform", "FileTree", "MasterState", "LogStore", "Wire", "DiskIO",
            "Transport", "ClientSessions", "Client", "MartletKit", "DiskModel", "Simulation", log,
            nioCore, nioPosix, path: "bench/micro")),
    folder(
        "Tests/Shared",
        tests("BaseTests", "Base", optimized: true),
        tests("BlocksTests", "Base", "Blocks", optimized: true),
        tests("WireTests", "Base", "MasterState", "Wire"),
        tests(
            "TransportTests", "Base", "Platform", "Wire", "Transport", nioCore, nioPosix, nioSSL)),
    folder(
        "Tests/Metadata",
        tests("MasterStateTests", "Base", "FileTree", "MasterState")),
    folder(
        "Tests/Servers/Runtime",
        tests("LogStoreTests", "Base", "LogStore", "DiskModel", optimized: true),
        tests("DiskIOTests", "Base", "LogStore", "DiskIO", log, optimized: true),
        tests("NodeTests", "Base", "Platform", "LogStore", "Wire", "Transport", "Node", log)),
    folder(
        "Tests/Servers/Masters",
        tests("ConsensusTests", "Base", "Consensus", optimized: true),
        tests("PlacementTests", "Base", "Placement", optimized: true),
        tests(
            "MasterTests", "Base", "Consensus", "FileTree", "MasterState", "Placement", "LogStore",
            "Wire", "Node", "Master", "Supervisor")),
    folder(
        "Tests/Servers/Chunks",
        tests("ReplicationTests", "Base", "Replication", optimized: true),
        tests("ChunkServerTests", "Base", "LogStore", "Wire", "Node", "ChunkServer", "DiskModel")),
    folder(
        "Tests/Client",
        tests("ClientPureTests", "Base", "ClientPure", optimized: true),
        tests(
            "ClientTests", "Base", "Platform", "Wire", "Transport", "ClientSessions", "ClientData",
            "Client", "ClientKernel", "ClientAdmin", "LayerWorker", nioCore, nioPosix)),
    folder(
        "Tests/Frontends",
        tests("MountTests", "Base", "Platform", "Mount"),
        tests("MartletKitTests", "Base", "MartletKit"),
        tests("S3ProtocolTests", "Base", "S3Protocol"),
        tests("CSIDriverTests", "Base", "MartletKit", "CSIDriver")),
    folder(
        "Tests/Operations",
        tests(
            "MartletAdminTests", "Base", "Platform", "Placement", "Wire", "Transport", "Supervisor",
            "MartletKit", "MartletAdmin", "VolumeTools"),
        tests("VolumeToolsTests", "Base", "VolumeTools")),
    folder(
        "Tests/Programs",
        tests("ClusterTests", "Base", "Platform", "Wire", "MartletKit", "CSIDriver")),
    folder(
        "Tests/Models",
        module("DiskModel", "Base", "LogStore"),
        module(
            "Simulation", "Base", "Platform", "Consensus", "FileTree", "MasterState", "Replication",
            "LogStore", "Wire", "Transport", "Node", "Master", "ChunkServer", "ClientSessions",
            "ClientData", "Client", "ClientKernel", "ClientAdmin", "LayerWorker", "MartletKit",
            "Supervisor", "VolumeTools", "DiskModel", "S3Protocol", "S3Gateway", "Blocks",
            "MartletAdmin",
            settings: withoutDebugInfo),
        tests("SimulationTests", "Base", "LogStore", "DiskModel", "Simulation"),
        module(
            "Exploration", "Base", "Consensus", "MasterState", "Replication",
            settings: withoutDebugInfo),
        tests("ExplorationTests", "Base", "Exploration")),
    folder(
        "Tests",
        tests("StyleTests", "Base", "Wire", optimized: true)),
]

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
    targets: folders.flatMap { $0 }
)

// gRPC brings Foundation and a second BoringSSL, so only a build that asks for it fetches it.
if Context.environment["MARTLET_CSI"]?.isEmpty == false {
    package.dependencies += [
        .package(url: "https://github.com/grpc/grpc-swift-2", .upToNextMinor(from: "2.4.0")),
        .package(
            url: "https://github.com/grpc/grpc-swift-nio-transport", .upToNextMinor(from: "2.9.0")),
        .package(url: "https://github.com/grpc/grpc-swift-protobuf", .upToNextMinor(from: "2.4.0")),
        .package(
            url: "https://github.com/apple/swift-protobuf", .upToNextMinor(from: "1.39.0"),
            traits: []),
    ]
    let grpc: Target.Dependency = .product(name: "GRPCCore", package: "grpc-swift-2")
    let grpcPosix: Target.Dependency = .product(
        name: "GRPCNIOTransportHTTP2Posix", package: "grpc-swift-nio-transport")
    let grpcProtobuf: Target.Dependency = .product(
        name: "GRPCProtobuf", package: "grpc-swift-protobuf")
    let protobuf: Target.Dependency = .product(name: "SwiftProtobuf", package: "swift-protobuf")
    let driver = program(
        "martlet-csi", "Base", "Platform", "Wire", "Transport", "MartletKit", "MartletAdmin",
        "CSIDriver", log, arguments, grpc, grpcPosix, grpcProtobuf, protobuf,
        path: "Sources/Programs/martlet-csi", settings: unoptimized)
    driver.exclude = ["Messages/csi.proto", "Messages/registration.proto"]
    package.targets.append(driver)
    package.products.append(.executable(name: "martlet-csi", targets: ["martlet-csi"]))
}

// SwiftPM links all test targets into one program. MARTLET_TESTS names the ones to build.
if let selected = Context.environment["MARTLET_TESTS"]?.split(separator: " "), !selected.isEmpty {
    package.targets.removeAll { $0.isTest && !selected.contains($0.name[...]) }
}

// Module names must be unique among all packages of a program. As a dependency, Martlet therefore
// builds `Client` as `MartletClient`, and so on. A user's `moduleAliases` cannot do this, because
// they miss the modules that only the servers import. SwiftPM reads the manifest of a dependency
// at "/" while it resolves versions, and then below "checkouts".
let directories = Context.packageDirectory.split(separator: "/")
if directories.isEmpty || directories.dropLast().last == "checkouts"
    || Context.environment["MARTLET_PREFIX_MODULES"] == "1"
{
    let names = package.targets.filter { $0.type == .regular && !$0.name.hasPrefix("Martlet") }
        .map(\.name)
    let aliases = names.flatMap { ["-module-alias", "\($0)=Martlet\($0)"] }
    for target in package.targets where target.type != .system {
        if names.contains(target.name) { target.name = "Martlet" + target.name }
        target.swiftSettings?.append(.unsafeFlags(aliases))
        target.dependencies = target.dependencies.map {
            guard case .byNameItem(let name, _) = $0, names.contains(name) else { return $0 }
            return .target(name: "Martlet" + name)
        }
    }
}
