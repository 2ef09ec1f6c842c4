// Unknown words are answered with what was probably meant.

import ArgumentParser
import MartletKit

extension NearestName {
    /// The message for the first word that names no command; nil if all do.
    static func unknownCommand(
        in arguments: [String], of root: any ParsableCommand.Type
    ) -> String? {
        var command = root
        if let word = arguments.first, word.hasPrefix("--"), arguments.count > 1,
            !Arguments.ofRoot.contains(word)
        {
            return "options need a command: martlet COMMAND \(arguments.joined(separator: " "))"
        }
        for word in arguments {
            let children = command.configuration.subcommands
            guard !children.isEmpty, !word.hasPrefix("-"), word != "help" else { return nil }
            guard let next = children.first(where: { $0._commandName == word }) else {
                let names = children.map { $0._commandName }
                // The word may be the path for a default command.
                if command.configuration.defaultSubcommand != nil,
                    word.contains("/") || LocalFile.exists(word)
                {
                    return nil
                }
                return "unknown command '\(word)'.\(hint(for: word, of: names))\n"
                    + "Commands: \(names.joined(separator: " "))"
            }
            command = next
        }
        return nil
    }
}
