// The connected clients, with their keys, addresses, locks and faults.

package import Base
package import MartletKit
import Wire

package struct SessionReport: Report {
    private struct Row {
        var client: ClientView
        /// Nil if the session has ended since it was listed.
        var detail: ClientDetail?
        var unreachable: [String]

        private var key: String? { detail.flatMap { $0.key.isEmpty ? nil : $0.key } }
        private var address: String? { detail.flatMap { $0.address.isEmpty ? nil : $0.address } }
        private var mode: String? { client.writesBack.map { $0 ? "writeback" : "nowriteback" } }

        static let head = [
            "ID", "CLIENT", "HEARD", "DIRECTORIES", "LOCKS", "UNSENT", "LOST", "LOST FILES", "KEY",
            "ADDRESS", "UNREACHABLE", "MODE",
        ]
        func columns(_ show: NameStyle) -> [String] {
            let keyText = key.map(show) ?? (detail == nil ? "-" : "(cell)")
            return [
                "\(client.session)", show(client.label), "\(client.silence) s ago",
                "\(client.directories)", "\(client.locks)", "\(client.backlog.unsent)",
                "\(client.backlog.lost)", "\(detail?.lostFiles ?? 0)", keyText, address ?? "-",
                unreachable.isEmpty ? "-" : abridged(unreachable), mode ?? "-",
            ]
        }
        var json: JSON {
            JSON([
                "id": "\(client.session)", "client": client.label, "silent_seconds": client.silence,
                "directories": client.directories, "locks": client.locks,
                "unsent_changes": client.backlog.unsent, "lost_changes": client.backlog.lost,
                "lost_files": detail?.lostFiles ?? 0, "key": key, "address": address,
                "unreachable": unreachable, "mode": mode,
            ])
        }
    }

    private let rows: [Row]

    package init(_ admin: Admin) throws(MartletError) {
        let clients = try admin.clients("client list")
        let details = Dictionary(try admin.clientDetails().map { ($0.session, $0) }) { $1 }
        let needsNames = details.values.contains { !$0.unreachable.isEmpty }
        let overview = needsNames ? try admin.overview(with: []) : nil
        rows = clients.map { client in
            let detail = details[client.session]
            return Row(
                client: client, detail: detail,
                unreachable: detail?.unreachable.compactMap { overview?.name(of: $0) } ?? [])
        }
    }

    package func text(_ show: NameStyle) -> String {
        table([Row.head] + rows.map { $0.columns(show) })
    }
    package var json: JSON { rows.map(\.json).json }
}
