//! Has a remaining replica read for each copy that disappears with its peer instead of being handed
//! over.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, Pin};
use custody::Intent;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _, future};
use tokio::time::sleep;
use wire::custody::Verification;
use wire::orphan::Wanted;
use wire::replicas::MAX_ASKED;

use super::context::Context;
use super::coverage::{self, Goal, Pages};
use super::inquiry::Inquiry;
use super::queries::ListOrphans;

/// The pauses between two questions to a peer that is still reading.
pub(super) const POLL_BACKOFF: Policy =
    Policy::new(Duration::from_millis(250), Duration::from_secs(10));

/// Streams the pins whose copies on `peer` no drain moves: those for every peer, and those that its
/// daemon pins although they are allocated to others.
pub(super) fn unmoved(context: &Arc<Context>, peer: PeerId) -> Pages {
    let pinset = context.consensus.pinset();
    let strays = orphans(context, peer)
        .map(move |cid| pinset.get(&cid))
        .try_filter_map(future::ok)
        .try_chunks(MAX_ASKED)
        .map_err(|failure| failure.1);

    coverage::everywhere(context).chain(strays).boxed()
}

/// Streams the daemon pins that are not allocated to `peer`, as far as it lists them. The others
/// still need their minimum of replicas, but none of those is read.
fn orphans(context: &Context, peer: PeerId) -> BoxStream<'static, Cid> {
    if !context.membership.is_online(&peer) {
        return stream::empty().boxed();
    }

    let listed = if peer == context.peer {
        let rows = context.tracker.orphans(Wanted::default());
        rows.map(Result::ok).boxed()
    } else {
        let rows = context
            .rpc
            .send_stream(peer, ListOrphans(Wanted::default()));
        rows.map(Result::ok).boxed()
    };

    listed
        .take_while(|row| future::ready(row.is_some()))
        .filter_map(|row| future::ready(row.and_then(|row| row.cid)))
        .boxed()
}

/// Asks the rule whether the copy of each pin on `peer` may be discarded, and waits for the reads
/// that this takes. `on_reading` is called while a pin waits for one.
pub(super) fn verify(
    context: Arc<Context>,
    peer: PeerId,
    pages: Pages,
    on_reading: impl Fn(&Inquiry) + Clone + Send + Sync + 'static,
) -> BoxStream<'static, Result<Inquiry, state::Error>> {
    let asking = Arc::clone(&context);
    let begin = move |pins: Vec<Pin>| {
        let context = Arc::clone(&asking);
        async move {
            let inquiries = coverage::begin(&context, peer, Goal::Remove, Intent::Discard, pins);
            Ok(stream::iter(inquiries.await).map(Ok::<_, state::Error>))
        }
    };

    let decide = move |mut inquiry: Inquiry| {
        let context = Arc::clone(&context);
        let on_reading = on_reading.clone();
        async move {
            // A follower says only that it has not verified the replica yet, and forgets the
            // result unless it is asked again soon.
            let mut backoff = POLL_BACKOFF.start();
            while !inquiry.decide(&context).await.is_allowed()
                && matches!(
                    inquiry.unverified(),
                    Some(Verification::StillReading | Verification::Waiting(_))
                )
            {
                on_reading(&inquiry);
                sleep(backoff.next_delay()).await;
            }
            Ok(inquiry)
        }
    };

    coverage::in_batches(pages)
        .and_then(begin)
        .try_flatten()
        .map_ok(decide)
        .try_buffer_unordered(MAX_ASKED)
        .boxed()
}
