// The process's limit on open descriptors.

import Glibc

/// Raises the soft limit to the hard limit. Returns the limit in force, which stays as it is if the
/// kernel refuses.
package func raiseDescriptorLimit() -> Int {
    let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
    var limit = rlimit()
    if getrlimit(resource, &limit) == 0 {
        limit.rlim_cur = limit.rlim_max
        setrlimit(resource, &limit)
    }
    return Int(getdtablesize())
}
