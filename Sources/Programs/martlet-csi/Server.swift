// A gRPC server on a Unix socket, and its table of methods.

import CSIDriver
import GRPCCore
import GRPCNIOTransportHTTP2Posix
import GRPCProtobuf
import Glibc
import Logging
import Platform
import SwiftProtobuf

/// All methods are unary. The router answers any other method with UNIMPLEMENTED.
struct Routes: Sendable {
    fileprivate var router = RPCRouter<HTTP2ServerTransport.Posix>()
    private let runner: CallRunner

    init(_ runner: CallRunner) { self.runner = runner }

    /// `body` may block.
    mutating func add<Request: Message, Response: Message>(
        _ service: String, _ method: String,
        _ body: @escaping @Sendable (Request) throws -> Response
    ) {
        router.registerHandler(
            forMethod: MethodDescriptor(fullyQualifiedService: service, method: method),
            deserializer: ProtobufDeserializer<Request>(),
            serializer: ProtobufSerializer<Response>()
        ) { [runner] stream, _ in
            let request = try await ServerRequest(stream: stream).message
            let result = await withCheckedContinuation { continuation in
                runner.run(method, { try body(request) }) { continuation.resume(returning: $0) }
            }
            let response = try result.mapError(RPCError.init(driver:)).get()
            return StreamingServerResponse(single: ServerResponse(message: response))
        }
    }
}

extension RPCError {
    fileprivate init(driver error: DriverError) {
        let code = Status.Code(rawValue: error.code.rawValue).flatMap(RPCError.Code.init)
        self.init(code: code ?? .unknown, message: error.description)
    }
}

struct Server: Sendable {
    private let socket: ServiceSocket
    private let server: GRPCServer<HTTP2ServerTransport.Posix>

    /// The socket accepts connections when this returns. A later failure ends the process.
    init(_ routes: Routes, at path: String, mode: mode_t) throws {
        let log = Logger(label: "csi")
        socket = try ServiceSocket(at: path, mode: mode)
        let transport = HTTP2ServerTransport.Posix(
            listeningSocketDescriptor: Int(socket.descriptor), transportSecurity: .plaintext)
        let server = GRPCServer(transport: transport, router: routes.router)
        self.server = server
        Task {
            do {
                try await server.serve()
            } catch let error as RuntimeError where error.code == .serverIsStopped {
                log.info("stopped before serving \(path)")
            } catch {
                log.critical("cannot serve \(path): \(error)")
                endProcess(1)
            }
        }
        log.info("serving \(path)")
    }

    /// Refuses new calls. Running ones continue.
    func stop() {
        socket.remove()
        server.beginGracefulShutdown()
    }
}
