//! Declares the commands and flags of ctl.
//!
//! Names, usage lines and defaults match the Go implementation. The long descriptions differ.

use args::complete;
use args::declare::{accepting_empty, command, group, hidden};
use args::table::{App, Argument, Command, Flag};
use cluster_types::DEFAULT_SHARD_SIZE;
use cluster_types::go::time::Duration;

use super::cluster::space;
use super::cluster::{mfs, tokens};
use super::lookup;
use super::pinset::{backup, file_info, query, removed};
use super::placement::{maintenance, moves, orphans};
use super::shortcuts;
use super::upload::publish;

/// The ipfs-cluster version that ctl reports.
const VERSION: &str = "1.1.6";

/// Default value of the `--host` flag.
pub(super) const DEFAULT_HOST: &str = "/ip4/127.0.0.1/tcp/9094";

const ABOUT: &str = "
ipfs-cluster-ctl sends requests to the REST API of a cluster peer and prints the
responses as text or, with --json, as JSON.

  put notes.txt docs/   store a file in the folder docs, which keeps its versions
  add -r photos         store a directory as it is now
  ls                    list what is stored, with the date and CID of each version
  get CID old-photos    download one version into old-photos
  pin rm CID            remove it; \"pin restore CID\" undoes that
  health summary        check that everything is safe

A name such as photos works in place of a CID, unless several pins have it.

By default it contacts /ip4/127.0.0.1/tcp/9094. Use --host for another peer, or
for a comma-separated list: the first peer that responds is used. A host is a
multiaddress, host:port, or a URL such as https://example.org/cluster. If a name
has several addresses, each of them is tried.

\"ipfs-cluster-ctl help <command>\" describes a command.
";

const WAIT: &str = "Wait for the pin to reach the minimum replication factor before returning";
const WAIT_RM: &str = "Wait until every peer has unpinned the content before returning";
const WAIT_LIMIT: &str = "How many peers should reach the desired status to finish waiting";
const WAIT_TIMEOUT: &str = "How long to --wait, such as 90s or 1d. Default: forever";
const ALLOCATIONS: &str = "Optional comma-separated list of peer IDs or names";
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
                "\nShows the ID, the addresses and the IPFS daemon of the contacted peer.\n",
                vec![],
            ),
            group(
                "peers",
                "List and manage IPFS Cluster peers",
                [peers(), moves::peers_subcommands(), maintenance::commands()].concat(),
            ),
            add(),
            group(
                "pin",
                "Pin and unpin and list items in IPFS Cluster",
                [
                    pin(),
                    moves::pin_subcommands(),
                    removed::pin_subcommands(),
                    super::import::pin_subcommands(),
                    super::pinset::owners::pin_subcommands(),
                    super::pinset::hand_over::pin_subcommands(),
                ]
                .concat(),
            ),
            status(),
            accepting_empty(
                command(
                    "recover",
                    "[CID]",
                    "Recover tracked items in error state",
                    "
Retries the failed pin or unpin of one CID or, without an argument, of every CID
that is in error. It then shows their status.

With --local, only the contacted peer retries.
",
                    vec![local()],
                )
                .taking(&[Argument::Pin]),
            ),
            command(
                "version",
                " ",
                "Retrieve cluster version",
                "\nShows the version of the contacted peer. Use -v for the version of this \
                 program.\n",
                vec![],
            ),
            group("health", "Cluster monitoring information", health()),
            group(
                "ipfs",
                "Manage IPFS daemon",
                vec![gc(), mfs::restore_command()],
            ),
            hidden(command(
                "commands",
                " ",
                "List the commands that the Go implementation has",
                "",
                vec![],
            )),
            command(
                "why",
                "CID",
                "Explain the state of one CID and what to do next",
                "
Shows whether the CID is in the pinset, which peers it is allocated to and which
have it, their attempts and next retries, and the metrics that chose them.
",
                vec![],
            )
            .taking(&[Argument::Pin]),
            command(
                "audit",
                " ",
                "List pins that have too few or too many replicas",
                "
Compares the pinset with the status on all members. It lists each pin that has too
few or too many replicas, with the required and actual counts and the peers that
lack a replica, including offline peers. The last line has the totals.

Exit codes: 0 (no replica is missing), 4 (replicas are missing), 1 (the peer cannot
be reached), 2 (the peer returned an error).
",
                vec![Flag::bool("all", "list every pin")],
            ),
            super::content::ls_command(),
            super::content::cat_command(),
            super::content::get_command(),
            super::content::share_command(),
            super::upload::put::put_command(add()),
            super::folders::change::mkdir_command(),
            super::folders::change::cp_command(),
            super::folders::change::mv_command(),
            super::folders::history::versions_command(),
            shortcuts::rm_command(),
            super::folders::trash::command_group(),
            lookup::find::declare(),
            shortcuts::du_command(space::flags()),
            shortcuts::gc_command(vec![local()]),
            moves::rebalance_command(),
            moves::moves_command(),
            publish::publish_command(add()),
            publish::names_command(),
            tokens::command_group(),
            backup::backup_command(),
            super::archive::command_group(),
            command(
                "activity",
                "[PEER]",
                "Show what the IPFS daemons are fetching and what is queued",
                "
Shows how many pins and unpins are waiting for the IPFS daemon of each member,
which pins the daemon is fetching, and how many blocks it receives per second.
Give the name or ID of a peer to see only that peer.
",
                vec![],
            )
            .taking(&[Argument::Peer]),
            group(
                "orphans",
                "Manage pins of the IPFS daemons that are not in the pinset",
                orphans::commands(),
            ),
            command(
                "events",
                " ",
                "Print cluster events as they happen",
                "
Prints a line for each event until it is stopped: pins that are added or removed,
their states on the contacted peer, errors, peers that go online or offline, alerts.

  events --type pinned,unpinned
  events --after 1797831000000000

Each event has an ID. Use --after to resume where an earlier run ended.
",
                vec![
                    Flag::string(
                        "type",
                        "comma-separated types of events: pinned, unpinned, reallocated, state, \
                         error, peer_up, peer_down, alert, write",
                        "",
                    ),
                    Flag::string("cid", "comma-separated CIDs", ""),
                    Flag::string("peer", "comma-separated peer IDs or names", ""),
                    Flag::string("after", "resume after the event with this ID", ""),
                ],
            ),
            accepting_empty(
                command(
                    "shell",
                    "[COMMAND]...",
                    "Open an interactive shell with these commands and more",
                    "\nRuns the shell of ipfs-cluster-repl, connected to the same peer.\n",
                    script_flags(),
                )
                .taking(&[Argument::Command]),
            ),
            // These commands from old ipfs-cluster releases are still accepted, and run the
            // commands that replaced them.
            command(
                "sync",
                "[CID]",
                "Deprecated: use recover and status",
                "\nRetries failed pins and then shows the status of one CID or of all.\n",
                vec![local()],
            )
            .taking(&[Argument::Pin]),
            group(
                "member",
                "Deprecated: use peers",
                vec![command(
                    "ls",
                    " ",
                    "Deprecated: use peers ls",
                    "\nThe same as \"peers ls\".\n",
                    vec![],
                )],
            ),
        ],
        ..App::default()
    };

    app.commands.extend(complete::commands());
    app
}

