#!/usr/bin/env bash
# isolate.sh COMMAND...: runs a command in new mount and network namespaces. At the end, it kills the
# processes that are left there, such as the servers of an interrupted test.
set -eu
if [[ $1 != --inside ]]; then exec unshare --mount --net "$0" --inside "$@"; fi
# This also refuses a direct call with --inside, which would kill the caller's other processes.
[[ ! /proc/$$/ns/mnt -ef /proc/$PPID/ns/mnt && ! /proc/$$/ns/mnt -ef /proc/1/ns/mnt ]]
end_others() {
    local process
    for process in /proc/[0-9]*; do
        if [[ $process != /proc/$$ && $process/ns/mnt -ef /proc/$$/ns/mnt ]]; then
            kill -KILL "${process#/proc/}" 2>/dev/null || :
        fi
    done
}
trap end_others EXIT
ip link set lo up
"${@:2}"
