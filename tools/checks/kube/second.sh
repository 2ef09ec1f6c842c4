#!/usr/bin/env bash
# second.sh FOLDER: the first process in the second node's namespaces, which are nested in those of
# the cluster. It gives the node its own state, and then becomes second.py.
set -euo pipefail
(($$ == 1)) || { echo "martlet: only the test suite runs this script" >&2 && exit 2; }
umount --lazy /var/lib /var/log
for folder in var/lib var/log; do
    mkdir -p "$1/$folder"
    mount --bind "$1/$folder" "/$folder"
done
for folder in /run/containerd /run/netns; do mount -t tmpfs tmpfs "$folder"; done
# The kubelet reads the same substitutes for sysctls as on the first node.
mkdir "$1/sys"
mount --rbind /proc/sys "$1/sys"
mount -t proc proc /proc
for folder in "$1"/sys/*; do
    [[ $folder == */net ]] || mount --rbind "$folder" "/proc/sys/${folder##*/}"
done
mount --make-rshared /
cd "$1"
exec /usr/bin/python3 -m kube.second
