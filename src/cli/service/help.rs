//! Descriptions for the help pages of `ipfs-cluster-service`.

pub(super) const APP: &str = "
A peer keeps a pinset together with the other peers of its cluster, and sees to
it that the IPFS daemon beside it pins what is its share. It serves a REST API
for ipfs-cluster-ctl and other clients, and an IPFS Proxy that looks like the
daemon's own API and pins in the cluster.

A peer needs two files, which \"init\" makes: service.json, the configuration,
and identity.json, its key. They lie in ~/.ipfs-cluster unless --config or
IPFS_CLUSTER_PATH name another folder.

EXAMPLES:

Start a cluster, then print the command that joins another machine to it:

$ ipfs-cluster-service up
$ ipfs-cluster-service invite

Make a configuration, then run the peer:

$ ipfs-cluster-service init
$ ipfs-cluster-service daemon

Both at once, with an IPFS node in the same process:

$ ipfs-cluster-service daemon --init --embedded

Run it and join the cluster of another peer:

$ ipfs-cluster-service daemon --bootstrap /ip4/192.168.1.2/tcp/9096/p2p/<peer id>

Log levels are set for all components or for single ones:

$ ipfs-cluster-service --loglevel info,cluster:debug,pintracker:debug daemon
";

pub(super) const UP: &str = "
The first run writes a configuration with an embedded IPFS node, repair on, the
IPFS proxy in kubo mode, and APIs that accept only this machine's host name,
localhost and IP addresses. CLUSTER_* environment variables override these
settings. Later runs keep the configuration, and fail if a flag or the token
contradicts it. The same command line therefore starts the peer again.

The embedded node joins the public IPFS network unless the first peer of the
cluster was created with --private.

Without a token, the peer starts a new cluster. The token can also be given in
IPFS_CLUSTER_JOIN, or in the file that IPFS_CLUSTER_JOIN_FILE names. That keeps
it out of the process list.
";

pub(super) const INVITE: &str = "
Prints one line, to be run on the new machine. The token in it has this peer's
addresses and the cluster's settings. It contains the cluster secret and does
not expire, so treat it like a password. One token serves any number of peers.

The addresses are cluster.announce_multiaddress or, if that is empty, those of
this machine's network interfaces. Behind a NAT or in a container, name the
public address with --address, which can be repeated.
";

pub(super) const DOCTOR: &str = "
Checks the configuration, the ports, the disks, the IPFS daemon, the clock and
the connection to each known member. It tells a wrong cluster secret from a
closed or blocked port. Each problem is printed with its fix, and the exit code
is 1 if a check fails. The peer may be running or stopped. Run doctor as the
peer's user and with its CLUSTER_* environment variables.
";

pub(super) const INIT: &str = "
Writes a new service.json and, unless there is one, a new identity.json.

With a URL, service.json only points to it, and the daemon fetches its
configuration from there at every start. Without, it holds the defaults, a new
cluster secret, and the values of CLUSTER_* variables. With --custom-secret the
secret is asked for.

An existing configuration is replaced after confirmation or with --force; an
identity never is: remove identity.json for a new one.

With --peers, the peerstore file gets these addresses, and their peers become
the \"trusted_peers\" of \"crdt\" or the \"init_peerset\" of \"raft\".

A service.json of versions 0.0.x, which had no sections, is carried over with
--convert, or where the question is answered with yes; the old file is kept.

Data is kept in LMDB whichever datastore is chosen; the sections of the others
are written for programs that edit them and for peers of the original
implementation, which do not start with \"lmdb\" alone.
";

pub(super) const EXPORT: &str = "
Writes the pinset of this peer as JSON, one pin per line, to standard output or
to a file: for backups and for moving pins to another peer.
";

pub(super) const IMPORT: &str = "
Replaces the pinset of this peer by the pins of a file that \"export\" made, or
of standard input where no file is named: one after another, or a JSON list.
Everything is read and checked before the old pinset is touched.
";

pub(super) const CLEANUP: &str = "
Removes the pinset and the consensus state of this peer. Its configuration,
identity and peerstore stay, so it rejoins its cluster at the next start.
";

pub(super) const NODE: &str = "
Runs the IPFS node that a peer has in its own process with \"--embedded\", and
nothing else: a small IPFS daemon that speaks Kubo's RPC. It is configured by
section ipfs_connector.embedded of service.json, where there is one, and by the
variables CLUSTER_EMBEDDED_...; its RPC is on the socket node-socket in the
configuration folder, and where api_listen_multiaddress says so.
";

pub(super) const DEMO: &str = "
Starts a cluster on this machine, in this process: several peers, each with its
own IPFS node, REST API, IPFS proxy, pinning service and gateway, all on free
ports of 127.0.0.1. Prints the addresses, then a table of what the peers do.
Everything is stored in a temporary folder, which is removed at the end.
";
