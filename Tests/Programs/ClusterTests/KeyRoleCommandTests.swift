// The keys of monitors, backups and administrators, and locked snapshots, through the commands.

import Testing

@Suite(.serialized) struct KeyRoleCommandTests {
    private static let start = """
        m volume create /home; m volume create /copy; echo diary >secret; m put secret /home/secret
        m key new ops --admin
        as() { m "${@:2}" --key "$1.key"; }
        as ops key new watch --monitor; as ops key new saver --backup --path /home

        """

    @Test("Each key does its holder's work, and is told what it may not do")
    func roles() throws {
        try Cell.with { cell in
            try cell.shell(
                Self.start + """
                    for command in health status events 'top --count 1' 'volume list' \\
                        'chunkserver list' 'master list' 'client list' 'key list'; do
                        as watch $command >out; test -s out; test "$(grep -c secret out)" = 0
                    done
                    as saver snapshot create / one; as saver snapshot hold / one
                    as ops put secret /home/second; as saver snapshot diff / one | grep second
                    as saver snapshot send / one | as ops snapshot receive /copy
                    as saver snapshot create / two
                    as saver volume replicate / --to "$MARTLET_CELL:/copy" --to-key ops.key
                    test "$(as ops cat /copy/second)" = diary
                    as ops snapshot restore /home one; as ops fsck; as ops verify /home
                    as ops health mute MASTER_DOWN
                    as ops key new app --path /home --s3 1:1 | grep AWS >made
                    m s3 credentials app | cmp - made
                    as ops key list | grep 'saver .* backup .* from '
                    m events | grep 'key saver was first used from'
                    m events | grep 'key saver was created: by key ops'
                    """)
            for (command, text) in [
                ("cat /home/secret --key watch.key", "monitor's key"),
                ("health mute MASTER_DOWN --key watch.key", "--admin"),
                ("rm /secret --key saver.key", "Read-only"),
                ("snapshot remove / two --key saver.key", "removes no snapshot"),
                ("key token --key ops.key", "cell's key"),
                ("meta dump d --key ops.key", "cell's key"),
                ("key new more --admin --key ops.key", "only the cell's key"),
                ("settings goal 1 --yes --key ops.key", "cell's key"),
            ] {
                try cell.expect("m " + command, 7, text)
            }
            try cell.expect("m key new all", 2, "say what the key is for")
            try cell.expect("m key new all --s3 1:1 --no-root-squash", 2, "say what the key is for")
            try cell.shell("m key new whole --s3 1:1; m key list | grep 'whole .* all as 1:1'")
            try cell.expect("m key new x --monitor --path /home", 2, "cannot be combined")
            try cell.shell(
                """
                url=$(m web --key watch.key | head -1)
                header="Authorization: Bearer ${url#*#}"
                get() { curl -s -o out -w %{http_code} -H "$header" "${url%#*}$1"; }
                test "$(get api/status)" = 200; test "$(get api/list?%2Fhome)" = 403
                test "$(grep -c secret out)" = 0
                m key revoke watch
                for _ in $(seq 50); do [[ $(get api/status) == 401 ]] && break; sleep 0.1; done
                test "$(get api/health)" = 401
                """)
        }
    }

    @Test("An administrator cannot remove a locked snapshot, and the cell key lifts a lock")
    func locks() throws {
        try Cell.with { cell in
            try cell.shell(
                Self.start + """
                    as ops snapshot create /home one; as ops snapshot lock /home one --for 90d
                    as ops snapshot lock /home one --for 1h 2>&1 | grep 'cannot be shortened'
                    as ops snapshot schedule /copy --lock 14d | grep 'locked for'
                    as ops volume replicate /home --to "$MARTLET_CELL:/copy" --to-key ops.key
                    as ops snapshot list /copy --json | grep '"locked_until": "'
                    as ops snapshot release /copy one --tag receive
                    as ops snapshot schedule /copy --lock none
                    """)
            try cell.expect("m snapshot remove /copy one --key ops.key", 9, "locked until")
            try cell.expect("m snapshot remove /home one", 9, "locked until")
            try cell.expect("m snapshot unlock /copy one --key ops.key", 7, "cell's key")
            try cell.expect("m volume set /home --code 2+1 --yes --key ops.key", 7, "locked snap")
            try cell.expect("m snapshot lock /home one --for 91d --key ops.key", 7, "90 days")
            try cell.expect("m snapshot schedule /home --hourly 24 --lock 90d", 2, "shorten --lock")
            try cell.shell(
                """
                m snapshot unlock /copy one; m snapshot remove /copy one
                m events | grep 'the lock of snapshot one of volume /copy was lifted'
                m volume set /home --code 2+1 --yes
                m volume create /home/new --code 2+1 --yes --key ops.key
                m key rotate
                for _ in $(seq 50); do m events | grep 'rotation started' && break; sleep 0.2; done
                """)
            try cell.expect("m key renew watch --key ops.key", 9, "key renew ops")
            try cell.shell(
                """
                m key renew ops; m key new late --monitor --key ops.key
                m key rotate --finish; sleep 2; m status --key late.key
                """)
        }
    }
}
