// A modelled cell before its masters start: the layout of its sets and the masters' disks.

import Base
import Master
import MasterState

/// Building an image applies the commands directly. Any number of cells can start from one image.
struct CellImage {
    private static let chunksPerFile = 16_384
    static let segmentSize = 2 << 20

    let shape: CellShape
    let layout: [SetConfiguration]
    private(set) var masterDisks: [SimDisk] = []

    static func disk(of master: MasterID) -> DiskID {
        DiskID(rawValue: 1 << 32 + UInt64(master.rawValue))
    }

    /// The file that has a chunk in the set at this position of the layout.
    static func fileName(ofSet index: Int) -> [UInt8] {
        Array("data-\(index / chunksPerFile)".utf8)
    }

    init(_ shape: CellShape) throws(CellFailure) {
        self.shape = shape
        layout = shape.layout()
        let dump: MetadataDump
        let state = try Self.state(shape, layout)
        do throws(DumpFault) {
            dump = try MetadataDump(of: state, cell: CellShape.cell, masters: CellShape.masters)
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

    /// Every set holds one chunk of a file, so that the masters know it to be in use.
    private static func state(
        _ shape: CellShape, _ layout: [SetConfiguration]
    ) throws(CellFailure) -> MasterState {
        var state = MasterState(rootMode: 0o777)
        @discardableResult
        func apply(_ action: Command.Action) throws(CellFailure) -> Outcome {
            let outcome = state.apply(Command(time: .zero, action: action), slot: Slot(rawValue: 1))
            switch outcome {
            case .done, .set, .session, .created, .layout: return outcome
            default: throw CellFailure("the initial state refuses \(action): \(outcome)")
            }
        }
        for disk in 0..<shape.disks {
            let server = shape.server(ofDisk: disk)
            let record = DiskRecord(
                id: CellShape.id(ofDisk: disk), server: server.id,
                incarnation: CellShape.firstRun, capacity: shape.diskCapacity)
            try apply(.registerServer(server, disks: [record]))
        }
        guard case .session(let session, _) = try apply(.openSession(nonce: 1, label: "")) else {
            throw CellFailure("the initial state opens no session")
        }
        var number = RequestNumber(rawValue: 0)
        func request(_ change: Change) -> Command.Action {
            number = number.next
            return .client(session, number: number, firstIncomplete: number, change)
        }
        var file = InodeID.root
        for start in stride(from: 0, to: layout.count, by: Limits.chunksPerAllocation) {
            let sets = layout[start...].prefix(Limits.chunksPerAllocation)
            for set in sets {
                try apply(
                    .createSet(
                        members: set.members, primary: set.primary, minMembers: set.minMembers))
            }
            if start % chunksPerFile == 0 {
                let creation = Creation(
                    parent: .root, name: fileName(ofSet: start), kind: .file, mode: 0o644)
                if case .created(let attributes, _) = try apply(request(.create(creation))) {
                    file = attributes.inode
                }
            }
            let first = UInt32(start % chunksPerFile)
            try apply(request(.allocate(file, first: first, sets: sets.map(\.set))))
            for set in sets { try apply(.setFull(set.set)) }
        }
        try apply(request(.closeSession))
        return state
    }
}
