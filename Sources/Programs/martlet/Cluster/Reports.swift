// Printing reports.

import Base
import MartletAdmin
import MartletKit

extension CellOptions {
    /// Connects, prints one report, and disconnects.
    func show(_ label: String, asJSON: Bool, _ report: (Admin) throws -> some Report) throws {
        let admin = try admin(label, needs: .monitor)
        defer { admin.close() }
        print(try report(admin), asJSON: asJSON)
    }
}

func print(_ report: some Report, asJSON: Bool) {
    print(asJSON ? report.json.encoded(indented: true) : report.text(\.shown))
}

/// Prints a JSON object that starts with the version of its schema.
func print(json fields: KeyValuePairs<String, any JSONConvertible>) {
    print((JSON(["schema": 1]) + JSON(fields)).encoded(indented: true))
}
