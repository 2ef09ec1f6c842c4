#!/bin/sh
# Follows api.sh. Creates the Secrets with keys that are missing. It never replaces one.

store() { # store SECRET FILE
    printf '{"metadata":{"name":"%s","labels":{"app.kubernetes.io/name":"martlet"}},"data":{"key":"%s"}}' \
        "$1" "$(base64 -w 0 "$2")" >secret
    request secrets 201 -H 'Content-Type: application/json' --data-binary @secret ||
        fail "cannot create the Secret $1: $(cat reply)"
    echo "created the Secret $1"
}

provide() { # provide SECRET NAME PATH OPTION
    if load "$1" "$2.key"; then
        martlet key list --key "$2.key" >/dev/null ||
            fail "the cell refuses the key in the Secret $1; delete the Secret to get a new key"
        return
    fi
    martlet mkdir -p --owner martlet:martlet "$3"
    martlet key list >keys
    if grep -q "^$2 " keys; then
        # An earlier attempt has created the key, or its Secret was deleted.
        grep -q "^$2  *$3 " keys || fail "the cell has a key $2 for another path than $3"
        martlet key renew "$2" -o "$2.key" >/dev/null
    else
        # The cell refuses a gateway's key with the status 9 until all servers are upgraded.
        until martlet key new "$2" --path "$3" "$4" -o "$2.key" >/dev/null; do
            [ $? = 9 ] || fail "cannot create the key $2"
            sleep 10
        done
    fi
    store "$1" "$2.key"
}

if ! load "${CELL_SECRET:?}" cell.key; then
    [ "${CREATES_CELL:?}" = true ] || fail "the Secret $CELL_SECRET does not exist (keys.cellSecret)"
    for secret in "${CONTROLLER_SECRET:?}" "${NODE_SECRET:?}"; do
        ! request "secrets/$secret" 200 || refuse_new_key "the Secret $secret exists"
    done
    # A master cannot start without the key. The request carries nothing secret.
    for master in $(echo "${MARTLET_CELL:?}" | grep -o '[^,]*'); do
        ! curl -sk --max-time 5 -o /dev/null "https://$master/ready" ||
            refuse_new_key "the master $master is running"
    done
    # The Secret is the only copy of the key, so encrypted disks would be lost with it.
    martlet init --masters "$MARTLET_CELL" --no-encryption --key cell.key >/dev/null
    store "$CELL_SECRET" cell.key
fi
attempts=0
until martlet key list --deadline 10 >/dev/null; do
    attempts=$((attempts + 1))
    [ $attempts -lt 60 ] || fail "the masters do not answer: $MARTLET_CELL"
    echo "waiting for the masters"
    sleep 2
done
provide "$CONTROLLER_SECRET" "${KEY_PREFIX:?}-controller" "${ROOT:?}" --manage-volumes
provide "$NODE_SECRET" "$KEY_PREFIX-node" "$ROOT/volumes" --no-root-squash
[ -z "${S3_SECRET:-}" ] || provide "$S3_SECRET" "$KEY_PREFIX-${S3_KEY:?}" "${S3_ROOT:?}" --gateway
echo "all keys exist"
