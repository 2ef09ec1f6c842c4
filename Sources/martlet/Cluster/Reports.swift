// Printing reports.

import MartletAdmin
import MartletKit

extension CellOptions {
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
