# Starts Kubo. This replaces the entry point of its image, which would open the RPC to other pods without credentials.
umask 077
[ -e "$IPFS_PATH/config" ] || ipfs init --empty-repo
ipfs config Addresses.API /ip4/127.0.0.1/tcp/5001
ipfs config Addresses.Gateway /ip4/127.0.0.1/tcp/9098
ipfs config Datastore.StorageMax "${STORAGE_MAX_BYTES}B"
ipfs config --json Discovery.MDNS.Enabled false

if [ "$IPFS_PRIVATE" = true ]; then
    printf '/key/swarm/psk/1.0.0/\n/base16/\n%s\n' "$(echo "ipfs $CLUSTER_SECRET" | sha256sum | cut -c 1-64)" \
        >"$IPFS_PATH/swarm.key"
    # Kubo refuses to use the services of the public network in a private one.
    ipfs config profile apply autoconf-off >/dev/null
    ipfs config --json AutoTLS.Enabled false
    ipfs config Routing.Type dht
    export LIBP2P_TCP_MUX=false
elif [ -e "$IPFS_PATH/swarm.key" ]; then
    ipfs config profile apply autoconf-on >/dev/null
    ipfs config --json AutoTLS.Enabled null
    ipfs config Routing.Type auto
    rm "$IPFS_PATH/swarm.key"
fi
exec ipfs daemon --migrate
