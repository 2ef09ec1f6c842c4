// Who runs this process, for the labels of its sessions.

import Glibc

func hostName() -> String {
    var name = [CChar](repeating: 0, count: 256)
    gethostname(&name, 255)
    return String(
        decoding: name.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
}

/// `USER@HOST`. Under sudo, the user is the one who called it.
func userAtHost() -> String {
    let user = getenv("SUDO_USER") ?? getpwuid(getuid())?.pointee.pw_name
    let name = user.map { String(decoding: String(cString: $0).utf8.prefix(32), as: UTF8.self) }
    return "\(name ?? "\(getuid())")@\(hostName())"
}
