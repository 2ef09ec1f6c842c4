// The first users or groups of a volume in some order, or one that is asked for.

import Base
import MartletKit
import VolumeTools
import Wire

extension OwnerReport {
    private static let ranked = 200

    /// The subject is `KIND,ORDER,OWNER,PATH`. The defaults of the volume come first.
    init(ranking text: String, _ admin: Admin) throws(MartletError) {
        let subject = try WebSubject(text, settings: "KIND", "ORDER", "OWNER")
        let kinds: [String: FileOwner.Kind] = ["user": .user, "group": .group]
        let kind = try subject.value("KIND") { kinds[$0] } ?? .user
        let order = try subject.value("ORDER", Order.init(rawValue:)) ?? .size
        let wanted = try subject.value("OWNER") { OwnerNames.number(of: $0, kind) }
        let service = VolumeService(admin.fileSystem, admin.cancellation)
        let volume = try service.volume(around: subject.path)
        try service.gather(in: volume)
        let owners = try service.owners(in: volume, of: kind)
            .filter { wanted == nil || $0.owner.id == wanted || $0.owner.isDefault }
        let limit = Self.ranked + owners.count { $0.owner.isDefault }
        self.init(owners, in: volume?.path, sortedBy: order, limit: limit)
    }
}
