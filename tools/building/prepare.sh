# Sourced by the other scripts: what the machine must have, and the build.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)

say() { echo "martlet: $*" >&2; }
fail() { say "$@"; exit 2; }

BUILD_PACKAGES=(libfuse3-dev liblz4-dev libisal-dev libssl-dev libexpat1-dev libxxhash-dev libjemalloc2
    fuse3 git ca-certificates)
TEST_PACKAGES=(sqlite3 python3 attr acl iproute2 nftables procps e2fsprogs rsync curl xz-utils shellcheck python3-venv
    openssl rclone restic s3cmd strace)

install_packages() { # install_packages PACKAGE...: those that are missing
    local package missing=() become=()
    if ! command -v dpkg-query >/dev/null || ! command -v apt-get >/dev/null; then
        say "this system has no apt; it must already have the equivalents of these Debian packages: $*"
        return 0
    fi
    for package; do
        [[ $(dpkg-query -W -f '${Status}' "$package" 2>/dev/null) == *"ok installed" ]] || missing+=("$package")
    done
    ((${#missing[@]})) || return 0
    if ((EUID)); then
        if ! command -v sudo >/dev/null || ! sudo -v; then
            fail "Debian packages are missing; run: apt-get install -y ${missing[*]}"
        fi
        become=(sudo)
    fi
    say "installing ${missing[*]}"
    "${become[@]}" apt-get update -q >&2 || say "apt-get update failed; trying all the same"
    "${become[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -q --no-install-recommends "${missing[@]}" >&2 ||
        fail "these Debian packages could not be installed: ${missing[*]}"
}

# Debian starts a server when it is installed, and again at each boot. Tests start their own.
without_services() { # without_services UNIT... -- COMMAND...: disables the units that COMMAND installs
    local new=()
    while [[ $1 != -- ]]; do
        [[ -e /lib/systemd/system/$1 ]] || new+=("$1")
        shift
    done
    "${@:2}"
    if ((${#new[@]})) && [[ -d /run/systemd/system ]]; then systemctl disable --now "${new[@]}" >&2; fi
}

# Debian's python3 is named by path because python3-venv belongs to it.
install_python() { # install_python FOLDER REQUIREMENT...: into a virtual environment in .build
    local folder=$root/.build/$1
    [[ ! -e $folder/requirements ]] || printf '%s\n' "${@:2}" | grep -qvxFf "$folder/requirements" || return 0
    say "installing ${*:2} in $folder"
    { /usr/bin/python3 -m venv "$folder" && "$folder/bin/pip" install -q "${@:2}"; } >&2 ||
        fail "${*:2} could not be installed; pip needs access to a package index"
    printf '%s\n' "${@:2}" >"$folder/requirements"
}

install_conda() { # install_conda FOLDER REQUIREMENT: from conda-forge into .build
    local folder=$root/.build/$1
    if grep -qsxF "$2" "$folder/requirements"; then return; fi
    say "installing $2 in $folder"
    rm -rf "$folder"
    micromamba create -qy --root-prefix "$root/.build/conda" --prefix "$folder" -c conda-forge "$2" >&2 ||
        fail "$2 could not be installed; micromamba needs access to conda-forge"
    echo "$2" >"$folder/requirements"
}

unpack_prometheus() { # An installation would start a server.
    local folder=$root/.build/prometheus
    if PATH=$PATH:$folder/usr/bin command -v promtool >/dev/null; then return; fi
    mkdir -p "$folder"
    (cd "$folder" && apt-get download -q prometheus && dpkg-deb -x prometheus_*.deb . && rm prometheus_*.deb) >&2 ||
        say "there is no Prometheus: the alerts are not tested"
}

check_swift() {
    command -v swift >/dev/null || fail "Swift is missing: install Swift 6.3 (https://swift.org/install)"
    local version
    version=$(swift --version 2>/dev/null | grep -oE 'Swift version [0-9]+\.[0-9]+' | head -n 1)
    version=${version##* }
    if [[ -z $version ]] || ((${version%.*} * 1000 + ${version#*.} < 6003)); then
        fail "Swift 6.3 is needed, this is ${version:-unknown}"
    fi
}

check_fuse() {
    [[ -c /dev/fuse ]] || { say "there is no /dev/fuse: nothing can be mounted here (modprobe fuse)"; return 1; }
}

is_stale() { # is_stale STAMP: something is newer than the last build
    [[ ! -e $1 || -n $(find "$root/Package.swift" "$root/Sources" "$root/tools" -newer "$1" -print -quit) ]]
}

# What the larger modules take of a whole build, in percent.
declare -A SHARES=([ClientData]=4 [FileTree]=8 [Master]=7 [LogStore]=6 [NIOPosix]=6 [NIOCore]=5 [Supervisor]=5
    [VolumeTools]=5 [Base]=5 [martlet]=4 [Wire]=4 [Placement]=3 [MasterState]=3 [ChunkServer]=3 [NIOSSL]=3
    [ClientPure]=2 [ClientSessions]=1 [ClientMetadata]=2 [Client]=2 [Transport]=2 [Mount]=2 [Replication]=2)

follow_build() { # follow_build LOG: says every 20 s how far a first build is, and what it still takes
    local module done start=$SECONDS told=$SECONDS
    while kill -0 $$ 2>/dev/null; do
        sleep 1 >/dev/null 2>&1
        ((SECONDS - told >= 20)) || continue
        # BoringSSL is the rest, in some 400 files.
        told=$SECONDS done=$(($(grep -cE 'Compiling .*\.(cc|S)$' "$1" || :) * 15 / 400))
        for module in "${!SHARES[@]}"; do
            if grep -q "Compiling $module " "$1"; then ((done += SHARES[$module])); fi
        done
        ((done)) || continue
        say "built $done %, about $(((SECONDS - start) * (100 - done) / done / 10 * 10 + 10)) s to go"
    done
}

# --version reads the commit from a file. HEAD can move while the sources stay the same.
record_commit() { # record_commit NAME
    local file=$root/.build/release/$1.commit commit
    commit=$(git -C "$root" rev-parse --short HEAD 2>/dev/null) || return 0
    [[ ! -w ${file%/*} ]] || grep -qsx "$commit" "$file" || echo "$commit" >"$file"
}

build_product() { # build_product NAME: release, if a source is newer than it
    local stamp=$root/.build/stamp-$1 log=$root/.build/log-$1
    if [[ -x $root/.build/release/$1 ]] && ! is_stale "$stamp"; then
        record_commit "$1"
        return
    fi
    check_swift
    install_packages "${BUILD_PACKAGES[@]}"
    check_fuse || :
    mkdir -p "$root/.build"
    say "building $1 (6 to 12 minutes on two cores the first time)"
    touch "$stamp.new"
    : >"$log"
    local follower= status=0
    if [[ ! -x $root/.build/release/$1 ]]; then follow_build "$log" & follower=$!; fi
    "$root/tools/build" --product "$1" >"$log" 2>&1 || status=$?
    [[ -z $follower ]] || kill "$follower"
    if ((status)); then
        cat "$log" >&2
        fail "the build failed"
    fi
    record_commit "$1"
    mv "$stamp.new" "$stamp"
}

build_driver() { # Package.swift declares martlet-csi and its dependencies only with MARTLET_CSI.
    install_packages zlib1g-dev
    MARTLET_CSI=1 build_product martlet-csi
}
