# Starts Kubo. This replaces the entry point of its image, which would open the RPC to other pods without credentials.
umask 077

# If nobody has chosen, an empty volume becomes private, and a used one stays as it is.
if [ -z "$IPFS_PRIVATE" ]; then
    mkdir -p "$IPFS_PATH"
    [ -e "$IPFS_PATH/config" ] || touch "$IPFS_PATH/swarm.key.required"
    if [ -e "$IPFS_PATH/swarm.key" ] || [ -e "$IPFS_PATH/swarm.key.required" ]; then
        IPFS_PRIVATE=true
    fi
fi

[ -e "$IPFS_PATH/config" ] || ipfs init --empty-repo
ipfs config Addresses.API /ip4/127.0.0.1/tcp/5001
ipfs config Addresses.Gateway /ip4/127.0.0.1/tcp/9098
ipfs config Datastore.StorageMax "${STORAGE_MAX_BYTES}B"
ipfs config --json Discovery.MDNS.Enabled false

# SWARM_ANNOUNCE has one line for each pod. The marker file distinguishes these addresses from any that were set by hand.
announce=$(echo "$SWARM_ANNOUNCE" | sed -n "$((${POD_NAME##*-} + 1))p")
if [ -n "$announce" ]; then
    touch "$IPFS_PATH/announced-by-chart"
    ipfs config --json Addresses.AppendAnnounce "[\"$(echo "$announce" | sed 's/,/","/g')\"]"
elif [ -e "$IPFS_PATH/announced-by-chart" ]; then
    ipfs config --json Addresses.AppendAnnounce '[]'
    rm "$IPFS_PATH/announced-by-chart"
fi

if [ "$IPFS_PRIVATE" = true ]; then
    touch "$IPFS_PATH/swarm.key.required"
    printf '/key/swarm/psk/1.0.0/\n/base16/\n%s\n' "$(echo "ipfs $CLUSTER_SECRET" | sha256sum | cut -c 1-64)" \
        >"$IPFS_PATH/swarm.key"
    # Kubo refuses to use the services of the public network in a private one.
    ipfs config profile apply autoconf-off >/dev/null
    ipfs config --json AutoTLS.Enabled false
    ipfs config Routing.Type dht
    export LIBP2P_TCP_MUX=false LIBP2P_FORCE_PNET=1
elif [ -e "$IPFS_PATH/swarm.key" ] || [ -e "$IPFS_PATH/swarm.key.required" ]; then
    if [ "$IPFS_SWITCH_TO" != public ]; then
        echo "This volume belongs to a private cluster. Set ipfs.private=true, or ipfs.switchTo=public to publish its content." >&2
        exit 1
    fi
    ipfs config profile apply autoconf-on >/dev/null
    ipfs config --json AutoTLS.Enabled null
    ipfs config Routing.Type auto
    rm -f "$IPFS_PATH/swarm.key" "$IPFS_PATH/swarm.key.required"
fi
exec ipfs daemon --migrate
