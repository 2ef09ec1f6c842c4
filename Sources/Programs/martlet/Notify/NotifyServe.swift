// `martlet notify serve`: the notifier of one host.

import ArgumentParser
import Base
import Logging
import MartletKit
import Platform

struct NotifyServe: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "serve", abstract: "Run the notifier of a server's host in the foreground.",
        discussion: """
            The package and `martlet up` start it. One notifier sends the cell's messages. The \
            others take over if it fails, and report the loss of the quorum.
            """)

    @Option(help: "The directory for its copy of the receivers.")
    var dir: String
    @Option(
        help: """
            The --dir of a master or chunk server on this host, from which it learns the masters \
            and the key file. If repeated, the first directory in which a server has run counts.
            """)
    var server: [String] = []
    @Option(help: "The folder of a cell that `martlet up` has created, instead of --server.")
    var cell: String?
    @Option(help: "The log file (default: standard error). SIGHUP and SIGUSR1 reopen it.")
    var log: String?

    func validate() throws {
        guard server.isEmpty != (cell == nil) else {
            throw ValidationError("give either --server DIR or --cell FOLDER")
        }
    }

    mutating func run() throws {
        let folder = cell.map { CellFolder($0) }
        _ = try folder?.description()
        blockAwaitedSignals()
        try LocalFile.makeDirectories(dir)
        guard try LocalFile.lock(directory: dir) else {
            throw MartletError(.failed, "\(dir) is in use by a running notifier")
        }
        startLogging(to: log)
        let logger = Logger(label: "notifier")
        let isBusy = Locked(false)
        NamedThread.detach("notifier") { [dir, server] in
            var notifier = Notifier(dir: dir, servers: server, folder: folder, logger: logger)
            while true {
                let pause = notifier.round()
                isBusy.withLock { $0 = notifier.isDelivering }
                BootClock.sleep(pause)
            }
        }
        waitForEndingSignal(logger)
        // The next sender would repeat a message whose result has not been stored.
        let end = BootClock.now() + .seconds(3)
        while isBusy.withLock({ $0 }), BootClock.now() < end { BootClock.sleep(.milliseconds(20)) }
    }
}
