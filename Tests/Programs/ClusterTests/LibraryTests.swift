// MartletKit against a real cell: the API, permission checks, errors, and resource use.

import Glibc
import MartletKit
import Testing

private typealias Library = MartletKit.Cell

private let root = Credentials(user: 0, group: 0)
private let alice = Credentials(user: 1_001, group: 1_001, supplementaryGroups: [2_000])
private let bob = Credentials(user: 1_002, group: 1_002)

/// The code of the error that `body` throws; nil if it succeeds.
private func failure<Value>(_ body: () throws -> Value) -> MartletError.Code? {
    do {
        _ = try body()
        return nil
    } catch {
        return (error as? MartletError)?.code ?? .other
    }
}

extension MartletKit.Cell {
    fileprivate func store(_ path: String, _ text: String = "x", mode: UInt16 = 0o644) throws {
        let file = try open(path, [.write, .create, .truncate], mode: mode)
        try file.write(Array(text.utf8), at: 0)
        try file.close()
    }
    fileprivate func load(_ path: String) throws -> String {
        String(decoding: try open(path).read(count: .max, at: 0), as: UTF8.self)
    }
}

private func withLibrary(mounted: Bool = false, _ body: (Cell, Library) throws -> Void) throws {
    try Cell.with(mounted: mounted) { cell in
        let library = try Library.connect(to: .folder(cell.path), as: root)
        defer { try? library.close() }
        try body(cell, library)
    }
}

@Suite(.serialized) struct LibraryTests {
    @Test("the library reads, writes, lists, renames and transfers, and reports typed errors")
    func operations() throws {
        try withLibrary { cell, library in
            try files(library)
            try errors(library)
            try transfers(cell, library)
            try connections(cell)
        }
    }

    private func files(_ library: Library) throws {
        try library.makeDirectory("/a/b", withParents: true)
        let content = noise(3 << 20, seed: 1)
        let file = try library.open("/a/b/file", [.read, .write, .create, .exclusive], mode: 0o640)
        try file.write(content, at: 10)
        try file.sync()
        #expect(try file.read(count: 12, at: 0) == Array(repeating: 0, count: 10) + content[..<2])
        try library.rename("/a/b/file", to: "/a/file")
        #expect(try file.read(count: .max, at: 10) == content)
        #expect(try file.read(count: 1, at: .max).isEmpty)
        #expect(try file.stat().size == UInt64(content.count + 10))
        try file.close()
        try file.close()
        #expect(failure { try file.sync() } == .closed)
        let found = try library.stat("/a/file")
        #expect(found.name == "file" && found.kind == .file && found.mode == 0o640)
        #expect(try library.list("/a").map(\.name) == ["b", "file"])
        try library.store("/a/file", "short")
        #expect(try library.load("/a/file") == "short")
    }

