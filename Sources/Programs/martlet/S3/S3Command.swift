// `martlet s3`: the S3 gateway and the credentials of its users.

import ArgumentParser
import Base
import Client
import ClientSessions
import MartletAdmin
import MartletKit
import Transport
import Wire

struct S3Command: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "s3", abstract: "Serve files through the S3 API.",
        discussion: """
            A bucket is a subdirectory of the gateway's root, and an object is a file. Create \
            access keys with `martlet key new NAME --path ROOT --s3 USER:GROUP`.
            """,
        subcommands: [S3Serve.self, S3CredentialsCommand.self])
}

/// What an S3 client needs to sign requests with a client key.
struct S3Credentials {
    let accessKey: String
    let secret: String

    init(of key: ClientKey, in file: KeyFile) {
        (accessKey, secret) = (CellKey.s3AccessKey(key.id), file.keys[0].s3Secret)
    }

    /// A shell command that sets the variables which S3 clients read.
    var export: String {
        "export AWS_ACCESS_KEY_ID=\(accessKey.shellQuoted) "
            + "AWS_SECRET_ACCESS_KEY=\(secret.shellQuoted)"
    }
}

struct S3CredentialsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "credentials", abstract: "Print the access key and the secret of a key.",
        discussion: """
            The output is a shell command: eval "$(martlet s3 credentials NAME)". A client key \
            can print only its own credentials. During a key rotation, the new secret is printed.
            """)

    @Argument(help: "The name of the key, as shown by `martlet key list`.")
    var name: String
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let admin = try cell.admin("s3 credentials", needs: .anyKey)
        defer { admin.close() }
        if let own = admin.fileSystem.ownKey, own.name != name, own.role != .admin {
            throw MartletError(
                .denied,
                "this is the client key \(own.name); the credentials of \(name.shown) need that "
                    + "key's file, an administrator's key or the cell's key")
        }
        let (key, isExpired) = try admin.key(named: name)
        guard key.owner != nil else {
            throw MartletError(
                .failed,
                "\(name) has no S3 credentials: create a key with `martlet key new NAME --path "
                    + "PATH --s3 USER:GROUP`")
        }
        guard !isExpired else {
            throw MartletError(
                .notFound,
                "\(name) has expired: extend it with `martlet key renew \(name) --for TIME`")
        }
        try admin.checkIssue(of: key)
        let credentials = S3Credentials(of: key, in: try admin.file(of: key))
        guard json else { return print(credentials.export) }
        print(json: ["access_key": credentials.accessKey, "secret_key": credentials.secret])
    }
}
