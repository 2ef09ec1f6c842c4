// The scripts of TransferTests that check what a copy or a move keeps, refuses and leaves alone.

enum CopyScripts {
    /// After a success, the target has the content of the source.
    static let content = #"""
        mkdir content; cd content; mkdir one two back
        seq 1000 > one/f; tr 1 2 < one/f > two/f; touch -r one/f two/f
        skipped() { $M "${@:2}" --json | grep "\"skipped\": $1,"; }
        $M put -q one/f /named; $M put -qu two/f /named; $M cat /named | cmp - two/f
        cp -p one/f f; $M get -qu /named f; cmp f two/f
        $M put -rq one /content; skipped 1 put -r one /content; skipped 0 put -rf one /content
        skipped 1 put -ru two /content; $M cat /content/f | cmp - one/f
        skipped 0 put -r two /content; $M cat /content/f | cmp - two/f
        cp -p one/f back; skipped 1 get -ru /content back; cmp back/f one/f
        skipped 0 get -r /content back; cmp back/f two/f; skipped 1 get -r /content back
        exits 2 'either --force or --update' $M put -fu f /named
        # Nothing is changed if two sources have one name.
        $M mkdir /twins /twins/into; $M put -q f /twins/; echo 1 > g; mkdir into
        exits 9 'same name' $M put g one/f two/f /twins/into
        exits 9 'same name' $M get /named /content/f /twins/f into
        exits 9 'same name' $M mv /named /content/f /twins/f /twins/into
        test -z "$($M ls /twins/into; ls into)"
        ln -s f link; $M put -rq link /twins/; exits 9 'same file' $M mv /twins/link /twins/f
        $M cat /twins/f | cmp - f
        """#

    /// No entry that is found in the target leads a write elsewhere.
    static let links = #"""
        mkdir -p links/{new/d,old,outside}; cd links; chmod 700 outside
        echo kept | tee outside/f outside/hard; echo new | tee new/{f,hard,d/f}
        ln -s ../outside old/d; ln -s ../outside/f old/f
        $M mkdir /links; $M put -rq old outside /links/; ln outside/hard old/hard
        exits 9 'symbolic link' $M put -r new/d /links/old/d
        $M put -q new/f /links/old/; $M put -rq new /links/old
        test $($M cat /links/outside/f) = kept; test $($M cat /links/old/d/f) = new
        exits 9 'symbolic link' $M get -r /links/old/d old/d
        $M get -q /links/old/f old; $M get -rq /links/old old; diff -r --no-dereference new old
        test "$(cat outside/*; stat -c %a outside)" = $'kept\nkept\n700'
        # The mode of an identical file must not reach its other name.
        ln old/f outside/twin; chmod 600 old/f; $M get -rq /links/old old
        test "$(stat -c %a old/f outside/twin)" = $'644\n600'
        rm old/f; mkfifo old/f; exits 3 'not a regular file' $M get -r /links/old old
        """#

    /// ACLs and extended attributes are copied, and an existing top directory keeps its own.
    static let attributes = #"""
        mkdir -p attributes/tree/d; cd attributes; touch tree/{plain,d/f}; chmod 640 tree/plain
        mark() { python3 -c 'import os, sys; os.setxattr(sys.argv[1], "user.a", b"\0v")' $1; }
        state() { (cd $1; getfacl -n d d/f plain; python3 -c 'import os
        print([os.getxattr(p, n) for p in ("d", "d/f") for n in os.listxattr(p) if n[0] == "u"])'
        ); }
        mark tree/d; mark tree/d/f; setfacl -m u:7:rw,g::-,o::- tree/d/f; chmod u-w tree/d/f
        setfacl -m u:8:rx,d:u:8:rwx tree/d
        mkdir -m 1700 back; setfacl -m d:u:9:rwx back; $M put -rq back /attributes
        for change in : 'setfacl -b tree/d tree/d/f' 'setfacl -m g:6:r tree/plain'; do
            $change; $M put -rq tree /attributes; $M get -rq /attributes back
            diff <(state tree) <(state back)
        done
        test $(stat -c %a back) = 1700; $M stat /attributes | grep ' 01700,'
        # A stream keeps the permissions of the file that it replaces.
        echo new | $M put -q - /attributes/plain; $M get -rq /attributes back
        diff <(state tree) <(state back); test $(cat back/plain) = new
        echo new | (umask 027; $M put -q - /masked); $M stat /masked | grep ' 0640,'
        """#

    /// The closed directory of a source protects its files, also in an open target.
    static let tops = #"""
        mkdir -p home/d; chmod 700 home; echo 1 > home/f; echo 2 > home/d/g; ln home/d/g home/g
        $M mkdir /open; mkdir open; $M put -rq home /closed
        for again in 1 2; do $M put -rq home /open; $M get -rq /closed open; done
        $M get -rq /open copied
        for top in open copied; do
            test "$(cd $top; stat -c %a . f g d | xargs)" = '755 600 600 700'
        done
        chmod 750 home; $M put -rq home /open; $M stat /open/f | grep ' 0640,'
        $M mkdir /dot; mkdir dot; $M put -rq home/. /dot/; $M get -rq /dot/. dot/; diff -r home dot
        exits 2 'name the directory' $M mv /dot/. /moved
        exits 2 'name the directory' $M rm -r /open /dot/.; $M stat /open
        """#

    /// `ann` is in the groups 100 and 200, and `bob` only in 100. Both run the program with a
    /// client key.
    static func users(master: String) -> String {
        #"""
        exec 9< $M; test -e user.key || $M key new user --path / -o user.key; chmod 644 user.key
        as() { setpriv --reuid $1 --regid 100 --groups $2 /proc/self/fd/9 "${@:3}" \
            --cell \#(master) --key $W/user.key; }
        ann() { as 1001 100,200 "$@"; }; bob() { as 1002 100 "$@"; }
        shows() { $M stat $1 | grep " 0$2, user $3, group $4"; }

        """#
    }

    /// A copy with another owner or group loses the rights that were meant for the old ones.
    static let owners = #"""
        $M mkdir --owner 1001:100 /ann; install -d -o 1001 owners; cd owners
        make() { install -m $2 -o $3 -g $4 /dev/null $1; }
        make team 2750 1001 200; make other 6754 1002 300; make barred 604 1001 300
        make listed 640 1001 300; setfacl -m u:7:r listed
        ann put team other barred listed /ann/
        shows /ann/team 2750 1001 200; shows /ann/other 744 1001 100
        shows /ann/barred 600 1001 100
        exits 7 denied bob cat /ann/listed; as 7 100 cat /ann/listed
        $M put -q other /ann/; shows /ann/other 6754 1002 300
        echo new | $M put -q - /ann/other; shows /ann/other 754 1002 300
        $M put -q other /ann/; rm other team; ann get /ann/other /ann/team .
        test "$(stat -c '%a %u %g' other team)" = $'744 1001 100\n2750 1001 200'
        # A key that squashes root cannot keep root's group.
        make root 4750 0 0; as 0 0 put root /ann/; shows /ann/root 700 65534 65534
        mkdir top; $M put -rq top /ann; shows /ann 755 1001 100
        make kept 444 1001 100; ann put kept /ann/; ann put kept /ann/
        exits 7 write-protected ann put team /ann/kept
        exits 7 write-protected ann get /ann/team kept
        ann put -f team /ann/kept
        ln -s team link; chown -h 1001 link; $M put -rq link /ann/
        exits 9 'link of user 1001' $M put root /ann/link
        exits 9 'link of user 1001' $M get /ann/root link
        """#

    /// Every command that takes a path checks its caller.
    static let permissions = #"""
        $M volume create /v
        $M mkdir --owner 1001:100 /v/ann; $M mkdir --owner 1002:100 /v/bob
        install -d -o 1001 -m 700 private; install -o 1001 -m 644 five private/f
        install -o 1001 -m 600 five closed; ann put -r private closed five /v/ann/
        ann put five /v/ann/private/gone; $M snapshot create /v s; ann rm /v/ann/private/gone
        p=/v/ann/private; old=/v/.snapshots/s/ann; install -d -o 1002 bob
        for words in "ls $p" "stat $p/f" "du $p" "cat $p/f" "cat /v/ann/closed" "get $p/f bob/" \
            "rm /v/ann/five" "rm -r $p" "mv /v/ann/five /v/bob" "mkdir /v/ann/new" \
            "put five /v/ann/five" "cat $old/private/f" "clone $old/closed /v/bob/c" \
            "clone $old /v/bob/c" "clone $old/five /v/ann/c"; do
            exits 7 denied bob $words
        done
        exits 8 'no deleted files' bob deleted restore $p/gone --to /v/bob/gone
        exits 7 'only root' bob mkdir --owner 1001:100 /v/bob/given
        bob deleted list /v | fails grep gone; test -z "$($M ls /v/bob)"
        test "$($M ls /v/ann)" = $'closed\nfive\nprivate'
        ann deleted restore $p/gone; ann clone $old/private /v/ann/c; ann cat /v/ann/c/gone
        ann rm -r $p
        """#
}
