// What the head of a request, or the fields of its form, allow it to do.

import Base
import Platform
import S3Protocol

enum Admission {
    /// The cell has not yet confirmed the key, or the policy for a request without one.
    struct Call {
        let request: S3Request
        let operation: S3Operation
        /// Nil for an anonymous request, which has no body.
        var plan: BodyPlan?
        var form: PostUpload?
    }

    case call(Call)
    /// The signature is in the body.
    case form(FormParser)
    /// The signature can be checked only with a secret from the leader.
    case deferred(S3Request)
    /// The response needs no request to the cell.
    case health(needsCell: Bool)
    case refused(S3Error)

    /// No bucket starts with a dot. The other paths are those that probes of MinIO use.
    private static let healthPaths = [
        ".martlet/live": false, ".martlet/ready": true, "minio/health/live": false,
        "minio/health/ready": true, "minio/health/cluster": true, "minio/health/cluster/read": true,
    ]

    static func isHealthCheck(_ request: S3Request) -> Bool { health(of: request) != nil }

    private static func health(of request: S3Request) -> Admission? {
        let address = request.address
        guard request.method == "GET" || request.method == "HEAD", !request.isVirtualHosted,
            address.bucket.count <= 8, request["authorization"] == nil,
            request.parameter("X-Amz-Signature") ?? request.parameter("Signature") == nil
        else { return nil }
        return healthPaths[String(utf8: address.bucket + [.slash] + address.key)].map(Self.health)
    }

    /// `keyID` is set once the signature is verified, even if the request is then refused.
    init(_ request: S3Request, _ keys: AccessKeys, mayBlock: Bool, keyID: inout UInt64?) {
        do throws(S3Error) {
            if let health = Self.health(of: request) {
                self = health
            } else if let signature = try Signature(of: request, at: WallClock.now()) {
                if !mayBlock, keys.needsLeader(for: signature) {
                    self = .deferred(request)
                    return
                }
                let (signed, id) = try keys.authenticate(request, signature, mayBlock: mayBlock)
                keyID = id
                let operation = try S3Operation(signed)
                let plan = try BodyPlan(signed, for: operation)
                self = .call(Call(request: signed.request, operation: operation, plan: plan))
            } else if let form = try FormParser(of: request) {
                self = .form(form)
            } else {
                self = .call(Call(request: request, operation: try S3Operation(unsigned: request)))
            }
        } catch {
            self = .refused(error)
        }
    }

    /// The file of the form has begun. This may block.
    init(_ request: S3Request, _ form: FormParser, _ keys: AccessKeys, keyID: inout UInt64?) {
        do throws(S3Error) {
            let (signed, id) = try keys.authenticate(
                request, try Signature(of: form), mayBlock: true)
            keyID = id
            let upload = try PostUpload(signed, form, at: WallClock.now())
            self = .call(
                Call(
                    request: upload.request, operation: .postObject, plan: upload.plan, form: upload
                ))
        } catch {
            self = .refused(error)
        }
    }

    var call: Call? { if case .call(let call) = self { call } else { nil } }
}
