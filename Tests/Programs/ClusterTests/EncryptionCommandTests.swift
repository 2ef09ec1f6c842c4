// The encryption of a cell with real servers: conversion, key copies, rotation and recovery.

import Testing

@Suite(.serialized) struct EncryptionCommandTests {
    private static let start = """
        c=$MARTLET_CELL
        found() { grep -rla telltale $c/master-* $c/chunkserver-* | wc -l; }
        soon() { for _ in $(seq 300); do "$@" && return; sleep 0.3; done; "$@"; }
        logged() { m events | grep "$1"; }
        coded() { m volume list /v --json | grep '"coded_bytes": [1-9]'; }
        store() {
            head -c 1500000 /dev/urandom | base64 | sed 's/^/telltale/' >$1
            m put $1 /v/telltale-$1; m snapshot create /v telltale-$1
        }

        """

    @Test("A converted cell has no names or content on its disks, and needs only its key file")
    func lifecycle() throws {
        let options = ["--segment-size", "4MiB", "--masters", "1", "--disks", "2"]
        try Cell.with(options, mounted: false) { cell in
            try cell.shell(
                Self.start + """
                    m volume create /v --code 2+1 --cold-after 10s --yes; store one
                    cp $c/cell.key old.key; m encrypt cell; cp $c/cell.key safe.key
                    m key check old.key 2>out || grep 'lacks the storage key' out; test -s out
                    cp old.key again.key; m encrypt cell --offline --key again.key
                    cmp again.key safe.key; m down $c; test "$(found)" -gt 0
                    for server in $c/master-*/ $c/chunkserver-*/; do m encrypt disk $server; done
                    m up $c; store two; soon m health | grep 'martlet key check'
                    { m master list; m chunkserver list; } >lists
                    test "$(grep -c 'yes, key on same device' lists)" = 7
                    cat safe.key | m key check -; test "$(m health | grep -c 'key check')" = 0
                    m key rotate; soon logged 'rotation started'; m key rotate --finish
                    soon logged 'rotation finished'; m health | grep 'martlet key check'
                    test "$(head -1 $c/cell.key)" = "$(head -1 safe.key)"
                    tail -1 $c/cell.key >bare.key; soon coded
                    """)
            try cell.expect("m encrypt disk $MARTLET_CELL/chunkserver-1", 9, "stop that server")
            try cell.expect("m key check bare.key", 9, "lacks the storage key")
            try cell.expect(
                """
                m down $MARTLET_CELL; d=$MARTLET_CELL/chunkserver-1
                find $d/disk -type f -exec md5sum {} + >before
                m chunkserver serve --dir $d --key old.key --listen 127.0.0.1:0 \\
                    --masters 1=127.0.0.1:1
                """, 9, "no storage key")
            try cell.shell(
                Self.start + """
                    md5sum --quiet -c before; test "$(found)" = 0
                    m up $c; for f in one two; do m cat /v/telltale-$f | cmp - $f; done
                    recovered() { m meta recover dump --force && grep -qa telltale dump; }
                    soon recovered; m down $c; rm -r $c/master-1/disk; m meta load dump --cell $c
                    test "$(found)" = 0
                    """)
        }
    }
}
