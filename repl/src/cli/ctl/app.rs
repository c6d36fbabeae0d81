//! Declares the commands and flags of ctl.
//!
//! Names, usage lines and defaults match the Go implementation. The long descriptions differ.

use cluster_compat::go::time::Duration;
use cluster_compat::types::DEFAULT_SHARD_SIZE;

use super::query::query_help;
use super::{moves, query};
use crate::cli::complete;
use crate::cli::declare::{command, group, hidden};
use crate::cli::table::{App, Command, Flag};

/// The ipfs-cluster version that ctl reports.
const VERSION: &str = "1.1.6";

/// Default value of the `--host` flag.
const DEFAULT_HOST: &str = "/ip4/127.0.0.1/tcp/9094";

const ABOUT: &str = "
ipfs-cluster-ctl talks to the REST API of a cluster peer and prints its answers,
for people or, with --encoding json, for programs.

The peer is expected at /ip4/127.0.0.1/tcp/9094. Use --host for another one, or
for several, comma-separated: the first that answers is used. A name that stands
for several addresses counts as several hosts. A host is a multiaddress,
host:port, or a URL such as https://example.org/cluster.

\"ipfs-cluster-ctl help <command>\" tells more about a command.
";

const WAIT: &str = "Wait for the pin to reach the minimum replication factor before returning";
const WAIT_LIMIT: &str = "How many peers should reach the desired status to finish waiting";
const WAIT_TIMEOUT: &str = "How long to --wait (in seconds). Default: forever";
const ALLOCATIONS: &str = "Optional comma-separated list of peer IDs";
const METADATA: &str = "Pin metadata: key=value. Can be added multiple times";

/// Returns the declaration of `ipfs-cluster-ctl` with all its commands and flags.
pub fn app() -> App {
    let mut app = App {
        name: "ipfs-cluster-ctl".to_owned(),
        usage: "CLI for IPFS Cluster".to_owned(),
        version: VERSION.into(),
        description: ABOUT,
        flags: globals(),
        commands: vec![
            command(
                "id",
                "",
                "Retrieve peer information",
                "\nShows who the contacted peer is: its addresses and its IPFS daemon.\n",
                vec![],
            ),
            group(
                "peers",
                "List and manage IPFS Cluster peers",
                [peers(), moves::peers_subcommands(), super::maintenance::commands()].concat(),
            ),
            add(),
            group(
                "pin",
                "Pin and unpin and list items in IPFS Cluster",
                [pin(), moves::pin_subcommands()].concat(),
            ),
            status(),
            command(
                "recover",
                "[CID]",
                "Recover tracked items in error state",
                "
Tries again what failed: pinning or unpinning one CID, or, without an argument,
every CID that is in error. The answer shows where they stand then.

With --local, only the contacted peer tries again.
",
                vec![local()],
            ),
            command(
                "version",
                " ",
                "Retrieve cluster version",
                "\nShows the version of the contacted peer; that of this program is shown by -v.\n",
                vec![],
            ),
            group("health", "Cluster monitoring information", health()),
            group("ipfs", "Manage IPFS daemon", vec![gc(), super::mfs::restore_command()]),
            hidden(command("commands", " ", "List all commands", "", vec![])),
            hidden(command(
                "why",
                "CID",
                "All that is known of one CID, and what to do next",
                "
Shows whether it is in the pinset, which peers should hold it and which do, what
each has tried and when it tries again, and by which metrics they were chosen.
",
                vec![],
            )),
            hidden(command(
                "audit",
                " ",
                "Pins that lack copies or have too many",
                "
Compares the pinset with the status on all members. Each pin that lacks copies or has
too many gets a line: the copies it should have, those it has, and the peers that lack
theirs, members that are away included. The last line has the totals.

Exit codes: 0 (no copy is missing), 4 (copies are missing), 1 and 2 (the peer could not
be asked, or refused).
",
                vec![Flag::bool("all", "list every pin")],
            )),
            moves::rebalance_command(),
            moves::moves_command(),
            super::tokens::command_group(),
            super::backup::backup_command(),
            hidden(command(
                "activity",
                "[PEER]",
                "What the IPFS daemons are fetching, and what waits",
                "
Shows for each member, or for one by its name or id, how many pins and unpins wait for
its IPFS daemon, which pins the daemon is fetching, and how many blocks a second come.
",
                vec![],
            )),
            hidden(group("orphans", "Pins of the IPFS daemons that the pinset does not have", orphans())),
            hidden(command(
                "events",
                " ",
                "What happens in the cluster, as it happens",
                "
A line for each event: pins that come and go, their states on the contacted peer,
errors, peers that come and go, alerts. It runs until it is stopped.

  events --type pinned,unpinned
  events --after 1797831000000000

With --after it goes on where an earlier run has ended: each event has an id.
",
                vec![
                    Flag::string(
                        "type",
                        "comma-separated types of events: pinned, unpinned, reallocated, state, error, peer_up, peer_down, alert, write",
                        "",
                    ),
                    Flag::string("cid", "comma-separated CIDs", ""),
                    Flag::string("peer", "comma-separated ids of peers", ""),
                    Flag::string("after", "the id of the event to go on after", ""),
                ],
            )),
            hidden(command(
                "shell",
                "[COMMAND]",
                "An interactive console with all of these commands and more",
                "\nThe same as ipfs-cluster-repl, for the same peer.\n",
                script_flags(),
            )),
            // These commands from old ipfs-cluster releases are still accepted, and run the commands that replaced
            // them.
            hidden(command(
                "sync",
                "[CID]",
                "Use recover and status",
                "\nRecovers what is in error, then shows the status, of one CID or of all.\n",
                vec![local()],
            )),
            hidden(group(
                "member",
                "Use peers",
                vec![command("ls", " ", "Use peers ls", "\nThe same as \"peers ls\".\n", vec![])],
            )),
        ],
        needs_command: false,
    };
    app.commands.extend(complete::commands());
    app
}

