// Name leases (K27) and lookups that open (K28), behind a real kernel.

import Testing

@Suite(.serialized) struct LookupTests {
    /// `a` and `b` are the same directory on two mounts. It and its parent are too large to be
    /// leased whole by a few lookups, and an open file in each prevents their delegation.
    private static let head = """
        import errno, os, re, sys, time, urllib.request
        leader, a, b = sys.argv[1:]
        def put(path, content=b'', flags=0):
            file = os.open(path, os.O_WRONLY | os.O_CREAT | flags)
            os.write(file, content); os.close(file)
        def fails(code, path, flags=os.O_RDONLY):
            try: os.close(os.open(path, flags))
            except OSError as error: return error.errno == code
        def queries():
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            text = opener.open('http://%s/metrics' % leader).read().decode()
            names = 'lookup|lease|resolve|attributes|open|openForWriting'
            pattern = 'martlet_request_seconds_count.*"(?:%s)".* ([0-9]+)' % names
            return sum(map(int, re.findall(pattern, text)))
        def pass_ticks(): time.sleep(0.03)
        for name in '/top', '/inner':
            a += name; b += name
            os.mkdir(a)
            for number in range(1000): os.mknod('%s/%d' % (a, number))
            os.open(b + '/0', os.O_WRONLY)

        """

    private func run(_ script: String) throws {
        try Cell.with { cell in
            let second = cell.folder + "/second"
            try cell.mount(second)
            let leader = try #require(cell.address(of: try cell.leader()))
            let arguments = [Self.head + script, leader, cell.mount, second]
            let outcome = try Running(["python3", "-c"] + arguments).wait()
            #expect(outcome.status == 0, "\(outcome.errors)")
        }
    }

    @Test("An open in a busy directory needs one query, and a numbered create none")
    func counts() throws {
        try run(
            """
            def expect_cost(expected, action):
                found = []
                # A caller that is delayed for two ticks needs more queries.
                while len(found) < 12 or min(found) > expected and len(found) < 200:
                    put(a + '/1', b'x', os.O_APPEND); put(a + '/../1', b'x'); pass_ticks()
                    before = queries(); action(len(found)); found.append(queries() - before)
                assert min(found) == expected, found
                return len(found)
            expect_cost(1, lambda _: os.close(os.open(b + '/1', os.O_RDWR)))
            count = expect_cost(0, lambda number: put(b + '/part-%d' % number, flags=os.O_EXCL))
            put(a + '/part-%d' % count)
            assert fails(errno.ENOTDIR, b + '/part-%d/x' % count, os.O_CREAT | os.O_EXCL)
            """)
    }

    @Test("stat shows current times after a path walk, and an open without a lookup is current")
    func coherence() throws {
        try run(
            """
            directory = os.open(b, os.O_PATH)
            for name in 'klmnopqr':
                put(b + '/2'); put(a + '/' + name); pass_ticks()
                expected = os.stat(a).st_mtime_ns
                put(b + '/2')
                assert os.stat(b if name < 'o' else directory).st_mtime_ns == expected, name
            # The calls on this descriptor cause no lookup.
            link = '/proc/self/fd/%d' % os.open(b + '/3', os.O_PATH)
            for size in range(1, 9):
                put(b + '/new%c' % (96 + size))
                assert fails(errno.ENOTDIR, b + '/3/x')
                put(a + '/3', b'%d' % size * size)
                file = os.open(link, os.O_RDONLY)
                assert os.read(file, 1) == b'%d' % size, size
                os.close(file)
            os.rename(a, a + '-moved'); pass_ticks()
            assert fails(errno.ENOENT, b + '/2')
            """)
    }
}
