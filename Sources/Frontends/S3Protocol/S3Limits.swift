// The limits of the S3 gateway. Most are those of Amazon S3, because clients rely on them.

package import Base

package enum S3Limits {
    /// The request line and all headers.
    package static let headers = 16 << 10
    package static let headerCount = 1_024
    /// Everything in a POST form except the file.
    package static let form = 64 << 10
    package static let policy = 20 << 10
    package static let key = 1_024
    /// The names and values of all `x-amz-meta-` headers of an object.
    package static let userMetadata = 2 << 10
    /// All stored headers of an object.
    package static let storedHeaders = 8 << 10
    /// A request body that is not the content of an object.
    package static let document = 4 << 20
    /// The content of one PutObject or UploadPart.
    package static let content: UInt64 = 5 << 30
    /// The entries of one listing, and the keys of one DeleteObjects.
    package static let page = 1_000
    package static let parts = 10_000
    /// The least size of every part but the last.
    package static let smallestPart: UInt64 = 5 << 20
    package static let clockSkew = Interval.seconds(15 * 60)
    package static let urlLifetime = Interval.seconds(7 * 86_400)
    package static let uploadLifetime = Interval.seconds(7 * 86_400)
    /// A client loses its connection if it sends nothing for this long.
    package static let silence = Interval.seconds(20)
    /// The same if it reads nothing. A slow reader takes megabytes at once, and then pauses.
    package static let readerPause = Interval.seconds(300)
    /// The requests in progress with a signature, and as many without one.
    package static let requests = 1_024
    /// Beyond these, each new connection closes the one that has been idle for longest.
    package static let connections = 3 * requests
}
