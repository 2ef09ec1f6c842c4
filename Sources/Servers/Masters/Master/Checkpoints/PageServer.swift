// Serves the pages of checkpoints to lagging masters and to `martlet meta dump`.

import Base
import LogStore
import Supervisor
import Wire

struct CheckpointPage: Sendable {
    enum Receiver: Sendable {
        case master(MasterID)
        case client(ReplyAddress)
    }

    let receiver: Receiver
    let mark: CheckpointMark
    let part: CheckpointPart
    let offset: UInt32
    /// The total size in bytes of `part`, of which this page is a slice.
    var length: UInt32 = 0

    /// Sends the page. If `bytes` is empty, replies that the checkpoint is not available.
    fileprivate func send(_ bytes: ArraySlice<UInt8>, _ context: inout MasterContext) {
        switch receiver {
        case .master(let master):
            let page = CheckpointMessage.page(mark, part, offset: offset, length: length, bytes)
            context.send(.master(master), (bytes.isEmpty ? .gone(mark) : page).frame)
        case .client(let address) where bytes.isEmpty: context.reply(.failed(.stale), to: address)
        case .client(let address): context.reply(.part(length: length, Array(bytes)), to: address)
        }
    }
}

struct PageServer: Sendable {
    private static let readLimit = Limits.masters * 4

    private var reads: [DiskOperation: CheckpointPage] = [:]

    /// Sends a page. Under overload, a client is told to retry, and a master gets no reply.
    mutating func serve(
        _ page: CheckpointPage, _ files: inout CheckpointFiles, _ log: inout SegmentLog,
        _ context: inout MasterContext
    ) {
        guard let manifest = files.manifests.first(where: { $0.mark == page.mark }) else {
            return page.send([], &context)
        }
        var page = page
        let (block, offset) = (Int(page.part.rawValue), Int(page.offset))
        if page.part == .plan {
            let bytes = manifest.planBytes
            page.length = UInt32(bytes.count)
            page.send(bytes.dropFirst(offset).prefix(Limits.frameData), &context)
        } else if reads.count < Self.readLimit,
            let read = files.read(
                page.mark, block: block, offset: offset, length: Limits.frameData, &log)
        {
            page.length = manifest.plan.blocks[block].length
            reads[read.operation] = page
            context.effects.append(.disk(read))
        } else if case .client(let address) = page.receiver {
            context.reply(
                reads.count < Self.readLimit ? Outcome.failed(.stale) : .retry, to: address)
        }
    }

    mutating func complete(
        _ operation: DiskOperation, _ bytes: [UInt8], _ context: inout MasterContext
    ) {
        guard let page = reads.removeValue(forKey: operation) else { return }
        if bytes.isEmpty {
            let slot = page.mark.slot
            context.report(
                "cannot read a page of the checkpoint of slot \(slot); check this master's "
                    + "disk", isAlarm: true)
        }
        page.send(bytes[...], &context)
    }
}
