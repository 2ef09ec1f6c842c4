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
            Every master serves the read-only status page. Each URL ends in the token of the key \
            with which this command runs, and revoking that key ends it. No token reads or changes \
            files. That of a monitor's key also shows no file names.
            """)

    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("web", needs: .monitor)
        defer { admin.close() }
        let (status, key) = (try admin.status("web"), admin.target.keys.current)
        let addresses = status.masters.filter(\.isUp).map { master in
            let scheme = key.isSecure && master.address.isOnNetwork ? "https" : "http"
            return "\(scheme)://\(master.address.network)/#\(key.pageToken)"
        }
        print(addresses.joined(separator: "\n"))
    }
}
