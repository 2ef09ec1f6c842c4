// Reed-Solomon arithmetic over GF(2^8), with ISA-L. The matrix is a permanent format: the identity,
// followed by the Cauchy rows 1 / (row XOR column). Every square selection of rows is invertible.

package import Base
internal import CISAL

/// Computes some shards of a stripe from k others.
package struct ReedSolomon: Sendable {
    private let sourceCount: Int
    private let targetCount: Int
    /// The tables depend on the processor, so they are never stored.
    private let tables: [UInt8]

    package init(_ code: ErasureCode, computing targets: [Int], from sources: [Int]) {
        precondition(sources.count == code.data && !targets.isEmpty, "k shards yield the others")
        var coefficients = Self.coefficients(code, of: targets, from: sources)
        var tables = [UInt8](repeating: 0, count: 32 * coefficients.count)
        ec_init_tables(Int32(code.data), Int32(targets.count), &coefficients, &tables)
        (sourceCount, targetCount, self.tables) = (code.data, targets.count, tables)
    }

    /// Computes the parity shards.
    package init(_ code: ErasureCode) {
        self.init(code, computing: Array(code.data..<code.width), from: Array(0..<code.data))
    }

    /// Takes the same byte range of each source, and returns that range of each target.
    package func compute(_ inputs: [ArraySlice<UInt8>]) -> [ArraySlice<UInt8>] {
        let length = inputs[0].count
        precondition(
            inputs.count == sourceCount && length > 0 && inputs.allSatisfy { $0.count == length },
            "each source has the same number of bytes")
        var outputs: [ArraySlice<UInt8>] = []
        Self.withPointers(to: inputs[...], []) { sources in
            Self.withNewBuffers(targetCount, length, [], &outputs) { results in
                var (tables, sources, results) = (tables, sources, results)
                ec_encode_data(
                    Int32(length), Int32(sourceCount), Int32(targetCount), &tables, &sources,
                    &results)
            }
        }
        return outputs
    }

    private static func coefficients(_ code: ErasureCode, of targets: [Int], from sources: [Int])
        -> [UInt8]
    {
        let data = code.data
        var matrix = [UInt8](repeating: 0, count: code.width * data)
        gf_gen_cauchy1_matrix(&matrix, Int32(code.width), Int32(data))
        func row(_ position: Int) -> ArraySlice<UInt8> { matrix[(position * data)...].prefix(data) }
        // The inversion destroys its input.
        var selected = sources.flatMap(row)
        var inverse = selected
        let status = gf_invert_matrix(&selected, &inverse, Int32(data))
        precondition(status == 0, "the sources of a decoding are distinct")
        return targets.flatMap { target in
            (0..<data).map { column in
                row(target).enumerated().reduce(0 as UInt8) {
                    $0 ^ gf_mul($1.element, inverse[$1.offset * data + column])
                }
            }
        }
    }

    private typealias Pointers = [UnsafeMutablePointer<UInt8>?]

    /// ISA-L only reads its sources, although it is declared to take mutable memory.
    private static func withPointers(
        to buffers: ArraySlice<ArraySlice<UInt8>>, _ found: Pointers, _ body: (Pointers) -> Void
    ) {
        guard let first = buffers.first else { return body(found) }
        first.withUnsafeBufferPointer {
            let pointer = UnsafeMutablePointer(mutating: $0.baseAddress)
            withPointers(to: buffers.dropFirst(), found + [pointer], body)
        }
    }

    /// `body` must initialize all buffers. `outputs` gets them in the order of its pointers.
    private static func withNewBuffers(
        _ count: Int, _ length: Int, _ found: Pointers, _ outputs: inout [ArraySlice<UInt8>],
        _ body: (Pointers) -> Void
    ) {
        guard count > 0 else { return body(found) }
        let buffer = [UInt8](unsafeUninitializedCapacity: length) { memory, initialized in
            withNewBuffers(count - 1, length, [memory.baseAddress] + found, &outputs, body)
            initialized = length
        }
        outputs.append(buffer[...])
    }
}
