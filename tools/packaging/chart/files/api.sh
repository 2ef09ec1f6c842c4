#!/bin/sh
# The beginning of the scripts that use the Kubernetes API.
set -eu
umask 077
cd /tmp
account=/var/run/secrets/kubernetes.io/serviceaccount
case ${KUBERNETES_SERVICE_HOST:?} in
*:*) server="[$KUBERNETES_SERVICE_HOST]" ;;
*) server=$KUBERNETES_SERVICE_HOST ;;
esac
api=https://$server:${KUBERNETES_SERVICE_PORT:?}/api/v1/namespaces/$(cat $account/namespace)

fail() {
    echo "martlet: $*" >&2
    exit 1
}

request() { # request PATH STATUS [OPTION...]: leaves the body in `reply`, and returns 1 for 404
    path=$1 expected=$2
    shift 2
    printf 'Authorization: Bearer %s\n' "$(cat $account/token)" >header
    status=$(curl -gsS --max-time 30 --cacert $account/ca.crt -H @header -o reply \
        -w '%{http_code}' "$@" "$api/$path?pretty=false") ||
        fail "the Kubernetes API cannot be reached"
    [ "$status" != 404 ] || return 1
    [ "$status" = "$expected" ] || fail "the Kubernetes API refuses $path: $(cat reply)"
}

load() { # load SECRET FILE: returns 1 if the Secret does not exist
    request "secrets/$1" 200 || return 1
    item=$(grep -oP '"data":\{[^}]*"key":"\K[^"]+' reply) || fail "the Secret $1 has no item named key"
    echo "$item" | base64 -d >"$2"
}

refuse_new_key() { # refuse_new_key EVIDENCE
    fail "the Secret ${CELL_SECRET:?} is missing, but $1. A new key would not open that cell." \
        "Restore the Secret from your backup, or from /etc/martlet/key in a running server's pod." \
        "To start an empty cell instead, delete its other Secrets and its servers' claims."
}

rm -f ./*.key
export MARTLET_KEY=/tmp/cell.key
