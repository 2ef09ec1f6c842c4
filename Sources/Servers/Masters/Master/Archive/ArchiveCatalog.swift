// Finds the metadata archives on a cell's disks, and reads their records. It changes nothing.

package import Base
import Blocks
import Consensus
import MasterState
package import Wire

package struct ArchiveCatalog {
    /// The part of one archive that was found on the disks.
    package struct Archive {
        package let id: ArchiveID
        /// The archive's chunks, in ascending order of their positions within each stream.
        var chunks: [(location: LayoutChunk, place: ArchivePlace)]
        /// The last slot that any record contains.
        package fileprivate(set) var end = Slot.none

        package var locations: [LayoutChunk] { chunks.map(\.location) }
        package var position: HistoryPosition { HistoryPosition(restores: id.restores, slot: end) }
    }

    /// The archives that were found, newest first (A2).
    package private(set) var archives: [Archive] = []
    /// The highest restore count found in the set IDs and archives on the disks.
    private(set) var restores: UInt32
    /// The chunks that have a block which no disk could supply intact.
    package private(set) var damaged: Set<ChunkID> = []
    private var holders: [ChunkID: [DiskID]] = [:]
    private let ask: (DiskID, ArchiveQuery) -> ArchiveReply?

    /// Builds the catalog. `ask` queries a disk, and returns nil if the disk does not answer.
    package init(
        _ listings: [ArchiveListing], ask: @escaping (DiskID, ArchiveQuery) -> ArchiveReply?
    ) {
        self.ask = ask
        restores = UInt32((listings.map(\.lastSet.rawValue).max() ?? 0) / Limits.loadedIDs)
        for listing in listings {
            for place in listing.chunks { holders[place.chunk, default: []].append(listing.disk) }
        }
        for location in Set(listings.flatMap(\.chunks)).sorted(by: { $0.chunk < $1.chunk }) {
            guard let first = records(in: location, limit: 1).first else { continue }
            let index = archives.firstIndex { $0.id == first.archive } ?? archives.count
            if index == archives.count { archives.append(Archive(id: first.archive, chunks: [])) }
            archives[index].chunks.append((location, first.place))
            restores = max(restores, first.archive.restores)
        }
        for index in archives.indices {
            archives[index].chunks.sort { $0.place.first < $1.place.first }
            archives[index].end = end(of: archives[index])
        }
        archives.sort { Self.rank(of: $0) > Self.rank(of: $1) }
    }

    /// Orders archives by restore count, then by start time, then by last slot. The start time
    /// distinguishes two restores of one dump. It is ignored if there was no restore, because it
    /// would favour masters that started on empty disks.
    private static func rank(of archive: Archive) -> (UInt32, Timestamp, Slot) {
        (archive.id.restores, archive.id.restores > 0 ? archive.id.started : .zero, archive.end)
    }

    private mutating func end(of archive: Archive) -> Slot {
        var end = archive.chunks.map(\.place.checkpoint).max() ?? .none
        let log = archive.chunks.filter(\.place.isLog)
        for chunk in log where chunk.place == log.last?.place {
            end = max(end, entries(in: chunk.location).last?.slot ?? .none)
        }
        return end
    }

    /// The entries of a log chunk, up to the first record whose hash chain is broken.
    mutating func entries(in location: LayoutChunk) -> [PaxosEntry] {
        var entries: [PaxosEntry] = []
        for record in records(in: location) {
            do throws(DecodeError) {
                let first = Slot(rawValue: record.place.first)
                entries += try LogExcerpt.decode(record.content, first: first)
            } catch {
                damaged.insert(location.chunk)
                break
            }
        }
        return entries
    }

    /// The complete records at the start of a chunk.
    mutating func records(in location: LayoutChunk, limit: Int = .max) -> [ArchiveRecord] {
        var (records, bytes, next) = ([ArchiveRecord](), [UInt8](), 0)
        while records.count < limit, next < Limits.blocksPerChunk {
            let blocks = blocks(of: location, from: next)
            guard !blocks.isEmpty else { break }
            next += blocks.count
            for block in blocks {
                bytes += block
                do throws(DecodeError) {
                    records.append(try ArchiveRecord(decoding: bytes))
                    bytes = []
                } catch {
                    if error == .truncated { continue }
                    damaged.insert(location.chunk)
                    return records
                }
            }
        }
        return records
    }

    /// Reads blocks from `first` on. Tries every disk, because a stray replica may lack some.
    private mutating func blocks(of location: LayoutChunk, from first: Int) -> [[UInt8]] {
        var (isDamaged, isAbsent) = (false, false)
        for disk in holders[location.chunk] ?? [] {
            guard case .blocks(let extents)? = ask(disk, .read(location, block: UInt16(first))),
                let blocks = try? extents.map({ try BlockCodec.decode($0) })
            else {
                isDamaged = true
                continue
            }
            if !blocks.isEmpty { return blocks }
            isAbsent = true
        }
        if isDamaged, !isAbsent { damaged.insert(location.chunk) }
        return []
    }
}
