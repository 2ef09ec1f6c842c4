// When and where a client key was last used.

package struct KeyActivity: Hashable, Listed {
    package static let addressLength = 300

    package var key: UInt64
    package var time: Timestamp
    /// An IP address, or "unix" for a client on the host of a master.
    package var address: String

    package init(key: UInt64, time: Timestamp, address: String) {
        (self.key, self.time, self.address) = (key, time, address)
    }
    package static let fields = Fields(
        "key activity", Self.init(key:time:address:), Field("key number", \.key, .integer),
        Field("time", \.time, .other("time")),
        Field("address", \.address, .text(atMost: addressLength)))
}
