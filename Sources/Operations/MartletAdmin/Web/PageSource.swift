// The totals and changes that a web query reads: within its time, and within a range of changes.

import Base
import MartletKit
import VolumeTools
import Wire

struct PageSource: UserSource {
    /// Hides the changes up to the lower bound and after the upper one.
    var numbers: ClosedRange<UInt64> = 0...UInt64.max
    private let service: VolumeService
    private let admin: Admin

    /// Fails for a key that may see no file names.
    init(_ admin: Admin) throws(MartletError) {
        try admin.fileSystem.requireFiles()
        service = VolumeService(admin.fileSystem, admin.cancellation)
        self.admin = admin
    }

    var prefix: PathNames { [] }
    private var isLate: Bool { (try? admin.request("the next page") {}) == nil }

    func object(at path: [UInt8], followLast: Bool) throws(FileError) -> FoundObject {
        try service.object(at: path, followLast: followLast)
    }

    func list(_ directory: InodeID) throws(FileError) -> TotalsPage {
        guard !isLate else { throw .interrupted }
        return try service.list(directory)
    }

    func ask(_ query: AccountQuery) throws(FileError) -> AccountReply {
        guard !isLate else { throw .interrupted }
        switch try service.ask(query) {
        case .start(var start):
            start.position.number = max(start.position.number, numbers.lowerBound)
            start.last = min(start.last, numbers.upperBound)
            return .start(start)
        case .changes(var page):
            page.records.removeAll { $0.number > numbers.upperBound }
            return .changes(page)
        case let other: return other
        }
    }
}
