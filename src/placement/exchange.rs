//! Replicates the directives, the statements and the list of members. A change is sent to all
//! members that are online, and the others catch up by anti-entropy.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::PeerId;
use futures::future::join_all;
use net::rpc::{self, Encoding, Method};
use parking_lot::Mutex;
use tracing::error;
use wire::directives::{self as messages, DirectiveKind, Exchange};
use wire::members::MemberRecord;

use super::context::Context;

/// Timeout for a member to respond to an exchange.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of members that are told of this peer's progress. After a restore it asks all, so one
/// that remembers is enough.
const N_PROGRESS_WITNESSES: usize = 2;

/// The members with which this peer has exchanged records since it started and since they came
/// online, each with the generation of the member list and the time of the last lost database
/// that it knew then. The lock is never held across an await.
#[derive(Default)]
pub(super) struct Introductions(Mutex<BTreeMap<PeerId, (u64, i64)>>);

/// Exchanges records with the live Rust members that may know of other members than this peer.
pub(super) async fn introduce(context: &Context) {
    note_members(context).await;

    let known = (
        context.membership.generation(),
        context.membership.databases.lost_at(),
    );
    let mut peers = rust_members(context);
    {
        let mut introduced = context.introductions.0.lock();
        introduced.retain(|peer, _| peers.contains(peer));
        peers.retain(|peer| introduced.insert(*peer, known) != Some(known));
    }

    let exchanges = peers.into_iter().map(|peer| async move {
        if request(context, peer)
            .await
            .is_err_and(|cause| !is_refusal(&cause))
        {
            context.introductions.0.lock().remove(&peer);
        }
    });
    join_all(exchanges).await;
}

/// Records whose databases the cluster has gained or lost with the last changes of its members.
pub(super) async fn note_members(context: &Context) {
    let membership = &context.membership;
    membership
        .databases
        .update_members(membership, |peer| context.statements.is_cleared(peer));
    membership.databases.save().await;
}

/// Tells a few members whenever this peer has confirmed replicas, and looks for that at the given
/// interval. Never returns.
pub(super) async fn announce_progress(context: &Context, every: Duration) {
    let mut announced = context.tracker.progress();
    loop {
        tokio::time::sleep(every).await;
        let progress = context.tracker.progress();
        if progress == announced {
            continue;
        }

        // Each member has other witnesses, which are the next ones in the order of the ids.
        let mut peers = rust_members(context);
        peers.sort_by_key(|peer| (*peer < context.peer, *peer));
        let mut n_told = 0;
        for peer in peers {
            match request(context, peer).await {
                Ok(_) => n_told += 1,
                Err(cause) if !is_refusal(&cause) => continue,
                Err(_) => {}
            }

            announced = progress;
            if n_told == N_PROGRESS_WITNESSES {
                break;
            }
        }
    }
}

/// Returns the other live members that are connected and accept an exchange without a command. A Go
/// peer would log the unknown call as an error, and no member accepts it from a follower.
fn rust_members(context: &Context) -> Vec<PeerId> {
    if context.config.follower_mode {
        return Vec::new();
    }

    let mut peers = context.membership.live_members();
    peers.retain(|peer| context.network.speaks(peer, wire::tokens::PROTOCOL));
    peers
}

/// Returns whether a peer lacks the call or does not trust this one, so that a retry is useless.
const fn is_refusal(cause: &rpc::Error) -> bool {
    matches!(cause, rpc::Error::Server(_) | rpc::Error::Authorization(_))
}

/// Merges the records of another member, and returns this peer's records.
pub(super) async fn serve(context: &Context, theirs: Exchange) -> Result<Exchange, store::Error> {
    // The caller must see what this peer remembered of its progress before the call.
    let members = own_members(context);
    merge(context, theirs).await?;
    Ok(Exchange {
        members,
        ..own(context)
    })
}

/// Exchanges records with every peer that is sending pings. Returns the peers that can move pins.
pub(super) async fn with_all(context: &Context) -> Vec<PeerId> {
    context.membership.refresh().await;
    let mut peers: Vec<PeerId> = context.fresh_view().peers.keys().copied().collect();
    peers.retain(|peer| context.membership.detector().is_alive(peer));
    with(context, peers).await
}

