# Functions that pre-stop.sh and scale-down.sh share. The templates put this file in front of them.

# ctl_at POD TIMEOUT ARGUMENTS
ctl_at() {
    host=/dns4/$1.$PEER_DOMAIN/tcp/9094
    shift
    ipfs-cluster-ctl --host "$host" --force-http --timeout "$@"
}

# The next two functions take the output of `health raft`.
knows_leader() {
    echo "$1" | grep 'Leader: ' | grep -qv 'Leader: none'
}

voters() {
    echo "$1" | grep -E '^ *- .* \| (leader|follower) \|'
}

# keeps_quorum RAFT_HEALTH LEAVING_IDS: succeeds if more than half of the voters are not leaving and know a leader.
keeps_quorum() {
    n_working=0
    # The name of a member is that of its pod. It is empty if the member has not been seen.
    for name in $(voters "$1" | grep -vF "$2" | cut -d '|' -f 2); do
        if knows_leader "$(ctl_at "$name" 5 health raft 2>/dev/null)"; then
            n_working=$((n_working + 1))
        fi
    done
    [ $((n_working * 2)) -gt "$(voters "$1" | wc -l)" ]
}
