// The story of the scenario "promises" in which names follow data that is late or lost (K63).

import Base
import Client
import ClientData
import ClientSessions
import Wire

extension PromisesScenario {
    /// The ways in which programs publish a file.
    private enum Way: CaseIterable {
        /// As rsync, git, an editor and gzip do.
        case datedRename, link, replacement, removalOfOriginal
    }
    private enum Ending: CaseIterable { case crash, arrival, crashAfterArrival, refusal }

    /// The numbers of the draft, of the earlier version and of the marker that belong to a file.
    private static func draft(_ number: Int) -> Int { 1_000 + number }
    private static func original(_ number: Int) -> Int { 2_000 + number }
    private static func marker(_ number: Int) -> Int { 3_000 + number }

    func publishWithLateData() {
        let ways = (0..<40).map { _ in Way.allCases[random.below(Way.allCases.count)] }
        let ending = Ending.allCases[random.below(Ending.allCases.count)]
        let (process, late) = (writer.process, 36..<ways.count)
        perform(writer) { [self] program in
            for (number, way) in ways.enumerated() where way != .datedRename && way != .link {
                let name = way == .replacement ? number : Self.original(number)
                try program.put(name, Program.content(Self.original(number)), in: directory)
            }
            try program.files.syncAll()
            for number in 0..<late.lowerBound { try publish(number, ways[number], program) }
            try program.files.syncAll()
        }
        process.losesRequest = { $0.kind == .writeRequest }
        start(writer) { [self] program in
            // A call that fails has reported the loss.
            for number in late where (try? publish(number, ways[number], program)) == nil { break }
        }
        wait(.milliseconds(400))
        let hasReturned = writer.isIdle
        if hasReturned { reached.insert("names-ahead") }
        if ending != .crash { process.losesRequest = { _ in false } }
        if ending == .refusal { process.rewrite = Self.withoutExtents }
        switch ending {
        case .crash: process.die()
        case .crashAfterArrival:
            // The sizes never reach the masters.
            process.losesRequest = { frame in
                guard case .change(.journal(let entries))? = try? MetadataRequest(frame).body else {
                    return false
                }
                return entries.contains { if case .extend = $0.change { true } else { false } }
            }
            waitRandomly(upTo: 3_000)
            process.die()
        case .arrival:
            finish(writer)
            perform(writer) { try $0.files.syncAll() }
        case .refusal:
            finish(writer)
            wait(.seconds(4))
            process.rewrite = { $0 }
            perform(writer) { [self] program in
                let isSynced = (try? program.files.syncAll()) != nil
                expect(!hasReturned || !isSynced, "silent-loss", "the sync reports nothing")
            }
            if hasReturned { reached.insert("names-lost") }
        }
        perform(observer) { [self] program in
            for (number, way) in ways.enumerated() {
                let isDurable = number < late.lowerBound || ending == .arrival
                try audit(number, way, isDurable: isDurable, program)
            }
        }
    }

    private static func withoutExtents(_ frame: Frame) -> Frame {
        guard let write = try? WriteRequest(frame) else { return frame }
        return WriteRequest(
            context: write.context, sequence: write.sequence, firstUnacked: write.firstUnacked,
            extents: []
        ).frame()
    }

    private func publish(_ number: Int, _ way: Way, _ program: Program) throws {
        let (files, name) = (program.files, Program.name(number))
        let draft = way == .removalOfOriginal ? number : Self.draft(number)
        try program.put(draft, Program.content(number), in: directory)
        let file = try files.lookup(directory, Program.name(draft)).inode
        switch way {
        case .datedRename, .replacement:
            var changes = AttributeChanges()
            changes.modified = .at(Timestamp.zero + .seconds(Int64(number)))
            if way == .datedRename { _ = try files.setAttributes(file, changes, size: nil) }
            try files.rename(directory, Program.name(draft), directory, name, flags: [])
        case .link:
            _ = try files.link(file, directory, name)
            try files.unlink(directory, Program.name(draft))
        case .removalOfOriginal: try files.unlink(directory, Program.name(Self.original(number)))
        }
        try program.makeEmptyFile(Self.marker(number), in: directory)
    }

    private func audit(_ number: Int, _ way: Way, isDurable: Bool, _ program: Program) throws {
        let found = try program.get(number, in: directory)
        let isMarked = try program.get(Self.marker(number), in: directory) != nil
        expect(isMarked || !isDurable, "durable", "the marker of file \(number)")
        guard found != Program.content(number) else {
            guard way == .datedRename else { return }
            let modified = try program.files.lookup(directory, Program.name(number)).modified
            let wanted = Timestamp.zero + .seconds(Int64(number))
            return expect(modified == wanted, "set-time", "file \(number) has \(modified)")
        }
        expect(!isMarked, "early-name", "the marker precedes file \(number), by \(way)")
        let old = Program.content(Self.original(number))
        switch way {
        case .datedRename, .link: expect(found == nil, "early-name", "file \(number), by \(way)")
        case .replacement: expect(found == old, "crash-order", "file \(number)")
        case .removalOfOriginal:
            let original = try program.get(Self.original(number), in: directory)
            expect(original == old, "crash-order", "the original of file \(number)")
        }
    }
}