    private func errors(_ library: Library) throws {
        #expect(failure { try library.stat("/none") } == .notFound)
        for path in ["relative", "/a/../a", "/a\0", "/" + String(repeating: "n", count: 256)] {
            #expect(failure { try library.stat(path) } == .invalidArgument)
        }
        #expect(failure { try library.open("/a/file", []) } == .invalidArgument)
        #expect(failure { try library.open("/a/file", [.read, .truncate]) } == .invalidArgument)
        #expect(failure { try library.open("/a") } == .isDirectory)
        #expect(failure { try library.list("/a/file") } == .notDirectory)
        #expect(failure { try library.makeDirectory("/a") } == .alreadyExists)
        let exclusive: File.Options = [.write, .create, .exclusive]
        #expect(failure { try library.open("/a/file", exclusive) } == .alreadyExists)
        #expect(failure { try library.open("/a/file").write([1], at: 0) } == .other)
        try library.store("/other")
        #expect(
            failure { try library.rename("/other", to: "/a/file", replace: false) }
                == .alreadyExists)
        #expect(failure { try library.remove("/a") } == .notEmpty)
        try library.remove("/a", recursive: true)
        try library.remove("/other")
        #expect(try library.list("/").isEmpty)
    }

    private func transfers(_ cell: Cell, _ library: Library) throws {
        let (tree, copy) = (cell.folder + "/tree", cell.folder + "/copy")
        let content = noise(2 << 20, seed: 2)
        mkdir(tree, 0o755)
        try writeFile(tree + "/file", content)
        symlink("file", tree + "/link")
        #expect(failure { try library.upload(tree, to: "/tree") } == .isDirectory)
        #expect(failure { try library.upload(tree + "/none", to: "/x") } == .notFound)
        #expect(
            failure { try library.upload(tree, to: "/x", options: .init(jobs: 0)) }
                == .invalidArgument)
        let recursive = TransferOptions(recursive: true)
        let first = try library.upload(tree, to: "/tree", options: recursive)
        #expect(first.files == 1 && first.links == 1 && first.bytes == UInt64(content.count))
        #expect(try library.upload(tree, to: "/tree", options: recursive).skipped == 2)
        #expect(try library.list("/tree").map(\.kind) == [.file, .symlink])
        try library.download("/tree", to: copy, options: recursive)
        #expect(readBytes(copy + "/link") == content)
        #expect(names(in: copy) == ["file", "link"])
    }

    private func connections(_ cell: Cell) throws {
        let hosts = (1...3).compactMap { cell.address(of: "master-\($0)") }
        let key = cell.path + "/cell.key"
        let library = try Library.connect(to: .hosts(hosts, keyFile: key), as: root)
        try library.open("/dropped", [.write, .create]).write(Array("stored".utf8), at: 0)
        #expect(try cell.martlet("cat", "/dropped").output == "stored")
        let file = try library.open("/unclosed", [.write, .create])
        try file.write(Array("kept".utf8), at: 0)
        try library.close()
        try library.close()
        #expect(try cell.martlet("cat", "/unclosed").output == "kept")
        #expect(failure { try library.acting(as: bob).stat("/") } == .closed)
        #expect(failure { try file.sync() } == .closed)
        #expect(failure { try Library.connect(to: .folder(cell.folder)) } == .notFound)
        #expect(failure { try Library.connect(to: .configuration("no-such-cell")) } == .notFound)
        #expect(failure { try Library.connect(to: .hosts([], keyFile: key)) } == .invalidArgument)
        try cell.kill("master-1", "master-2", "master-3")
        #expect(
            failure { try Library.connect(to: .folder(cell.path), timeout: .seconds(1)) }
                == .unreachable)
    }

    @Test("credentials are checked as the kernel checks the users of a mount")
    func permissions() throws {
        try withLibrary(mounted: true) { cell, library in
            try library.makeDirectory("/tmp", mode: 0o1777)
            try modes(library)
            try checkedTransfers(cell, library)
            if geteuid() == 0 { try accessLists(cell, library) }
        }
    }

    private func modes(_ library: Library) throws {
        let (owner, other) = (library.acting(as: alice), library.acting(as: bob))
        try owner.makeDirectory("/tmp/private", mode: 0o700)
        try owner.store("/tmp/private/file", mode: 0o666)
        try owner.store("/tmp/shared", mode: 0o666)
        try owner.store("/tmp/public")
        try other.store("/tmp/own")
        #expect(try owner.stat("/tmp/public").user == alice.user)
        #expect(try other.load("/tmp/public") == "x")
        #expect(failure { try other.store("/tmp/public") } == .permissionDenied)
        #expect(failure { try other.stat("/tmp/private/file") } == .permissionDenied)
        #expect(failure { try other.stat("/tmp/private/none") } == .permissionDenied)
        #expect(failure { try other.list("/tmp/private") } == .permissionDenied)
        #expect(failure { try other.makeDirectory("/tmp/private/x") } == .permissionDenied)
        #expect(failure { try other.makeDirectory("/tmp") } == .alreadyExists)
        // The directory is sticky.
        #expect(failure { try other.remove("/tmp/shared") } == .permissionDenied)
        #expect(failure { try other.rename("/tmp/shared", to: "/tmp/x") } == .permissionDenied)
        #expect(failure { try other.rename("/tmp/own", to: "/tmp/shared") } == .permissionDenied)
        try owner.remove("/tmp/private", recursive: true)

        try library.acting(as: Credentials(user: 7, group: 2_000)).store("/tmp/team", mode: 0o040)
        #expect(try owner.load("/tmp/team") == "x")
        #expect(failure { try other.load("/tmp/team") } == .permissionDenied)

        try library.store("/tmp/program", mode: 0o6777)
        #expect(try library.stat("/tmp/program").mode == 0o6777)
        try other.open("/tmp/program", .write).write([1], at: 0)
        #expect(try library.stat("/tmp/program").mode == 0o777)
    }

    private func checkedTransfers(_ cell: Cell, _ library: Library) throws {
        let (owner, other) = (library.acting(as: alice), library.acting(as: bob))
        let (tree, recursive) = (cell.folder + "/tree", TransferOptions(recursive: true))
        mkdir(tree, 0o755)
        try writeFile(tree + "/secret", [1, 2, 3])
        chmod(tree + "/secret", 0o600)
        symlink("/tmp/closed/file", tree + "/link")
        try owner.upload(tree, to: "/tmp/tree", options: recursive)
        #expect(try owner.stat("/tmp/tree/secret").user == alice.user)
        #expect(
            failure { try other.upload(tree, to: "/tmp/tree", options: recursive) }
                == .permissionDenied)
        #expect(
            failure { try other.upload(tree + "/secret", to: "/tmp/shared") } == .permissionDenied)
        #expect(failure { try other.remove("/tmp/tree", recursive: true) } == .permissionDenied)
        let copy = cell.folder + "/copy"
        #expect(
            failure { try other.download("/tmp/tree", to: copy, options: recursive) }
                == .permissionDenied)
        #expect(names(in: copy) == ["link"])
        // The target of a symbolic link needs search permission too.
        try owner.makeDirectory("/tmp/closed", mode: 0o700)
        try owner.store("/tmp/closed/file")
        #expect(try owner.load("/tmp/tree/link") == "x")
        #expect(failure { try other.load("/tmp/tree/link") } == .permissionDenied)
    }

    /// Compares the library's decisions with the kernel's on the mount.
    private func accessLists(_ cell: Cell, _ library: Library) throws {
        let lists = [
            "u:1002:r,o::-", "u:1002:rw,m::r,o::-", "u:1002:-,g::r,o::rw", "g:2000:rw,o::-",
            "g:2000:r,g:1001:w,o::-", "g:2000:-,g::r,o::r", "u:1002:rw,m::-,o::r",
        ]
        let modes: [(File.Options, String)] = [
            (.read, "O_RDONLY"), (.write, "O_WRONLY"), ([.read, .write], "O_RDWR"),
        ]
        for (index, list) in lists.enumerated() {
            let path = "/acl-\(index)"
            try library.store(path)
            try run(["setfacl", "-m", list, cell.mount + path])
            try run(["sync", cell.mount + path])
            for user in [alice, bob] {
                for (options, flag) in modes {
                    let script = """
                        import os
                        os.chdir('\(cell.mount)')
                        os.setgroups(\(user.supplementaryGroups.sorted()))
                        os.setgid(\(user.group))
                        os.setuid(\(user.user))
                        os.open('.\(path)', os.\(flag))
                        """
                    let kernel = try Running(["python3", "-c", script]).wait()
                    let code = failure { try library.acting(as: user).open(path, options) }
                    #expect(
                        code == (kernel.status == 0 ? nil : .permissionDenied),
                        "\(list), user \(user.user), \(flag): \(kernel.errors)")
                }
            }
        }
    }

    @Test("Many connects and closes leave memory, threads and descriptors flat")
    func reconnects() throws {
        try Cell.with(mounted: false) { cell in
            let program = String(Cell.program.dropLast("martlet".count)) + "reconnect"
            let count = Scenario.isFull ? 1_000 : 250
            let output = try run([program, cell.path, "\(count)"], limit: 600).output
            func growth(_ name: String) throws -> Double {
                let first = try #require(number("first_\(name)", in: output))
                return try #require(number("last_\(name)", in: output)) - first
            }
            // One leaked block per connection would add at least 15 MiB.
            #expect(try growth("kib") < 8_192, "\(output)")
            // NIO ends a loop through Dispatch, whose idle workers linger for some seconds.
            #expect(try growth("threads") <= 2, "\(output)")
            #expect(try growth("descriptors") <= 0, "\(output)")
        }
    }
}
