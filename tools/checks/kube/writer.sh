#!/bin/sh
# writer.sh NAME: writes and verifies files in /data until /data/stop exists. Any error ends it.
# Each round adds a file with random content. Under a lock, it then increments a counter and appends
# the file's checksum to a ledger. The working directory and two descriptors stay open throughout.
# While /dev/shm/pause exists, the writer waits between two rounds, with all its changes synced.
set -eu
cd /data
exec 3>>ledger 4>>lock
round=0
while [ ! -e stop ]; do
    round=$((round + 1))
    head -c 100000 /dev/urandom >/dev/shm/content
    sum=$(sha256sum </dev/shm/content)
    dd if=/dev/shm/content of="$1.new" bs=32k conv=fsync status=none
    mv "$1.new" "$1.$round"

    flock 4
    count=$(wc -l <ledger)
    [ "$count" = 0 ] || [ "$count" = "$(cat counter)" ] || { echo "lost an update at $count" && exit 1; }
    # The last entry is often that of the other writer.
    [ "$count" = 0 ] || tail -n 1 ledger | sha256sum -cs
    echo "${sum%% *}  $1.$round" >&3
    echo $((count + 1)) >counter
    sync ledger counter
    flock -u 4
    echo "round $round"
    sleep 0.3
    if [ -e /dev/shm/pause ]; then
        sync .
        echo paused
        while [ -e /dev/shm/pause ]; do sleep 0.1; done
    fi
done
