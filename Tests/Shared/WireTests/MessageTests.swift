// Every message there and back, cut short, changed and made of random bytes.

import Base
import Testing
import Wire

/// One message of any type, by its coding.
private struct Sample {
    let frame: Frame
    /// Decodes a frame as this type and gives its frame again.
    let decode: (Frame) throws -> Frame
    let isSame: (Frame) throws -> Bool

    init<Value: Message>(_ value: Value) {
        frame = value.frame(request: 9)
        decode = { try Value($0).frame(request: 9) }
        isSame = { try Value($0) == value }
    }
}

extension Samples {
    fileprivate mutating func messages() -> [Sample] {
        handshake() + chunkMessages() + serverMessages()
            + queries().map { Sample(MetadataRequest(session: .none, query: $0)) }
            + metadataChanges().map { change in
                Sample(
                    MetadataRequest(
                        session: name(), number: name(), firstIncomplete: name(), change: change,
                        author: flag() ? author() : nil))
            } + replies().map { Sample($0) }
    }
    private mutating func handshake() -> [Sample] {
        let identity = PeerIdentity(
            cell: cell(), role: PeerRole.allCases[random.below(3)], node: number())
        let reasons = Refused.Reason.allCases
        let keys = [CellKey(bytes: nonce(), client: .init(id: number(), authority: []))].compactMap(
            \.self)
        return [
            Sample(Hello(identity: identity, instance: number(), nonce: nonce(), keys: keys)),
            Sample(Hello(identity: identity, nonce: nonce(), version: 5, keys: keys)),
            Sample(Challenge(identity: identity, nonce: nonce(), proof: digest())),
            Sample(Proof(proof: digest())), Sample(Welcome()),
            Sample(Refused(reason: reasons[random.below(reasons.count)], text: text())),
        ]
    }
    private mutating func overlayWrite() -> OverlayWrite {
        let write = WriteRequest(
            context: context(), sequence: name(), firstUnacked: name(), extents: [extent()])
        let read = ReadRequest(
            context: context(), chunk: chunk(), block: 7, count: 1, backupFrom: nil)
        let fills: [OverlayWrite.Fill] = [
            .omitted, .content(extent()), .layer(length: number(), read),
        ]
        return OverlayWrite(write, fill: fills[random.below(fills.count)])
    }
    private mutating func chunkMessages() -> [Sample] {
        let statuses = ChunkStatus.allCases
        return [
            Sample(
                WriteRequest(
                    context: context(), sequence: name(), firstUnacked: name(),
                    extents: list { $0.extent() } + [extent()])),
            Sample(
                WriteReply(
                    status: statuses[random.below(statuses.count)], epoch: name(),
                    number: name())),
            Sample(
                ReadRequest(
                    context: context(), chunk: chunk(), block: UInt16(random.below(900)),
                    count: UInt16(1 + random.below(64)),
                    backupFrom: flag() ? RecordNumber(rawValue: random.next() >> 8) : nil)),
            Sample(
                PageRequest(
                    read: ReadRequest(
                        context: context(), chunk: chunk(), block: UInt16(random.below(900)),
                        count: 1, backupFrom: nil),
                    pages: random.below(8)..<9 + random.below(8))),
            Sample(overlayWrite()),
            Sample(ReserveRequest(chunk: chunk(), bytes: number())),
            Sample(
                CopyRequest(
                    context: context(), chunk: chunk(), block: UInt16(random.below(900)),
                    fileEnd: number(), modified: time(),
                    source: ReadRequest(
                        context: context(), chunk: chunk(), block: UInt16(random.below(900)),
                        count: UInt16(1 + random.below(16)), backupFrom: nil))),
            Sample(
                ReadReply(
                    status: statuses[random.below(statuses.count)], epoch: name(),
                    number: name(), blocks: number(), isLast: flag(),
                    pieces: list {
                        let extent = $0.extent()
                        let visible = UInt32($0.random.below(Int(extent.length) + 1))
                        return Piece(extent: extent, visible: visible)
                    })),
        ]
    }
    private mutating func serverMessages() -> [Sample] {
        [
            Sample(listed(ServerReport.self)), Sample(listed(ServerOrders.self)),
            Sample(listed(PathProbe.self)), Sample(listed(FaultNotice.self)),
            Sample(listed(LinkProbe.self)),
            Sample(listed(ProbeRequest.self)), Sample(listed(ProbeReply.self)),
            Sample(ArchiveWrite(set: name(), epoch: name(), extents: [extent(), extent()])),
            Sample(ArchiveQuery.list),
            Sample(ArchiveQuery.read(LayoutChunk(chunk: chunk(), set: name()), block: number())),
            Sample(ArchiveReply.blocks([extent()])), Sample(ArchiveReply.refused(.damaged)),
            Sample(
                ArchiveReply.listing(
                    ArchiveListing(
                        disk: name(), laterDisks: number(), lastSet: name(),
                        chunks: [LayoutChunk(chunk: chunk(), set: name())]))),
            Sample(MetadataRequest(session: .none, query: .admin(.cell(.archive)))),
            Sample(
                MetadataReply.cell(
                    .archive(
                        ArchiveStatus(
                            id: ArchiveID(restores: number(), started: time()), through: name(),
                            lagSeconds: number(),
                            restoredFrom: HistoryPosition(restores: 1, slot: name()))))),
            Sample(listed(KeyListUpdate.self)), Sample(listed(KeyListRequest.self)),
            Sample(
                MetadataRequest(
                    session: .none, query: .admin(.cell(.keys(listed(KeySelection.self)))))),
            Sample(MetadataRequest(session: .none, query: .admin(.cell(.keyUse(after: 7))))),
            Sample(MetadataReply.cell(.keys([listed(ClientKey.self)]))),
            Sample(MetadataReply.cell(.keyUse([listed(KeyUse.self)]))),
            Sample(MetadataRequest(session: .none, query: .admin(.cell(.keyActivity([7]))))),
            Sample(MetadataRequest(session: .none, query: .admin(.cell(.keySecrets(7))))),
            Sample(MetadataReply.cell(.keyActivity([listed(KeyActivity.self)]))),
            Sample(MetadataReply.cell(.keySecrets([listed(IssuedSecret.self)]))),
            Sample(MetadataReply.cell(.certificate([[1, 2], [3]]))),
            Sample(
                MetadataRequest(
                    session: .none,
                    query: .admin(.cell(.certificate(listed(CertificateRequest.self)))))),
            Sample(listed(HostReport.self)), Sample(listed(MediumOrder.self)),
            Sample(KeyReport(fingerprints: [number(), number()])),
            Sample(
                LogMark(
                    archive: ArchiveID(restores: 1, started: Timestamp(nanoseconds: 2)),
                    slot: name(), time: .latest)),
            Sample(ArchiveQuery.chunks(from: number())),
            Sample(ArchiveReply.chunks([LayoutChunk(chunk: chunk(), set: name())], next: 7)),
        ]
    }
}

