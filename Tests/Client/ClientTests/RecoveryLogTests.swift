// The table in which a mount process leaves its state to a successor.

import Base
import ClientSessions
import Testing

@Suite final class RecoveryLogTests {
    private static let cells = 4_100
    private let memory = UnsafeMutableRawBufferPointer.allocate(
        byteCount: cells * RecoveryLog.cellSize, alignment: 8)

    init() { memory.initializeMemory(as: UInt8.self, repeating: 0) }
    deinit { memory.deallocate() }

    private func cell(_ index: Int) -> UnsafeMutableRawBufferPointer {
        .init(rebasing: memory[(index * RecoveryLog.cellSize)...].prefix(RecoveryLog.cellSize))
    }

    @Test("A full table refuses a takeover only while a record is missing, and reuses its cells")
    func overflow() throws {
        let log = try RecoveryLog(memory)
        let entries = (0..<4).map { log.addAlias(node: $0, parent: 1) }
        #expect(!log.isComplete)
        #expect(throws: DecodeError.self) { try RecoveryLog(self.memory) }
        for entry in [entries[3], entries[0]] { log.remove(entry) }
        #expect(log.addAlias(node: 9, parent: 1) == entries[0] && log.isComplete)
        _ = try RecoveryLog(memory)
    }

    @Test("The cells of format 1 keep their bytes, and an unknown record is refused")
    func format() throws {
        _ = try RecoveryLog(memory).addAlias(node: 0x0102, parent: 3)
        #expect(
            Array(cell(0).prefix(24))
                == [1, 0, 1].flatMap { [$0] + [UInt8](repeating: 0, count: 7) })
        #expect(
            Array(cell(4_097).prefix(17)) == [12, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0])
        cell(4_097)[0] = 200
        #expect(throws: DecodeError.self) { try RecoveryLog(self.memory) }
    }

    @Test(
        "Random bytes are refused or read, without a trap",
        arguments: 1...200 as ClosedRange<UInt64>)
    func damage(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        _ = try RecoveryLog(memory).addAlias(node: 1, parent: 1)
        for index in 1..<RecoveryLog.cellSize {
            cell(4_097)[index] = UInt8(random.below(random.chance(1, of: 2) ? 2 : 256))
        }
        cell(4_097)[0] = UInt8(1 + seed % 14)
        if seed % 10 == 0 { cell(0)[random.below(8)] = 255 }
        let log = try? RecoveryLog(memory)
        #expect(seed % 10 != 0 || log == nil)
    }
}
