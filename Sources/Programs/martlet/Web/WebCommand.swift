// `martlet web`: the URLs of the status page.

import ArgumentParser
import Base
import ClientSessions
import MartletAdmin
import MartletKit
import Transport
import Wire

struct WebCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "web", abstract: "Print the URLs of the cell's status page.",
        discussion: """
            Every master serves the read-only status page. Each URL ends in a token. The token \
            gives access to file names, but does not allow reading or changing files.
            """)

    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("web")
        defer { admin.close() }
        let (status, key) = (try admin.status("web"), admin.target.keys.current)
        let addresses = status.masters.filter(\.isUp).map { master in
            let scheme = key.isSecure && master.address.isOnNetwork ? "https" : "http"
            return "\(scheme)://\(master.address.network)/#\(key.pageKey)"
        }
        print(addresses.joined(separator: "\n"))
    }
}
