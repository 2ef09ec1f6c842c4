// Reed-Solomon arithmetic over GF(2^8), with ISA-L. The matrix is a permanent format: the identity,
// followed by the Cauchy rows 1 / (row XOR column). Every square selection of rows is invertible.

package import Base
internal import CISAL

package struct ReedSolomon: Sendable {
    private let data: Int
    /// One row of `data` coefficients for each shard.
    private let matrix: [UInt8]

    package init(_ code: ErasureCode) {
        var matrix = [UInt8](repeating: 0, count: code.width * code.data)
        gf_gen_cauchy1_matrix(&matrix, Int32(code.width), Int32(code.data))
        (data, self.matrix) = (code.data, matrix)
    }

    /// Computes the same byte range of the `targets` from that range of k other shards. All inputs
    /// have the same length.
    package func compute(_ targets: [Int], from sources: [Int], _ inputs: [[UInt8]]) -> [[UInt8]] {
        precondition(sources.count == data && inputs.count == data, "a stripe needs k shards")
        let length = inputs[0].count
        precondition(inputs.allSatisfy { $0.count == length }, "shards of different lengths")
        guard length > 0, !targets.isEmpty else { return targets.map { _ in [] } }
        var coefficients = coefficients(of: targets, from: sources)
        // The tables depend on the processor, so they are never stored.
        var tables = [UInt8](repeating: 0, count: 32 * coefficients.count)
        ec_init_tables(Int32(data), Int32(targets.count), &coefficients, &tables)
        var outputs: [[UInt8]] = []
        Self.withPointers(to: inputs[...], []) { sources in
            Self.withNewBuffers(targets.count, length, [], &outputs) { results in
                var (sources, results) = (sources, results)
                ec_encode_data(
                    Int32(length), Int32(data), Int32(targets.count), &tables, &sources, &results)
            }
        }
        return outputs
    }

    private func row(_ position: Int) -> ArraySlice<UInt8> {
        matrix[position * data..<(position + 1) * data]
    }

    private func coefficients(of targets: [Int], from sources: [Int]) -> [UInt8] {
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
        to buffers: ArraySlice<[UInt8]>, _ found: Pointers, _ body: (Pointers) -> Void
    ) {
        guard let first = buffers.first else { return body(found) }
        first.withUnsafeBufferPointer {
            let pointer = UnsafeMutablePointer(mutating: $0.baseAddress)
            withPointers(to: buffers.dropFirst(), found + [pointer], body)
        }
    }

    /// `body` must initialize all buffers. `outputs` gets them in the order of its pointers.
    private static func withNewBuffers(
        _ count: Int, _ length: Int, _ found: Pointers, _ outputs: inout [[UInt8]],
        _ body: (Pointers) -> Void
    ) {
        guard count > 0 else { return body(found) }
        let buffer = [UInt8](unsafeUninitializedCapacity: length) { memory, initialized in
            withNewBuffers(count - 1, length, [memory.baseAddress] + found, &outputs, body)
            initialized = length
        }
        outputs.append(buffer)
    }
}
