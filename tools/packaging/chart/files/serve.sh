#!/bin/sh
# serve.sh master|chunkserver [OPTION...]: starts the server of a StatefulSet's pod.
set -eu
role=$1
shift
if [ "$role" = master ]; then
    set -- --listen 0.0.0.0:7420 --id "${POD_NAME##*-}" --peers "${PEERS:?}" --goal "${GOAL:?}" "$@"
else
    host=${NODE_NAME:?}
    # --host takes at most 59 characters.
    [ ${#host} -le 59 ] || host=$(printf '%.42s-%.16s' "$host" "$(echo "$host" | sha256sum)")
    set -- --listen 0.0.0.0:7421 --address "$POD_NAME.${DOMAIN:?}:7421" --name "$POD_NAME" \
        --host "$host" --masters "$PEERS" "$@"
fi
exec martlet "$role" serve --dir "/var/lib/martlet/$role" "$@"
