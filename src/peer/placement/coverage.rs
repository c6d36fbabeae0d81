//! Finds out which pins depend on one peer, for `safe-to-stop`, drains and removals.
//!
//! The pinset is read in small pages, and the members' daemons are asked about each page. Memory is
//! therefore constant.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Items};
use cluster_types::{
    Cid, PartyKind, PeerId, Pin, PinAtRisk, PinOptions, PinQuery, PinType, Replica, TrackerStatus,
};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _, future};
use tokio::time::Instant;
use wire::replicas::{Evidence, MAX_ASKED, Reason};

use super::context::Context;
use super::{failed, mfs_root};

/// Number of pages that are asked about concurrently.
const MAX_CONCURRENT_PAGES: usize = 4;

/// Number of replicas that are verified concurrently for one drain.
const MAX_VERIFYING: usize = 4;
/// Maximum number of unverified pins that a drain remembers. With more, it checks all pins again.
const MAX_UNVERIFIED: usize = 10_000;
/// A peer that takes this long to deny that a replica is verified is still reading it.
const STILL_READING_AFTER: Duration = Duration::from_millis(1500);
/// How long a drain waits for one replica to be read. The scrub has the same limit.
const MAX_VERIFY_WAIT: Duration = Duration::from_hours(24);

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
    /// Number of those that no remaining member is getting at present, and the reason for the last
    /// one.
    pub(super) n_stuck: u64,
    pub(super) reason: String,
}

/// Lists the pins that would have fewer replicas than their minimum if `peer` stopped.
pub(super) fn pins_at_risk(context: Arc<Context>, peer: PeerId) -> Items<PinAtRisk> {
    let pages = async move {
        context.sync.catch_up().await?;
        context.consensus.refresh().await;
        let root = unreplicated_mfs_root(&context, peer).await?;
        let listed = root.as_ref().map(|root| root.pin.cid);

        let pages = context.consensus.pinset().pages();
        let pins = survey(context, peer, pages)
            .try_filter(move |other| future::ready(Some(other.pin.cid) != listed));
        Ok::<_, Error>(stream::iter(root.map(Ok)).chain(pins).map_err(failed))
    };

    let at_risk = |Coverage { pin, others }| {
        let remaining = others
            .iter()
            .filter(|(_, evidence)| evidence.replica.counts())
            .count() as u64;
        let min = u64::try_from(pin.options.replication_factor_min)
            .unwrap_or(1)
            .max(1);
        future::ok((remaining < min).then_some(PinAtRisk {
            cid: pin.cid,
            name: pin.options.name,
            min,
            remaining,
        }))
    };

    stream::once(pages)
        .try_flatten()
        .try_filter_map(at_risk)
        .boxed()
}

/// Returns the current root of the MFS of `peer`, if no other member has it. The root may not be in
/// the pinset yet, or be allocated to members that are still fetching it from `peer`.
pub(super) async fn unreplicated_mfs_root(
    context: &Context,
    peer: PeerId,
) -> Result<Option<Coverage>, Error> {
    let Some(root) = mfs_root::of(context, peer).await? else {
        return Ok(None);
    };

    let is_root = |pin: &Pin| {
        pin.claims()
            .iter()
            .any(|claim| claim.party.kind() == PartyKind::Mfs)
    };
    let Some(pin) = context
        .consensus
        .pinset()
        .get(&root)
        .map_err(failed)?
        .filter(is_root)
    else {
        let options = PinOptions {
            name: format!("mfs/{}", context.membership.name_of(&peer)),
            ..PinOptions::default()
        };
        return Ok(Some(Coverage {
            pin: Pin::with_options(root, options),
            others: Vec::new(),
        }));
    };

    let coverage = without_peer(context, peer, vec![pin]).await.pop();
    Ok(coverage.filter(|coverage| {
        !coverage
            .others
            .iter()
            .any(|(_, evidence)| evidence.replica.counts())
    }))
}

/// Counts the pins for every peer that the drained `peer` may have and that a remaining member
/// lacks. A member that is offline is not waited for, as long as another one remains.
pub(super) async fn stranded(
    context: &Arc<Context>,
    peer: PeerId,
) -> Result<Stranded, state::Error> {
    let mut stranded = Stranded {
        n_everywhere: count_everywhere(context).await?,
        ..Stranded::default()
    };
    if stranded.n_everywhere == 0 {
        return Ok(stranded);
    }

    let mut pins = survey(Arc::clone(context), peer, everywhere(context));
    while let Some(Coverage { mut others, .. }) = pins.try_next().await? {
        others.retain(|(other, _)| context.membership.is_online(other));

        let lacking = || {
            others
                .iter()
                .filter(|(_, evidence)| !evidence.replica.counts())
        };
        let is_stuck = |evidence: &Evidence| {
            evidence.status == TrackerStatus::PIN_ERROR || evidence.reason == Reason::Unobserved
        };

        let reason = match lacking().find(|(_, evidence)| is_stuck(evidence)) {
            _ if others.is_empty() => {
                Some("every other member is offline, drained or in maintenance".to_owned())
            }
            Some((other, evidence)) if evidence.replica == Replica::Unknown => {
                Some(format!("{other} reported: {}", evidence.error))
            }
            Some((other, evidence)) => Some(format!(
                "{other} cannot fetch the content: {}",
                evidence.error
            )),
            None if lacking().next().is_some() => None,
            None => continue,
        };

        stranded.n_left += 1;
        if let Some(reason) = reason {
            stranded.n_stuck += 1;
            stranded.reason = reason;
        }
    }

    Ok(stranded)
}