/// Declares the script flags that `ipfs-cluster-repl` and `ipfs-cluster-ctl shell` share.
pub(crate) fn script_flags() -> Vec<Flag> {
    vec![
        Flag::string("c", "run these `COMMANDS` and leave", ""),
        Flag::string("file, f", "run the commands of a `FILE` and leave; more arguments are $1, $2, …", ""),
        Flag::bool("keep-going, k", "go on after a command that failed"),
        Flag::bool("yes, y", "do what would otherwise be asked about"),
    ]
}

fn local() -> Flag {
    Flag::bool("local", "run operation only on the contacted peer")
}

fn globals() -> Vec<Flag> {
    vec![
        Flag::string(
            "host, l",
            "API endpoints: multiaddresses, host:port or URLs (comma-separated)",
            DEFAULT_HOST,
        ),
        Flag::string(
            "secret",
            "cluster secret (32 byte pnet-key) as needed. Only when using the LibP2P endpoint",
            "",
        ),
        Flag::bool("https, s", "use https to connect to the API"),
        Flag::bool(
            "no-check-certificate",
            "do not verify server TLS certificate. only valid with --https flag",
        ),
        Flag::string("encoding, enc", "output format encoding [text, json]", "text"),
        Flag::int("timeout, t", "number of seconds to wait before timing out a request", 0),
        Flag::bool("debug, d", "set debug log level"),
        Flag::string(
            "basic-auth",
            "<username>[:<password>] specify BasicAuth credentials for server that
requires authorization. implies --https, which you can disable with --force-http",
            "",
        )
        .env("CLUSTER_CREDENTIALS"),
        Flag::bool("force-http, f", "force HTTP. only valid when using BasicAuth"),
        Flag::string(
            "token",
            "bearer token, from \"token create\" or POST /token. implies --https like --basic-auth",
            "",
        )
        .env("CLUSTER_TOKEN")
        .hidden(),
    ]
}

fn orphans() -> Vec<Command> {
    vec![
        command(
            "ls",
            " ",
            "List pins that the cluster has left behind",
            "
Lists what the IPFS daemons pin although the pinset does not have it there: pins that
were gone after an import or a cleanup of the state, and unpins that have yet to be
done. With --all also what the cluster did not pin, and so never removes.
",
            vec![Flag::bool("all", "also list what others have pinned"), local()],
        ),
        command(
            "rm",
            "[CID1] [CID2]...",
            "Unpin what the cluster has left behind",
            "
Unpins all that \"orphans ls\" lists, or some of it, on all members. What others than
the cluster have pinned stays.
",
            vec![local()],
        ),
    ]
}

fn peers() -> Vec<Command> {
    vec![
        command(
            "ls",
            " ",
            "list the nodes participating in the IPFS Cluster",
            "\nShows every member of the cluster as \"id\" shows the contacted one.\n",
            vec![],
        ),
        command(
            "rm",
            "<peer ID>",
            "remove a peer from the Cluster",
            "
Takes a peer out of the cluster (raft only). It stops by itself if it is running.
The other peers should be running, so that all learn about it.
",
            vec![],
        ),
    ]
}

