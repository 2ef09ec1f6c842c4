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
        /// The fields of a form are arriving.
        case signing(FormParser)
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

    /// A revocation ends a transfer within this time.
    private static let keyCheckInterval = Interval.seconds(1)

    let id: String
    let start = BootClock.now()
    /// Nil if the request cannot be parsed.
    let request: S3Request?
    private var admission: Admission
    private let gateway: Gateway
    private var phase = Phase.new
    private var lease: SessionPool.Lease?
    private let remote: String
    /// Nil unless the request changes something.
    private var author: Author?
    private var share: SharedLimit.Share?
    private var decoder: BodyDecoder?
    private var hashes: BodyHashes?
    /// Input that has arrived before the operation could take it.
    private var pending: [ByteBuffer] = []
    private var isComplete = false
    private var commonHeaders: [HTTPField] = []
    /// When the last bytes of the response were sent; nil before its head.
    private var lastSent: Instant?

    var operation: S3Operation? { admission.call?.operation }
    var address: ObjectAddress? { (admission.call?.request ?? request)?.address }
    /// Nil if the request is not authenticated.
    private(set) var keyID: UInt64?
    var tenant: Tenant { Tenant(key: keyID ?? 0) }
    /// Whether the steps do not block, so that the event loop can run them.
    private(set) var isImmediate = false

    /// Does not block.
    init(_ parsed: Result<S3Request, S3Error>, from remote: String, in gateway: Gateway) {
        self.remote = remote
        (self.gateway, id, request) = (gateway, gateway.nextRequestID(), try? parsed.get())
        switch parsed {
        case .success(let request):
            admission = Admission(request, gateway.keys, mayBlock: false, keyID: &keyID)
        case .failure(let error): admission = .refused(error)
        }
        if case .health = admission { isImmediate = true }
    }

    /// The gateway has no room for the request.
    func turnAway() {
        if isImmediate { return }
        let kind = keyID == nil ? "anonymous" : "signed"
        let message = "The gateway has \(S3Limits.requests) \(kind) requests already; try again."
        (admission, isImmediate) = (.refused(S3Error(.slowDown, message)), true)
    }

    func step(_ input: Input) -> Output {
        var output: Output
        do {
            if let failure = input.failure { throw failure }
            output = try RequestAuthor.during(author) { try advance(input) }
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
        case .signing(let form): return try readFields(of: form)
        case .collecting, .uploading:
            try lease?.confirm(within: isComplete ? .zero : Self.keyCheckInterval)
            return try consume()
        case .working(let work):
            try lease?.confirm(within: Self.keyCheckInterval)
            return try follow(try work())
        case .downloading(let file, let range):
            try lease?.confirm(within: Self.keyCheckInterval)
            return try send(range, of: file)
        case .ended: return Output(next: .disconnect)
        }
    }

    private func begin() throws -> Output {
        guard BootClock.now() - start < S3Limits.silence else {
            throw S3Error(.slowDown, "The gateway is overloaded, or the cell does not answer.")
        }
        if let request, !isImmediate, let preflight = try applyCORS(to: request) {
            return respond(preflight)
        }
        return try followAdmission()
    }

    private func followAdmission() throws -> Output {
        switch admission {
        case .refused(let error): throw error
        case .form(let form): return try readFields(of: form)
        case .deferred(let request):
            admission = Admission(request, gateway.keys, mayBlock: true, keyID: &keyID)
            return try followAdmission()
        case .health(let needsCell):
            if needsCell, let reason = gateway.unreadiness {
                throw S3Error(.serviceUnavailable, "The gateway is not ready: \(reason).")
            }
            return respond(S3Response())
        case .call(let call):
            guard let keyID else { return try beginAnonymous(call) }
            do {
                return try begin(call, try gateway.sessions.lease(keyID))
            } catch is SessionPool.SessionNeeded where !call.request.hasBody {
                return try begin(call, try gateway.sessions.lease(keyID, needsSession: true))
            }
        }
    }

    private func readFields(of parser: FormParser) throws -> Output {
        var form = parser
        while form.fileName == nil, !pending.isEmpty {
            try pending[0].readWithUnsafeReadableBytes { bytes in
                var rest = bytes
                try form.read(&rest) { _ in }
                return bytes.count - rest.count
            }
            if pending[0].readableBytes == 0 { pending.removeFirst() }
        }
        guard let request, form.fileName != nil else {
            if isComplete { try form.finish() }
            phase = .signing(form)
            return Output(next: .input(window: Self.narrowWindow))
        }
        admission = Admission(request, form, gateway.keys, keyID: &keyID)
        return try followAdmission()
    }

    private func beginAnonymous(_ admitted: Admission.Call) throws -> Output {
        let call = S3Call(
            request: admitted.request, store: gateway.root.store, lifecycle: gateway.lifecycle)
        guard let step = try call.startPublicly(admitted.operation) else {
            throw BucketPolicy.closed
        }
        return try follow(step)
    }

    private func begin(_ admitted: Admission.Call, _ lease: SessionPool.Lease) throws -> Output {
        self.lease = lease
        if admitted.operation.changes {
            guard !lease.key.isReadOnly else {
                throw S3Error(.accessDenied, "The access key is read-only.")
            }
            let product = admitted.request["user-agent"]?.utf8.prefix { $0 != UInt8(ascii: " ") }
            author = Author(
                .init(
                    user: lease.key.owner?.user, program: product.map(Array.init) ?? [],
                    host: Array(remote.utf8), key: lease.key.id))
        }
        return try RequestAuthor.during(author) { try start(admitted, lease) }
    }

    private func start(_ admitted: Admission.Call, _ lease: SessionPool.Lease) throws -> Output {
        let (operation, length) = (admitted.operation, admitted.plan?.length)
        let call = S3Call(
            request: admitted.request, store: lease.store, lifecycle: gateway.lifecycle)
        if operation.hasContent {
            return try follow(try call.start(operation, document: [], length: length))
        }
        if admitted.request.hasBody {
            share = gateway.documents.take(Int(length ?? UInt64(S3Limits.document)), for: tenant)
            guard share != nil else {
                throw S3Error(.slowDown, "Too many large requests are in progress; try again.")
            }
        }
        phase = .collecting(call, [])
        if let plan = admitted.plan { expectBody(plan, isLarge: false) }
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
            guard var plan = admission.call?.plan else { return Output(next: .disconnect) }
            guard algorithm == nil || plan.algorithm ?? algorithm == algorithm else {
                throw S3Error(.invalidRequest, "The part's kind of checksum is not the upload's.")
            }
            plan.algorithm = plan.algorithm ?? algorithm
            if plan.length ?? .max > Self.narrowWindow {
                share = gateway.transfers.take(1, for: tenant)
            }
            phase = .uploading(writer, finish: finish)
            expectBody(plan, isLarge: share != nil)
            return try consume()
        case .resume(let delay, let work):
            phase = .working(work)
            return delay == .zero ? keepAlive() : Output(next: .step(after: delay))
        }
    }

    private var window: Int { share == nil ? Self.narrowWindow : Self.wideWindow }

    private func expectBody(_ plan: BodyPlan, isLarge: Bool) {
        decoder = BodyDecoder(plan)
        hashes = BodyHashes(plan.hashes, isLarge: isLarge)
    }

    private func consume() throws -> Output {
        func decode(_ receive: (UnsafeRawBufferPointer) throws -> Void) throws -> ContentDigests? {
            let buffers = exchange(&pending, with: [])
            guard let hashes else { return nil }
            for buffer in buffers {
                try buffer.withUnsafeReadableBytes { input in
                    try decoder?.decode(input) { content in
                        hashes.update(content)
                        try receive(content)
                    }
                }
            }
            return isComplete ? try decoder?.finish(hashes: hashes.finish()) : nil
        }
        switch exchange(&phase, with: .ended) {
        case .uploading(let writer, let finish):
            if let digests = try decode(writer.write) {
                let response = try finish(digests)
                return respond(admission.call?.form?.response(for: response) ?? response)
            }
            phase = .uploading(writer, finish: finish)
        case .collecting(let call, var document):
            if try decode({ document += $0 }) != nil, let operation {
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
