//! Orphans: pins on a member's IPFS daemon that the pinset does not allocate to that member.

use std::sync::Arc;

use cluster_api::{Error, Items};
use cluster_config as config;
use cluster_types::api::phrases::UNSUPPORTED_BY_GO_PEER;
use cluster_types::{Orphan, PeerId};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use members::{ABSENT, PinsetSync, PinsetUse, Roster};
use net::rpc;
use placement::Placement;
use placement::queries::ListOrphans;
use tracker::Tracker;
use wire::orphan::Wanted;

use crate::handles::Handles;
use crate::membership::members::{MAX_CONCURRENT_REQUESTS, MemberClient};
use crate::refuse_follower;

/// Lists and removes orphans (daemon pins that the pinset does not allocate to their peer) on this
/// peer and on other members.
pub struct Orphans {
    peer: PeerId,
    config: Arc<config::Cluster>,
    tracker: Tracker,
    placement: Placement,
    sync: Arc<PinsetSync>,
    members: Arc<MemberClient>,
}

impl Orphans {
    pub(crate) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            sync: Arc::clone(&handles.sync),
            members: Arc::clone(members),
        });

        handles
            .calls
            .serve_stream(&this, |this, ListOrphans(wanted)| this.own_orphans(wanted));
        this
    }

    /// Lists the orphans (daemon pins that are not allocated to their peer) of all members, or of
    /// this peer if `local` is set. If `wanted` asks for removal, those that the cluster itself
    /// pinned are unpinned.
    pub fn orphans_of_members(self: &Arc<Self>, wanted: Wanted, local: bool) -> Items<Orphan> {
        let is_allowed = if wanted.removes {
            refuse_follower(&self.config)
        } else {
            Ok(())
        };
        if let Err(cause) = is_allowed.and_then(|()| self.sync.check(PinsetUse::Read)) {
            return stream::iter([Err(cause)]).boxed();
        }

        let this = Arc::clone(self);
        let rows = async move {
            let Roster { present, absent } = if local {
                Roster::of(vec![this.peer])
            } else {
                this.members.roster().await?
            };

            let absent_rows: Vec<Orphan> = absent
                .into_iter()
                // A drained member was switched off on purpose.
                .filter(|peer| !this.placement.peers().is_drained(peer))
                .map(|peer| this.error_row(peer, ABSENT.to_owned()))
                .collect();
            let rows = stream::iter(present)
                .map(move |peer| this.orphans_of(peer, wanted))
                .flatten_unordered(MAX_CONCURRENT_REQUESTS)
                .chain(stream::iter(absent_rows));
            Ok::<_, Error>(rows.map(Ok).boxed())
        };

        stream::once(rows).try_flatten().boxed()
    }

    /// Lists or removes the daemon pins that are not allocated to this peer. Removal first waits
    /// for all acknowledged writes, because an outdated pinset could lack a CID that the cluster
    /// has pinned again.
    fn own_orphans(self: &Arc<Self>, wanted: Wanted) -> Items<Orphan> {
        let this = Arc::clone(self);
        let rows = async move {
            let purpose = if wanted.removes {
                PinsetUse::Judge
            } else {
                PinsetUse::Read
            };
            this.sync.require(purpose).await?;

            let orphans = this.tracker.orphans(wanted);
            Ok::<_, Error>(orphans.map_err(Error::internal))
        };

        stream::once(rows).try_flatten().boxed()
    }

    /// Lists or removes the daemon pins of one member that are not allocated to it. A failure is
    /// returned as a row with an error.
    fn orphans_of(self: &Arc<Self>, peer: PeerId, wanted: Wanted) -> BoxStream<'static, Orphan> {
        let rows = if peer == self.peer {
            self.own_orphans(wanted)
        } else {
            self.request_orphans(peer, self.placement.membership().name_of(&peer), wanted)
        };

        let this = Arc::clone(self);
        rows.map(move |row| row.unwrap_or_else(|error| this.error_row(peer, error.message)))
            .boxed()
    }

    fn error_row(&self, peer: PeerId, error: String) -> Orphan {
        Orphan {
            cid: None,
            name: String::new(),
            peer,
            peername: self.placement.membership().name_of(&peer),
            from_cluster: false,
            error,
        }
    }

    /// Calls another member. One that refuses the call, as followers do, contributes no rows.
    fn request_orphans(&self, peer: PeerId, peername: String, wanted: Wanted) -> Items<Orphan> {
        let replies = self
            .members
            .send_stream(peer, ListOrphans(wanted))
            .filter(|reply| future::ready(!reply.as_ref().is_err_and(rpc::Error::is_refusal)));

        let rows = replies.map(move |reply| match reply {
            Ok(row) => Ok(Orphan {
                peername: peername.clone(),
                ..row
            }),
            Err(rpc::Error::Server(_)) => Err(Error::internal(UNSUPPORTED_BY_GO_PEER)),
            Err(cause) => Err(Error::internal(cause)),
        });
        rows.boxed()
    }
}
