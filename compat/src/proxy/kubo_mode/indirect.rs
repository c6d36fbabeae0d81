//! Indirect pins: the blocks below the cluster's recursive pins. They are found by walking each DAG
//! on a daemon that has it. Only the daemons of online, trusted Rust peers can be asked.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use cluster_api::rpc::lines::documents;
use cluster_api::{ClusterApi, Error, Items, Result};
use cluster_types::{Cid, Party, PeerId, Pin, PinQuery, PinType, PinTypes, parse_cid};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use multibase::Base;
use serde::Deserialize;
use tokio::time::timeout;

use super::super::holders::{Daemons, LOOKUP_TIMEOUT};
use super::kept::is_claimed;
use super::{is_recursive, is_visible};

/// Maximum number of indirect pins in one listing. About 20 bytes of each are kept to avoid
/// duplicates.
const MAX_INDIRECT_PINS: usize = 10_000_000;

/// One line of the output of `refs`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ref {
    r#ref: String,
    #[serde(default)]
    err: String,
}

/// One line of the output of `pin/ls`.
#[derive(Deserialize)]
struct Listed {
    #[serde(rename = "Type")]
    kind: String,
}

/// Lists the blocks below `root` on one daemon. A missing block ends the list with the daemon's
/// message.
pub(super) async fn refs(daemons: &Daemons<'_>, peer: PeerId, root: Cid) -> Result<Items<Cid>> {
    let command = format!("refs?arg={root}&recursive=true&unique=true&offline=true");
    let cids = documents(daemons.output(peer, &command).await?).map(|line| match line? {
        Ref { r#ref, err } if err.is_empty() => parse_cid(&r#ref).map_err(Error::internal),
        Ref { err, .. } => Err(Error::internal(err)),
    });
    Ok(cids.boxed())
}

/// Lists the blocks below a pin. The list is empty if no daemon that can be asked has pinned the
/// whole DAG.
async fn blocks_below(api: &dyn ClusterApi, pin: &Pin) -> Result<Items<Cid>> {
    let daemons = Daemons::all(api);
    match daemons.wait_for_one_with_pin(pin).await {
        Some(peer) => refs(&daemons, peer, pin.cid).await,
        None => Ok(stream::empty().boxed()),
    }
}

/// Lists the recursive pins that are not sharded.
fn recursive_pins(api: &Arc<dyn ClusterApi>) -> Items<Pin> {
    paged_pins(Arc::clone(api))
        .try_filter(|pin| future::ready(is_walkable(pin)))
        .boxed()
}

/// Returns whether a pin is visible to Kubo's clients, and is recursive in the daemons that hold
/// it.
pub(super) fn is_walkable(pin: &Pin) -> bool {
    pin.pin_type == PinType::Data && pin.max_depth != 0 && is_visible(pin)
}

/// Lists all pins page by page. Unlike one long stream, this may be read as slowly as DAGs are
/// walked.
pub(super) fn paged_pins(api: Arc<dyn ClusterApi>) -> Items<Pin> {
    let pages = stream::try_unfold(Some(String::new()), move |cursor| {
        let api = Arc::clone(&api);
        async move {
            let Some(cursor) = cursor else {
                return Ok(None);
            };

            let query = PinQuery {
                cursor,
                types: PinTypes::ALL,
                ..PinQuery::default()
            };
            let page = api.find_pins(query).await?;
            Ok::<_, Error>(Some((stream::iter(page.items).map(Ok), page.next)))
        }
    });
    pages.try_flatten().boxed()
}

/// Lists each block that is below a recursive pin and has no pin of its own.
pub(super) fn indirect_pins(api: Arc<dyn ClusterApi>) -> Items<Cid> {
    let walker = Arc::clone(&api);
    let walks = recursive_pins(&api).and_then(move |pin| {
        let api = Arc::clone(&walker);
        async move { blocks_below(&*api, &pin).await }
    });

    let hashers = [RandomState::new(), RandomState::new()];
    let mut seen = HashSet::new();
    let distinct = walks.try_flatten().try_filter_map(move |cid| {
        let fingerprint = hashers.each_ref().map(|hasher| hasher.hash_one(cid));
        if !seen.insert(fingerprint) {
            return future::ok(None);
        }
        if seen.len() > MAX_INDIRECT_PINS {
            return future::err(Error::internal(format!(
                "there are more than {MAX_INDIRECT_PINS} indirect pins; list the others with \
                 --type=recursive"
            )));
        }
        future::ok(Some(cid))
    });

    let unpinned = distinct.try_filter(move |cid| {
        let api = Arc::clone(&api);
        let cid = *cid;
        async move { !api.allocation(cid).await.is_ok_and(|pin| is_visible(&pin)) }
    });
    unpinned.boxed()
}

/// Returns a recursive pin that covers `cid`. Among several, it is the one that Kubo would report.
pub(super) async fn pinned_through(
    api: &Arc<dyn ClusterApi>,
    cid: Cid,
    party: Option<&Party>,
) -> Result<Option<Cid>> {
    let kubo_order = |root: &Cid| Base::Base64Url.encode(root.to_bytes());
    if let Some(roots) = ask_daemons(&**api, cid, party).await {
        return Ok(roots.into_iter().min_by_key(kubo_order));
    }

    let mut pins = recursive_pins(api);
    let mut best = None;
    while let Some(pin) = pins.try_next().await? {
        let is_better = best.is_none_or(|best| kubo_order(&pin.cid) < kubo_order(&best));
        if !is_better || !is_claimed(&pin, party) {
            continue;
        }

        let blocks = blocks_below(&**api, &pin).await?;
        if blocks.try_any(|below| future::ready(below == cid)).await? {
            best = Some(pin.cid);
        }
    }
    Ok(best)
}

/// Asks every daemon through which of its pins it holds `cid`, which is much faster than walking
/// all DAGs. Returns `None` if the answers prove nothing, because a daemon is silent or names a pin
/// that Kubo's clients do not see.
async fn ask_daemons(api: &dyn ClusterApi, cid: Cid, party: Option<&Party>) -> Option<Vec<Cid>> {
    // A daemon does not report a block as indirect if it has its own recursive pin.
    if api
        .allocation(cid)
        .await
        .is_ok_and(|pin| is_recursive(&pin))
    {
        return None;
    }

    let daemons = Daemons::all(api);
    let command = format!("pin/ls?arg={cid}&type=indirect&stream=true");
    let lookups = daemons
        .peers
        .iter()
        .map(|peer| timeout(LOOKUP_TIMEOUT, daemons.document::<Listed>(*peer, &command)));
    let answers = future::join_all(lookups).await;

    let mut roots = Vec::new();
    for answer in answers {
        match answer.ok()? {
            Ok(Listed { kind }) => {
                let root = parse_cid(kind.strip_prefix("indirect through ")?).ok()?;
                let pin = api.allocation(root).await.ok()?;
                if !is_visible(&pin) || !is_recursive(&pin) || !is_claimed(&pin, party) {
                    return None;
                }
                roots.push(root);
            }
            Err(cause) if cause.message.ends_with("is not pinned") => {}
            Err(_) => return None,
        }
    }
    Some(roots)
}
