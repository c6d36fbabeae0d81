# Functions for the hidden steps of a page. Every shell of the manual test loads this file.
# $LAB is the page's temporary directory. Process 1 holds the network namespace with the bridge.

# machine NAME: creates a machine unless it exists. nodeN has the address 10.0.0.N; others count from 10.0.0.101.
machine() {
    local name=$1 number pid
    [ -e "$LAB/machines/$name" ] && return
    if [[ $name =~ ^node([0-9]+)$ ]]; then
        number=${BASH_REMATCH[1]}
    else
        number=$((101 + $(ls "$LAB/machines" | grep -cv '^node[0-9]*$' || true)))
    fi
    # The holder prints its ID once it is in the new namespaces.
    pid=$(unshare --net --uts sh -c 'echo $$; exec sleep infinity >/dev/null' 2>/dev/null &)
    mkdir -p "$LAB/home/$name" &&
        nsenter -t 1 -n sh -ec "ip link add port$number type veth peer name eth0 netns $pid
            ip link set port$number master bridge up" &&
        nsenter -t "$pid" -n -u sh -ec "hostname $name; ip link set lo up; ip link set eth0 addrgenmode none || true
            ip address add 10.0.0.$number/24 dev eth0; ip link set eth0 up" &&
        echo "10.0.0.$number $name $name.example.org" >>"$LAB/hosts" &&
        echo "$pid" >"$LAB/machines/$name"
}

# on NAME COMMAND...: runs a program or one of these functions on a machine, in its home directory.
on() {
    machine "$1" && HOME=$LAB/home/$1 nsenter -t "$(<"$LAB/machines/$1")" -n -u \
        bash -c '. "$LAB/functions.sh"; cd && "$@"' bash "${@:2}"
}

# retry COMMAND...: repeats a command until it succeeds, for up to 90 seconds.
retry() {
    local deadline=$((SECONDS + 90))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || { "$@"; return; }
        sleep 0.2
    done
}

# prints PATTERN COMMAND...: succeeds if a line of the command's output matches the extended regular expression.
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    grep -E -- "$1" <<<"$output" || { echo "$output"; return 1; }
}

# spawn COMMAND...: starts a command in the background. Its output is shown if the page fails.
spawn() {
    (set -m; "$@" >>"$LAB/logs/$HOSTNAME-${1##*/}" 2>&1 </dev/null &)
}

# start_peer ARGUMENT...: starts ipfs-cluster-service and waits until the peer is ready on the default port.
start_peer() {
    spawn ipfs-cluster-service "$@"
    retry prints '^12D3Koo' ipfs-cluster-ctl id >/dev/null
}

# sees_peers N: succeeds if this machine's peer has the metrics of N peers, and so can allocate pins to them.
sees_peers() {
    local metric
    for metric in ping freespace tag:group; do
        [ "$(ipfs-cluster-ctl health metrics $metric | grep -c '^12D3Koo')" = "$1" ] || return
    done
}

# start_cluster N [FLAG...]: runs `up FLAG...` on node1, joins node2 to nodeN, and waits until all see each other.
start_cluster() {
    local number token
    on node1 start_peer up "${@:2}" || return
    token=$(on node1 ipfs-cluster-service invite 2>/dev/null | grep -o 'join1_[^ ]*') || return
    for number in $(seq 2 "$1"); do on "node$number" start_peer up --join "$token" || return; done
    for number in $(seq "$1"); do on "node$number" retry sees_peers "$1" || return; done
}

# start_kubo: starts Kubo on its default ports, with a new repository if there is none.
start_kubo() {
    [ -e "${IPFS_PATH:-$HOME/.ipfs}/config" ] || ipfs init --empty-repo >/dev/null || return
    spawn ipfs daemon
    retry ipfs --api /ip4/127.0.0.1/tcp/5001 id
}

# stop [SIGNAL [PROGRAM]]: signals this machine's peers and followers, or PROGRAM, and waits until they have exited.
stop() {
    local process program
    for process in /proc/[0-9]*; do
        [ "$process/ns/uts" -ef /proc/self/ns/uts ] && program=$(readlink "$process/exe") || continue
        [[ ${program##*/} =~ ^(${2:-ipfs-cluster-service|ipfs-cluster-follow})$ ]] || continue
        kill -s "${1:-TERM}" "${process#/proc/}" && retry test ! -e "$process" || return
    done
}

# configure JSON: merges JSON into this machine's service.json, as the reader would with an editor.
configure() {
    local file=$HOME/.ipfs-cluster/service.json merged
    merged=$(jq ". * $1" "$file") && echo "$merged" >"$file"
}
