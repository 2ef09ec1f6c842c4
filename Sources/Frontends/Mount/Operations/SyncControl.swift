// The ioctl with which `martlet sync` syncs a whole mount through any of its files. A bind mount
// may not show the mount's root, whose fsync has the same effect.

package enum SyncControl {
    /// `_IO('M', 0xD1)`
    package static let ioctl: UInt32 = 0x4DD1
}
