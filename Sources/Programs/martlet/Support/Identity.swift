// Who runs this process, for the labels of its sessions.

import Glibc
import Platform

/// `USER@HOST`. Under sudo, the user is the one who called it.
func userAtHost() -> String {
    let user = getenv("SUDO_USER") ?? getpwuid(getuid())?.pointee.pw_name
    let name = user.map { String(decoding: String(cString: $0).utf8.prefix(32), as: UTF8.self) }
    return "\(name ?? "\(getuid())")@\(hostName())"
}
