//! Finds out which pins depend on one peer, for `safe-to-stop`, drains and removals.
//!
//! The pinset is read in small pages, and the members' daemons are asked about each page. Memory is therefore constant.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_compat::api::{Error, Items};
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, PeerId, Pin, PinAtRisk, PinQuery, PinType, Replica, TrackerStatus};
use futures::future::join_all;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _, future};
use wire::replicas::{Evidence, MAX_ASKED};

use super::context::Context;
use super::failed;
use super::plan::has_expired;

/// Number of pages that are asked about concurrently.
const MAX_CONCURRENT_PAGES: usize = 4;

/// A pin whose content a peer may have, and the replicas that would remain without that peer.
pub(super) struct Coverage {
    pub(super) pin: Pin,
    /// The replicas on the allocated peers that others may rely on.
    pub(super) others: Vec<(PeerId, Evidence)>,
}

/// The pins for every peer that still need a drained peer.
#[derive(Debug, Default)]
pub(super) struct Stranded {
    /// Number of pins that are allocated to every peer.
    pub(super) n_everywhere: u64,
    /// Number of those that the drained peer may have and a remaining member lacks.
    pub(super) n_left: u64,
    /// Number of those that no remaining member is getting at present, and the reason for the last one.
    pub(super) n_stuck: u64,
    pub(super) reason: String,
}

/// Lists the pins that would have fewer replicas than their minimum if `peer` stopped.
pub(super) fn pins_at_risk(context: Arc<Context>, peer: PeerId) -> Items<PinAtRisk> {
    let pages = async move {
        context.sync.catch_up().await?;
        context.consensus.refresh().await;
        let pages = context.consensus.pinset().pages();
        Ok::<_, Error>(survey(context, peer, pages).map_err(failed))
    };
    let at_risk = |Coverage { pin, others }| {
        let remaining = others.iter().filter(|(_, evidence)| evidence.replica.counts()).count() as u64;
        let min = u64::try_from(pin.options.replication_factor_min).unwrap_or(1).max(1);
        future::ok((remaining < min).then_some(PinAtRisk {
            cid: pin.cid,
            name: pin.options.name,
            min,
            remaining,
        }))
    };
    stream::once(pages).try_flatten().try_filter_map(at_risk).boxed()
}

/// Counts the pins for every peer that the drained `peer` may have and that a remaining member lacks. A member that is
/// offline is not waited for, as long as another one remains.
pub(super) async fn stranded(context: &Arc<Context>, peer: PeerId) -> Result<Stranded, state::Error> {
    let mut stranded = Stranded { n_everywhere: count_everywhere(context).await?, ..Stranded::default() };
    if stranded.n_everywhere == 0 {
        return Ok(stranded);
    }
    let mut pins = survey(Arc::clone(context), peer, everywhere(context));
    while let Some(Coverage { mut others, .. }) = pins.try_next().await? {
        others.retain(|(other, _)| context.membership.is_online(other));
        let lacking = || others.iter().filter(|(_, evidence)| !evidence.replica.counts());
        let reason = match lacking().find(|(_, evidence)| evidence.status == TrackerStatus::PIN_ERROR) {
            _ if others.is_empty() => {
                Some("every other member is offline, drained or in maintenance".to_owned())
            }
            Some((other, evidence)) => Some(format!("{other} cannot fetch the content: {}", evidence.error)),
            None if lacking().next().is_some() => None,
            None => continue,
        };
        stranded.n_left += 1;
        if let Some(reason) = reason {
            (stranded.n_stuck, stranded.reason) = (stranded.n_stuck + 1, reason);
        }
    }
    Ok(stranded)
}

/// Counts the pins that are allocated to every peer (replication factor -1).
pub(super) async fn count_everywhere(context: &Context) -> Result<u64, state::Error> {
    let count = |page: Vec<Pin>| page.iter().filter(|pin| pin.pin_type != PinType::Meta).count() as u64;
    everywhere(context).try_fold(0, |n, page| future::ok(n + count(page))).await
}

fn everywhere(context: &Context) -> BoxStream<'static, Result<Vec<Pin>, state::Error>> {
    context.consensus.pinset().pages_of(PinQuery { is_everywhere: true, ..PinQuery::default() })
}

/// Streams the pins of `pages` whose content `peer` may have.
fn survey(
    context: Arc<Context>,
    peer: PeerId,
    pages: BoxStream<'static, Result<Vec<Pin>, state::Error>>,
) -> BoxStream<'static, Result<Coverage, state::Error>> {
    let split = |mut pins: Vec<Pin>| {
        let now = Time::now();
        pins.retain(|pin| pin.pin_type != PinType::Meta && !has_expired(pin, now));
        stream::iter(pins).chunks(MAX_ASKED).map(Ok::<_, state::Error>)
    };
    let ask = move |pins: Vec<Pin>| {
        let context = Arc::clone(&context);
        async move { Ok(stream::iter(cover(&context, peer, pins).await).map(Ok)) }
    };
    pages.map_ok(split).try_flatten().map_ok(ask).try_buffered(MAX_CONCURRENT_PAGES).try_flatten().boxed()
}

async fn cover(context: &Context, peer: PeerId, pins: Vec<Pin>) -> Vec<Coverage> {
    let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();
    let own = context.replicas_on(peer, &cids).await;
    let retains_any = context.n_retained_by(&peer) > 0;
    let may_hold = |(pin, own): &(Pin, Evidence)| match own.replica {
        Replica::Confirmed | Replica::Retained => true,
        Replica::Unknown if retains_any => true,
        replica => !replica.is_lacking() && !pin.is_remote(&peer),
    };
    let held = pins.into_iter().zip(own).filter(may_hold);
    let mut covered: Vec<Coverage> = held.map(|(pin, _)| Coverage { pin, others: Vec::new() }).collect();

    // A peer that is drained or in maintenance may be stopped at any moment, so it vouches for nothing.
    let view = context.view();
    let vouches = |other: &PeerId| {
        let other_view = view.peer(other);
        *other != peer
            && !other_view.is_leaving
            && !other_view.in_maintenance
            && (other_view.is_trusted || !view.is_trusted(&peer))
    };
    let members: Vec<PeerId> = view.peers.keys().copied().filter(vouches).collect();
    let mut asked = BTreeMap::<PeerId, Vec<usize>>::new();
    for (index, Coverage { pin, .. }) in covered.iter().enumerate() {
        let allocated =
            if pin.is_pin_everywhere() { &members } else { pin.allocations.as_deref().unwrap_or_default() };
        for other in allocated.iter().filter(|other| vouches(other)) {
            let indexes = asked.entry(*other).or_default();
            // A peer that is allocated twice still has one replica.
            if indexes.last() != Some(&index) {
                indexes.push(index);
            }
        }
    }
    let questions = asked.iter().map(|(other, indexes)| {
        let cids: Vec<Cid> = indexes.iter().map(|index| covered[*index].pin.cid).collect();
        async move { context.replicas_on(*other, &cids).await }
    });
    let answers = join_all(questions.collect::<Vec<_>>()).await;
    for ((other, indexes), replicas) in asked.into_iter().zip(answers) {
        for (index, evidence) in indexes.into_iter().zip(replicas) {
            covered[index].others.push((other, evidence));
        }
    }
    covered
}
