// The rules that make a bucket and a key into a path of file names.
//
// Invariant: a path has no empty, `.` or `..` component, so it cannot leave its bucket (G5).

import Base

package struct ObjectPath: Hashable, Sendable {
    /// The directory in a bucket that holds its multipart uploads. No key can have this component.
    package static let uploads = Array(".martlet-uploads".utf8)

    package let bucket: [UInt8]
    /// Empty for the bucket itself.
    package let names: [[UInt8]]
    /// Whether the key ends in a slash.
    package let isDirectory: Bool

    package init(_ address: ObjectAddress) throws(S3Error) {
        guard Self.isBucket(address.bucket) else { throw .noSuchBucket }
        guard address.key.count <= S3Limits.key else {
            throw S3Error(.keyTooLong, "A key is limited to \(S3Limits.key) bytes.")
        }
        (bucket, isDirectory) = (address.bucket, address.key.last == .slash)
        names =
            address.key.isEmpty
            ? []
            : address.key.dropLast(isDirectory ? 1 : 0)
                .split(separator: .slash, omittingEmptySubsequences: false).map(Array.init)
        guard names.allSatisfy({ $0.count <= Limits.nameLength }) else {
            throw S3Error(
                .keyTooLong, "Each part of a key between slashes is limited to 255 bytes.")
        }
        guard names.allSatisfy(Self.isVisible) else {
            throw S3Error(
                .invalidArgument,
                "An object is a file, so a key cannot contain NUL, and no part of it between "
                    + "slashes can be empty, `.`, `..` or `\(String(utf8: Self.uploads))`.")
        }
    }

    package var key: [UInt8] { names.joined(separator: [.slash]) + (isDirectory ? [.slash] : []) }

    /// Whether a file name can be a component of a key.
    package static func isVisible(_ name: [UInt8]) -> Bool {
        let isDots = name.count <= 2 && name.allSatisfy { $0 == UInt8(ascii: ".") }
        return !isDots && !name.contains(0) && name != uploads && name.isUTF8
    }

    /// Whether a directory of this name is a bucket. A mount can create names that S3 could not.
    package static func isBucket(_ name: [UInt8]) -> Bool {
        name.count <= Limits.nameLength && name.first != UInt8(ascii: ".")
            && !name.contains(.slash) && isVisible(name)
    }

    /// Applies the naming rules of Amazon S3.
    package static func checkNew(bucket name: [UInt8]) throws(S3Error) {
        let hyphen = UInt8(ascii: "-")
        let labels = name.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false)
        let isHostName = labels.allSatisfy { label in
            !label.isEmpty && label.first != hyphen && label.last != hyphen
                && label.allSatisfy { $0.isLowercase || $0.isDigit || $0 == hyphen }
        }
        let isAddress = labels.count == 4 && labels.joined().allSatisfy(\.isDigit)
        guard (3...63).contains(name.count), isHostName, !isAddress else {
            throw S3Error(
                .invalidBucketName,
                "A bucket name is a host name of 3 to 63 lower-case letters, digits, hyphens and "
                    + "dots.")
        }
    }
}

extension S3Error {
    package static let noSuchBucket = S3Error(.noSuchBucket, "The specified bucket does not exist.")
}