@Suite struct MessageTests {
    @Test("Every message comes back from its coding as it was")
    func roundTrip() throws {
        for seed in 1...40 {
            var samples = Samples(seed: UInt64(seed))
            for sample in samples.messages() {
                #expect(try sample.isSame(sample.frame), "\(sample.frame.kind), seed \(seed)")
            }
        }
    }

    @Test("The test vectors of FORMATS.md hold")
    func vectors() {
        let request = MetadataRequest(session: .none, query: .read(.attributes(.root)))
        let numbers = [UInt8](repeating: 0, count: 24)
        #expect(request.frame().head == numbers + [65, 2, 1, 0, 0, 0, 0, 0, 0, 0])
        #expect(MetadataReply.outcome(.failed(.notFound)).frame().head == [1, 1, 2, 0])
        var attributes = ByteWriter()
        Attributes(inode: .root, kind: .file, mode: 0).encode(into: &attributes)
        #expect(attributes.count == 64)
    }

    @Test("A report and its heading carry a medium and a log mark, and a damaged mark is refused")
    func markedReport() throws {
        var samples = Samples(seed: 78)
        var report = samples.listed(ServerReport.self)
        #expect(report.frame().payloadLength == 0)
        report.medium = .hdd
        #expect(try ServerReport(headingOf: report.frame()).medium == .hdd)
        report.mark = LogMark(
            archive: ArchiveID(restores: 1, started: .zero),
            slot: .none, time: .latest)
        var frame = report.frame()
        #expect(try ServerReport(frame) == report)
        #expect(try ServerReport(headingOf: frame).mark == report.mark)
        frame.payload[1] ^= 1
        #expect(throws: DecodeError.self) { try ServerReport(frame) }
    }