/// Declares the script flags that `ipfs-cluster-repl` and `ipfs-cluster-ctl shell` share.
pub fn script_flags() -> Vec<Flag> {
    vec![
        Flag::string("c", "run these `COMMANDS` and exit", ""),
        Flag::string(
            "file, f",
            "run the commands of a `FILE` and exit; further arguments are $1, $2, …",
            "",
        ),
        Flag::bool("keep-going, k", "continue after a command fails"),
        Flag::bool("yes, y", "answer yes to all confirmation prompts"),
    ]
}

pub(super) fn local() -> Flag {
    Flag::bool("local", "run operation only on the contacted peer")
}

fn globals() -> Vec<Flag> {
    vec![
        Flag::string(
            "host, l",
            "API endpoints: multiaddresses, host:port or URLs (comma-separated)",
            DEFAULT_HOST,
        )
        .accepting_empty()
        .env("CLUSTER_HOST"),
        Flag::string(
            "secret",
            "cluster secret (32 byte pnet-key) as needed. Only when using the LibP2P endpoint",
            "",
        )
        .accepting_empty(),
        Flag::bool("https, s", "use https to connect to the API"),
        Flag::bool(
            "no-check-certificate",
            "do not verify server TLS certificate. only valid with --https flag, credentials or \
             an https:// host",
        ),
        Flag::string(
            "encoding, enc",
            "output format encoding [text, json]",
            "text",
        ),
        Flag::seconds(
            "timeout, t",
            "number of seconds to wait before timing out a request",
            0,
        ),
        Flag::bool("debug, d", "set debug log level"),
        Flag::string(
            "basic-auth",
            "<username>[:<password>] specify BasicAuth credentials for server that
requires authorization. implies --https, which you can disable with --force-http",
            "",
        )
        .accepting_empty()
        .env("CLUSTER_CREDENTIALS"),
        Flag::bool(
            "force-http, f",
            "force HTTP. only valid when using BasicAuth or a token",
        ),
        Flag::string(
            "token",
            "bearer token, from \"token create\" or POST /token. implies --https like --basic-auth",
            "",
        )
        .env("CLUSTER_TOKEN"),
        Flag::string(
            "token-file",
            "file that holds the token, to keep it out of the process list",
            "",
        )
        .env("CLUSTER_TOKEN_FILE"),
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
With Raft, the peer's pins are moved to other peers and the peer is removed. If it
is running, it shuts down. With CRDT, only an offline peer can be removed: drain it
with \"peers drain\", stop it, and then remove it.

The other peers should be online, so that all of them learn of the removal.
",
            vec![Flag::bool(
                "force",
                "remove the peer even if it has pinned content that no other peer has",
            )],
        )
        .taking(&[Argument::Peer]),
        command(
            "admit",
            "<peer>...",
            "let a removed peer join the cluster again",
            "
In a cluster from \"up\", the members refuse a peer that was removed with \"peers rm\".
Run this on a member. The changes that the peer has made meanwhile then take effect.
A Raft peer must also be started with an invitation.

Peers can be given by name or ID.
",
            vec![],
        )
        .taking(&[Argument::Text]),
    ]
}

