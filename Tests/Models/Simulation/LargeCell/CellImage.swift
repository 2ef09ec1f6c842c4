// A modelled cell before its masters start: the layout of its sets and the masters' disks.

import Base
import Master
import MasterState

/// Any number of cells can start from one image.
struct CellImage {
    static let segmentSize = 2 << 20

    let shape: CellShape
    let layout: [SetConfiguration]
    let tenants: [ModelTenant]
    private(set) var masterDisks: [SimDisk] = []

    static func disk(of master: MasterID) -> DiskID {
        DiskID(rawValue: 1 << 32 + UInt64(master.rawValue))
    }

    init(_ shape: CellShape) throws(CellFailure) {
        self.shape = shape
        layout = shape.layout()
        let dump: MetadataDump
        let metadata = try InitialMetadata(shape, layout)
        tenants = metadata.tenants
        do throws(DumpFault) {
            dump = try MetadataDump(
                of: metadata.state, cell: CellShape.cell, masters: CellShape.masters)
        } catch { throw CellFailure("the initial state is invalid: \(error)") }
        for master in CellShape.masters {
            var disk = SimDisk(capacity: 64 << 30, random: SeededRandom(seed: 1))
            var folder = MasterFolder(
                dump, id: master.id, masters: CellShape.masters, disk: Self.disk(of: master.id),
                segmentSize: Self.segmentSize, inventory: disk.start())
            if let failure = folder.write(to: &disk, at: .zero) { throw CellFailure(failure) }
            masterDisks.append(disk)
        }
    }
}
