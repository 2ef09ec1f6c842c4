#!/bin/sh
# serve.sh master|chunkserver|PROGRAM [ARGUMENT...]: starts the server of a pod.
set -eu
data=/var/lib/martlet/$1
case $1 in
master)
    shift
    set -- martlet master serve --dir "$data" --listen=0.0.0.0:7420 --id "${POD_NAME##*-}" \
        --peers "${PEERS:?}" --goal "${GOAL:?}" "$@"
    ;;
chunkserver)
    shift
    host=${NODE_NAME:?}
    # --host takes at most 59 characters.
    [ ${#host} -le 59 ] || host=$(printf '%.42s-%.16s' "$host" "$(echo "$host" | sha256sum)")
    set -- martlet chunkserver serve --dir "$data" --listen=0.0.0.0:7421 --name "$POD_NAME" \
        --address "$POD_NAME.${DOMAIN:?}:7421" --host "$host" --masters "$PEERS" "$@"
    ;;
esac
# A pod with an IPv6 address of global scope (00) listens on [::], which accepts IPv4 too.
if grep -Eqs '^\S+ \S+ \S+ 00 ' /proc/net/if_inet6; then
    for word; do
        case $word in
        --listen=0.0.0.0:* | --metrics=0.0.0.0:*) word="${word%%=*}=[::]:${word##*:}" ;;
        esac
        set -- "$@" "$word"
        shift
    done
fi
exec "$@"
