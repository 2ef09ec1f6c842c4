// A field that keeps the compiler from copying a large structure.
//
// Swift loads a structure of known layout before it passes it on, which copies all its bytes to the
// stack. It cannot load an existential, so it passes the address of a structure that has one.
// This changes only the cost of a call, not its meaning.

package struct PassedByAddress: Sendable {
    private let existential: (any Sendable)? = nil

    package init() {}
}
