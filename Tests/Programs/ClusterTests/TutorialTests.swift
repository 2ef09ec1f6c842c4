// Runs the commands of the manual's worked examples, and compares their output with the pages.

import Glibc
import Testing

@Suite(.serialized) struct TutorialTests {
    /// A command in a `console` block, with the output that the page shows for it.
    private struct Step {
        let command: String
        var output = ""

        /// The page asks the reader to repeat these commands until they have noticed a change.
        var isRepeatable: Bool {
            ["martlet health", "martlet info"].contains(where: command.hasPrefix)
        }

        func accepts(_ outcome: Outcome) -> Bool {
            outcome.status == 0
                && fnmatch(output.replacing("...", with: "*"), outcome.output, 0) == 0
        }
    }

    private func readSteps(_ name: String) throws -> [Step] {
        var steps: [Step] = []
        var isInConsole = false
        let page = readText(sources + "/docs/\(name).md")
        for line in page.split(separator: "\n", omittingEmptySubsequences: false) {
            if line.hasPrefix("```") {
                isInConsole = line == "```console"
            } else if isInConsole, line.hasPrefix("$ ") {
                steps.append(Step(command: String(line.dropFirst(2))))
            } else if isInConsole {
                let last = try #require(steps.indices.last, "output precedes the first command")
                steps[last].output += "\(line)\n"
            }
        }
        return steps
    }

    @Test(
        "Every command of an example prints what the page shows",
        arguments: ["start/TUTORIAL", "operating/FAILOVER"])
    func commandsMatchPage(name: String) throws {
        let steps = try readSteps(name)
        try #require(steps.count > 20)
        let cell = try Cell()
        defer { cell.remove() }
        defer { _ = try? cell.attempt(["down", cell.folder + "/backup"]) }
        try run(["ln", "-sr", Cell.program, cell.folder + "/martlet"])
        // Each step has its own shell, which repeats the earlier exports.
        var setup = "exec 2>&1; cd \"$0\" || exit; export PATH=$0:$PATH LC_ALL=C\n"
        for step in steps {
            let shell = ["bash", "-c", setup + step.command, cell.folder]
            var outcome = try Running(shell).wait()
            if step.isRepeatable, !step.accepts(outcome) {
                _ = try poll(limit: 30) {
                    outcome = try Running(shell).wait()
                    return step.accepts(outcome)
                }
            }
            guard step.accepts(outcome) else {
                throw TestFailure(
                    "`\(step.command)` exited with \(outcome.status) and printed:\n"
                        + "\(outcome.output)The page shows:\n\(step.output)")
            }
            if step.command.hasPrefix("export ") { setup += step.command + "\n" }
        }
    }
}
