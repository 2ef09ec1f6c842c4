// The metadata with which a modelled cell starts. Its commands are applied without a log.

import Base
import FileTree
import MasterState

/// A volume and its client key. The default is the root directory with the cell key.
struct ModelTenant {
    var volume = VolumeID.none
    var root = InodeID.root
    var key: UInt64 = 0

    static func settings(daily: UInt16) -> VolumeSettings {
        var settings = VolumeSettings()
        (settings.hourly, settings.daily) = (24, daily)
        return settings
    }
}

struct InitialMetadata {
    private static let chunksPerFile = 16_384
    private static let filesPerDirectory = 1_000

    private(set) var state = MasterState(rootMode: 0o777)
    private(set) var tenants: [ModelTenant] = []
    private var session = SessionID.none
    private var number = RequestNumber(rawValue: 0)

    /// The file that has a chunk in the set at this position of the layout.
    static func fileName(ofSet index: Int) -> [UInt8] {
        Array("data-\(index / chunksPerFile)".utf8)
    }

    init(_ shape: CellShape, _ layout: [SetConfiguration]) throws(CellFailure) {
        for disk in 0..<shape.disks {
            let server = shape.server(ofDisk: disk)
            let record = DiskRecord(
                id: CellShape.id(ofDisk: disk), server: server.id,
                incarnation: CellShape.firstRun, capacity: shape.diskCapacity)
            try apply(.registerServer(server, disks: [record]))
        }
        guard case .session(let opened, _) = try apply(.openSession(nonce: 1, label: "")) else {
            throw CellFailure("the initial state opens no session")
        }
        session = opened
        try addSets(layout)
        if shape.volumes > 0 || shape.code != nil {
            try apply(.raise(format: Release.current.format))
        }
        if let code = shape.code { try addStripes(shape, code, through: layout[0].set) }
        for index in 0..<shape.volumes { try addTenant(named: "tenant-\(index)") }
        try addFiles(shape.files, in: layout)
        for tenant in tenants { try apply(.scheduledSnapshot(tenant.volume, identity: tenant.key)) }
        try request(.closeSession)
    }

    /// Every set holds one chunk of a file, so that the masters know it to be in use.
    private mutating func addSets(_ layout: [SetConfiguration]) throws(CellFailure) {
        var file = InodeID.root
        for start in stride(from: 0, to: layout.count, by: Limits.chunksPerAllocation) {
            let sets = layout[start...].prefix(Limits.chunksPerAllocation)
            for set in sets {
                try apply(
                    .createSet(
                        members: set.members, primary: set.primary, minMembers: set.minMembers))
            }
            if start % Self.chunksPerFile == 0 {
                file = try create(.file, in: .root, Self.fileName(ofSet: start))
            }
            let first = UInt32(start % Self.chunksPerFile)
            try request(.allocate(file, first: first, sets: sets.map(\.set)))
            for set in sets { try apply(.setFull(set.set)) }
        }
    }

    private mutating func addTenant(named name: String) throws(CellFailure) {
        let root = try create(.directory, in: .root, Array(name.utf8))
        try request(.volume(.create(root)))
        let tenant = ModelTenant(
            volume: state.tree.volume(of: root), root: root, key: UInt64(tenants.count + 1))
        try request(.volume(.configure(tenant.volume, ModelTenant.settings(daily: 0))))
        let key = ClientKey(
            id: tenant.key, name: name, root: root, path: "/" + name, squashesRoot: false)
        try request(.operate(.allow(key)))
        tenants.append(tenant)
    }

    private mutating func addFiles(_ count: Int, in layout: [SetConfiguration]) throws(CellFailure)
    {
        let roots = tenants.isEmpty ? [InodeID.root] : tenants.map(\.root)
        for (rank, root) in roots.enumerated() {
            let files = count * rank / roots.count..<count * (rank + 1) / roots.count
            var directory = root
            for file in files {
                if (file - files.lowerBound) % Self.filesPerDirectory == 0 {
                    directory = try create(.directory, in: root, Array("from-\(file)".utf8))
                }
                let set = layout[file % layout.count].set
                _ = try create(.file, in: directory, Array("file-\(file)".utf8), set: set)
            }
        }
    }

    mutating func create(
        _ kind: FileKind, in parent: InodeID, _ name: [UInt8], set: SetID? = nil
    ) throws(CellFailure) -> InodeID {
        let creation = Creation(parent: parent, name: name, kind: kind, mode: 0o755, set: set)
        guard case .created(let attributes, _) = try request(.create(creation)) else {
            throw CellFailure("the initial state creates no \(kind)")
        }
        return attributes.inode
    }

    @discardableResult
    mutating func request(_ change: Change) throws(CellFailure) -> Outcome {
        number = number.next
        return try apply(.client(session, number: number, firstIncomplete: number, change))
    }

    @discardableResult
    mutating func apply(_ action: Command.Action) throws(CellFailure) -> Outcome {
        let command = Command(time: CellShape.startTime, action: action)
        let outcome = state.apply(command, slot: Slot(rawValue: 1))
        switch outcome {
        case .done, .set, .session, .created, .layout, .encoding, .extended: return outcome
        default: throw CellFailure("the initial state refuses \(action): \(outcome)")
        }
    }
}
