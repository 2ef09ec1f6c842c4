# shellcheck shell=bash
# Shared by the peer scripts. A peer defines start() and ends with `main "$@"`. It may also define
# require(), which checks for its packages, and stop(), which runs before its processes are killed.
#
# A running peer keeps all of its state in DIR:
#   net    A network namespace with only a loopback interface. Daemons that listen on every address
#          are unreachable from outside, and peers never share ports. The interface also has
#          ADDRESS, because MooseFS and GlusterFS reject 127.0.0.1 as the address of a server.
#   pids/  One file per process, "PID START_TIME". The start time detects a reused pid.
#   log/   One file per process.
#   hooks/ Scripts for workloads that add mounts or take snapshots; see ../README.md.
#   mounts/ The mount points of those added mounts.
#
# With DEPLOYED=MICROSECONDS, a peer has two mounts, MOUNT and MOUNT.2. They run in a second
# namespace, DIR/clients, which reaches the first over a link with that round-trip time.
#
# With PROFILES=FOLDER, Martlet and MooseFS have one master, which runs under callgrind.
set -euo pipefail

PEERS=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
ADDRESS=10.0.0.1 CLIENT_ADDRESS=10.0.0.2
missing_packages=()
hook_variables=(DIR MOUNT ADDRESS mount_command)

die() {
    echo "${0##*/}: $*" >&2
    exit 1
}

# Arguments and requirements