    @Test("A message of another kind, cut short or with a byte too many is refused")
    func wrongLength() {
        var samples = Samples(seed: 77)
        for sample in samples.messages() {
            var other = sample.frame
            other.kind = sample.frame.kind == .paxos ? .report : .paxos
            #expect(throws: DecodeError.self) { try sample.decode(other) }
            var long = sample.frame
            long.head.append(0)
            #expect(throws: DecodeError.self) { try sample.decode(long) }
            var longer = sample.frame
            longer.payload.append(0)
            #expect(throws: DecodeError.self) { try sample.decode(longer) }
            for length in 0..<min(sample.frame.head.count, 60) {
                var short = sample.frame
                short.head.removeLast(short.head.count - length)
                #expect(throws: DecodeError.self) { try sample.decode(short) }
            }
            if !sample.frame.payload.isEmpty {
                var short = sample.frame
                short.payload.removeLast()
                #expect(throws: DecodeError.self) { try sample.decode(short) }
            }
        }
    }

    @Test("Changed and random bytes never stop the process; what decodes codes itself alike")
    func fuzz() throws {
        for seed in 1...60 {
            var samples = Samples(seed: UInt64(1_000 + seed))
            for sample in samples.messages() {
                for round in 0..<12 {
                    var frame = sample.frame
                    if round == 0 {
                        frame.head = samples.bytes(200)
                    } else {
                        for _ in 0..<1 + samples.random.below(3) where !frame.head.isEmpty {
                            let place = samples.random.below(frame.head.count)
                            frame.head[place] = samples.number()
                        }
                    }
                    guard let again = try? sample.decode(frame) else { continue }
                    #expect(try sample.decode(again) == again)
                }
            }
        }
    }

    @Test("Lengths far beyond the message are refused before memory is set aside for them")
    func hugeCounts() {
        var writer = ByteWriter()
        writer.write(10 as UInt8)
        for _ in 0..<6 { writer.write(UInt32.max) }
        let frame = Frame(kind: .metadataReply, head: writer.bytes)
        #expect(throws: DecodeError.self) { try MetadataReply(frame) }
    }

    @Test("The last reply of a read is known without decoding it")
    func lastReply() {
        for isLast in [true, false] {
            let reply = ReadReply(
                status: .done, epoch: Epoch(rawValue: 0x0101), number: .none, blocks: 0x0101,
                isLast: isLast, pieces: [])
            #expect(ReadReply.isLast(reply.frame()) == isLast)
        }
        #expect(ReadReply.isLast(Frame(kind: .readReply, head: [1])))
        #expect(ReadReply.isLast(Frame(kind: .metadataReply, head: [])))
    }

    @Test("A proof holds for one key, one side, one cell and one pair of nonces")
    func proofs() throws {
        var samples = Samples(seed: 5)
        let key = try #require(CellKey(bytes: samples.nonce()))
        let other = try #require(CellKey(bytes: samples.nonce()))
        #expect(CellKey(bytes: [1, 2, 3]) == nil)
        let identity = PeerIdentity(cell: samples.cell(), role: .client, node: 1)
        let listener = PeerIdentity(cell: identity.cell, role: .master, node: 2)
        let hello = Hello(identity: identity, nonce: samples.nonce())
        let nonce = samples.nonce()
        let proof = key.callerProof(hello: hello, listener: listener, nonce: nonce)
        #expect(proof == key.callerProof(hello: hello, listener: listener, nonce: nonce))
        #expect(proof != other.callerProof(hello: hello, listener: listener, nonce: nonce))
        #expect(proof != key.listenerProof(hello: hello, listener: listener, nonce: nonce))
        #expect(proof != key.callerProof(hello: hello, listener: identity, nonce: nonce))
        #expect(
            proof
                != key.callerProof(hello: hello, listener: listener, nonce: samples.nonce()))
        var changed = hello
        changed.nonce = samples.nonce()
        #expect(proof != key.callerProof(hello: changed, listener: listener, nonce: nonce))
    }
}
