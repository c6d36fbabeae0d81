//! Finds out whether a member's MFS has writes that the pinset does not cover. The pinset has a
//! root only some time after a write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::api::phrases::MFS_GAPS_KEY;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, PartyKind, PeerId, Pin, PinQuery, parse_cid};
use futures::TryStreamExt as _;
use futures::future::try_join_all;
use members::Membership;
use net::rpc::{Encoding, Method, Registry, Request};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::context::Context;
use super::exchange;
use super::inquiry::Explanation;
use super::queries::Failure;

/// Timeout for a member to report its root.
const ROOT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a member may take to pin its root after a write, and how often that is checked.
const PIN_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_EVERY: Duration = Duration::from_millis(500);

/// The output of `files/stat`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stat {
    hash: String,
    /// The number of links of the root block.
    blocks: u64,
}

/// Asks a peer for the root of its replicated MFS.
#[derive(Default)]
struct GetRoot;

impl Request for GetRoot {
    type Reply = Response;
    const METHOD: Method = Method::command("mfs/root");
    const ENCODING: Encoding<Self> = Encoding::<Self>::BARE_COMMAND;
}

pub(super) fn serve(calls: &Registry, context: &Arc<Context>) {
    calls.serve(context, |context, GetRoot| async move {
        let hash = own(&context).await?.as_ref().map(Cid::to_string);
        Ok(Response { hash })
    });
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    hash: Option<String>,
}

/// What a member says about its MFS.
enum Root {
    /// Its MFS is empty, or is not replicated at all.
    None,
    Current(Cid),
    /// The member or its daemon has not responded.
    Unknown,
}

/// An MFS whose content the pinset may not cover.
#[derive(Debug, Clone, Copy)]
pub(super) enum Unprotected {
    /// This is its current root, which is not pinned yet.
    Unpinned(Cid),
    /// Its current root is unknown. This is the last one that was pinned, if any.
    Unknown(Option<Cid>),
}

impl Unprotected {
    pub(super) const fn root(&self) -> Option<Cid> {
        match *self {
            Self::Unpinned(root) => Some(root),
            Self::Unknown(last) => last,
        }
    }

    pub(super) fn explain(&self, members: &Membership, peer: &PeerId) -> Explanation {
        let name = members.label_of(peer);
        let since = match self {
            Self::Unpinned(root) => {
                return Explanation {
                    text: format!(
                        "no other peer has the MFS root {root} of {name} yet; if that lasts, the \
                         log of {name} says why it cannot be pinned"
                    ),
                    is_stuck: false,
                };
            }
            Self::Unknown(Some(last)) => format!("since its root {last} was pinned"),
            Self::Unknown(None) => "that were never pinned".to_owned(),
        };

        Explanation::stuck(format!(
            "cannot read the MFS root of {name}, which may have writes {since} (start {name} and \
             its IPFS daemon, or give those writes up with \"peers rm\")"
        ))
    }
}

/// Returns the root of a daemon's MFS, or `None` if it is empty.
pub async fn read_mfs_root(ipfs: &kubo::Client) -> Result<Option<Cid>> {
    // A daemon that has lost the root block would search for it until the request times out.
    let stat = ipfs.call("files/stat?arg=/&offline=true").await;
    let root: Stat = stat.map_err(Error::internal)?;
    if root.blocks == 0 {
        return Ok(None);
    }

    parse_cid(&root.hash).map(Some).map_err(Error::internal)
}

/// Returns the root of this peer's MFS, or `None` if it is empty or is not replicated at all. If
/// some entries are unavailable, no peer can ever have that root, so the root without them is
/// returned.
pub(super) async fn own(context: &Context) -> Result<Option<Cid>> {
    if !context.replicates_mfs.load(Ordering::Relaxed) {
        return Ok(None);
    }

    let root = read_mfs_root(&context.ipfs).await?;
    if root.is_some() {
        exchange::set_has_mfs(context, true).await;
    }

    match *context.pruned_mfs_root.lock() {
        Some((whole, pruned)) if Some(whole) == root => Ok(Some(pruned)),
        _ => Ok(root),
    }
}

/// Checks that the pinset has the current root of the MFS of `peer`, so that the release rule
/// judges it like any other pin.
pub(super) async fn unprotected(
    context: &Context,
    peer: PeerId,
) -> Result<Option<Unprotected>, state::Error> {
    // An untrusted peer cannot pin its root.
    if !context.consensus.is_trusted(&peer) {
        return Ok(None);
    }

    let asked = timeout(ROOT_TIMEOUT, Box::pin(ask(context, peer))).await;
    match asked.unwrap_or(Root::Unknown) {
        Root::None => Ok(None),
        Root::Current(root) => {
            let pin = context.consensus.pinset().get(&root)?;
            let is_pinned = pin.is_some_and(|pin| mfs_claims(&pin).next().is_some());
            Ok((!is_pinned).then_some(Unprotected::Unpinned(root)))
        }
        Root::Unknown if context.statements.is_cleared(&peer) => Ok(None),
        Root::Unknown => {
            let last = last_pinned(context, &peer).await?.map(|(_, cid)| cid);
            let has_mfs = last.is_some() || context.statements.has_mfs(&peer);
            Ok(has_mfs.then_some(Unprotected::Unknown(last)))
        }
    }
}

