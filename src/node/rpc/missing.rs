//! The commands of Kubo's RPC API that the node lacks. A test derives this list, and the one in the
//! manual, from Kubo's command tree.

use cluster_api::rpc::reply::plain;
use cluster_http::respond::Response;
use http::StatusCode;

/// The paths of the commands, separated by spaces.
pub(super) const COMMANDS: &str = "bitswap/ledger bitswap/reprovide cid/base32 cid/bases \
    cid/codecs cid/format cid/hashes cid/inspect config/profile/apply dht/query diag/cmds \
    diag/cmds/clear diag/cmds/set-time diag/profile filestore/dups filestore/ls \
    filestore/verify key/sign key/verify mount multibase/decode multibase/encode multibase/list \
    multibase/transcode name/pubsub/cancel name/pubsub/subs p2p/close p2p/forward p2p/listen \
    p2p/ls p2p/stream/close p2p/stream/ls provide/once pubsub/ls pubsub/peers pubsub/pub \
    pubsub/reset pubsub/sub stats/dht swarm/addrs/autonat swarm/filters swarm/filters/add \
    swarm/filters/rm swarm/resources version/check version/deps";

/// The paths of the commands that Kubo has removed. It still refuses them by name.
pub(super) const REMOVED: &str = "dht/findpeer dht/findprovs dht/get dht/provide dht/put \
    object/data object/get object/links object/new object/patch/append-data object/patch/set-data \
    object/put object/stat";

/// Returns the response to a command that the node lacks. For a 404, Kubo's command line would
/// print no more than "command not found".
pub(super) fn refusal(path: &str) -> Option<Response> {
    let is_among = |commands: &str| commands.split(' ').any(|command| command == path);
    let advice = if is_among(COMMANDS) {
        "use Kubo for it"
    } else if is_among(REMOVED) {
        "Kubo has removed it in favour of \"dag\", \"files\" and \"routing\""
    } else {
        return None;
    };

    let command = path.replace('/', " ");
    let message = format!("the embedded IPFS node lacks the command \"{command}\"; {advice}");
    Some(plain(StatusCode::NOT_IMPLEMENTED, &message))
}
