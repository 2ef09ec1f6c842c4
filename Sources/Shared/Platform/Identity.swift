// How this process names itself to a cell.

package import Base
import Glibc

package func hostName() -> String {
    var name = [CChar](repeating: 0, count: 256)
    gethostname(&name, 255)
    return String(decoding: name.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self)
}

extension Author {
    package static let thisProcess: Author = {
        let program: Substring = CommandLine.arguments.first?.split(separator: "/").last ?? ""
        let host = hostName()
        return Author(Parts(user: geteuid(), program: Array(program.utf8), host: Array(host.utf8)))
    }()
}