/// Waits until the pinset covers what has been written so far to the MFS of each member. Returns
/// the members whose MFS could not be read.
pub(super) async fn wait_until_all_pinned(context: &Context) -> Result<Vec<PeerId>> {
    let mut members = context.membership.members();
    members.retain(|peer| context.statements.has_mfs(peer));

    let waits: Vec<_> = members
        .into_iter()
        .map(|peer| wait_until_pinned(context, peer))
        .collect();
    Ok(try_join_all(waits).await?.into_iter().flatten().collect())
}

/// Returns `peer` if its MFS could not be read.
async fn wait_until_pinned(context: &Context, peer: PeerId) -> Result<Option<PeerId>> {
    let asked_at = Time::now();
    let deadline = Instant::now() + PIN_TIMEOUT;
    while Instant::now() < deadline {
        match unprotected(context, peer).await.map_err(Error::internal)? {
            Some(Unprotected::Unpinned(_)) => sleep(POLL_EVERY).await,
            Some(Unprotected::Unknown(_)) => return Ok(Some(peer)),
            None => return Ok(None),
        }
    }

    // An MFS that keeps changing is always ahead of its pin.
    let last = last_pinned(context, &peer).await.map_err(Error::internal)?;
    if last.is_some_and(|(pinned_at, _)| pinned_at > asked_at) {
        return Ok(None);
    }

    let name = context.membership.label_of(&peer);
    Err(Error::internal(format!(
        "the latest files in the MFS of {name} are not pinned yet"
    )))
}

async fn ask(context: &Context, peer: PeerId) -> Root {
    let found = |root: Option<Cid>| root.map_or(Root::None, Root::Current);
    if peer == context.peer {
        return own(context).await.map_or(Root::Unknown, found);
    }
    if !context.membership.is_online(&peer) {
        return Root::Unknown;
    }

    match context.query(peer, GetRoot).await {
        Ok(Response { hash }) => {
            let root = hash.as_deref().map(parse_cid).transpose();
            root.map_or(Root::Unknown, found)
        }
        // A peer that has said that it has an MFS offers the query, so the call has broken off.
        Err(Failure::Unsupported) if !context.statements.has_mfs(&peer) => Root::None,
        Err(_) => Root::Unknown,
    }
}

/// Returns the newest root in the pinset of the MFS of `peer`, and when it was pinned.
async fn last_pinned(
    context: &Context,
    peer: &PeerId,
) -> Result<Option<(Time, Cid)>, state::Error> {
    let name = context.membership.name_of(peer);
    let mut pages = context.consensus.pinset().pages();
    let mut newest = None;

    while let Some(page) = pages.try_next().await? {
        let roots = page
            .iter()
            .filter(|pin| pin.options.has_marks())
            .filter(|pin| mfs_claims(pin).any(|claim| claim.peername == name));
        newest = newest.max(roots.map(|pin| (pin.timestamp, pin.cid)).max());
    }
    Ok(newest)
}

/// Returns whether a pin is an MFS root that nobody can complete, and a later root without its
/// unavailable entries is pinned in its place.
pub(super) async fn has_stand_in(context: &Context, pin: &Pin) -> bool {
    if !pin.is_only_mfs_root() || has_mfs_gaps(pin) {
        return false;
    }

    for (key, value) in pin.options.mfs_owners() {
        let query = PinQuery {
            metadata: [(key.to_owned(), value.to_owned())].into(),
            ..PinQuery::default()
        };
        let roots: Result<Vec<Pin>, _> = context
            .consensus
            .pinset()
            .pages_of(query)
            .try_concat()
            .await;

        let is_stand_in = |root: &Pin| has_mfs_gaps(root) && root.timestamp > pin.timestamp;
        if !roots.is_ok_and(|roots| roots.iter().any(is_stand_in)) {
            return false;
        }
    }
    true
}

pub fn has_mfs_gaps(pin: &Pin) -> bool {
    let metadata = pin.options.metadata.as_ref();
    metadata.is_some_and(|metadata| metadata.contains_key(MFS_GAPS_KEY))
}

fn mfs_claims(pin: &Pin) -> impl Iterator<Item = Claim> {
    let claims = pin.claims().into_iter();
    claims.filter(|claim| claim.party.kind() == PartyKind::Mfs)
}
