// Runs the Python programs of Tests/Programs/Scripts, which are named MODULE.FUNCTION.

import Glibc

extension Cell {
    func start(program name: String, _ arguments: String...) throws -> Running {
        try start(program: name, arguments)
    }

    /// Runs a program to its end. It fails by an assertion.
    @discardableResult func check(
        _ name: String, _ arguments: String..., limit: Double = 300
    ) throws -> Outcome {
        try start(program: name, arguments).succeed(limit: limit)
    }

    private func start(program name: String, _ arguments: [String]) throws -> Running {
        try Running(
            ["python3", "-B", sources + "/Tests/Programs/Scripts/run.py", name] + arguments,
            environment: ["MARTLET": Cell.program, "MARTLET_CELL": path])
    }

    /// Mounts the cell once more, as the member "mount-2", and returns the mount point.
    @discardableResult func mountSecond() throws -> String {
        let second = folder + "/second"
        mkdir(second, 0o755)
        try martlet("mount", path, second)
        return second
    }
}

/// Runs a program on a new cell with two mounts.
func checkOnTwoMounts(_ name: String) throws {
    try Cell.with { cell in
        try cell.mountSecond()
        try cell.check(name)
    }
}
