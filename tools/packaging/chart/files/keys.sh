#!/bin/sh
# Creates the Secrets with keys that are missing. It never replaces one, and can be repeated.
set -eu
umask 077
cd /tmp
account=/var/run/secrets/kubernetes.io/serviceaccount
case ${KUBERNETES_SERVICE_HOST:?} in
*:*) server="[$KUBERNETES_SERVICE_HOST]" ;;
*) server=$KUBERNETES_SERVICE_HOST ;;
esac
secrets=https://$server:${KUBERNETES_SERVICE_PORT:?}/api/v1/namespaces/$(cat $account/namespace)/secrets

fail() {
    echo "martlet: $*" >&2
    exit 1
}

request() { # request URL [OPTION...]: sets `status`, and leaves the body in the file `reply`
    printf 'Authorization: Bearer %s\n' "$(cat $account/token)" >header
    status=$(curl -sS --max-time 30 --cacert $account/ca.crt -H @header -o reply -w '%{http_code}' "$@")
}

load() { # load SECRET FILE: fails if the Secret does not exist
    request "$secrets/$1?pretty=false" || fail "the Kubernetes API cannot be reached"
    [ "$status" != 404 ] || return 1
    [ "$status" = 200 ] || fail "cannot read the Secret $1: $(cat reply)"
    item=$(grep -oP '"data":\{[^}]*"key":"\K[^"]+' reply) || fail "the Secret $1 has no item named key"
    echo "$item" | base64 -d >"$2"
}

store() { # store SECRET FILE
    printf '{"metadata":{"name":"%s","labels":{"app.kubernetes.io/name":"martlet"}},"data":{"key":"%s"}}' \
        "$1" "$(base64 -w 0 "$2")" >secret
    request "$secrets" -H 'Content-Type: application/json' --data-binary @secret
    [ "$status" = 201 ] || fail "cannot create the Secret $1: $(cat reply)"
    echo "created the Secret $1"
}

provide() { # provide SECRET NAME PATH OPTION
    if load "$1" "$2.key"; then
        martlet key list --key "$2.key" >/dev/null ||
            fail "the cell refuses the key in the Secret $1; delete the Secret to get a new key"
        return
    fi
    martlet mkdir -p "$3"
    martlet key list >keys
    if grep -q "^$2 " keys; then
        # An earlier attempt has created the key, or its Secret was deleted.
        grep -q "^$2  *$3 " keys || fail "the cell has a key $2 for another path than $3"
        martlet key renew "$2" -o "$2.key" >/dev/null
    else
        martlet key new "$2" --path "$3" "$4" -o "$2.key" >/dev/null
    fi
    store "$1" "$2.key"
}

rm -f ./*.key
export MARTLET_KEY=/tmp/cell.key
if ! load "${CELL_SECRET:?}" cell.key; then
    [ "${CREATES_CELL:?}" = true ] || fail "the Secret $CELL_SECRET does not exist (keys.cellSecret)"
    martlet init --masters "${MARTLET_CELL:?}" --key cell.key >/dev/null
    store "$CELL_SECRET" cell.key
fi
attempts=0
until martlet key list --deadline 10 >/dev/null; do
    attempts=$((attempts + 1))
    [ $attempts -lt 60 ] || fail "the masters do not answer: $MARTLET_CELL"
    echo "waiting for the masters"
    sleep 2
done
provide "${CONTROLLER_SECRET:?}" "${KEY_PREFIX:?}-controller" "${ROOT:?}" --manage-volumes
provide "${NODE_SECRET:?}" "$KEY_PREFIX-node" "$ROOT/volumes" --no-root-squash
echo "all keys exist"