fn add() -> Command {
    command(
        "add",
        "<path>",
        "Add a file or directory to ipfs and pin it in the cluster",
        "
Sends files and folders of this machine, or the content of web addresses, to the
peer, which cuts them into blocks, writes the blocks to the IPFS daemons chosen
for the pin, and pins the result. Options of the DAG are those of \"ipfs add\".
Several paths are wrapped in a directory. The path - is standard input.

All chosen daemons get the blocks while they are sent; with --local only the
contacted peer's daemon does, which is faster, and the others fetch them later.

With --format car the blocks of a CAR file are imported as they are, and its roots
pinned.

With --shard the blocks are spread over shards, each pinned on peers of its own.

Replication factors: -1 is every peer, 0 what the cluster is configured for.
",
        vec![
            Flag::bool("recursive, r", "Add directory paths recursively"),
            Flag::bool("quiet, q", "Write only hashes to output (one per line)"),
            Flag::bool("quieter, Q", "Write only final hash to output"),
            Flag::bool("no-stream", "Buffer output locally. Produces a valid JSON array with --enc=json."),
            Flag::bool("local", "Add to local peer but pin normally"),
            Flag::string("name, n", "Sets a name for this pin", ""),
            Flag::int(
                "replication-min, rmin",
                "Sets the minimum replication factor for pinning this file",
                0,
            ),
            Flag::int(
                "replication-max, rmax",
                "Sets the maximum replication factor for pinning this file",
                0,
            ),
            Flag::string("expire-in", "Duration after which the pin should be unpinned automatically", ""),
            Flag::list("metadata", METADATA),
            Flag::string("allocations, allocs", ALLOCATIONS, ""),
            Flag::bool("no-pin", "Do not pin after adding"),
            Flag::bool("wait", WAIT),
            Flag::duration("wait-timeout, wt", WAIT_TIMEOUT, Duration::ZERO),
            Flag::bool("wrap-with-directory, w", "Wrap a with a directory object"),
            Flag::string("format", "'unixfs' (add as unixfs DAG), 'car' (import CAR file)", "unixfs"),
            Flag::string("layout", "Dag layout to use for dag generation: balanced or trickle", ""),
            Flag::bool("hidden, H", "Include files that are hidden.  Only takes effect on recursive add"),
            Flag::string("chunker, s", "'size-<size>' or 'rabin-<min>-<avg>-<max>'", "size-262144"),
            Flag::bool("raw-leaves", "Use raw blocks for leaves (experimental)"),
            Flag::int("cid-version", "CID version. Non default implies raw-leaves", 0),
            Flag::string("hash", "Hash function to use. Implies cid-version=1", "sha2-256"),
            Flag::bool("nocopy", "Add the URL using filestore. Implies raw-leaves. (experimental)"),
            Flag::bool("progress, p", "Show on standard error how much has been sent"),
            Flag::string("stdin-name", "Name of what is read from standard input (path -)", ""),
            Flag::bool("shard", "Spread the content over shards, each allocated on its own (experimental)"),
            Flag::int("shard-size", "Most bytes of a shard", DEFAULT_SHARD_SIZE as i64),
        ],
    )
}

fn wait_flags(no_status: &'static str) -> [Flag; 4] {
    [
        Flag::bool("no-status, ns", no_status),
        Flag::bool("wait, w", WAIT),
        Flag::int("wait-limit, wl", WAIT_LIMIT, 0),
        Flag::duration("wait-timeout, wt", WAIT_TIMEOUT, Duration::ZERO),
    ]
}

