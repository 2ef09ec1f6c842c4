// Many client keys, and their load in `martlet top`, with real processes.

import Base
import Glibc
import Testing

@Suite(.serialized) struct TenantLoadTests {
    @Test("top finds the key that writes among many, and the key commands reach each of them")
    func busyKey() throws {
        try Cell.with(mounted: false) { cell in
            let count = Scenario.isFull ? ClientKey.bound + 3 : 3
            try cell.martlet("volume", "create", "/team")
            for name in (1..<count).map({ "idle-\($0)" }) + ["writer"] {
                try cell.martlet(
                    "key", "new", name, "--path", "/team", "--no-root-squash", "-o",
                    "\(cell.folder)/\(name).key")
            }
            try cell.martlet("key", "token")
            #expect(try cell.martlet("key", "list").output.ranges(of: "/team").count == count)

            let key = cell.folder + "/writer.key"
            var (row, files) = ("", 0)
            try eventually("top shows the key's writes") {
                let top = try cell.start([
                    "top", "--json", "--count", "10", "--interval", "0.1", "--sort", "traffic",
                    "--filter", "/team", "--limit", "1",
                ])
                for _ in 0..<10 {
                    files += 1
                    try cell.martlet("put", "--key", key, key, "/file-\(files)")
                }
                // Without traffic, an idle key would be first by its name.
                let lines = try top.wait(limit: 60).output.split(separator: "\n")
                row = String(lines.last { $0.contains("\"key\": \"writer\"") } ?? "")
                return !row.isEmpty
            }
            #expect(row.contains("\"tenant_count\": \(count)"))
            let text = try cell.martlet(
                "top", "--tenants", "--by", "volume", "--count", "1", "--interval", "0.1")
            #expect(text.output.contains("\(count) keys"))

            try cell.martlet("key", "revoke", "writer")
            #expect(try cell.attempt(["put", "--key", key, key, "/late"]).status != 0)
        }
    }
}
