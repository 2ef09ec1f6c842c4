// The controller service of CSI.

import Base
import CSIDriver
import SwiftProtobuf

extension Routes {
    private static let service = "csi.v1.Controller"

    mutating func add(_ controller: Controller) {
        add(Self.service, "ControllerGetCapabilities") { (_: CSIEmpty) in
            let (volumes, snapshots, snapshotList): (Int32, Int32, Int32) = (1, 5, 6)
            let (clones, expansion, multiWriter): (Int32, Int32, Int32) = (7, 9, 13)
            return CSICapabilities(volumes, snapshots, snapshotList, clones, expansion, multiWriter)
        }
        addVolumes(controller)
        addSnapshots(controller)
    }

    private mutating func addVolumes(_ controller: Controller) {
        add(Self.service, "CreateVolume") { (message: CSICreateVolumeRequest) in
            let request = try VolumeRequest(message)
            let size = try controller.createVolume(request)
            return CSICreateVolumeResponse.with {
                $0.volume.volumeID = request.id.description
                $0.volume.capacityBytes = Int64(clamping: size)
                if message.hasVolumeContentSource {
                    $0.volume.contentSource = message.volumeContentSource
                }
            }
        }
        add(Self.service, "DeleteVolume") { (volume: CSIReference) in
            try controller.deleteVolume(ObjectID(volume.id, field: "volume ID"))
            return CSIEmpty()
        }
        add(Self.service, "ControllerExpandVolume") { (request: CSIExpandRequest) in
            let id = try ObjectID(request.volumeID, field: "volume ID")
            guard request.hasCapacityRange else { throw DriverError.missing("capacity range") }
            if request.hasVolumeCapability { _ = try Capability(request.volumeCapability) }
            let size = try controller.expandVolume(id, to: CapacityRange(request.capacityRange))
            return CSIExpandResponse.with { $0.capacityBytes = Int64(clamping: size) }
        }
        add(Self.service, "ValidateVolumeCapabilities") { (request: CSIValidateRequest) in
            let id = try ObjectID(request.volumeID, field: "volume ID")
            try request.volumeCapabilities.checkPresence()
            try controller.checkVolume(id)
            var response = CSIValidateResponse()
            do {
                for capability in request.volumeCapabilities { _ = try Capability(capability) }
                _ = try VolumeRequest.settings(from: request.parameters)
                _ = try VolumeRequest.storage(from: request.parameters)
            } catch {
                response.message = "\(error)"
                return response
            }
            response.confirmed.volumeContext = request.volumeContext
            response.confirmed.volumeCapabilities = request.volumeCapabilities
            response.confirmed.parameters = request.parameters
            return response
        }
    }

    private mutating func addSnapshots(_ controller: Controller) {
        add(Self.service, "CreateSnapshot") { (request: CSICreateSnapshotRequest) in
            let volume = try ObjectID(request.sourceVolumeID, field: "source volume ID")
            return CSISnapshotEntry(
                try controller.createSnapshot(
                    name: request.name, of: volume, parameters: request.parameters))
        }
        add(Self.service, "DeleteSnapshot") { (snapshot: CSIReference) in
            try controller.deleteSnapshot(ObjectID(snapshot.id, field: "snapshot ID"))
            return CSIEmpty()
        }
        add(Self.service, "ListSnapshots") { (request: CSIListSnapshotsRequest) in
            func filter(_ text: String, _ field: String) throws -> ObjectID? {
                text.isEmpty ? nil : try ObjectID(text, field: field)
            }
            let page = try controller.listSnapshots(
                id: filter(request.snapshotID, "snapshot ID"),
                of: filter(request.sourceVolumeID, "source volume ID"),
                limit: Int(request.maxEntries), token: request.startingToken)
            return CSIListSnapshotsResponse.with {
                ($0.entries, $0.nextToken) = (page.snapshots.map(CSISnapshotEntry.init), page.token)
            }
        }
    }
}

extension [CSIVolumeCapability] {
    fileprivate func checkPresence() throws {
        guard !isEmpty, allSatisfy({ $0.accessType != nil && $0.hasAccessMode }) else {
            throw DriverError.missing("volume capability with an access type and an access mode")
        }
    }
}

extension Capability {
    init(_ message: CSIVolumeCapability) throws {
        try [message].checkPresence()
        try self.init(
            mode: message.accessMode.mode, isBlock: message.accessType == .block(message.block),
            fileSystemType: message.mount.fsType, mountFlags: message.mount.mountFlags)
    }
}

extension CapacityRange {
    fileprivate init(_ message: CSICapacityRange) throws {
        try self.init(required: message.requiredBytes, limit: message.limitBytes)
    }
}

extension VolumeRequest {
    fileprivate init(_ message: CSICreateVolumeRequest) throws {
        try message.volumeCapabilities.checkPresence()
        for capability in message.volumeCapabilities { _ = try Capability(capability) }
        guard message.mutableParameters.isEmpty else {
            throw DriverError(.invalidArgument, "VolumeAttributesClasses are not supported")
        }
        let source: ContentSource? =
            switch message.volumeContentSource.type {
            case .snapshot(let source)?: .snapshot(try ObjectID(source.id, field: "snapshot ID"))
            case .volume(let source)?: .volume(try ObjectID(source.id, field: "source volume ID"))
            case nil: nil
            }
        guard source != nil || !message.hasVolumeContentSource else {
            throw DriverError(.invalidArgument, "the source must be a snapshot or a volume")
        }
        try self.init(
            name: message.name, capacity: CapacityRange(message.capacityRange),
            parameters: message.parameters, source: source)
    }
}

extension CSISnapshotEntry {
    fileprivate init(_ info: SnapshotInfo) {
        self.init()
        let time = info.time.nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
        snapshot.snapshotID = info.id.description
        snapshot.sourceVolumeID = info.volume.description
        snapshot.sizeBytes = Int64(clamping: info.bytes)
        snapshot.creationTime = .init(seconds: time.quotient, nanos: Int32(time.remainder))
        snapshot.readyToUse = true
    }
}