check_usage() { # check_usage ARGUMENT...: exits unless the arguments are up|down DIR MOUNT
    local usage="usage: ${0##*/} up|down DIR MOUNT"
    if [[ ${1:-} == -h || ${1:-} == --help ]]; then
        printf '%s\n\n' "$usage"
        sed -n '1d; /^#/!q; s/^# \?//p' "$0" # the comment at the top of the peer's script
        echo
        echo "  up    Start the file system with its data in DIR, and mount it on MOUNT."
        echo "  down  Unmount it, stop its processes, and DELETE DIR with all data."
        exit 0
    fi
    if [[ $# -ne 3 || ($1 != up && $1 != down) || -z $2 || -z $3 ]]; then
        echo "$usage" >&2
        exit 2
    fi
}

need() { # need PACKAGE COMMAND...: records PACKAGE as missing unless the command succeeds
    "${@:2}" >/dev/null 2>&1 || missing_packages+=("$1")
}

need_program() { need "$1" command -v "$2"; } # need_program PACKAGE PROGRAM

need_compiler() {
    need_program gcc cc
    need libc6-dev test -e /usr/include/stdlib.h
}

refuse_deployed() {
    [[ -z ${DEPLOYED:-} ]] || die "this target has no network clients; run it without --deployed"
}

find_martlet() { # sets MARTLET, by default to the program of this clone, which is built if needed
    if [[ -z ${MARTLET:-} ]]; then
        # Build now: the peer's network namespace cannot download dependencies.
        "$PEERS/../../martlet" --version >/dev/null
        MARTLET=$(realpath "$PEERS/../../../.build/release/martlet")
    fi
    command -v "$MARTLET" >/dev/null ||
        die "MARTLET=$MARTLET is not a program; correct it, or unset it to use this clone"
}

require() { :; }

check_requirements() {
    [[ ${DEPLOYED:-0} =~ ^[0-9]*$ ]] || die "DEPLOYED must be a round-trip time in microseconds"
    ((EUID == 0)) || die "network namespaces need root; run this as root"
    need_program iproute2 ip
    need_program util-linux nsenter
    [[ -z ${DEPLOYED:-} ]] || need_compiler
    [[ -z ${PROFILES:-} ]] || need_program valgrind valgrind
    require
    ((${#missing_packages[@]} == 0)) || die "packages are missing; install them with:" \
        "apt-get install --no-install-recommends ${missing_packages[*]}"
}

# Processes

inside() { nsenter --net="$DIR/net" -- "$@"; } # inside COMMAND...: runs it beside the servers

start_time() { # start_time PID: prints nothing if the process has ended or is a zombie
    sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | awk '$1 != "Z" { print $20 }'
}

record() { echo "$2 $(start_time "$2")" >"$DIR/pids/$1"; } # record NAME PID

alive() { # alive PIDFILE
    local pid started
    read -r pid started <"$1" && [[ -n $started && $(start_time "$pid") == "$started" ]]
}

all_alive() {
    local file
    for file in "$DIR"/pids/*; do
        [[ ! -e $file ]] || alive "$file" || return 1
    done
}

spawn() { # [NET=NAMESPACE] spawn NAME COMMAND...: the command must stay in the foreground
    setsid nsenter --net="${NET:-$DIR/net}" -- "${@:2}" >>"$DIR/log/$1" 2>&1 </dev/null &
    record "$1" $!
}

spawn_master() { # spawn_master NAME COMMAND...
    spawn "$1" ${PROFILES:+valgrind --tool=callgrind --instr-atstart=no --fair-sched=yes \
        "--callgrind-out-file=$PROFILES/callgrind.%p"} "${@:2}"
}

wait_for() { # wait_for SECONDS DESCRIPTION COMMAND...: retries the command until it succeeds
    local deadline=$((SECONDS + $1))
    until "${@:3}" >/dev/null 2>&1; do
        if ((SECONDS >= deadline)); then
            tail -n 5 "$DIR"/log/* >&2 || :
            die "timed out after $1 s waiting for $2"
        fi
        sleep 0.2
    done
}

kill_all() { # newest process first: SIGTERM, then SIGKILL after 10 s
    local file pid deadline
    while read -r _ file; do
        alive "$file" || continue
        read -r pid _ <"$file"
        kill "$pid" 2>/dev/null || :
        deadline=$((SECONDS + 10))
        while alive "$file" && ((SECONDS < deadline)); do sleep 0.1; done
        ! alive "$file" || kill -9 "$pid" 2>/dev/null || :
    done < <(find "$DIR/pids" -type f -printf '%T@ %p\n' | LC_ALL=C sort -rn)
}

# Mounts

mounted() { # mounted PATH; mountpoint(1) would miss a FUSE mount whose process has died
    # The kernel writes a space in a path as \040.
    cut -d' ' -f5 /proc/self/mountinfo | grep -Fx -- "${1// /\\040}" >/dev/null
}

unmount() { ! mounted "$1" || umount "$1" 2>/dev/null || umount -l "$1"; }

mount_clients() { # mount_clients COMMAND...: COMMAND POINT must mount and stay in the foreground
    local point name=client
    for point in "$MOUNT" ${DEPLOYED:+"$MOUNT.2"}; do
        mkdir -p "$point"
        NET=${DEPLOYED:+$DIR/clients} spawn "$name" "$@" "$point"
        wait_for 30 "the mount on $point" mounted "$point"
        name=client2
    done
    mount_command=("$@")
    add_hook new_mount
}

new_mount() { exec nsenter --net="$DIR/clients" -- "${mount_command[@]}" "$@"; }

add_hook() { # add_hook FUNCTION: saves it as a script, with the variables in hook_variables
    {
        echo 'set -euo pipefail'
        declare -p "${hook_variables[@]}"
        declare -f inside new_mount "$1"
        echo "$1"' "$@"'
    } >"$DIR/hooks/$1"
}

link_clients() { # creates the clients' namespace and its delayed link to the servers
    local clients=(nsenter --net="$DIR/clients")
    local link_up=(ip link set link0 mtu 65000 txqueuelen 4096 up)
    cc -O2 -o "$DIR/delay-link" "$PEERS/delay-link.c"
    : >"$DIR/clients"
    unshare --net="$DIR/clients" ip link set lo up
    spawn link nice -n -10 "$DIR/delay-link" "$DIR/net" "$DIR/clients" $((DEPLOYED / 2))
    wait_for 10 "the link" "${clients[@]}" "${link_up[@]}"
    "${clients[@]}" ip address add "$CLIENT_ADDRESS" peer "$ADDRESS" dev link0
    inside "${link_up[@]}"
    inside ip route add "$CLIENT_ADDRESS" dev link0 src "$ADDRESS"
}

# Life cycle

# A cell of `martlet up` also has a pids directory, so that alone must not permit a deletion.
is_peer_directory() { [[ -d $DIR/pids && -f $DIR/net ]]; }

down_after_failure() {
    local status=$?
    trap - EXIT
    ((status == 0)) || down
    exit "$status"
}

up() {
    check_requirements
    if is_peer_directory; then
        if [[ -e $DIR/ready ]] && mounted "$MOUNT" && all_alive; then return; fi
        down # the instance is broken; start a new one
    fi
    local point
    for point in "$MOUNT" ${DEPLOYED:+"$MOUNT.2"}; do
        ! mounted "$point" || die "$point is already a mount point; choose another MOUNT"
    done
    [[ ! -d $DIR || -z $(ls -A "$DIR") ]] || die "$DIR is not empty; choose another DIR"
    mkdir -p "$MOUNT" "$DIR"/{pids,log,hooks}
    : >"$DIR/net"
    trap down_after_failure EXIT
    unshare --net="$DIR/net" ip link set lo up ||
        die "cannot create a network namespace; a container needs CAP_SYS_ADMIN"
    inside ip address add "$ADDRESS/32" dev lo
    [[ -z ${DEPLOYED:-} ]] || link_clients
    start
    wait_for 30 "a first write to $MOUNT" \
        dd if=/dev/zero of="$MOUNT/.probe" bs=4k count=1 conv=fsync
    rm -f "$MOUNT/.probe"
    : >"$DIR/ready"
}

stop() { :; }

down() {
    [[ -d $DIR ]] || return 0
    is_peer_directory || die "$DIR was not created by a peer script; nothing was deleted"
    local point points=("$MOUNT")
    [[ ! -e $DIR/clients ]] || points+=("$MOUNT.2")
    for point in "${points[@]}" "$DIR"/mounts/*[0-9]; do unmount "$point"; done
    stop || :
    kill_all
    unmount "$DIR/net"
    unmount "$DIR/clients"
    rm -rf --one-file-system "$DIR"
    rmdir "${points[@]}" 2>/dev/null || :
}

main() {
    check_usage "$@"
    DIR=$(realpath -m "$2") MOUNT=$(realpath -m "$3")
    # Daemons must not inherit a lock or a pipe of the caller. Bash reads the script from 255.
    local fd
    for fd in "/proc/$$/fd"/*; do
        fd=${fd##*/}
        if ((fd > 2 && fd != 255)); then exec {fd}>&-; fi
    done
    "$1"
}
