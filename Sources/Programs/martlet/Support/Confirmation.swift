// The question before a change that cannot be undone.

import Glibc
import MartletKit

/// Asks on a terminal. Elsewhere it fails, and tells the user to add --yes.
func confirm(_ warning: String) throws(MartletError) {
    guard isatty(0) == 1 else {
        throw MartletError(
            .refusedAsUnsafe, "\(warning). Nothing was changed; add --yes to confirm")
    }
    write(error: "martlet: \(warning). Continue? [y/N]")
    guard ["y", "yes"].contains(readLine()?.lowercased() ?? "") else {
        throw MartletError(.refusedAsUnsafe, "nothing was changed")
    }
}
