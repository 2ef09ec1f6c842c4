// The S3 gateway with real clients, invalid requests and faults. The cases are in ../S3.

import Glibc
import Testing

/// The Python that has boto3 and awscli.
private let python = sources + "/.build/s3-clients/bin/python"
private let canRun = geteuid() == 0 && access(python, X_OK) == 0
private let requirement: Comment = "needs root, and the S3 clients that tools/test installs"

private func check(_ cases: String..., options: [String] = []) throws {
    try Cell.with(options) { cell in
        let environment = ["MARTLET": Cell.program, "MARTLET_CELL": cell.path]
        let command = [python, "-B", sources + "/Tests/Programs/S3/check.py"] + cases
        print(try run(command, environment: environment, limit: 3_000).output, terminator: "")
    }
}

@Suite(.serialized, .enabled(if: canRun, requirement)) struct S3Tests {
    @Test("Gateways and a mount agree with a model, and one conditional writer wins")
    func objects() throws { try check("objects", "model", "contention") }

    @Test("Bad requests and keys get the errors of S3, and leave no partial object")
    func refusals() throws { try check("bodies", "access", "refusals") }

    @Test("Open files, downloads and uploads outlast an encoding", .enabled(if: Scenario.isFull))
    func encodings() throws {
        let name = "stripes.held_across_encoding"
        try check(name, name + ":restart", name + ":kill", options: ["--disks", "2"])
    }

    @Test("Stalled clients block nobody", .enabled(if: Scenario.isFull))
    func stalls() throws { try check("refusals.stalled_clients", "refusals.many_connections") }

    @Test("A thousand keys work, and anonymous clients leave room", .enabled(if: Scenario.isFull))
    func crowds() throws { try check("access.many_keys:1000", "public.flood") }

    @Test("A Delta table, a key rotation and a full cell work", .enabled(if: Scenario.isFull))
    func operations() throws {
        try check("applications.delta", "commands.rotation", "commands.full_cell")
    }

    @Test("Objects agree with the model through kills", .enabled(if: Scenario.isFull))
    func kills() throws { try check("model.compare:3:2000:20", "model.compare:4:2000:20") }

    @Test("One conditional writer wins through kills", .enabled(if: Scenario.isFull))
    func conditions() throws { try check("contention.conditional_writers") }
}

@Suite(.serialized, .enabled(if: canRun, requirement)) struct S3ClientTests {
    @Test("The commands, boto3, awscli, rclone and restic work")
    func clients() throws { try check("commands", "clients") }

    @Test("AWS CLI 2 uploads, copies and moves objects", .enabled(if: Scenario.isFull))
    func currentCLI() throws { try check("clients.awscli_2") }

    @Test("Terraform's AWS provider manages buckets", .enabled(if: Scenario.isFull))
    func terraform() throws { try check("settings.terraform") }

    @Test("Public reading, POST forms, lifecycle rules and the other settings work")
    func web() throws { try check("public", "forms", "lifecycle", "settings") }
}
