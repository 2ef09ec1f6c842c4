#!/usr/bin/env bash
# contain.sh [--namespaces] COMMAND...: runs a job of the runner, and then kills the processes that
# it has left, such as the compilers of an interrupted build. Servers leave the job's session, so
# --namespaces gives the job mount and network namespaces, and finds them there.
set -eu
if [[ $1 == --namespaces ]]; then exec unshare --mount --net "$0" --inside "${@:2}"; fi
has_namespaces=false
if [[ $1 == --inside ]]; then
    # This also refuses a direct call with --inside, which would kill the caller's other processes.
    [[ ! /proc/$$/ns/mnt -ef /proc/$PPID/ns/mnt && ! /proc/$$/ns/mnt -ef /proc/1/ns/mnt ]]
    has_namespaces=true
    ip link set lo up
    shift
fi
parent=$(<"/proc/$PPID/comm")

members() {
    local process
    # The runner starts a session for each job, and `timeout` is its leader.
    if [[ $parent == timeout ]]; then pgrep --session "$PPID"; fi
    if $has_namespaces; then
        for process in /proc/[0-9]*; do
            if [[ $process/ns/mnt -ef /proc/$$/ns/mnt ]]; then echo "${process#/proc/}"; fi
        done
    fi
}
end_others() {
    local process
    for process in $(members); do
        if ((process != $$ && process != PPID)); then kill -KILL "$process" 2>/dev/null || :; fi
    done
}
trap end_others EXIT
# The command receives this signal too, and gets the time to clean up.
trap : TERM
"$@"
