//! Descriptions for the help pages of `ipfs-cluster-service`.

pub(super) const APP: &str = "
A peer shares a pinset with the other peers of its cluster, and makes its IPFS
daemon pin the content that is allocated to it. It serves a REST API for
ipfs-cluster-ctl and other clients, and an IPFS proxy that behaves like the
daemon's own API but pins in the cluster.

A peer needs two files, which \"init\" creates: its configuration, service.json,
and its key, identity.json. They are in ~/.ipfs-cluster unless --config or
IPFS_CLUSTER_PATH names another directory.

EXAMPLES:

Start a cluster, then print the command that joins another machine to it:

$ ipfs-cluster-service up
$ ipfs-cluster-service invite

Change a setting:

$ ipfs-cluster-service config set cluster.peername nas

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
settings. Later runs keep the configuration, and fail if a flag or the
invitation contradicts it. The same command line therefore starts the peer again.
To change a setting later, use \"config set\".

The embedded node stores up to 10 GB and collects garbage automatically.
--storage sets another limit, and saves it even if the peer exists already. A
share of the disk is saved as a number of bytes.

--domain opens the embedded node to browsers and other HTTP clients under a host
name or a public IP address. It saves the settings, even if the peer exists
already, and prints a Caddyfile that exposes the gateway and the secure
WebSocket, but no API.

A new cluster is private: only its own machines can fetch its content. With
--public or --domain, it joins the public IPFS network instead. A peer that
joins takes the privacy of its cluster.

Without an invitation, the peer starts a new cluster. The invitation can also be
given in IPFS_CLUSTER_JOIN, or in the file that IPFS_CLUSTER_JOIN_FILE names.

If a peer has run in the directory and its files are gone, its disk may not be
mounted. A new cluster then needs --new-cluster.
";

pub(super) const INVITE: &str = "
Prints one line, to be run on the new machine. The invitation in it has this
peer's addresses and the cluster's settings. It contains the cluster secret and
does not expire, so treat it like a password. It serves any number of peers.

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
Writes a new service.json and, unless one exists, a new identity.json.

With a URL, service.json only refers to it, and the daemon fetches its
configuration from there at every start. Without a URL, the file has the
defaults, a new cluster secret and the values of the CLUSTER_* environment
variables. With --custom-secret, you are prompted for the secret.

An existing configuration is replaced after confirmation or with --force. An
identity is never replaced. To get a new one, remove identity.json.

With --peers, the addresses are written to the peerstore file, and their peers
become the \"trusted_peers\" of \"crdt\" or the \"init_peerset\" of \"raft\".

A service.json of versions 0.0.x, which has no sections, is converted with
--convert or after confirmation. The old file is kept.

Data is stored in LMDB whichever datastore is chosen. The sections of the other
datastores are written for programs that edit them, and for Go peers, which do
not start with only an \"lmdb\" section.
";

pub(super) const EXPORT: &str = "
Writes the pinset of this peer as JSON, one pin per line, to standard output or
to a file: for backups and for moving pins to another peer. If the pinset is
empty or may be incomplete, the file that is replaced is kept as FILE.old.N.
";

pub(super) const IMPORT: &str = "
Replaces the pinset of this peer with the pins in a file that \"export\" wrote.
Without a file, it reads standard input. The input is a sequence or a JSON list
of pins. All of it is read and checked before the old pinset is changed. The
old state is kept as lmdb.old.0, or as raft.old.0 in Raft mode.
";

pub(super) const CLEANUP: &str = "
Removes the pinset and the consensus state of this peer. Its configuration,
identity and peerstore stay, so it rejoins its cluster at the next start. File
names, tokens and the list of removed pins stay too.
";

pub(super) const NODE: &str = "
Runs only the embedded IPFS node, a small IPFS daemon with Kubo's RPC API. It is
configured by ipfs_connector.embedded and ipfs_connector.blockstore in
service.json, if there is one, and by the CLUSTER_EMBEDDED_* and
CLUSTER_BLOCKSTORE_* environment variables. The RPC API listens on node-socket
in the configuration directory, and on api_listen_multiaddress.
";

pub(super) const ADOPT: &str = "
Takes over the peer ID, IPNS keys and records, swarm key, denylists, pins, MFS and
blocks of a stopped Kubo, and switches the stopped peer to its embedded IPFS node.
If there is no peer, it creates one as \"up\" does. The default directory is
Kubo's own default. Its datastore must be flatfs with LevelDB.

It translates Kubo's settings, or names them with their effect. If the node would
lack a restriction that Kubo has, the command lists those and changes nothing.

Kubo's data stays unchanged, unless you pass --delete-blocks. You can interrupt
the command and repeat it. It ends with a list of what it did not take over. The
exit code is 4 if that includes data.
";

pub(super) const REBUILD_INDEX: &str = "
Reads the pack files of the embedded IPFS node, and writes a new index of their
blocks. Use it if the index is damaged or lost. Pins, keys and the MFS are kept.
Stop the peer first, and run the command as the peer's user and with its
CLUSTER_* environment variables. Like \"node\", it needs no service.json.
";

pub(super) const DEMO: &str = "
Starts a cluster on this machine, in this process: several peers, each with its
own IPFS node, REST API, IPFS proxy, pinning service and gateway, all on free
ports of 127.0.0.1. Prints the addresses, then a table of what the peers do.
Everything is stored in a temporary folder, which is removed at the end.
";