fn pin() -> Vec<Command> {
    let mut add = vec![
        Flag::int("replication, r", "Sets a custom replication factor (overrides -rmax and -rmin)", 0),
        Flag::int("replication-min, rmin", "Sets the minimum replication factor for this pin", 0),
        Flag::int("replication-max, rmax", "Sets the maximum replication factor for this pin", 0),
        Flag::string("allocations, allocs", ALLOCATIONS, ""),
        Flag::string("name, n", "Sets a name for this pin", ""),
        Flag::string("mode", "Select a way to pin: recursive or direct", "recursive"),
        Flag::string("expire-in", "Duration after which pin should be unpinned automatically", ""),
        Flag::list("metadata", METADATA),
    ];
    add.extend(wait_flags("Prevents fetching pin status after pinning (faster, quieter)"));
    let mut update = vec![
        Flag::string("name, n", "Sets a name for this updated pin", ""),
        Flag::string(
            "expire-in",
            "Duration after which the pin should be unpinned automatically after updating",
            "",
        ),
    ];
    update.extend(wait_flags("Prevents fetching pin status after updating (faster, quieter)"));
    vec![
        command(
            "add",
            "<CID|Path>",
            "Pin an item in the cluster",
            "
Puts a CID, or what a path leads to, into the pinset. The answer is its status a
moment later; the daemons that were chosen go on pinning it.

Replication factors: -1 is every peer, 0 what the cluster is configured for. Peers
named with --allocations are preferred to others within those factors.
",
            add,
        ),
        command(
            "rm",
            "<CID|Path>",
            "Unpin an item from the cluster",
            "
Takes a CID, or what a path leads to, out of the pinset, and so out of the daemons
that hold it. It is gone from \"pin ls\" at once, from the daemons soon after.
",
            wait_flags("Prevents fetching pin status after unpinning (faster, quieter)").into(),
        ),
        command(
            "update",
            "<existing-CID> <new-CID|Path>",
            "Pin a new item based on an existing one",
            "
Adds a pin with the options and on the peers of an existing one. Daemons use their
own \"pin update\", which is fast where both have content in common.

The existing pin stays; remove it with \"pin rm\".
",
            update,
        ),
        command(
            "ls",
            "[CID]",
            "List items in the cluster pinset",
            concat!(
                "
Lists the pinset: which CIDs the cluster holds, on which peers, with which options.
Where they stand in the daemons is shown by \"status\".

Types for --filter, without effect on a single CID:
  - all (default)
  - pin (recursive and direct)
  - meta-pin (roots of sharded adds)
  - clusterdag-pin (their indexes)
  - shard-pin (their shards)
",
                query_help!()
            ),
            [
                vec![Flag::string("filter", "Comma separated list of pin types. See help above.", "all")],
                query::flags(),
            ]
            .concat(),
        ),
        hidden(command(
            "edit",
            "<CID>",
            "Change options of a pin and keep the others",
            "
Changes the options that are given. More copies come to peers that are chosen as for a
new pin; where there are to be fewer, peers release theirs.
",
            vec![
                Flag::string("name, n", "Another name; \"\" is none", ""),
                Flag::int("replication, r", "Another replication factor (overrides -rmax and -rmin)", 0),
                Flag::int("replication-min, rmin", "Another minimum replication factor", 0),
                Flag::int("replication-max, rmax", "Another maximum replication factor", 0),
                Flag::string("expire-in", "Time from now after which it is unpinned, or \"never\"", ""),
                Flag::list("metadata", METADATA),
                Flag::list("remove-metadata", "Key of metadata that goes. Can be specified multiple times"),
            ],
        )),
    ]
}

fn status() -> Command {
    command(
        "status",
        "[CID1] [CID2]...",
        "Retrieve the status of tracked items",
        concat!(
            "
Shows where CIDs stand on each peer: those given, or all. With --local only the
contacted peer is asked.

With --filter, items are shown that have one of these statuses on some peer:

  - cluster_error
  - error
  - pin_error
  - pin_queued
  - pinned
  - pinning
  - queued
  - remote
  - sharded
  - unexpectedly_unpinned
  - unpin_error
  - unpin_queued
  - unpinned
  - unpinning
",
            query_help!()
        ),
        [vec![local(), Flag::string("filter", "comma-separated list of filters", "")], query::flags()]
            .concat(),
    )
}

fn health() -> Vec<Command> {
    vec![
        command(
            "graph",
            "",
            "create a graph displaying connectivity of cluster peers",
            "\nWrites who is connected to whom, peers and daemons, in the DOT language.\n",
            vec![
                Flag::string("file, f", "sets an output dot-file for the connectivity graph", ""),
                Flag::bool(
                    "all-ipfs-peers",
                    "causes the graph to mark nodes for ipfs peers not directly in the cluster",
                ),
            ],
        ),
        command(
            "metrics",
            "<metric name>",
            "List latest metrics logged by this peer",
            "
Shows the latest valid metric of this name that the contacted peer has from each
member; without a name, which metrics there are: usually freespace, pinqueue, ping
and tag:group.
",
            vec![],
        ),
        command(
            "alerts",
            "",
            "List the latest expired metric alerts",
            "
Shows the metrics that expired without a new one in their place, newest first. A
lost ping can make the cluster pin content elsewhere.
",
            vec![],
        ),
        command(
            "bandwidth",
            "",
            "Lists bandwidth stats for libp2p protocols",
            "\nShows bytes and rates, by libp2p protocol, of the contacted peer.\n",
            vec![],
        ),
        hidden(command(
            "raft",
            "",
            "Show leader, term and members of a cluster in raft mode",
            "
Shows whom the contacted peer follows, how far its pinset is, and how many entries
of the leader's log each member has still to confirm.
",
            vec![],
        )),
    ]
}

fn gc() -> Command {
    command(
        "gc",
        "",
        "run garbage collection on IPFS repos of cluster peers",
        "\nCollects garbage in the repositories of all daemons, or of the contacted peer's (--local).\n",
        vec![local()],
    )
}