fn add() -> Command {
    let mut add = command(
        "add",
        "<path>...",
        "Add a file or directory to ipfs and pin it in the cluster",
        "
Uploads local files and directories, or the content of URLs. The peer splits them
into blocks, sends the blocks to the IPFS daemons of the allocated peers, and pins
the result. The DAG options are those of \"ipfs add\". Several paths are wrapped in
a directory. The path - means standard input.

With --local, only the contacted peer's daemon receives the blocks during the
upload. That is faster, and the other daemons fetch the blocks afterwards.

With --format car, the blocks of CAR files are imported unchanged, and their roots
are pinned. Give all files of one upload in one command.

With --shard, the blocks are spread over shards, which are allocated separately.

A replication factor of -1 means all peers, and 0 means the cluster's default.
",
        vec![
            Flag::bool("recursive, r", "Add directory paths recursively"),
            Flag::bool("quiet, q", "Write only hashes to output (one per line)"),
            Flag::bool("quieter, Q", "Write only final hash to output"),
            Flag::bool(
                "no-stream",
                "Buffer output locally. Produces a valid JSON array with --enc=json.",
            ),
            Flag::bool("local", "Add to local peer but pin normally"),
            Flag::string("name, n", "Sets a name for this pin", "").accepting_empty(),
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
            Flag::string(
                "expire-in",
                "Duration after which the pin should be unpinned automatically",
                "",
            )
            .accepting_empty(),
            Flag::list("metadata", METADATA),
            Flag::string("allocations, allocs", ALLOCATIONS, "").accepting_empty(),
            Flag::bool("no-pin", "Do not pin after adding"),
            Flag::bool("wait", WAIT),
            Flag::duration("wait-timeout, wt", WAIT_TIMEOUT, Duration::ZERO),
            Flag::bool("wrap-with-directory, w", "Wrap a with a directory object"),
            Flag::string(
                "format",
                "'unixfs' (add as unixfs DAG), 'car' (import CAR file)",
                "unixfs",
            )
            .accepting_empty(),
            Flag::string(
                "layout",
                "Dag layout to use for dag generation: balanced or trickle",
                "",
            )
            .accepting_empty(),
            Flag::bool(
                "hidden, H",
                "Include files that are hidden.  Only takes effect on recursive add",
            ),
            Flag::string(
                "chunker, s",
                "'size-<size>' or 'rabin-<min>-<avg>-<max>'",
                "size-262144",
            )
            .accepting_empty(),
            Flag::bool("raw-leaves", "Use raw blocks for leaves (experimental)"),
            Flag::int(
                "cid-version",
                "CID version. Non default implies raw-leaves",
                0,
            ),
            Flag::string(
                "hash",
                "Hash function to use. Implies cid-version=1",
                "sha2-256",
            )
            .accepting_empty(),
            Flag::bool(
                "nocopy",
                "Add the URL using filestore. Implies raw-leaves. (experimental)",
            ),
            Flag::bool(
                "progress, p",
                "Show on standard error how much has been sent",
            ),
            Flag::string(
                "stdin-name",
                "File name for the content of standard input (path -)",
                "",
            ),
            Flag::bool(
                "shard",
                "Spread the content over shards, each allocated on its own (experimental)",
            ),
            Flag::size(
                "shard-size",
                "Maximum size of a shard, such as 100MiB",
                DEFAULT_SHARD_SIZE,
            ),
        ],
    )
    .taking(&[Argument::Locals]);

    add.flags.extend(super::upload::add::extension_flags());
    add
}

