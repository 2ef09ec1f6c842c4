// One request and its response, in steps. The event loop creates the exchange. Each step then runs
// on a worker, one at a time, and none waits for the client.
//
// Invariants:
//  1. Files and locks are released before the end of the response is handed to the connection.
//  2. After a failure in a body that has begun, the connection is closed (G14).

import Base
import ClientData
import Logging
import NIOCore
import Platform
import S3Protocol

final class Exchange: @unchecked Sendable {
    /// What has arrived of the request's body since the last step.
    struct Input: Sendable {
        var buffers: [ByteBuffer] = []
        var isComplete = false
        /// The connection has failed or ended.
        var failure: S3Error?
    }
    struct Output: Sendable {
        enum Next: Sendable {
            /// The next step needs input. The connection buffers about `window` bytes of it.
            case input(window: Int)
            case step(after: Interval)
            case end
            case disconnect
        }
        var head: S3Response?
        var body: ByteBuffer?
        var next: Next
        var error: S3Error.Code?
    }

    private enum Phase {
        case new
        case collecting(S3Call, [UInt8])
        case uploading(any ContentWriter, finish: (ContentDigests) throws -> S3Response)
        case working(() throws -> Step)
        case downloading(StoredFile, Range<UInt64>)
        case ended
    }
    /// The buffer of a transfer. Only a bounded number of them get the wide one and read-ahead.
    static let (narrowWindow, wideWindow) = (128 << 10, 512 << 10)
    /// A long operation sends whitespace at this interval, so that its client keeps waiting.
    private static let keepAliveInterval = Interval.seconds(5)

    let id: String
    let start = BootClock.now()
    /// Nil if the request cannot be parsed.
    let request: S3Request?
    private let admission: Result<Admission, S3Error>
    private let gateway: Gateway
    private var phase = Phase.new
    private var lease: SessionPool.Lease?
    private var share: SharedLimit.Share?
    private var decoder: BodyDecoder?
    /// Input that has arrived before the operation could take it.
    private var pending: [ByteBuffer] = []
    private var isComplete = false
    private var commonHeaders: [HTTPField] = []
    /// When the last bytes of the response were sent; nil before its head.
    private var lastSent: Instant?

    private struct Admission {
        let signed: SignedRequest
        let keyID: UInt64
        let operation: S3Operation
        let plan: BodyPlan
    }
    var operation: S3Operation? { try? admission.get().operation }
    /// Nil if the request is not authenticated.
    let keyID: UInt64?
    var tenant: Tenant { Tenant(key: keyID ?? 0) }

    /// Does not block.
    init(_ parsed: Result<S3Request, S3Error>, in gateway: Gateway) {
        (self.gateway, id, request) = (gateway, gateway.nextRequestID(), try? parsed.get())
        var keyID: UInt64?
        do throws(S3Error) {
            let (signed, id) = try gateway.keys.authenticate(try parsed.get(), at: WallClock.now())
            keyID = id
            let operation = try S3Operation(signed)
            let plan = try BodyPlan(signed, for: operation)
            admission = .success(
                Admission(signed: signed, keyID: id, operation: operation, plan: plan))
        } catch {
            admission = .failure(error)
        }
        self.keyID = keyID
    }

    func step(_ input: Input) -> Output {
        var output: Output
        do {
            if let failure = input.failure { throw failure }
            output = try advance(input)
        } catch FileError.accessDenied where lease?.isRevoked == true {
            output = fail(AccessKeys.unknown)
        } catch {
            output = fail(S3Error(error))
        }
        switch output.next {
        case .end, .disconnect:
            (phase, share) = (.ended, nil)
            lease = nil
        case .input, .step: break
        }
        return output
    }

    private func advance(_ input: Input) throws -> Output {
        pending += input.buffers
        isComplete = isComplete || input.isComplete
        switch phase {
        case .new: return try begin()
        case .collecting, .uploading: return try consume()
        case .working(let work): return try follow(try work())
        case .downloading(let file, let range): return try send(range, of: file)
        case .ended: return Output(next: .disconnect)
        }
    }

    private func begin() throws -> Output {
        guard BootClock.now() - start < S3Limits.silence else {
            throw S3Error(.slowDown, "The gateway is overloaded, or the cell does not answer.")
        }
        if let request, let preflight = try applyCORS(to: request) { return respond(preflight) }
        let admission = try admission.get()
        let lease = try gateway.sessions.lease(admission.keyID)
        self.lease = lease
        guard !lease.key.isReadOnly || !admission.operation.changes else {
            throw S3Error(.accessDenied, "The access key is read-only.")
        }
        let (call, plan) = (
            S3Call(request: admission.signed.request, store: lease.store), admission.plan
        )
        if admission.operation.hasContent {
            return try follow(
                try call.start(admission.operation, document: [], length: plan.length))
        }
        if admission.signed.request.hasBody {
            share = gateway.documents.take(
                Int(plan.length ?? UInt64(S3Limits.document)), for: tenant)
            guard share != nil else {
                throw S3Error(.slowDown, "Too many large requests are in progress; try again.")
            }
        }
        phase = .collecting(call, [])
        decoder = BodyDecoder(plan)
        return try consume()
    }