/// Has a remaining member read its replica of each pin for every peer that the drained `peer` may
/// have. No handover does that, because such a pin never moves. `only` limits the pass to some
/// pins, and `on_checked` is called after each. Returns the pins that are not verified yet, or
/// `None` if those are too many to remember.
pub(super) async fn verify_everywhere(
    context: &Arc<Context>,
    peer: PeerId,
    only: Option<Vec<Pin>>,
    on_checked: impl Fn(bool) + Send,
) -> Result<Option<Vec<Pin>>, state::Error> {
    let pages = only.map_or_else(
        || everywhere(context),
        |pins| stream::iter([Ok(pins)]).boxed(),
    );

    let verify = |Coverage { pin, others }| async move {
        let deadline = Instant::now() + MAX_VERIFY_WAIT;
        let mut is_verified = false;
        for (other, _) in others
            .iter()
            .filter(|(_, evidence)| evidence.replica.counts())
        {
            // A peer that is still reading responds slowly, and any other promptly.
            while !is_verified && Instant::now() < deadline {
                let asked_at = Instant::now();
                is_verified = context.verifies(*other, &pin.cid).await;
                if asked_at.elapsed() < STILL_READING_AFTER {
                    break;
                }
            }
        }

        let is_pinned = context
            .consensus
            .pinset()
            .get(&pin.cid)?
            .is_some_and(|pin| pin.is_pin_everywhere());
        Ok((is_pinned && !is_verified).then_some(pin))
    };

    let mut checks = survey(Arc::clone(context), peer, pages)
        .map_ok(verify)
        .try_buffered(MAX_VERIFYING)
        .boxed();

    let mut left = Some(Vec::new());
    while let Some(unverified) = checks.try_next().await? {
        on_checked(unverified.is_none());
        left = left.filter(|left| left.len() < MAX_UNVERIFIED);
        if let Some(left) = &mut left {
            left.extend(unverified);
        }
    }
    Ok(left)
}

/// Counts the pins that are allocated to every peer (replication factor -1).
pub(super) async fn count_everywhere(context: &Context) -> Result<u64, state::Error> {
    let count = |page: Vec<Pin>| {
        page.iter()
            .filter(|pin| pin.pin_type != PinType::Meta)
            .count() as u64
    };
    everywhere(context)
        .try_fold(0, |n, page| future::ok(n + count(page)))
        .await
}

fn everywhere(context: &Context) -> BoxStream<'static, Result<Vec<Pin>, state::Error>> {
    context.consensus.pinset().pages_of(PinQuery {
        is_everywhere: true,
        ..PinQuery::default()
    })
}

/// Streams the pins of `pages` whose content `peer` may have.
fn survey(
    context: Arc<Context>,
    peer: PeerId,
    pages: BoxStream<'static, Result<Vec<Pin>, state::Error>>,
) -> BoxStream<'static, Result<Coverage, state::Error>> {
    let split = |mut pins: Vec<Pin>| {
        // An expired pin counts until it is removed, because the clock of this peer may be wrong.
        // The root of a sharded pin is on no daemon, and its parts are pins of their own.
        pins.retain(|pin| pin.pin_type != PinType::Meta);
        stream::iter(pins)
            .chunks(MAX_ASKED)
            .map(Ok::<_, state::Error>)
    };

    let ask = move |pins: Vec<Pin>| {
        let context = Arc::clone(&context);
        async move { Ok(stream::iter(cover(&context, peer, pins).await).map(Ok)) }
    };

    pages
        .map_ok(split)
        .try_flatten()
        .map_ok(ask)
        .try_buffered(MAX_CONCURRENT_PAGES)
        .try_flatten()
        .boxed()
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
    let held: Vec<Pin> = pins
        .into_iter()
        .zip(own)
        .filter(may_hold)
        .map(|(pin, _)| pin)
        .collect();
    without_peer(context, peer, held).await
}

/// Asks for the replicas of the pins in `held` that would remain without `peer`.
async fn without_peer(context: &Context, peer: PeerId, held: Vec<Pin>) -> Vec<Coverage> {
    // A peer that is drained or in maintenance may be stopped at any moment, so it vouches for
    // nothing.
    let view = context.view();
    let vouches = |other: &PeerId| {
        let other_view = view.peer(other);
        *other != peer
            && !other_view.is_leaving
            && !other_view.in_maintenance
            && (other_view.is_trusted || !view.is_trusted(&peer))
    };

    let members: Vec<PeerId> = view.peers.keys().copied().filter(vouches).collect();
    let others_of = |pin: &Pin| {
        let allocated = if pin.is_pin_everywhere() {
            &members
        } else {
            pin.allocations.as_deref().unwrap_or_default()
        };
        (pin.cid, allocated.iter().copied().filter(vouches).collect())
    };

    let others = context
        .replicas_among(&held.iter().map(others_of).collect::<Vec<_>>())
        .await;
    held.into_iter()
        .zip(others)
        .map(|(pin, others)| Coverage { pin, others })
        .collect()
}
