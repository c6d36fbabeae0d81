//! The table of RPC endpoints with their arguments, options and handlers. Dispatch and `commands`
//! both use it.

use std::sync::Arc;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::commands;
use cluster_api::rpc::reply::Reply;
use cluster_api::rpc::signature::{
    Kind, Opt, Signature, arg, arg_or_body, bool, default_true, file, int, int64, optional_arg,
    text, uint,
};
use cluster_types::rpc::Failure;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{
    add, bitswap, block, car, config, dag, diag, diff, files, log, mfs, name, object, peers, pin,
    provide, record, refs, remote_pins, repo, routing, swarm, system,
};
use crate::Core;

/// Handler function of an RPC endpoint.
type Run = fn(Arc<Core>, Call) -> BoxFuture<'static, Result<Reply, Failure>>;

/// Definition of an RPC endpoint.
pub(super) struct Endpoint {
    pub(super) signature: Signature,
    pub(super) run: Run,
}

impl Endpoint {
    /// Returns whether the output is always JSON. The other endpoints send bytes or nothing,
    /// whatever the `encoding` option says, or they read that option themselves.
    pub(super) fn is_json_only(&self) -> bool {
        match self.signature.path {
            "files/flush" | "files/ls" | "files/rm" | "files/stat" => true,
            "block/get" | "cat" | "log/tail" | "dag/export" | "dag/get" | "get" | "name/get"
            | "routing/reprovide" | "shutdown" | "version" => false,
            path => !path.starts_with("files/"),
        }
    }
}

/// Every change to MFS is durable before its response.
const FLUSH: Opt = default_true(&["flush", "f"]).satisfied();
const PARENTS: Opt = bool(&["parents", "p"]);
const CID_VERSION: Opt = int(&["cid-version", "cid-ver"], "");
const HASH: Opt = text(&["hash"], "");

const ALLOW_NON_UNIXFS: Opt = bool(&["allow-non-unixfs"]);
const ALLOW_BIG_BLOCK: Opt = bool(&["allow-big-block"]);

const IPNS_BASE: Opt = text(&["ipns-base"], "");
const DHT_RECORD_COUNT: Opt = uint(&["dht-record-count", "dhtrc"]);
const DHT_TIMEOUT: Opt = text(&["dht-timeout", "dhtt"], "");

const VERBOSE: Opt = bool(&["verbose", "v"]).client_side();
/// These two give the type of a single new configuration value. The subcommands of `config` only
/// inherit them.
const AS_BOOL: Opt = bool(&["bool"]);
const AS_JSON: Opt = bool(&["json"]);
/// The node's configuration has no `auto` values to expand.
const EXPAND_AUTO: Opt = bool(&["expand-auto"]).satisfied();

const SERVICE: Opt = text(&["service"], "");
/// These three select remote pins, and the node has none.
const REMOTE_NAME: Opt = text(&["name"], "").satisfied();
const REMOTE_CID: Opt = Opt::new(&["cid"], Kind::Texts, "").satisfied();
const REMOTE_STATUS: Opt = Opt::new(&["status"], Kind::Texts, "").satisfied();

/// Options of `provide/stat` and its aliases. All but the first select what the client prints.
const PROVIDE_STAT: &[Opt] = &[
    bool(&["lan"]),
    bool(&["all", "a"]).client_side(),
    bool(&["compact"]).client_side(),
    bool(&["connectivity"]).client_side(),
    bool(&["network"]).client_side(),
    bool(&["schedule"]).client_side(),
    bool(&["timings"]).client_side(),
    bool(&["workers"]).client_side(),
    bool(&["operations"]).client_side(),
    bool(&["queues"]).client_side(),
];

macro_rules! endpoint {
    ($path:literal, [$($arg:expr),*], [$($option:expr),* $(,)?], $run:path) => {
        endpoint!(Signature { path: $path, args: &[$($arg),*], options: &[$($option),*] }, $run)
    };
    ($signature:expr, $run:path) => {
        Endpoint { signature: $signature, run: |core, call| $run(core, call).boxed() }
    };
}

