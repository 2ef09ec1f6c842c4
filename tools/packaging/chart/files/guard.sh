#!/bin/sh
# Follows api.sh. Refuses values that would cost the cell its quorum, its key or replicas.
domain=$(grep -oP '^search .*? svc\.\K\S+' /etc/resolv.conf) || domain=${CLUSTER_DOMAIN:?}
if [ "$domain" != "$CLUSTER_DOMAIN" ]; then
    # A name server can have further domains. curl exits with 6 for an unknown host.
    curl -s --max-time 30 -o /dev/null "https://kubernetes.default.svc.$CLUSTER_DOMAIN" ||
        [ $? != 6 ] ||
        fail "the servers would not find each other in $CLUSTER_DOMAIN: set clusterDomain=$domain"
fi

# The servers' claims outlive a release, so they describe the cell.
request persistentvolumeclaims 200 || fail "the namespace does not exist"
cp reply claims

claimed() { # claimed ROLE: the numbers of the servers that have a claim
    grep -oP "\"metadata\":\{\"name\":\"data-${NAME:?}-$1-\K[0-9]+(?=\")" claims || :
}

last=0
for number in $(claimed master); do
    [ "$number" -le "$last" ] || last=$number
done
if [ "$last" -gt 0 ]; then
    # The number of masters is odd, so the claim of the last one may be missing.
    founders=$((last / 2 * 2 + 1))
    [ "${MASTERS:?}" = $founders ] ||
        fail "cell.masters.replicas must stay $founders: the cell was created with that number"
    load "${CELL_SECRET:?}" cell.key || refuse_new_key "the masters' claims exist"
fi

for number in $(claimed chunkserver); do
    [ "$number" -gt "${CHUNKSERVERS:?}" ] || continue
    name=$NAME-chunkserver-$number
    refusal="cell.chunkservers.replicas=$CHUNKSERVERS would stop $name"
    [ -e servers ] || martlet chunkserver list --json >servers ||
        fail "$refusal, and the cell cannot say whether that server still has data." \
            "Set the value to $number or more."
    ! grep -qP "\"name\" *: *\"$name\"" servers ||
        fail "$refusal, which is still part of the cell. Keep the value at $number or more, or run" \
            "'martlet chunkserver drain $name' and 'martlet chunkserver remove $name'."
done
echo "the values fit the cell"