    /// Adds the headers that the bucket's rules give. Returns the response if this is a preflight.
    private func applyCORS(to request: S3Request) throws -> S3Response? {
        let isPreflight = request.method == "OPTIONS"
        guard request["origin"] != nil, !request.address.bucket.isEmpty,
            !isPreflight || request["access-control-request-method"] != nil
        else {
            guard isPreflight else { return nil }
            throw S3Error(.badRequest, "OPTIONS needs Origin and Access-Control-Request-Method.")
        }
        var headers: [HTTPField]?
        do {
            headers = try gateway.root.store.rules(of: request.address.bucket)?.headers(
                for: request)
        } catch is S3Error, FileError.accessDenied {
            // A caller without a key must not learn which buckets exist.
        }
        let vary = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"
        commonHeaders = (headers ?? []) + [HTTPField("vary", vary)]
        guard isPreflight else { return nil }
        guard headers != nil else {
            throw S3Error(.accessForbidden, "No CORS rule of the bucket allows this request.")
        }
        return S3Response()
    }

    private func follow(_ step: Step) throws -> Output {
        switch step {
        case .respond(let response): return respond(response)
        case .download(let head, let file, let range):
            if range.count > Self.narrowWindow {
                share = gateway.transfers.take(1, for: tenant)
                if share == nil { file.handle.stopReadAhead() }
            }
            // A failure of the first read still gets an error response.
            var output = try send(range, of: file)
            output.head = withCommonHeaders(head)
            return output
        case .upload(let writer, let algorithm, let finish):
            var plan = try admission.get().plan
            guard algorithm == nil || plan.algorithm ?? algorithm == algorithm else {
                throw S3Error(.invalidRequest, "The part's kind of checksum is not the upload's.")
            }
            plan.algorithm = plan.algorithm ?? algorithm
            if plan.length ?? .max > Self.narrowWindow {
                share = gateway.transfers.take(1, for: tenant)
            }
            phase = .uploading(writer, finish: finish)
            decoder = BodyDecoder(plan)
            return try consume()
        case .resume(let delay, let work):
            phase = .working(work)
            return delay == .zero ? keepAlive() : Output(next: .step(after: delay))
        }
    }

    private var window: Int { share == nil ? Self.narrowWindow : Self.wideWindow }

    private func consume() throws -> Output {
        func decode(_ receive: (UnsafeRawBufferPointer) throws -> Void) throws -> ContentDigests? {
            for buffer in exchange(&pending, with: []) {
                try buffer.withUnsafeReadableBytes { try decoder?.decode($0, receive) }
            }
            return isComplete ? try decoder?.finish() : nil
        }
        switch exchange(&phase, with: .ended) {
        case .uploading(let writer, let finish):
            if let digests = try decode(writer.write) { return respond(try finish(digests)) }
            phase = .uploading(writer, finish: finish)
        case .collecting(let call, var document):
            if try decode({ document += $0 }) != nil {
                let operation = try admission.get().operation
                return try follow(try call.start(operation, document: document, length: nil))
            }
            phase = .collecting(call, document)
        default: return Output(next: .disconnect)
        }
        return Output(next: .input(window: window))
    }

    private func send(_ range: Range<UInt64>, of file: StoredFile) throws -> Output {
        let count = min(window, range.count)
        var buffer = ByteBufferAllocator().buffer(capacity: count)
        try buffer.writeWithUnsafeMutableBytes(minimumWritableBytes: count) { room in
            try file.read(at: range.lowerBound, into: .init(rebasing: room[..<count]))
            return count
        }
        let rest = range.dropFirst(count)
        (phase, lastSent) = (.downloading(file, rest), BootClock.now())
        return Output(body: buffer, next: rest.isEmpty ? .end : .step(after: .zero))
    }

    /// The status is 200 from here on, so an error will be in the document, as in Amazon S3.
    private func keepAlive() -> Output {
        var output = Output(next: .step(after: .zero))
        let now = BootClock.now()
        guard now - (lastSent ?? start) >= Self.keepAliveInterval else { return output }
        if lastSent == nil {
            output.head = withCommonHeaders(
                S3Response(headers: [HTTPField("content-type", "application/xml")]))
        }
        output.body = ByteBuffer(bytes: lastSent == nil ? XMLWriter.declaration : [0x20])
        lastSent = now
        return output
    }

    private func respond(_ response: S3Response) -> Output {
        guard lastSent == nil else {
            let rest = response.body.dropFirst(XMLWriter.declaration.count)
            return Output(body: ByteBuffer(bytes: rest), next: .end)
        }
        var head = withCommonHeaders(response)
        if !head.headers.contains(where: { $0.name == "content-length" }) {
            head.headers.append(HTTPField("content-length", "\(response.body.count)"))
        }
        let body = response.body.isEmpty ? nil : ByteBuffer(bytes: response.body)
        return Output(head: head, body: body, next: .end)
    }

    private func withCommonHeaders(_ response: S3Response) -> S3Response {
        S3Response(
            status: response.status,
            headers: response.headers + commonHeaders + [
                HTTPField("x-amz-request-id", id), HTTPField("date", WallClock.now().httpDate),
            ])
    }

    private func fail(_ error: S3Error) -> Output {
        if error.code == .internalError {
            gatewayLog.error("\(operation?.rawValue ?? "request") \(id): \(error.message)")
        }
        var output = Output(next: .disconnect)
        if case .downloading = phase {} else { output = respond(error.response(requestID: id)) }
        output.error = error.code
        return output
    }
}
