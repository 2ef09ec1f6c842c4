// The part of `fsck` that checks files against the goals of their volumes (V12).

import Base
import Client
import Glibc
import MartletKit
import VolumeTools
import Wire

struct GoalFindings {
    private static let namedFiles = 1_000

    /// The first of the files that nothing moves to their goal, and their number.
    private var stranded: [GoalShortfall] = []
    private var strandedCount = 0
    private var strandedVolumes: Set<VolumeID> = []
    private var moving = 0
    /// The number of stranded files that a repair has handed to the layer workers.
    private(set) var repaired = 0

    var isClean: Bool { strandedCount == 0 && (repaired == 0 || moving == 0) }

    /// With `repairSeconds`, applies the goals again and waits that long for the data to move.
    init(_ fileSystem: FileSystem, repairSeconds: Int?) throws(MartletError) {
        try self.init(scanning: fileSystem)
        let (found, volumes) = (strandedCount, strandedVolumes.subtracting([.none]))
        guard let repairSeconds, !volumes.isEmpty else { return }
        for volume in volumes.sorted() {
            try VolumeService(fileSystem).perform(.reapplyGoal(volume), "fsck --repair")
        }
        for second in 0...repairSeconds where second == 0 || moving > 0 {
            if second > 0 { sleep(1) }
            self = try GoalFindings(scanning: fileSystem)
        }
        repaired = max(0, found - strandedCount)
    }

    private init(scanning fileSystem: FileSystem) throws(MartletError) {
        var cursor: UInt64? = 0
        do throws(FileError) {
            while let first = cursor {
                guard
                    case .shortfalls(let page, let next) = try fileSystem.ask(
                        .shortfalls(from: first))
                else { throw .io }
                let found = page.filter { !$0.isMoving }
                stranded += found.prefix(Self.namedFiles - stranded.count)
                strandedCount += found.count
                strandedVolumes.formUnion(found.map(\.volume))
                moving += page.count - found.count
                cursor = next
            }
        } catch {
            throw MartletError(file: error, "fsck")
        }
    }

    func lines(_ show: NameStyle) -> [String] {
        stranded.map {
            "goal  \(show($0.path.name)): \($0.replicas) of \($0.goal) replicas; "
                + ($0.volume == .none ? "replace it with a copy\n" : "fsck --repair moves it\n")
        } + (moving == 0 ? [] : ["note  \(moving) files are still being moved to a higher goal\n"])
    }

    /// The addition to the last line of the report.
    var summary: String { isClean ? "" : "; \(strandedCount + moving) files are below their goal" }

    var json: JSON {
        let files = stranded.map {
            JSON(["id": $0.path.name, "replicas": $0.replicas, "goal": $0.goal])
        }
        return JSON([
            "count": strandedCount, "moving": moving, "repaired": repaired, "files": files,
        ])
    }
}
