// The validation of CSI requests, and the status codes of errors.

import Base
import CSIDriver
import MartletKit
import Testing

private func code<Value>(_ body: () throws -> Value) -> DriverError.Code? {
    do {
        _ = try body()
        return nil
    } catch {
        return DriverError(error).code
    }
}

@Test("A plain name is its own ID, and any other name gets a distinct, valid one")
func names() throws {
    #expect(try ObjectID(forName: "pvc-0a_B.1").description == "pvc-0a_B.1")
    let hashed = try ObjectID(forName: "a/b").description
    #expect(hashed == "sha256-c14cddc033f64b9dea80ea675cf280a015e672516090a562")
    let names = ["a/b", "..", "a..b", ".a", "é", "a+1", String(repeating: "x", count: 65), hashed]
    let ids = try names.map { try ObjectID(forName: $0) }
    #expect(Set(ids).count == names.count)
    for id in ids { #expect(try ObjectID(id.description, field: "ID") == id) }
    #expect(code { try ObjectID(forName: "") } == .invalidArgument)
}

@Test(
    "An ID cannot leave its directory", arguments: ["", ".", "..", "a/b", "../a", "a\0", "a\r\n"])
func badIDs(_ text: String) {
    #expect(code { try ObjectID(text, field: "ID") } == .invalidArgument)
    let staging = { try MountRequest(volume: text, staging: "/s", capability: Capability(mode: 5)) }
    #expect(code(staging) == .invalidArgument)
}

@Test("A size is the required one, or a default within the limit, and holds the source")
func sizes() throws {
    #expect(try CapacityRange(required: 5, limit: 9).size(holding: 5) == 5)
    #expect(try CapacityRange().size(holding: 0) == 1 << 30)
    #expect(try CapacityRange().size(holding: 3 << 30) == 3 << 30)
    #expect(try CapacityRange(limit: 9).size(holding: 0) == 9)
    #expect(code { try CapacityRange(required: 5).size(holding: 6) } == .outOfRange)
    #expect(code { try CapacityRange(limit: 5).size(holding: 6) } == .outOfRange)
    #expect(code { try CapacityRange(required: 6, limit: 5) } == .invalidArgument)
    #expect(code { try CapacityRange(required: -1) } == .invalidArgument)
}

@Test("Parameters become settings and a stable record")
func parameters() throws {
    func record(_ parameters: [String: String]) throws -> String {
        try VolumeRequest(name: "v", capacity: CapacityRange(), parameters: parameters).record
    }
    #expect(
        try record(["csi.storage.k8s.io/pvc/name": "x"])
            == "goal=inherit files=none keepDeleted=0 source=none")
    #expect(
        try record(["goal": "2", "files": "50k", "keepDeleted": "2h"])
            == "goal=2 files=50000 keepDeleted=7200 source=none")
    #expect(
        try record(["code": "4+2", "coldAfter": "1m", "media": "ssd", "coldMedia": "any"])
            .hasSuffix(" code=4+2 coldAfter=60 media=ssd coldMedia=any"))
    let bad = [
        ("code", "4"), ("coldAfter", "1s"), ("media", "nvme"), ("coldMedia", "none"),
        ("goal", "0"), ("goal", "8"), ("goal", ""), ("files", "2"), ("files", "-1"),
        ("keepDeleted", "soon"), ("size", "1"),
    ]
    for (name, value) in bad { #expect(code { try record([name: value]) } == .invalidArgument) }
    let error = #expect(throws: DriverError.self) { try record(["keepdeleted": "1d"]) }
    #expect(error?.description.contains("keepDeleted") == true)
}

@Test("Read-only wins over rw, and options that steer the mount process are refused")
func capabilities() throws {
    #expect(try Capability(mode: 3, mountFlags: ["rw,noatime"]).options == ["noatime", "ro"])
    #expect(try Capability(mode: 5, mountFlags: ["ro", "rw"]).options == ["ro"])
    #expect(try Capability(mode: 5, mountFlags: ["cache=8MiB"]).options == ["cache=8MiB"])
    #expect(
        try Capability(mode: 5, mountFlags: ["keeper=9,idmap"]).options == ["keeper=9", "idmap"])
    let bad = [
        "keeper=1", "key=/k", "noatime,log=/l", "metrics=:1", "bg", "remount", "cache=1", "\"",
        "a\nb",
    ]
    for flag in bad {
        #expect(code { try Capability(mode: 5, mountFlags: [flag]) } == .invalidArgument, "\(flag)")
    }
    #expect(code { try Capability(mode: 5, isBlock: true) } == .invalidArgument)
    #expect(code { try Capability(mode: 0) } == .invalidArgument)
    #expect(code { try Capability(mode: 5, fileSystemType: "ext4") } == .invalidArgument)
}

@Test("A static volume may have any handle, but its path stays below the root")
func staticVolumes() throws {
    func stage(_ context: [String: String], at staging: String = "/s") -> DriverError.Code? {
        code {
            try MountRequest(
                volume: "a/b", staging: staging, capability: Capability(mode: 5), context: context)
        }
    }
    #expect(stage(["path": "/team/x", "storage.kubernetes.io/csiProvisionerIdentity": "1"]) == nil)
    for path in ["", "x", "/../x", "/x:/y"] { #expect(stage(["path": path]) == .invalidArgument) }
    #expect(stage(["path": "/x", "goal": "2"]) == .invalidArgument)
    for path in ["", "/", "s", "/s/.."] { #expect(stage(["path": "/x"], at: path) != nil) }
}

@Test("Errors of the cell get the codes of the specification")
func statusCodes() {
    func refused(_ cause: Refusal.Cause) -> DriverError.Code {
        var error = MartletError(.refusedAsUnsafe, "refused")
        error.refusal = cause
        return DriverError(error).code
    }
    #expect(refused(.tooManyVolumes) == .resourceExhausted)
    #expect(refused(.tooManySnapshots) == .resourceExhausted)
    #expect(refused(.snapshotHeld) == .failedPrecondition)
    #expect(refused(.leaseHeld) == .unavailable)
    #expect(DriverError(FileError.timedOut).code == .unavailable)
    #expect(DriverError(FileError.noSpace).code == .resourceExhausted)
    #expect(DriverError(FileError.notFound).code == .aborted)
}
