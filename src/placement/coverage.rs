//! Finds out which pins are not proven safe without one peer, for `safe-to-stop`, drains and
//! removals.
//!
//! Every pin is put to the release rule, whoever it is allocated to. The pinset is read in small
//! pages, and the members' daemons are asked about each page. Memory is therefore constant.

mod ignored_pins;

use std::sync::Arc;

use cluster_api::{Error, Items};
use cluster_types::{PeerId, Pin, PinAtRisk, PinQuery, PinType};
use custody::{Intent, Need};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _, future};
use wire::replicas::MAX_ASKED;

use super::context::Context;
use super::inquiry::{Inquiry, Question};
use super::ipns_keys::{self, LastKey};
use super::mfs_root::{self, Unprotected};
use super::verification;
use super::view::ClusterView;

/// Number of pages that are asked about concurrently.
const MAX_CONCURRENT_PAGES: usize = 4;

/// Some pins, page by page.
pub(super) type Pages = BoxStream<'static, Result<Vec<Pin>, state::Error>>;

/// What is to happen to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// It stops for a while. Each pin must keep its minimum.
    Stop,
    /// It is drained. In addition, all online members must have the pins for every peer.
    Drain,
    /// It is removed. Each pin must keep one replica.
    Remove,
}

/// Lists the pins that would have fewer replicas than their minimum if `peer` stopped.
pub(super) fn pins_at_risk(context: Arc<Context>, peer: PeerId) -> Items<PinAtRisk> {
    list_refused(context, peer, Goal::Stop)
}

/// Lists the pins of which `peer` may have the last copy, without reading any replica.
pub(super) fn last_replicas(context: Arc<Context>, peer: PeerId) -> Items<PinAtRisk> {
    list_refused(context, peer, Goal::Remove)
}

/// Has another replica of each pin on `peer` read, and lists the pins for which none is whole.
pub(super) fn unreadable_elsewhere(context: Arc<Context>, peer: PeerId) -> Items<PinAtRisk> {
    let pages = pins_on(&context, peer)
        .chain(verification::unmoved(&context, peer))
        .boxed();

    // The pins that have no other replica at all are listed by `last_replicas`.
    verification::verify(context, peer, pages, |_| {})
        .try_filter(|inquiry| future::ready(inquiry.unverified().is_some()))
        .try_filter_map(|inquiry| {
            let row = at_risk(inquiry).map(|row| PinAtRisk {
                remaining: 0,
                ..row
            });
            future::ok(row)
        })
        .map_err(Error::internal)
        .boxed()
}

fn list_refused(context: Arc<Context>, peer: PeerId, goal: Goal) -> Items<PinAtRisk> {
    let rows = async move {
        context.sync.catch_up().await?;
        context.consensus.refresh().await;
        let freshness = context.sync.require_pins_of(peer).await;

        let mfs = mfs_root::unprotected(&context, peer)
            .await
            .map_err(Error::internal)?;
        let root = mfs.as_ref().and_then(Unprotected::root);
        let mfs_row = mfs.map(|mfs| mfs_row(&context, peer, &mfs));

        // An untrusted peer must not be able to prevent its own removal.
        let ignored = match goal {
            Goal::Stop => Box::pin(ignored_pins::of(&context, peer)).await?,
            Goal::Drain | Goal::Remove => Vec::new(),
        };
        let leaving = leaving_with(&context.view(), peer, goal);
        let keys = Box::pin(ipns_keys::last_keys(&context, peer, &leaving)).await;
        let key_rows: Vec<PinAtRisk> = keys.iter().map(LastKey::to_row).collect();
        let outside_pinset = key_rows.into_iter().chain(ignored).map(Ok).chain(mfs_row);

        let pages = context.consensus.pinset().pages();
        let pins = survey(context, peer, goal, pages)
            .try_filter_map(|inquiry| future::ok(at_risk(inquiry)))
            .try_filter(move |row| future::ready(Some(row.cid) != root))
            .map_err(Error::internal);
        let mut rows = pins.chain(stream::iter(outside_pinset)).boxed();

        // An outdated pinset can show that the peer is needed, but not that it is safe.
        let first = rows.next().await;
        if first.is_none() {
            freshness?;
        }
        Ok::<_, Error>(stream::iter(first).chain(rows))
    };

    stream::once(rows).try_flatten().boxed()
}

/// Returns the row of an MFS that is not safe, or an error if not even an old root is known.
fn mfs_row(context: &Context, peer: PeerId, mfs: &Unprotected) -> Result<PinAtRisk, Error> {
    let Some(cid) = mfs.root() else {
        return Err(Error::internal(
            mfs.explain(&context.membership, &peer).text,
        ));
    };

    Ok(PinAtRisk {
        cid,
        name: format!("mfs/{}", context.membership.name_of(&peer)),
        min: 1,
        remaining: 0,
    })
}

/// Returns the row of a pin that the rule refuses.
fn at_risk(inquiry: Inquiry) -> Option<PinAtRisk> {
    let verdict = inquiry.verdict();
    let shortfall = verdict.shortfall()?;
    Some(PinAtRisk {
        cid: inquiry.pin.cid,
        min: Need::minimum(&inquiry.pin).n_replicas() as u64,
        remaining: shortfall.tally.counted.len() as u64,
        name: inquiry.pin.options.name,
    })
}

/// Streams the pins of `pages` that have too few replicas without `peer`. The rule may still allow
/// them, if `peer` has nothing to lose.
pub(super) fn survey(
    context: Arc<Context>,
    peer: PeerId,
    goal: Goal,
    pages: Pages,
) -> BoxStream<'static, Result<Inquiry, state::Error>> {
    let ask = move |pins: Vec<Pin>| {
        let context = Arc::clone(&context);
        async move {
            let mut inquiries = lacking_replicas(&context, peer, goal, pins).await?;
            Inquiry::ask_leaving(&context, &mut inquiries).await;
            Ok::<_, state::Error>(stream::iter(inquiries).map(Ok))
        }
    };

    in_batches(pages)
        .map_ok(ask)
        .try_buffered(MAX_CONCURRENT_PAGES)
        .try_flatten()
        .boxed()
}

