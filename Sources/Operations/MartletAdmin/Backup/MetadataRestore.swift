// Creates the folders of new masters from a dump, and brings their replica sets online
// (docs/decisions/0014).
//
// Invariant: nothing changes before the whole dump has been checked, or while a master exists or
// answers.

package import Base
import Client
import ClientAdmin
package import ClientSessions
import Glibc
import Logging
package import MartletKit
import Master
import Node
import Platform
import Transport
import Wire

package struct MetadataRestore {
    /// A master folder to create.
    package struct Place {
        package let id: MasterID
        let folder: String
        var disk: String { ServerDirectory.disk(in: folder) }
        var temporary: String { disk + ".loading" }

        package init(id: MasterID, folder: String) {
            self.id = id
            self.folder = folder
        }
    }

    private let file: String
    private var dump: MetadataDump

    package var slot: Slot { dump.header.mark.slot }

    /// Reads and checks a dump.
    package init(file: String) throws(MartletError) {
        self.file = file
        dump = try MetadataDump(file: file)
    }

    /// Creates `places`. `masters` lists all masters of the restored cell.
    package mutating func load(
        _ places: [Place], masters: [MasterMember], _ target: CellTarget, segmentSize size: Int?
    ) throws(MartletError) {
        guard target.cell == dump.header.cell else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(file) is a dump of cell \(dump.header.cell), not of \(target.cell): "
                    + "nothing was changed")
        }
        for place in places where LocalFile.exists(place.disk) {
            throw MartletError(
                .refusedAsUnsafe,
                "\(place.disk) already contains a master: nothing was changed; move it away if it "
                    + "is unusable, or choose another directory")
        }
        try Self.checkNobodyAnswers(target)
        do throws(DumpFault) { try dump.startOver() } catch {
            throw MartletError(.refusedAsUnsafe, "\(file): \(error); nothing was changed")
        }
        do throws(MartletError) {
            for place in places { try Self.make(place, dump, masters, size, target.keys.storage) }
        } catch {
            for place in places { try? Self.clear(place) }
            throw error
        }
        for place in places {
            // A directory below a service's state directory must belong to the service's user.
            try LocalFile.giveToOwner(ofFolderAbove: place.folder)
            guard rename(place.temporary, place.disk) == 0 else {
                throw MartletError(errno: errno, place.disk)
            }
            try LocalFile.syncDirectory(place.folder)
        }
    }

    /// Fails if a master answers: a cell must not have two independent groups of masters.
    private static func checkNobodyAnswers(_ target: CellTarget) throws(MartletError) {
        let options = ClientOptions(label: "martlet meta load", deadline: .seconds(2))
        do throws(MartletError) {
            try Admin(connectingTo: target, options).close()
        } catch {
            if error.status == .unreachable { return }
            throw error
        }
        throw MartletError(
            .refusedAsUnsafe,
            "a master of the cell is still running: nothing was changed; stop every master that "
                + "was not restored from this dump")
    }

    private static func make(
        _ place: Place, _ dump: MetadataDump, _ masters: [MasterMember], _ size: Int?,
        _ key: StorageKey?
    ) throws(MartletError) {
        try LocalFile.makeDirectories(place.folder)
        try clear(place)
        var random = SystemRandomNumberGenerator()
        do throws(NodeError) {
            try MasterFolder.make(
                at: place.temporary, dump, id: place.id, masters: masters,
                disk: DiskID(rawValue: random.next()), segmentSize: size, key: key,
                logger: Logger(label: "meta-load"))
        } catch {
            throw MartletError(.failed, "\(place.temporary): \(error)")
        }
    }
    /// Removes the remains of an interrupted restore.
    private static func clear(_ place: Place) throws(MartletError) {
        guard LocalFile.exists(place.temporary) else { return }
        try LocalFile.removeTree(Array(place.temporary.utf8))
    }

    /// Brings the restored sets online, and waits for them. Returns the result as text.
    package static func adopt(withoutMissing: Bool, within limit: Interval, _ admin: Admin)
        throws(MartletError) -> String
    {
        let refusal = try attempt("meta adopt") { () throws(FileError) in
            try admin.fileSystem.admin.operate(.adopt(withoutMissing: withoutMissing))
        }
        if let refusal, refusal.cause == .nothingToAdopt { return "\(refusal)" }
        if let refusal { throw MartletError(.refusedAsUnsafe, "meta adopt: \(refusal)") }
        let end = BootClock.now() + limit
        while true {
            let overview = try admin.overview(with: [.irregular])
            let held = overview.sets.filter { $0.held != nil }
            // The status omits columns.
            let total = Int(overview.status.sets.total) + held.count { !$0.groups.isEmpty }
            guard let first = held.first, let reason = first.held else {
                return "\(total) replica sets were adopted\n"
                    + "next: martlet fsck lists the files that lost data or are in doubt"
            }
            guard BootClock.now() < end else {
                let remedy =
                    withoutMissing ? "set accept-loss --all" : "meta adopt --without-missing"
                throw MartletError(
                    .partlyDone,
                    "\(held.count) of \(total) sets are still offline; set "
                        + "\(first.id): \(overview.text(reason)). They come online when their "
                        + "disks report; if a disk is lost, run martlet \(remedy)")
            }
            usleep(200_000)
        }
    }
}
