// Keeps what a chunk server knows of the masters' log across its restarts (M22). An old or missing
// file only weakens the check, so no request waits for it.

import Base
import ChunkServer
import Logging
import MartletKit
import Platform
import Wire

struct WitnessFile {
    private let path: String
    private let logger: Logger
    private(set) var stored = LogWitness()

    init(in folder: String, _ logger: Logger) {
        (path, self.logger) = (folder + "/witness", logger)
        guard LocalFile.exists(path) else { return }
        do {
            stored = LogWitness(try LogMark(sealed: LocalFile.read(path, bound: 4_096)[...]))
        } catch { logger.warning("ignoring \(path): \(error)") }
    }

    /// Stores the news of the disks once a second, until the process ends.
    func follow(_ disks: DiskLoops) {
        NamedThread.detach("witness") {
            var (last, hasFailed) = (stored, false)
            while true {
                BootClock.sleep(.seconds(1))
                let best = disks.running.servers.map(\.witness).max { $0.rank < $1.rank }
                guard let best, best != last, let mark = best.last else { continue }
                do throws(MartletError) {
                    try LocalFile.write(mark.sealed, to: path)
                    (last, hasFailed) = (best, false)
                } catch {
                    if !exchange(&hasFailed, with: true) { logger.warning("\(error)") }
                }
            }
        }
    }
}