fn wait_flags(wait: &'static str, no_status: &'static str) -> [Flag; 4] {
    [
        Flag::bool("no-status, ns", no_status),
        Flag::bool("wait, w", wait),
        Flag::int("wait-limit, wl", WAIT_LIMIT, 0),
        Flag::duration("wait-timeout, wt", WAIT_TIMEOUT, Duration::ZERO),
    ]
}

/// Declares the flags of `pin rm`.
pub(super) fn unpin_flags() -> Vec<Flag> {
    let mut flags = Vec::from(wait_flags(
        WAIT_RM,
        "Prevents fetching pin status after unpinning (faster, quieter)",
    ));
    flags.push(Flag::bool(
        "everyone",
        "take the content down, also for tokens with the scope own",
    ));
    flags
}

fn pin() -> Vec<Command> {
    let mut add = vec![
        Flag::int(
            "replication, r",
            "Sets a custom replication factor (overrides -rmax and -rmin)",
            0,
        ),
        Flag::int(
            "replication-min, rmin",
            "Sets the minimum replication factor for this pin",
            0,
        ),
        Flag::int(
            "replication-max, rmax",
            "Sets the maximum replication factor for this pin",
            0,
        ),
        Flag::string("allocations, allocs", ALLOCATIONS, "").accepting_empty(),
        Flag::string("name, n", "Sets a name for this pin", "").accepting_empty(),
        Flag::string(
            "mode",
            "Select a way to pin: recursive or direct",
            "recursive",
        )
        .accepting_empty(),
        Flag::string(
            "expire-in",
            "Duration after which pin should be unpinned automatically",
            "",
        )
        .accepting_empty(),
        Flag::list("metadata", METADATA),
    ];
    add.extend(wait_flags(
        WAIT,
        "Prevents fetching pin status after pinning (faster, quieter)",
    ));

    let mut update = vec![
        Flag::string("name, n", "Sets a name for this updated pin", "").accepting_empty(),
        Flag::string(
            "expire-in",
            "Duration after which the pin should be unpinned automatically after updating",
            "",
        )
        .accepting_empty(),
    ];
    update.extend(wait_flags(
        WAIT,
        "Prevents fetching pin status after updating (faster, quieter)",
    ));

    vec![
        accepting_empty(
            command(
                "add",
                "<CID|Path>...",
                "Pin an item in the cluster",
                "
Adds each CID, or the target of each path, to the pinset and shows its status.
The IPFS daemons of the allocated peers continue pinning in the background.

A replication factor of -1 means all peers, and 0 means the cluster's default.
Peers named with --allocations are preferred, within those factors.
",
                add,
            )
            .taking(&[Argument::Cid]),
        ),
        command(
            "rm",
            "<CID|Path>",
            "Unpin an item from the cluster",
            "
Removes a CID, the target of a path, or the one pin with a name from the pinset. It
disappears from \"pin ls\" at once, and the IPFS daemons unpin it soon afterwards.
If you give a name, and the content was uploaded under another too, only that name goes.

The pin is removed even if an add token, an upper cluster or an MFS needs it; \"why\"
shows who does. It stays for tokens with the scope own, unless you give --everyone.
\"pin restore\" restores the pin, but not content that garbage collection has
deleted in the meantime.
",
            unpin_flags(),
        )
        .taking(&[Argument::Unpinned]),
        command(
            "update",
            "<existing-CID> <new-CID|Path>",
            "Pin a new item based on an existing one",
            "
Adds a pin with the options and allocations of an existing pin. The IPFS daemons
use their own \"pin update\", which is fast if the two pins share content.

The existing pin is kept. Remove it with \"pin rm\".
",
            update,
        )
        .taking(&[Argument::Pin, Argument::Cid]),
        accepting_empty(
            command(
                "ls",
                "[CID]",
                "List items in the cluster pinset",
                "
Lists the CIDs in the pinset with their allocations and options.
Use \"status\" to see their state in the IPFS daemons.

Types for --filter, without effect on a single CID:
  - all (default)
  - pin (recursive and direct)
  - meta-pin (roots of sharded adds)
  - clusterdag-pin (their indexes)
  - shard-pin (their shards)
",
                [
                    vec![
                        Flag::string(
                            "filter",
                            "Comma separated list of pin types. See help above.",
                            "all",
                        )
                        .accepting_empty(),
                    ],
                    query::flags(),
                    file_info::flags(),
                ]
                .concat(),
            )
            .taking(&[Argument::Pin]),
        ),
        command(
            "edit",
            "<CID>",
            "Change options of a pin and keep the others",
            "
Changes only the given options. Additional replicas are allocated as for a new
pin. If the replication factor is lowered, some peers release their replicas.
",
            vec![
                Flag::string("name, n", "New name; \"\" removes the name", "").accepting_empty(),
                Flag::string(
                    "file-name",
                    "New file name; \"\" removes the file names",
                    "",
                )
                .accepting_empty(),
                Flag::int(
                    "replication, r",
                    "New replication factor (overrides -rmax and -rmin)",
                    0,
                ),
                Flag::int("replication-min, rmin", "New minimum replication factor", 0),
                Flag::int("replication-max, rmax", "New maximum replication factor", 0),
                Flag::string(
                    "expire-in",
                    "Duration after which the pin expires, or \"never\"",
                    "",
                ),
                Flag::list("metadata", METADATA),
                Flag::list(
                    "remove-metadata",
                    "Metadata key to remove. Can be specified multiple times",
                ),
            ],
        )
        .taking(&[Argument::Pin]),
    ]
}

