// Prepares the command line for the parser.

import ArgumentParser
import Base
import Glibc
import MartletKit

enum Arguments {
    /// The arguments. Unlike `CommandLine.arguments`, this preserves bytes that are not valid UTF-8
    /// (Base/NameText).
    static let given: [String] = (0..<Int(CommandLine.argc)).compactMap { index in
        CommandLine.unsafeArgv[index].map { word in
            Array(UnsafeRawBufferPointer(start: word, count: strlen(word))).text
        }
    }

    /// Options of the program itself.
    static let ofRoot = [
        "-h", "--help", "-help", "--version", "--generate-completion-script",
        "--experimental-dump-help", "--help-hidden", "-help-hidden",
    ]
    /// Common options that take a value.
    private static let valued = ["--cell", "--key", "--deadline"]

    /// Moves options that precede the command behind it, and joins an option with a value that
    /// looks like an option, as in `--deadline -1`.
    static func arranged(
        _ words: [String], for root: any ParsableCommand.Type
    ) -> [String] {
        var rest = words[...]
        var options: [String] = []
        while let word = rest.first, word.hasPrefix("-"), !ofRoot.contains(word) {
            options.append(rest.removeFirst())
            guard !word.contains("="), let next = rest.first, !next.hasPrefix("-") else { continue }
            if valued.contains(word) || child(next, of: root) == nil, rest.count > 1 {
                options.append(rest.removeFirst())
            }
        }
        var command = [rest.popFirst()].compactMap { $0 }
        var type = command.first.flatMap { child($0, of: root) }
        // A word where a command belongs stays there, whether it names one or not.
        while let group = type, !group.configuration.subcommands.isEmpty, let next = rest.first,
            !next.hasPrefix("-")
        {
            command.append(rest.removeFirst())
            type = child(next, of: group)
        }
        return joined(command + options + rest)
    }

    private static func child(
        _ word: String, of command: any ParsableCommand.Type
    ) -> (any ParsableCommand.Type)? {
        command.configuration.subcommands.first { $0._commandName == word }
    }

    private static func joined(_ words: [String]) -> [String] {
        var joined: [String] = []
        var isOver = false
        for word in words {
            let isNumber = word.first == "-" && word.dropFirst().first?.isNumber == true
            if !isOver, isNumber, let option = joined.last, option.hasPrefix("--"),
                option.count > 2, !option.contains("=")
            {
                joined[joined.count - 1] = "\(option)=\(word)"
            } else {
                joined.append(word)
            }
            isOver = isOver || word == "--"
        }
        return joined
    }
}