/// All RPC endpoints that the node implements.
pub(super) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(commands::ADD, add::add),
    endpoint!(
        "bitswap/stat",
        [],
        [VERBOSE, bool(&["human"]).client_side()],
        bitswap::stat
    ),
    endpoint!(
        "bitswap/wantlist",
        [],
        [text(&["peer", "p"], "")],
        bitswap::wantlist
    ),
    endpoint!("block/get", [arg_or_body("cid")], [], block::get),
    endpoint!(commands::BLOCK_PUT, block::put),
    endpoint!(
        "block/rm",
        [arg("cid")],
        [bool(&["force", "f"]), bool(&["quiet", "q"])],
        block::rm
    ),
    endpoint!("block/stat", [arg_or_body("cid")], [], block::stat),
    endpoint!("bootstrap", [], [], peers::bootstrap_list),
    endpoint!(
        "bootstrap/add",
        [optional_arg("peer")],
        [],
        peers::bootstrap_add
    ),
    endpoint!("bootstrap/list", [], [EXPAND_AUTO], peers::bootstrap_list),
    endpoint!(
        "bootstrap/rm",
        [optional_arg("peer")],
        [bool(&["all"])],
        peers::bootstrap_rm
    ),
    endpoint!(
        "bootstrap/rm/all",
        [],
        [bool(&["all"]).satisfied()],
        peers::bootstrap_rm_all
    ),
    endpoint!(
        "cat",
        [arg_or_body("ipfs-path")],
        [
            int64(&["offset", "o"]),
            int64(&["length", "l"]),
            bool(&["progress", "p"]).client_side(),
        ],
        files::cat
    ),
    endpoint!(
        "commands",
        [],
        [bool(&["flags", "f"]).client_side()],
        system::commands
    ),
    endpoint!(
        "config",
        [arg("key"), optional_arg("value")],
        [AS_BOOL, AS_JSON, EXPAND_AUTO],
        config::config
    ),
    endpoint!(
        "config/replace",
        [file("file")],
        [AS_BOOL.satisfied(), AS_JSON.satisfied(), EXPAND_AUTO],
        config::replace
    ),
    endpoint!(
        "config/show",
        [],
        [AS_BOOL.satisfied(), AS_JSON.satisfied(), EXPAND_AUTO],
        config::show
    ),
    endpoint!(
        "dag/export",
        [arg_or_body("root")],
        [
            bool(&["progress", "p"]).client_side(),
            bool(&["local-only"])
        ],
        car::export
    ),
    endpoint!(
        "dag/get",
        [arg_or_body("ref")],
        [text(&["output-codec"], "dag-json")],
        dag::get
    ),
    endpoint!(commands::DAG_IMPORT, car::import),
    endpoint!(commands::DAG_PUT, dag::put),
    endpoint!("dag/resolve", [arg_or_body("ref")], [], dag::resolve),
    endpoint!(
        "dag/stat",
        [arg_or_body("root")],
        [default_true(&["progress", "p"])],
        dag::stat
    ),
    endpoint!("diag/healthy", [], [], diag::healthy),
    endpoint!("diag/sys", [], [], diag::system),
    endpoint!(
        "get",
        [arg_or_body("ipfs-path")],
        [
            text(&["output", "o"], "").client_side(),
            bool(&["archive", "a"]),
            bool(&["compress", "C"]),
            int(&["compression-level", "l"], ""),
            bool(&["progress", "p"]).client_side(),
        ],
        files::get
    ),
    endpoint!(
        "files/chcid",
        [arg("path")],
        [CID_VERSION, HASH, FLUSH],
        mfs::chcid
    ),
    endpoint!(
        "files/chmod",
        [arg("mode"), arg("path")],
        [FLUSH],
        mfs::chmod
    ),
    endpoint!(
        "files/cp",
        [arg("source"), arg("dest")],
        [bool(&["force"]), PARENTS, CID_VERSION, HASH, FLUSH],
        mfs::cp
    ),
    endpoint!("files/flush", [optional_arg("path")], [FLUSH], mfs::flush),
    endpoint!(
        "files/ls",
        [optional_arg("path")],
        [bool(&["long", "l"]), bool(&["U"]).client_side(), FLUSH],
        mfs::ls
    ),
    endpoint!(
        "files/mkdir",
        [arg("path")],
        [PARENTS, CID_VERSION, HASH, FLUSH],
        mfs::mkdir
    ),
    endpoint!("files/mv", [arg("source"), arg("dest")], [FLUSH], mfs::mv),
    endpoint!(
        "files/read",
        [arg("path")],
        [int64(&["offset", "o"]), int64(&["count", "n"]), FLUSH],
        mfs::read
    ),
    endpoint!(
        "files/rm",
        [arg("path")],
        [
            bool(&["recursive", "r"]),
            bool(&["force"]),
            default_true(&["flush", "f"])
        ],
        mfs::rm
    ),
    endpoint!(
        "files/stat",
        [arg("path")],
        [
            text(&["format"], ""),
            bool(&["hash"]),
            bool(&["size"]),
            bool(&["with-local"]),
            FLUSH
        ],
        mfs::stat
    ),
    endpoint!(
        "files/touch",
        [arg("path")],
        [int64(&["mtime"]), uint(&["mtime-nsecs"]), FLUSH],
        mfs::touch
    ),
    endpoint!(
        "files/write",
        [arg("path"), file("data")],
        [
            int64(&["offset", "o"]),
            bool(&["create", "e"]),
            PARENTS,
            bool(&["truncate", "t"]),
            int64(&["count", "n"]),
            bool(&["raw-leaves"]),
            CID_VERSION,
            HASH,
            FLUSH,
        ],
        mfs::write
    ),
    endpoint!(
        "id",
        [optional_arg("peerid")],
        [
            text(&["format", "f"], "").client_side(),
            text(&["peerid-base"], "")
        ],
        system::id
    ),
    endpoint!(
        "key/gen",
        [arg("name")],
        [
            text(&["type", "t"], "ed25519"),
            int(&["size", "s"], ""),
            IPNS_BASE
        ],
        name::generate
    ),
    endpoint!(
        "key/import",
        [arg("name"), file("key")],
        [
            text(&["format", "f"], "libp2p-protobuf-cleartext"),
            bool(&["allow-any-key-type"]),
            IPNS_BASE
        ],
        name::import
    ),
    endpoint!(
        "key/list",
        [],
        [bool(&["l"]).client_side(), IPNS_BASE],
        name::list
    ),
    endpoint!(
        "key/ls",
        [],
        [bool(&["l"]).client_side(), IPNS_BASE],
        name::list
    ),
    endpoint!(
        "key/rename",
        [arg("name"), arg("newName")],
        [bool(&["force", "f"]), IPNS_BASE],
        name::rename
    ),
    endpoint!(
        "key/rm",
        [arg_or_body("name")],
        [bool(&["l"]).client_side(), IPNS_BASE],
        name::remove
    ),
    endpoint!(
        "log/level",
        [optional_arg("subsystem"), optional_arg("level")],
        [],
        log::level
    ),
    endpoint!("log/ls", [], [], log::ls),
    endpoint!("log/tail", [], [text(&["log-level"], "")], log::tail),
    endpoint!(
        "ls",
        [arg_or_body("ipfs-path")],
        [
            bool(&["headers", "v"]).client_side(),
            default_true(&["resolve-type"]),
            default_true(&["size"]),
            bool(&["stream", "s"]),
            bool(&["long", "l"]).client_side(),
            bool(&["human", "H"]).client_side(),
            bool(&["sort-size", "S"]),
        ],
        files::ls
    ),
    endpoint!("name/get", [arg("name")], [], record::get),
    endpoint!(
        "name/inspect",
        [file("record")],
        [text(&["verify"], ""), default_true(&["dump"])],
        record::inspect
    ),
    endpoint!(
        "name/publish",
        [arg_or_body("ipfs-path")],
        [
            text(&["key", "k"], "self"),
            default_true(&["resolve"]),
            text(&["lifetime", "t"], ""),
            text(&["ttl"], ""),
            bool(&["quieter", "Q"]).client_side(),
            default_true(&["v1compat"]).unsupported(),
            bool(&["allow-offline"]),
            bool(&["allow-delegated"]).unsupported(),
            int64(&["sequence"]),
            IPNS_BASE,
        ],
        name::publish
    ),
    endpoint!("name/pubsub/state", [], [], name::pubsub_state),
    endpoint!(
        "name/put",
        [arg("name"), file("record")],
        [
            bool(&["force", "f"]).unsupported(),
            bool(&["allow-offline"]),
            bool(&["allow-delegated"]).unsupported(),
            bool(&["quiet", "q"]).client_side(),
        ],
        record::put
    ),
    endpoint!(
        "name/resolve",
        [optional_arg("name")],
        [
            default_true(&["recursive", "r"]),
            bool(&["nocache", "n"]),
            DHT_RECORD_COUNT,
            DHT_TIMEOUT,
            bool(&["stream", "s"]),
        ],
        name::resolve
    ),
    endpoint!(
        "object/diff",
        [arg("obj_a"), arg("obj_b")],
        [VERBOSE],
        diff::diff
    ),
    endpoint!(
        "object/patch/add-link",
        [arg("root"), arg("name"), arg("ref")],
        [bool(&["create", "p"]), ALLOW_NON_UNIXFS, ALLOW_BIG_BLOCK],
        object::add_link
    ),
    endpoint!(
        "object/patch/rm-link",
        [arg("root"), arg("name")],
        [ALLOW_NON_UNIXFS, ALLOW_BIG_BLOCK],
        object::rm_link
    ),
    endpoint!(commands::PIN_ADD, pin::add),
    endpoint!(commands::PIN_LS, pin::ls),
    endpoint!(
        "pin/remote/add",
        [arg("ipfs-path")],
        [SERVICE, REMOTE_NAME, bool(&["background"]).satisfied()],
        remote_pins::use_service
    ),
    endpoint!(
        "pin/remote/ls",
        [],
        [SERVICE, REMOTE_NAME, REMOTE_CID, REMOTE_STATUS],
        remote_pins::use_service
    ),
    endpoint!(
        "pin/remote/rm",
        [],
        [
            SERVICE,
            REMOTE_NAME,
            REMOTE_CID,
            REMOTE_STATUS,
            bool(&["force"]).satisfied()
        ],
        remote_pins::use_service
    ),
    endpoint!(
        "pin/remote/service/add",
        [arg("service"), arg("endpoint"), arg("key")],
        [],
        remote_pins::add_service
    ),
    endpoint!(
        "pin/remote/service/ls",
        [],
        [bool(&["stat"]).satisfied()],
        remote_pins::list_services
    ),
    endpoint!(
        "pin/remote/service/rm",
        [arg("service")],
        [],
        remote_pins::remove_service
    ),
    endpoint!(commands::PIN_RM, pin::rm),
    endpoint!(commands::PIN_UPDATE, pin::update),
    endpoint!(commands::PIN_VERIFY, pin::verify),
    endpoint!(
        "ping",
        [arg_or_body("peer ID")],
        [int(&["count", "n"], "10")],
        swarm::ping
    ),
    endpoint!("provide/clear", [], [bool(&["quiet", "q"])], provide::clear),
    endpoint!(
        Signature {
            path: "provide/stat",
            args: &[],
            options: PROVIDE_STAT
        },
        provide::stat
    ),
    endpoint!(
        "refs",
        [arg_or_body("ipfs-path")],
        [
            text(&["format"], "<dst>"),
            bool(&["edges", "e"]),
            bool(&["unique", "u"]),
            bool(&["recursive", "r"]),
            int(&["max-depth"], "-1"),
        ],
        refs::refs
    ),
    endpoint!(
        "refs/local",
        [],
        // The options are inherited from `refs`. The list has every block once, and no links.
        [
            text(&["format"], "<dst>").unsupported(),
            bool(&["edges", "e"]).unsupported(),
            bool(&["unique", "u"]).satisfied(),
            bool(&["recursive", "r"]).satisfied(),
            int(&["max-depth"], "-1").unsupported(),
        ],
        refs::local
    ),
    endpoint!("repo/ls", [], [], refs::local),
    endpoint!(commands::REPO_GC, repo::gc),
    endpoint!(commands::REPO_STAT, repo::stat),
    endpoint!(
        "repo/verify",
        [],
        [
            bool(&["drop"]),
            bool(&["heal"]),
            text(&["heal-timeout"], "30s")
        ],
        repo::verify
    ),
    endpoint!(
        "repo/version",
        [],
        [bool(&["quiet", "q"]).client_side()],
        repo::version
    ),
    endpoint!(
        "resolve",
        [arg_or_body("name")],
        [
            default_true(&["recursive", "r"]),
            DHT_RECORD_COUNT,
            DHT_TIMEOUT
        ],
        system::resolve
    ),
    endpoint!(
        "routing/findpeer",
        [arg("peerID")],
        [VERBOSE],
        routing::find_peer
    ),
    endpoint!(
        "routing/findprovs",
        [arg("key")],
        [VERBOSE, int(&["num-providers", "n"], "20")],
        routing::find_providers
    ),
    endpoint!("routing/get", [arg("key")], [], routing::get_value),
    endpoint!(
        "routing/provide",
        [arg_or_body("key")],
        [VERBOSE, bool(&["recursive", "r"]).unsupported()],
        routing::provide
    ),
    endpoint!(
        "routing/put",
        [arg("key"), file("value-file")],
        [bool(&["allow-offline"])],
        routing::put_value
    ),
    endpoint!("routing/reprovide", [], [], routing::reprovide),
    endpoint!("shutdown", [], [], system::shutdown),
    endpoint!(
        "stats/bitswap",
        [],
        [VERBOSE, bool(&["human"]).client_side()],
        bitswap::stat
    ),
    endpoint!(
        "stats/bw",
        [],
        [
            text(&["peer", "p"], ""),
            text(&["proto", "t"], ""),
            bool(&["poll"]),
            text(&["interval", "i"], "1s"),
        ],
        bitswap::bandwidth
    ),
    endpoint!(
        Signature {
            path: "stats/repo",
            ..commands::REPO_STAT
        },
        repo::stat
    ),
    endpoint!(
        Signature {
            path: "stats/provide",
            args: &[],
            options: PROVIDE_STAT
        },
        provide::stat
    ),
    endpoint!(
        Signature {
            path: "stats/reprovide",
            args: &[],
            options: PROVIDE_STAT
        },
        provide::stat
    ),
    endpoint!("swarm/addrs", [], [], swarm::addrs),
    endpoint!("swarm/addrs/listen", [], [], swarm::addrs_listen),
    endpoint!("swarm/addrs/local", [], [bool(&["id"])], swarm::addrs_local),
    endpoint!(
        "swarm/connect",
        [arg_or_body("address")],
        [],
        swarm::connect
    ),
    endpoint!(
        "swarm/disconnect",
        [arg_or_body("address")],
        [],
        swarm::disconnect
    ),
    endpoint!(
        "swarm/peering/add",
        [arg("address")],
        [],
        peers::peering_add
    ),
    endpoint!("swarm/peering/ls", [], [], peers::peering_ls),
    endpoint!("swarm/peering/rm", [arg("ID")], [], peers::peering_rm),
    endpoint!(
        "swarm/peers",
        [],
        [
            bool(&["verbose", "v"]),
            bool(&["streams"]).unsupported(),
            bool(&["latency"]),
            bool(&["direction"]),
            bool(&["identify"]),
        ],
        swarm::peers
    ),
    endpoint!(
        "version",
        [],
        // The node has no commit to add to its version.
        [
            bool(&["number", "n"]),
            bool(&["commit"]).satisfied(),
            bool(&["repo"]),
            bool(&["all"]),
        ],
        system::version
    ),
];

/// Returns the signatures of all RPC commands that the node implements.
pub fn rpc_signatures() -> impl Iterator<Item = &'static Signature> {
    ENDPOINTS.iter().map(|endpoint| &endpoint.signature)
}

/// Finds the endpoint for a URL path. An extra last segment is returned as the endpoint's first
/// argument.
pub(super) fn find(path: &str) -> Option<(&'static Endpoint, Option<&str>)> {
    let exact = |path: &str| {
        ENDPOINTS
            .iter()
            .find(|endpoint| endpoint.signature.path == path)
    };
    if let Some(endpoint) = exact(path) {
        return Some((endpoint, None));
    }

    let (path, arg) = path.rsplit_once('/')?;
    exact(path).map(|endpoint| (endpoint, Some(arg)))
}
