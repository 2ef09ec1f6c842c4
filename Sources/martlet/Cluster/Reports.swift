// Connecting as an operator, and printing reports.

import Client
import MartletAdmin
import MartletKit

extension CellOptions {
    /// Connects with the cell key. The caller closes the connection.
    func admin(_ label: String) throws(MartletError) -> Admin {
        let address = try address()
        try address.resolveHosts(within: interval)
        // The key file may be a pipe, which can be read only once.
        let target = try target()
        KeyFile.follow(address.keyPath, target.keys, of: target.cell)
        let options = ClientOptions(label: "martlet \(label)", deadline: interval)
        return Admin(try Self.connect(to: target, options), of: target)
    }

    /// Connects, prints one report, and disconnects.
    func show(_ label: String, asJSON: Bool, _ report: (Admin) throws -> some Report) throws {
        let admin = try admin(label)
        defer { admin.close() }
        print(try report(admin), asJSON: asJSON)
    }
}

func print(_ report: some Report, asJSON: Bool) {
    print(asJSON ? report.json.encoded(indented: true) : report.text(\.shown))
}
