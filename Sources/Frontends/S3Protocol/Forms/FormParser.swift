// Reads a multipart/form-data body (RFC 7578) piece by piece: the fields, and then the file.
//
// Invariant: everything but the file's content counts against `S3Limits.form`, and no byte of the
// content is kept between calls.

package struct FormParser: Sendable {
    private enum State: Equatable {
        /// The preamble, and the fields after the file.
        case skipped
        case headers
        case value(name: String)
        case content
        case end
    }
    private static let lineEnd: [UInt8] = [0x0D, 0x0A]

    /// A line end, two hyphens and the boundary. Only its first byte is a carriage return.
    private let delimiter: [UInt8]
    /// The bytes of the delimiter with which the last input has ended. A body can start with it.
    private var matched = 2
    private var state = State.skipped
    private var buffer: [UInt8] = []
    private var room = S3Limits.form
    /// The fields before the file, by their names in lower case.
    private(set) var fields: [String: String] = [:]
    /// Nil until the file begins.
    package private(set) var fileName: String?

    /// Nil if the request is no POST to a bucket. It must have no signature of its own.
    package init?(of request: S3Request) throws(S3Error) {
        guard request.method == "POST", !request.address.bucket.isEmpty,
            request.address.key.isEmpty,
            request.parameter("delete") == nil
        else { return nil }
        let (type, parameters) = Self.parse(ArraySlice((request["content-type"] ?? "").utf8))
        guard type == "multipart/form-data" else {
            throw S3Error(.preconditionFailed, "A POST to a bucket must be multipart/form-data.")
        }
        guard let boundary = parameters["boundary"], (1...200).contains(boundary.count),
            HTTPField.isValue(boundary)
        else { throw Self.malformed("its Content-Type needs a boundary") }
        delimiter = Self.lineEnd + "--".utf8 + boundary
    }

    subscript(name: String) -> String? { fields[name] }

    static func malformed(_ reason: String) -> S3Error {
        S3Error(.malformedForm, "The form is not valid: \(reason).")
    }

    /// Consumes the input, but stops once where the file begins.
    package mutating func read(
        _ input: inout UnsafeRawBufferPointer, _ receive: (UnsafeRawBufferPointer) throws -> Void
    ) throws {
        while !input.isEmpty {
            let (before, isContent, hadFile) = (input.count, state == .content, fileName != nil)
            switch state {
            case .end: input = UnsafeRawBufferPointer(rebasing: input[input.count...])
            case .headers: try readHeaders(&input)
            case .content: if try scan(&input, receive) { state = .headers }
            case .skipped: if try scan(&input, { _ in }) { state = .headers }
            case .value(let name):
                var piece: [UInt8] = []
                let isWhole = try scan(&input) { piece += $0 }
                buffer += piece
                if isWhole { try addField(name) }
            }
            if !isContent { room -= before - input.count }
            guard room >= 0 else {
                throw S3Error(.formTooLarge, "A form is limited to 64 KiB beside its file.")
            }
            if !hadFile, fileName != nil { return }
        }
    }

    package func finish() throws(S3Error) {
        guard state == .end else { throw Self.malformed("it ends before its last boundary") }
        guard fileName != nil else {
            throw S3Error(.invalidArgument, "The form needs the field `file`, after all others.")
        }
    }

    /// Passes on the bytes before the next delimiter. Returns whether that was complete.
    private mutating func scan(
        _ input: inout UnsafeRawBufferPointer, _ receive: (UnsafeRawBufferPointer) throws -> Void
    ) throws -> Bool {
        var (start, index) = (0, 0)
        while index < input.count, matched < delimiter.count {
            if matched == 0 {
                while index < input.count, input[index] != 0x0D { index += 1 }
                start = index
                if index == input.count { break }
            }
            if input[index] == delimiter[matched] {
                (matched, index) = (matched + 1, index + 1)
            } else {
                // What the earlier input has matched was data.
                let held = matched - (index - start)
                if held > 0 { try delimiter[..<held].withUnsafeBytes(receive) }
                (matched, start) = (0, index)
            }
        }
        if start > 0 { try receive(UnsafeRawBufferPointer(rebasing: input[..<start])) }
        input = UnsafeRawBufferPointer(rebasing: input[index...])
        guard matched == delimiter.count else { return false }
        matched = 0
        return true
    }

    private mutating func addField(_ name: String) throws(S3Error) {
        guard buffer.isUTF8 else { throw Self.malformed("its fields must be UTF-8") }
        guard fields.updateValue(String(utf8: buffer), forKey: name) == nil else {
            throw S3Error(.invalidArgument, "The form has the field \(name.prefix(64)) twice.")
        }
        (buffer, state) = ([], .headers)
    }

    /// Reads the rest of a delimiter's line, and the headers of the next part.
    private mutating func readHeaders(_ input: inout UnsafeRawBufferPointer) throws(S3Error) {
        buffer.append(input[0])
        input = UnsafeRawBufferPointer(rebasing: input[1...])
        if buffer.elementsEqual("--".utf8) { state = .end }
        guard buffer.last == 0x0A, buffer.suffix(4).elementsEqual(Self.lineEnd + Self.lineEnd)
        else {
            return
        }
        let lines = buffer.split(separator: 0x0A).map { $0.dropLast().cut(at: ":") }
        buffer = []
        func header(_ name: String) -> ArraySlice<UInt8>? {
            lines.first { String(utf8: $0.0).lowercased() == name }?.1
        }
        let (kind, parameters) = Self.parse(header("content-disposition") ?? [])
        guard lines[0].0.trimmed.isEmpty, kind == "form-data", let name = parameters["name"],
            (name + (parameters["filename"] ?? [])).isUTF8
        else { throw Self.malformed("each part needs a Content-Disposition with a name in UTF-8") }
        let coding = Self.parse(header("content-transfer-encoding") ?? []).value
        guard ["", "binary", "8bit", "7bit"].contains(coding) else {
            throw .unsupported("A Content-Transfer-Encoding")
        }
        let field = String(utf8: name).lowercased()
        switch (field == "file", fileName == nil) {
        case (false, true): state = .value(name: field)
        case (false, false): state = .skipped
        case (true, false): throw S3Error(.invalidArgument, "A form can have only one file.")
        case (true, true):
            // Old browsers send the whole path.
            let last = parameters["filename"]?.split { $0 == .slash || $0 == 0x5C }.last
            (state, fileName) = (.content, String(utf8: last ?? []))
        }
    }

    /// Splits `value; name=text; name="text"`. The value and the names are in lower case.
    private static func parse(_ header: ArraySlice<UInt8>) -> (
        value: String, parameters: [String: [UInt8]]
    ) {
        let (quote, semicolon) = (UInt8(ascii: "\""), UInt8(ascii: ";"))
        var (value, rest) = header.cut(at: ";")
        var parameters: [String: [UInt8]] = [:]
        while case (let name, let text?)? = rest?.cut(at: "=") {
            var found: ArraySlice<UInt8>
            if text.first == quote {
                // Browsers escape nothing with a backslash, so only its place tells the last quote.
                let end = text.indices.dropFirst().first { index in
                    text[index] == quote
                        && text[(index + 1)...].first { !$0.isBlank } ?? semicolon == semicolon
                }
                found = text[(text.startIndex + 1)..<(end ?? text.endIndex)]
                rest = text[found.endIndex...].cut(at: ";").1
            } else {
                (found, rest) = text.cut(at: ";")
                found = found.trimmed
            }
            parameters[String(utf8: name.trimmed).lowercased()] = Array(found)
        }
        value = value.trimmed
        return (String(utf8: value).lowercased(), parameters)
    }
}
