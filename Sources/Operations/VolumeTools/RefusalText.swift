// The text of a refusal, with the name of a chunk server in place of its number.

package import Base
package import Wire

extension Refusal {
    /// `servers` is evaluated only if a name is needed. An unknown server keeps its number.
    package func text(naming servers: @autoclosure () -> [ServerStatus]?) -> String {
        guard cause == .olderServer,
            let server = servers()?.first(where: { UInt64($0.id.rawValue) == subject })
        else { return description }
        return description.replacing("\(subject)", with: String(name: server.name.utf8))
    }
}
