// What servers tell of themselves.

import Base
import Testing
import Wire

@Suite struct MeasureTests {
    @Test("Requests are counted under the names of their cases")
    func names() throws {
        var samples = Samples(seed: 5)
        func expect(_ name: String, _ message: MetadataRequest) {
            let number = RequestNames.number(of: message.frame(request: 1))
            // Released metrics call the request for a checkpoint "snapshot".
            let name = name == "checkpoint" ? "snapshot" : name
            #expect(RequestNames.all[number] == name)
            // A client of protocol 8 omits the marker from a few queries.
            var head = Array(message.frame().head)
            #expect(head.remove(at: 24) == 65)
            let plain = Frame(kind: .metadataRequest, head: head, payload: [])
            #expect(RequestNames.number(of: plain) == number)
            #expect((try? MetadataRequest(plain)) == message)
        }
        func caseName(_ value: Any) -> String { "\(value)".prefix { $0.isLetter } + "" }
        for query in samples.queries() {
            let name =
                switch query {
                case .read(let read): caseName(read)
                case .session(let call): caseName(call)
                case .admin(let query): caseName(query)
                }
            expect(name, MetadataRequest(session: .none, query: query))
        }
        for change in samples.metadataChanges() {
            let number = RequestNumber(rawValue: 1)
            expect(
                caseName(change).replacing("volume", with: "volumeChange"),
                MetadataRequest(
                    session: .none, number: number, firstIncomplete: number, change: change))
        }
        let named = RequestNames.all.filter { !$0.isEmpty }
        #expect(Set(named).count == named.count, "a name is there once")
    }

    @Test("A distribution knows how long most things took, and what came since")
    func distribution() throws {
        var times = Distribution()
        #expect(times.time(ofPercent: 99) == nil)
        for _ in 0..<99 { times.add(.microseconds(100)) }
        times.add(.seconds(60))
        #expect(times.count == 100)
        // The next power of two above 100 µs, and the last bound for all that is beyond it.
        #expect(times.time(ofPercent: 50) == Interval(nanoseconds: 1 << 17))
        #expect(times.time(ofPercent: 99) == Interval(nanoseconds: 1 << 17))
        #expect(times.time(ofPercent: 100) == Interval(nanoseconds: 1 << 33))
        let before = times
        times.add(.milliseconds(3))
        #expect(times.since(before).count == 1)
        #expect(times.since(before).time(ofPercent: 99) == Interval(nanoseconds: 1 << 22))
        // A process that started anew counts from the start.
        #expect(before.since(times) == before)
        times.add(Interval(nanoseconds: -5))
        #expect(times.count == 102)
    }

    @Test("Every path gives a label of its own, with all quotes escaped")
    func volumeLabels() throws {
        let long = [UInt8](repeating: 0xFF, count: 4_000)
        let paths = [
            Array("\"\u{301}".utf8), [0xFF], [0xFE], [13, 10], [10], [1] + long, [2] + long,
        ]
        let measures = Measures(
            paths.enumerated().map {
                Measure(
                    .volumeBytes, 1, MeasureLabel(volume: VolumeID(rawValue: UInt32($0)), path: $1))
            })
        let lines = Array(try Measures(measures.frame()).text.utf8).split(separator: 10).dropFirst(
            2)
        #expect(Set(lines).count == paths.count)
        #expect(lines.first == ArraySlice("martlet_volume_bytes{volume=\"\\\"\u{301}\"} 1".utf8))
    }

    @Test("Prometheus gets help, type and all samples of a name together, and labels as text")
    func text() throws {
        var times = Distribution()
        times.add(.microseconds(500))
        let list = [
            Measure(.serverUp, 1, MeasureLabel("chunkserver", "a\"\\\n<b>")), Measure(.files, 12),
            Measure(.serverUp, 0, MeasureLabel("chunkserver", "b")),
            Measure(.processTime, 1_500_000_000),
            Measure(.diskSyncs, times), Measure(.clientRequests, 7, MeasureLabel("client", "1")),
        ]
        let lines = Measures(list).text.split(separator: "\n").map(String.init)
        #expect(
            lines.prefix(9) == [
                "# HELP martlet_chunkserver_up "
                    + "1 if the leader is in contact with the chunk server.",
                "# TYPE martlet_chunkserver_up gauge",
                #"martlet_chunkserver_up{chunkserver="a\"\\\n<b>"} 1"#,
                #"martlet_chunkserver_up{chunkserver="b"} 0"#,
                "# HELP martlet_files Files, links and devices.", "# TYPE martlet_files gauge",
                "martlet_files 12",
                "# HELP process_cpu_seconds_total CPU time of the process.",
                "# TYPE process_cpu_seconds_total counter",
            ])
        #expect(lines[9] == "process_cpu_seconds_total 1.5")
        #expect(lines.contains(#"martlet_disk_sync_seconds_bucket{le="0.000262144"} 0"#))
        #expect(lines.contains(#"martlet_disk_sync_seconds_bucket{le="0.000524288"} 1"#))
        #expect(lines.contains(#"martlet_disk_sync_seconds_bucket{le="+Inf"} 1"#))
        #expect(
            lines.suffix(2) == [
                "martlet_disk_sync_seconds_sum 0.0005", "martlet_disk_sync_seconds_count 1",
            ])
        // Clients come and go: Prometheus would remember each for ever.
        #expect(!lines.contains { $0.contains("client_requests") })
        for name in MeasureName.allCases { #expect(!name.help.isEmpty) }
    }
}
