//! The one source of blocks for the commands that return content, which applies the denylists.

use cluster_api::rpc::call::Call;
use cluster_types::headers::PEER_KEY;

use crate::Core;
use crate::content::denylist::Denylist;
use crate::content::source::Source;

/// What a command returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Returns {
    /// Files, which are always filtered.
    Files,
    /// Blocks or their links. The cluster peer reads them unfiltered, to verify, replicate and
    /// archive its pins.
    Blocks,
}

/// The random keys by which the node recognises the requests of its cluster peer.
#[derive(Clone)]
pub struct PeerKeys {
    /// Marks what the peer reads for itself.
    pub own: String,
    /// Marks what the peer reads for a client. Missing blocks then come from the other members.
    pub relayed: String,
}

impl PeerKeys {
    pub(crate) fn generate() -> Self {
        let key = || hex::encode(rand::random::<[u8; 16]>());
        Self {
            own: key(),
            relayed: key(),
        }
    }
}

/// Makes `source` refuse what the denylists deny to the sender of a call.
pub(super) fn guarded(core: &Core, call: &Call, returns: Returns, mut source: Source) -> Source {
    let has_key = |key: &str| call.headers.get(PEER_KEY).is_some_and(|sent| sent == key);
    if returns == Returns::Blocks && has_key(&core.peer_keys.own) {
        return source;
    }

    if has_key(&core.peer_keys.relayed)
        && let Some(member_blocks) = core.member_blocks.get().and_then(|new| new())
    {
        source = source.or_from(member_blocks);
    }
    source.filtered(core.denylist.as_ref().map(Denylist::filter))
}
