// A directory for the web page, in the format of `martlet ls --json`.

package import Base
import Client
package import MartletKit
import Wire

package struct DirectoryListing: JSONConvertible {
    private var entries: [JSON] = []

    /// Lists at most `limit` entries. A path that is not a directory lists itself.
    package init(_ path: RemotePath, limit: Int, _ admin: Admin) throws(MartletError) {
        let found = try admin.resolve(path, followLast: true)
        var listed: [(name: [UInt8], attributes: Attributes)] = []
        if found.kind == .directory {
            try admin.request(path.text) { () throws(FileError) in
                try admin.fileSystem.forEachEntry(
                    of: found.inode, atMost: limit, admin.cancellation
                ) { entry in
                    if let attributes = entry.attributes { listed.append((entry.name, attributes)) }
                }
            }
            listed.sort { $0.name.lexicographicallyPrecedes($1.name) }
        } else {
            listed = [(path.given, found)]
        }
        for (name, attributes) in listed {
            var target: String?
            if attributes.kind == .symlink {
                target = try admin.request(name.name) { () throws(FileError) in
                    try admin.fileSystem.readLink(attributes.inode, admin.cancellation)
                }.name
            }
            entries.append(attributes.json(name: name.name, target: target))
        }
    }

    package var json: JSON { JSON(["schema": 1, "entries": entries]) }
}

extension Attributes {
    /// The fields that `ls` and `stat` print. `target` is that of a symbolic link.
    package func json(name: String, target: String?) -> JSON {
        let fields = JSON([
            "id": inode.rawValue, "name": name, "kind": "\(kind)",
            "mode": "0" + String(mode, radix: 8), "links": links, "user": user, "group": group,
            "size": size, "accessed": Amounts.time(accessed), "modified": Amounts.time(modified),
            "changed": Amounts.time(changed),
        ])
        return target == nil ? fields : fields + JSON(["target": target])
    }
}
