# Starts the peer of a pod. The configuration is written anew at each start, so that it follows the chart's values.
umask 077
mkdir -p "$IPFS_CLUSTER_PATH"
cd "$IPFS_CLUSTER_PATH"
if [ -e service.json ] && ! grep -q "\"$CONSENSUS\": {" service.json; then
    echo "This volume does not belong to a $CONSENSUS cluster. Restore the previous value of consensus." >&2
    exit 1
fi

# IDENTITIES has one line for each pod, so every peer knows the addresses of the others before they run.
ordinal=${CLUSTER_PEERNAME##*-}
n=0 identity='' others=''
while read -r id key; do
    if [ "$n" -eq "$ordinal" ] && [ -n "$key" ]; then
        identity="{\"id\": \"$id\", \"private_key\": \"$key\"}"
    elif [ "$n" -lt "$REPLICAS" ]; then
        others="${others:+$others,}/dns4/${CLUSTER_PEERNAME%-*}-$n.$PEER_DOMAIN/tcp/9096/p2p/$id"
    fi
    n=$((n + 1))
done <<END
$IDENTITIES
END
unset IDENTITIES
if [ -z "$identity" ]; then
    echo "The Secret has no identity for $CLUSTER_PEERNAME. Scale with helm upgrade, or add one to your own Secret." >&2
    exit 1
fi
echo "$identity" >identity.json

set -- --force --consensus "$CONSENSUS"
if [ "$IPFS_NODE" = embedded ]; then
    set -- "$@" --embedded
fi
CLUSTER_PEERADDRESSES=$others ipfs-cluster-service init "$@"
echo "$others" | tr , '\n' >peerstore

# The key is derived from the cluster secret, and does not reveal it.
rm -f swarm.key
if [ "$IPFS_PRIVATE" = true ]; then
    printf '/key/swarm/psk/1.0.0/\n/base16/\n%s\n' "$(echo "ipfs $CLUSTER_SECRET" | sha256sum | cut -c 1-64)" >swarm.key
fi

# A Raft peer with --bootstrap never founds a cluster, so pod 0 has none. It founds one only after all peers in its
# peerstore have reported that they have no state. It therefore cannot found a second cluster after losing its volume.
if [ -z "$others" ] || [ "$CONSENSUS-$ordinal" = raft-0 ]; then
    exec ipfs-cluster-service daemon
fi
exec ipfs-cluster-service daemon --bootstrap "$others"
