// The node service of CSI.

import Base
import CSIDriver
import SwiftProtobuf
import Wire

extension Routes {
    mutating func add(_ plugin: NodePlugin, nodeID: String) {
        let service = "csi.v1.Node"
        add(service, "NodeGetInfo") { (_: CSIEmpty) in CSINodeInfo.with { $0.nodeID = nodeID } }
        add(service, "NodeGetCapabilities") { (_: CSIEmpty) in
            let (staging, statistics): (Int32, Int32) = (1, 2)
            let (condition, multiWriter): (Int32, Int32) = (4, 5)
            return CSICapabilities(staging, statistics, condition, multiWriter)
        }
        add(service, "NodeStageVolume") { (message: CSIStageRequest) in
            let request = try MountRequest(
                volume: message.volumeID, staging: message.stagingTargetPath,
                capability: Capability(message.volumeCapability), context: message.volumeContext)
            try plugin.serve { try $0.stage(request) }
            return CSIEmpty()
        }
        add(service, "NodePublishVolume") { (message: CSIPublishRequest) in
            let capability = try Capability(message.volumeCapability)
            if message.volumeID.isEmpty { throw DriverError.missing("volume ID") }
            if message.targetPath.isEmpty { throw DriverError.missing("target path") }
            guard !message.stagingTargetPath.isEmpty else {
                throw DriverError(.failedPrecondition, "the request has no staging path")
            }
            let request = try MountRequest(
                volume: message.volumeID, staging: message.stagingTargetPath,
                capability: capability, context: message.volumeContext)
            try plugin.serve {
                try $0.publish(request, at: message.targetPath, readOnly: message.readonly)
            }
            return CSIEmpty()
        }
        add(service, "NodeUnpublishVolume") { (request: CSIVolumeAtPath) in
            try plugin.serve { try $0.unpublish(request.volumeID, at: request.path) }
            return CSIEmpty()
        }
        add(service, "NodeUnstageVolume") { (request: CSIVolumeAtPath) in
            try plugin.serve { try $0.unstage(request.volumeID, at: request.path) }
            return CSIEmpty()
        }
        add(service, "NodeGetVolumeStats") { (request: CSIVolumeAtPath) in
            CSIVolumeStats(
                try plugin.serve { try $0.health(of: request.volumeID, at: request.path) })
        }
    }
}

extension CSIVolumeStats {
    fileprivate init(_ health: VolumeHealth) {
        self.init()
        volumeCondition.abnormal = health.problem != nil
        volumeCondition.message = health.problem ?? "the volume is mounted"
        guard let space = health.space else { return }
        func figures(_ unit: Usage.Unit, _ part: (VolumeUsage) -> UInt64) -> Usage {
            .with {
                $0.unit = unit
                $0.total = Int64(clamping: part(space.total))
                $0.available = Int64(clamping: part(space.free))
                $0.used = Int64(clamping: part(space.total - space.free))
            }
        }
        usage = [figures(.bytes, \.bytes), figures(.inodes, \.files)]
    }
}
