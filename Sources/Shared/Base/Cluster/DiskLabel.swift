// How an operator finds the disk of a chunk server in a rack.

/// A server collects the label when it opens the disk, and the masters keep it.
package struct DiskLabel: Hashable, Listed {
    /// A physical device. The model and the serial number are empty if the kernel has none.
    package struct Drive: Hashable, Listed {
        private static let length = 80

        /// The kernel's name, such as "sda".
        package let name: String
        package let model: String
        package let serial: String

        package init(name: String, model: String, serial: String) {
            self.name = name.clipped(to: Self.length)
            self.model = model.clipped(to: Self.length)
            self.serial = serial.clipped(to: Self.length)
        }
        package static let fields = Fields(
            Self.init(name:model:serial:), Field(\.name, .text(atMost: length)),
            Field(\.model, .text(atMost: length)), Field(\.serial, .text(atMost: length)))
    }
    /// The most labels in one reply.
    package static let page = 128
    private static let length = 512
    private static let driveLimit = 16

    package let server: ServerID
    package let host: String
    package let directory: String
    /// The source of the mount, such as "/dev/mapper/data" or a ZFS dataset.
    package let device: String
    /// The drives below the device.
    package let drives: [Drive]

    package init(server: ServerID, host: String, directory: String, device: String, drives: [Drive])
    {
        (self.server, self.drives) = (server, Array(drives.prefix(Self.driveLimit)))
        self.host = host.clipped(to: Self.length)
        self.directory = directory.clipped(to: Self.length)
        self.device = device.clipped(to: Self.length)
    }
    package static let fields = Fields(
        Self.init(server:host:directory:device:drives:), Field(\.server),
        Field(\.host, .text(atMost: length)), Field(\.directory, .text(atMost: length)),
        Field(\.device, .text(atMost: length)), Field(\.drives, atMost: driveLimit))

    /// One line. Events store it, so it is replicated state and must not change.
    package var text: String {
        func part(_ name: String, _ value: String) -> [String] {
            value.isEmpty ? [] : ["\(name) \(String(name: value.pathBytes))"]
        }
        let place = part("host", host) + part("directory", directory) + part("device", device)
        let below = drives.flatMap {
            part("drive", $0.name) + part("model", $0.model) + part("serial", $0.serial)
        }
        return (place + below).joined(separator: ", ")
    }
}