/// Returns those of a few dozen pins that have too few replicas without `peer`.
///
/// A pin that is removed or reallocated during a survey seems to have lost its replicas. On a busy
/// cluster some always do, so these are judged by their new versions.
async fn lacking_replicas(
    context: &Context,
    peer: PeerId,
    goal: Goal,
    pins: Vec<Pin>,
) -> Result<Vec<Inquiry>, state::Error> {
    let is_refused = |inquiry: &Inquiry| !inquiry.verdict().is_allowed();
    let inquiries = begin(context, peer, goal, Intent::Stop, pins).await;

    let mut refused = Vec::new();
    let mut changed = Vec::new();
    for inquiry in inquiries.into_iter().filter(is_refused) {
        match context.consensus.pinset().get(&inquiry.pin.cid)? {
            Some(pin) if pin.allocations != inquiry.pin.allocations => changed.push(pin),
            Some(_) => refused.push(inquiry),
            None => {}
        }
    }

    if !changed.is_empty() {
        let inquiries = begin(context, peer, goal, Intent::Stop, changed).await;
        refused.extend(inquiries.into_iter().filter(is_refused));
    }
    Ok(refused)
}

/// Cuts `pages` to the size of one request, and leaves out the pins that no daemon holds.
pub(super) fn in_batches(pages: Pages) -> Pages {
    let split = |mut pins: Vec<Pin>| {
        // An expired pin counts until it is removed, because the clock of this peer may be wrong.
        // The root of a sharded pin is on no daemon, and its parts are pins of their own.
        pins.retain(|pin| pin.pin_type != PinType::Meta);
        stream::iter(pins).chunks(MAX_ASKED).map(Ok)
    };
    pages.map_ok(split).try_flatten().boxed()
}

/// Asks for the replicas of a few dozen pins at most that would remain without `peer`.
pub(super) async fn begin(
    context: &Context,
    peer: PeerId,
    goal: Goal,
    intent: Intent,
    pins: Vec<Pin>,
) -> Vec<Inquiry> {
    let view = context.view();
    let leaving = leaving_with(&view, peer, goal);
    let members = remaining_members(&view, &leaving, goal);

    let question = |pin: Pin| {
        let mut staying = pin.allocations.clone().unwrap_or_default();
        if pin.is_pin_everywhere() {
            staying.clone_from(&members);
        }
        staying.retain(|other| !leaving.contains(other));

        let need = match goal {
            Goal::Remove => Need::replicas(&pin, 1),
            Goal::Drain if pin.is_pin_everywhere() => {
                let named = pin.min_replicas().unwrap_or(0);
                Need::replicas(&pin, view.n_daemons(&staying).max(named))
            }
            Goal::Stop | Goal::Drain => Need::minimum(&pin),
        };
        Question {
            pin,
            intent,
            need,
            leaving: leaving.clone(),
            staying,
        }
    };
    Inquiry::begin_all(context, pins.into_iter().map(question).collect()).await
}

/// Returns the peers whose copies go together with those of `peer`.
///
/// The machine that stops may be the one with a daemon that several peers use. But a drain or a
/// removal retires only the peer, and leaves that daemon to the others. A lower cluster is on
/// machines of its own.
fn leaving_with(view: &ClusterView, peer: PeerId, goal: Goal) -> Vec<PeerId> {
    let mut leaving = vec![peer];
    if goal == Goal::Stop && !view.peer(&peer).is_leaving && !view.has_lower_cluster(&peer) {
        let twins = view.twins_of(&peer).into_iter();
        leaving.extend(twins.filter(|twin| view.is_trusted(twin)));
    }
    leaving
}

/// Returns the members that are asked about the pins for every peer. A drain does not wait for
/// those that are offline.
fn remaining_members(view: &ClusterView, leaving: &[PeerId], goal: Goal) -> Vec<PeerId> {
    let needs_trusted = leaving.iter().any(|peer| view.is_trusted(peer));
    view.peers
        .iter()
        .filter(|(_, other)| !other.is_departing() && (other.is_trusted || !needs_trusted))
        .filter(|(_, other)| other.is_online() || goal != Goal::Drain)
        .map(|(peer, _)| *peer)
        .collect()
}

/// Streams the pins that are allocated to every peer (replication factor -1).
pub(super) fn everywhere(context: &Context) -> Pages {
    in_batches(context.consensus.pinset().pages_of(PinQuery {
        is_everywhere: true,
        ..PinQuery::default()
    }))
}

/// Streams the pins that are explicitly allocated to a peer and can therefore be moved off it.
pub(super) fn pins_on(context: &Context, peer: PeerId) -> Pages {
    let pages = context.consensus.pinset().pages_of(PinQuery {
        peer: Some(peer),
        ..PinQuery::default()
    });
    pages
        .map_ok(move |mut page| {
            page.retain(|pin| is_on(pin, &peer));
            page
        })
        .boxed()
}

/// Returns whether a pin is explicitly allocated to a peer.
pub(super) fn is_on(pin: &Pin, peer: &PeerId) -> bool {
    let replication = super::plan::Replication::of(pin);
    replication.is_some_and(|replication| replication.peers.contains(peer))
}

/// Counts the pins of `pages`.
pub(super) async fn count(pages: Pages) -> Result<u64, state::Error> {
    pages
        .try_fold(0, |n, page| future::ok(n + page.len() as u64))
        .await
}
