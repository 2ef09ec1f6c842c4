#!/usr/bin/env bash
# isolate.sh TOOLS PACKAGES STATE: the first process in the cluster's new namespaces. It builds a
# root in which the host's files and sysctls are read-only, and then becomes node.py.
set -euo pipefail
(($$ == 1)) || { echo "martlet: only tools/checks/check-kubernetes runs this script" >&2 && exit 2; }
state=$3 root=$3/root
# The host's /proc is still mounted, so this is the pid that the host sees.
read -r pid _ </proc/self/stat
echo "$pid" >"$state/pid"

# The bind is not recursive, so that the cluster keeps no mount of the host busy.
mkdir "$root"
mount --bind / "$root"
mount -o remount,bind,ro "$root"
mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
mount -t fusectl fusectl "$root/sys/fs/fuse/connections"
for folder in dev run; do mount -t tmpfs -o mode=755 tmpfs "$root/$folder"; done
for folder in tmp var/tmp; do mount -t tmpfs tmpfs "$root/$folder"; done
mkdir -p "$state"/var/{lib,log} "$root"/dev/{pts,shm} "$root"/run/test/{tools,packages,state}
for folder in var/lib var/log; do mount --bind "$state/$folder" "$root/$folder"; done
mount --bind -o ro "$1" "$root/run/test/tools"
mount --bind -o ro "$2" "$root/run/test/packages"
mount --bind "$state" "$root/run/test/state"

cp -a /dev/{null,zero,full,random,urandom,tty,fuse} "$root/dev"
mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s null "$root/dev/kmsg"
ln -s /proc/self/fd "$root/dev/fd"
ln -s fd/0 "$root/dev/stdin"

# Only the sysctls below net belong to a namespace. The kubelet insists on the following values, so
# it reads them from ordinary files.
for folder in "$root"/proc/sys/*; do
    [[ $folder == */net ]] || mount --bind -o ro "$folder" "$folder"
done
while read -r name value; do
    echo "$value" >"$root/run/test/${name##*/}"
    mount --bind "$root/run/test/${name##*/}" "$root/proc/sys/$name"
done <<'VALUES'
vm/overcommit_memory 1
vm/panic_on_oom 0
kernel/panic 10
kernel/panic_on_oops 1
kernel/keys/root_maxkeys 1000000
kernel/keys/root_maxbytes 25000000
VALUES

cd "$root"
pivot_root . mnt
cd /
umount --lazy /mnt
mount --make-rshared /
mkdir /sys/fs/cgroup/node
echo $$ >/sys/fs/cgroup/node/cgroup.procs
exec /usr/bin/python3 -m kube.node
