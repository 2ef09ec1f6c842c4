// The mount options that `martlet mount` and the Kubernetes driver both accept from users.

import Base

package enum TuningOption: Hashable, Sendable {
    /// `cache=SIZE`: the bytes of the block cache.
    case cache(Int)
    /// `buffer=SIZE`: the bytes that may be written but not acknowledged.
    case buffer(Int)
    /// `keeper[=N]`: the number of crashes in a minute at which the keeper gives up.
    case keeper(Int)

    package struct InvalidValue: Error, Sendable {
        package let message: String
    }

    /// Returns nil if `word` is another option.
    package init?(_ word: String) throws(InvalidValue) {
        let name = word.prefix { $0 != "=" }
        let value = String(word.dropFirst(name.count + 1).filter { $0 != "\"" })
        func size() throws(InvalidValue) -> Int {
            if let size = try? ByteSize(value), (1 << 20...1 << 40).contains(size.bytes) {
                return size.bytes
            }
            throw InvalidValue(message: "mount option '\(word)': must be a size from 1MiB to 1TiB")
        }
        switch name {
        case "cache": self = .cache(try size())
        case "buffer": self = .buffer(try size())
        case "keeper":
            let limit = word == name ? MountKeeper.usualCrashLimit : Int(value) ?? 0
            guard (2...1_000).contains(limit) else {
                throw InvalidValue(
                    message: "mount option '\(word)': the number of crashes must be from 2 to 1000")
            }
            self = .keeper(limit)
        default: return nil
        }
    }
}
