// `martlet s3 serve`: the S3 gateway.

import ArgumentParser
import Base
import Client
import ClientData
import ClientSessions
import Glibc
import Logging
import MartletKit
import Platform
import S3Gateway
import Transport

struct S3Serve: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "serve", abstract: "Serve the files below a directory through the S3 API.",
        discussion: """
            Each subdirectory of --root is a bucket. With a key from `martlet key new --gateway` \
            or the cell key, the gateway serves all access keys; with an access key, only that \
            one. Gateways keep no state, so any number can serve the same root. The port speaks \
            HTTPS, and also HTTP to this machine or in a cell without TLS. The default --deadline \
            is 20.
            """)
    /// The default timeout of a request to the cell. Clients wait 60 s for a response.
    private static let deadline = Interval.seconds(20)

    @OptionGroup var cell: CellOptions
    @Option(help: "The directory of the buckets. It must exist.")
    var root: String
    @Option(help: "The address to listen on, as HOST:PORT.")
    var listen: String
    @Option(help: "Also accept the bucket in the host name, as BUCKET.DOMAIN.")
    var domain: String?
    @Option(help: "A PEM certificate chain, instead of one from the cell's CA. It is reloaded.")
    var tlsCert: String?
    @Option(help: "The PEM key of --tls-cert.")
    var tlsKey: String?
    @Flag(help: "Accept HTTP from other hosts, such as a proxy that terminates TLS.")
    var plain = false
    @Flag(help: "Accept canned ACLs, storage classes and leading slashes without effect, as MinIO.")
    var lenient = false
    @Option(
        help: .init(
            "For tests: the length of a day in the lifecycle rules of ALL buckets.",
            valueName: "seconds"))
    var lifecycleDay: UInt16?
    @Option(help: "A file for one JSON line per request, or - for standard output.")
    var accessLog: String?
    @Option(help: "Serve /metrics and /ready on this HOST:PORT.")
    var metrics: String?
    @Option(help: "The log file (default: standard error). SIGHUP and SIGUSR1 reopen it.")
    var log: String?

    func validate() throws {
        for (option, address) in [("--listen", listen), ("--metrics", metrics ?? listen)]
        where NetworkName(address) == nil {
            throw ValidationError("\(option) must be HOST:PORT, such as 0.0.0.0:9000")
        }
        guard (tlsCert == nil) == (tlsKey == nil) else {
            throw ValidationError("--tls-cert and --tls-key must be given together")
        }
        guard lifecycleDay != 0 else { throw ValidationError("--lifecycle-day must be at least 1") }
        if let domain, !NetworkName.isHostName(domain) {
            throw ValidationError("--domain must be a host name without a port, such as s3.example")
        }
    }

    mutating func run() throws {
        var options = GatewayOptions(root: try RemotePath(root), listen: listen)
        (options.domain, options.allowsPlain) = (domain, plain)
        (options.accessLog, options.metrics) = (accessLog, metrics)
        options.isLenient = lenient
        if let lifecycleDay { options.day = .seconds(Int64(lifecycleDay)) }
        if let tlsCert, let tlsKey {
            options.certificate = try CertificateFiles(chain: tlsCert, key: tlsKey)
        }
        blockAwaitedSignals()
        Memory.keepFreed()
        Memory.limitArenas()
        _ = raiseDescriptorLimit()
        startLogging(to: log)
        let address = try cell.address()
        try address.resolveHosts(within: cell.interval)
        let target = try address.target()
        KeyFile.follow(address.keyPath, target.keys, of: target.cell)
        var client = ClientOptions(
            label: "martlet s3 serve (\(userAtHost()))",
            deadline: cell.deadline == nil ? Self.deadline : cell.interval)
        client.author = RequestAuthor.current
        client.memory = ClientMemory(
            cacheBytes: (64 << 20) * Resources.scale, writeBufferBytes: 96 << 20,
            writeBufferGrowth: Resources.scale)
        let own = try CellOptions.connect(to: target, client)
        let server = try GatewayServer(options, own: own, target: target, client: client)
        let logger = Logger(label: "s3")
        logger.info("serving \(options.root.text.printable) on \(server.address)")
        if let lifecycleDay {
            logger.warning("a day of lifecycle rules has \(lifecycleDay) seconds")
        }
        waitForEndingSignal(logger)
        server.stop()
        own.close()
    }
}