/// Anti-entropy: ends outdated clearances, and exchanges records with the members that announce a
/// different hash of theirs.
pub(super) async fn repair(context: &Context) {
    for (peer, issuer) in context.statements.cleared() {
        if peer != context.peer {
            if runs_without_renewing(context, &peer, &issuer) {
                context.statements.revoke(&peer).await;
            }
        } else if issuer != peer
            || context
                .directives
                .get(&peer, DirectiveKind::Drain)
                .is_none()
        {
            withdraw_clearance(context).await;
        }
    }

    let directives = context.directives.digest();
    let statements = context.statements.digest();
    let differs = |theirs: &Option<String>, own: &str| theirs.as_ref().is_some_and(|t| t != own);
    let differing = context.reports.senders(|report| {
        differs(&report.digest, &directives) || differs(&report.statements, &statements)
    });
    with(context, differing).await;
}

/// Withdraws this peer's clearance, if it has one, and tells the members.
pub(super) async fn withdraw_clearance(context: &Context) {
    if context.statements.withdraw().await {
        Box::pin(with_all(context)).await;
    }
}

/// Records whether this peer's MFS may have files, and tells the members if that has changed.
pub(super) async fn set_has_mfs(context: &Context, has_mfs: bool) {
    if context.statements.set_has_mfs(has_mfs).await {
        Box::pin(with_all(context)).await;
    }
}

/// Returns whether a cleared peer can accept content without withdrawing its clearance: it has
/// returned since another peer issued that, or it has been rolled back to Go.
fn runs_without_renewing(context: &Context, peer: &PeerId, issuer: &PeerId) -> bool {
    if !context.membership.has_just_pinged(peer) {
        return false;
    }

    if issuer == peer {
        !context.reports.has_ledger(peer)
    } else {
        context.membership.is_online(peer)
    }
}

/// Exchanges records with `peers`. Returns those that responded and can move pins.
async fn with(context: &Context, mut peers: Vec<PeerId>) -> Vec<PeerId> {
    peers.retain(|peer| *peer != context.peer);
    let exchanges = peers.into_iter().map(|peer| async move {
        let can_write = request(context, peer).await.unwrap_or(false);
        can_write.then_some(peer)
    });
    join_all(exchanges).await.into_iter().flatten().collect()
}

/// Gives a member all records of this peer, and gets all of its own.
pub(super) struct ExchangeRecords(pub(super) Exchange);

impl rpc::Request for ExchangeRecords {
    type Reply = Exchange;
    const METHOD: Method = Method::new("Cluster", "Directives");
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| messages::encode_exchange(&request.0),
        read: |data| Ok(Some(Self(messages::decode_exchange(data)?))),
        write_reply: |own| messages::encode_exchange(&own),
        read_reply: |_, data, _| messages::decode_exchange(data),
    };
}

/// Sends all records to a member and, if the member is trusted, merges the records in its response.
/// Returns whether the member can move pins.
async fn request(context: &Context, peer: PeerId) -> Result<bool, rpc::Error> {
    let request = ExchangeRecords(own(context));
    let theirs = context
        .rpc
        .send(peer, &request, Some(EXCHANGE_TIMEOUT))
        .await?;
    if !context.consensus.is_trusted(&peer) {
        return Ok(false);
    }

    let can_write = theirs.can_write;
    if let Err(cause) = merge(context, theirs).await {
        error!(target: "cluster", "storing the directives of {peer}: {cause}");
    }
    Ok(can_write)
}

fn own(context: &Context) -> Exchange {
    Exchange {
        directives: context.directives.all(),
        can_write: !context.config.follower_mode,
        statements: context.statements.all(),
        members: own_members(context),
        sender: Some(context.peer),
        database_id: context.membership.databases.own_id(),
        database_lost_at: context.membership.databases.lost_at(),
    }
}

fn own_members(context: &Context) -> Vec<MemberRecord> {
    let mut records = context.membership.records();
    for own in records
        .iter_mut()
        .filter(|record| record.peer == context.peer)
    {
        own.progress = context.tracker.progress();
    }
    records
}

async fn merge(context: &Context, theirs: Exchange) -> Result<(), store::Error> {
    let own = theirs
        .members
        .iter()
        .find(|record| record.peer == context.peer);
    if let Some(own) = own {
        if own.progress > context.tracker.progress() {
            context.membership.databases.on_own_gap();
        }
        context.tracker.on_remembered_progress(own.progress).await;
    }

    context.membership.databases.merge(&theirs);
    // A removal must find the clearance that has preceded it.
    context.statements.merge(theirs.statements).await;
    context.membership.merge(theirs.members).await;
    note_members(context).await;
    context.directives.merge(theirs.directives).await
}