fn status() -> Command {
    command(
        "status",
        "[CID1] [CID2]...",
        "Retrieve the status of tracked items",
        "
Shows the status of the given CIDs, or of all, on each peer. With --local, only the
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
        [
            vec![
                local(),
                Flag::string("filter", "comma-separated list of filters", "").accepting_empty(),
            ],
            query::flags(),
        ]
        .concat(),
    )
    .taking(&[Argument::Pin])
}

fn health() -> Vec<Command> {
    vec![
        command(
            "graph",
            "",
            "create a graph displaying connectivity of cluster peers",
            "\nWrites the connections among peers and IPFS daemons in the DOT language.\n",
            vec![
                Flag::string(
                    "file, f",
                    "sets an output dot-file for the connectivity graph",
                    "",
                )
                .accepting_empty(),
                Flag::bool(
                    "all-ipfs-peers",
                    "causes the graph to mark nodes for ipfs peers not directly in the cluster",
                ),
                Flag::bool("force", "not needed: the file is always replaced"),
            ],
        ),
        accepting_empty(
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
            )
            .taking(&[Argument::Word(&["freespace", "ping", "pinqueue"])]),
        ),
        command(
            "alerts",
            "",
            "List the latest expired metric alerts",
            "
Shows the metrics that expired without being renewed, newest first. An expired
ping can make the cluster allocate that peer's pins to other peers.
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
        command(
            "capacity",
            "",
            "Show the raw and the usable storage capacity",
            "
Adds up the storage limits of the trusted peers that are online and not drained.
Usable capacity is the content that fits if each replica is on another peer.
The trash of an embedded node counts as free. A guest sees only her own usage.
",
            space::flags(),
        ),
        command(
            "summary",
            "",
            "Show whether the data is safe, and what needs attention",
            "
Shows the state of the cluster and each problem, with its cause and the command to
run next. The exit code is 0 if the cluster is healthy, 4 if data is unavailable,
5 if the cluster is degraded, and 6 if its health is unknown.
",
            vec![],
        ),
        command(
            "raft",
            "",
            "Show leader, term and members of a cluster in raft mode",
            "
Shows the leader that the contacted peer follows, the last log entry that the peer
has applied, and how many of the leader's entries each member has not confirmed.
",
            vec![],
        ),
        command(
            "assume-synced",
            "",
            "Make a new or cleaned peer treat its pinset as complete",
            "
A CRDT peer whose state is new or was cleaned, and that knows of other members, waits
until it has received the pinset from a trusted peer. Until then it is not ready, and
refuses \"orphans rm\", \"peers safe-to-stop\" and \"backup\".

This command ends the wait of the contacted peer. Use it only if those members will
never return: afterwards \"orphans rm\" can unpin content that only their pinset lists.

It also tells a peer that has addresses, but has met no member, that it runs alone.

Afterwards, a peer collects garbage even if it has not caught up since its start.
The collection then deletes any content that the peer's pinset does not list.
",
            vec![],
        ),
    ]
}

fn gc() -> Command {
    command(
        "gc",
        "",
        "run garbage collection on IPFS repos of cluster peers",
        "\nCollects garbage in the repositories of all daemons, or of the contacted peer's \
         (--local).\n",
        vec![local()],
    )
}
