//! Deletes the blocks of what was deleted for good, on all members. It is a collection that spares
//! the trash, and that begins once the daemon has unpinned what has left the pinset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, parse_cid};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::rpc::{self, Encoding, Method};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::Repos;
use crate::membership::members::{MAX_CONCURRENT_REQUESTS, REQUEST_TIMEOUT};

/// Number of CIDs in one call.
const CIDS_PER_CALL: usize = 4096;

/// The pauses while a daemon still has a pin, and how long it may take for those of one call.
const UNPIN_BACKOFF: Policy = Policy::new(Duration::from_millis(20), Duration::from_secs(1));
const UNPIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until a member has the caller's heads, and its daemon has unpinned those of some CIDs that
/// are not in the pinset.
#[derive(Serialize, Deserialize)]
struct AwaitUnpins {
    heads: Vec<String>,
    cids: Vec<String>,
}

impl rpc::Request for AwaitUnpins {
    type Reply = ();
    const METHOD: Method = Method::new("Cluster", "AwaitUnpins");
    const ENCODING: Encoding<Self> = Encoding::<Self>::JSON;
}

/// Has a member collect its garbage, but not the trash.
#[derive(Serialize, Deserialize)]
struct CollectSparingTrash {}

impl rpc::Request for CollectSparingTrash {
    type Reply = ();
    const METHOD: Method = Method::new("Cluster", "CollectSparingTrash");
    const ENCODING: Encoding<Self> = Encoding::<Self>::JSON;
}

impl Repos {
    pub(super) fn serve_deletions(self: &Arc<Self>, calls: &rpc::Registry) {
        calls.serve(self, |this, AwaitUnpins { heads, cids }| async move {
            let heads = parse_all(&heads)?;
            Ok(this.await_unpins(&heads, &parse_all(&cids)?).await?)
        });
        calls.serve(self, |this, CollectSparingTrash {}| async move {
            Ok(Box::pin(this.collect_deleted()).await?)
        });
    }

    /// Deletes the blocks that nothing needs, now that claims on the `released` pins have ended.
    /// Returns the members that may still have them, each with the reason.
    pub async fn delete_blocks(&self, released: &[Cid]) -> Result<BTreeMap<PeerId, String>> {
        let roster = self.membership.roster().await?;
        let mut unreached = BTreeMap::new();
        for peer in roster.absent {
            unreached.insert(peer, "it is offline".to_owned());
        }

        let (peers, untrusted): (Vec<_>, Vec<_>) =
            (roster.present.into_iter()).partition(|peer| self.is_believed(peer));
        for peer in untrusted {
            unreached.insert(peer, "it is not a trusted peer".to_owned());
        }

        for (peer, failure) in self.wait_for_unpins(released).await? {
            unreached.insert(peer, failure.message);
        }
        // One daemon at a time, as in any collection. One that still has a pin deletes the rest.
        for peer in peers {
            if let Err(cause) = self.collect_on(peer).await {
                unreached.insert(peer, cause.message);
            }
        }
        Ok(unreached)
    }

    /// Waits until the daemons of the online members have unpinned those of the `released` pins that
    /// have left the pinset. Returns the members for which that has failed.
    pub async fn wait_for_unpins(&self, released: &[Cid]) -> Result<Vec<(PeerId, Error)>> {
        let mut peers = self.membership.roster().await?.present;
        peers.retain(|peer| self.is_believed(peer));

        let waits = stream::iter(peers).map(|peer| async move {
            let failure = self.await_unpins_on(peer, released).await.err();
            failure.map(|failure| (peer, failure))
        });
        let failures = waits.buffer_unordered(MAX_CONCURRENT_REQUESTS);
        Ok(failures.filter_map(future::ready).collect().await)
    }

    /// Returns whether a member's word counts that it has deleted blocks.
    fn is_believed(&self, peer: &PeerId) -> bool {
        *peer == self.peer || self.consensus.is_trusted(peer)
    }

    async fn await_unpins_on(&self, peer: PeerId, released: &[Cid]) -> Result<()> {
        let heads = self.consensus.dag_heads().unwrap_or_default();
        for cids in released.chunks(CIDS_PER_CALL) {
            if peer == self.peer {
                self.await_unpins(&[], cids).await?;
                continue;
            }

            let request = AwaitUnpins {
                heads: heads.iter().map(Cid::to_string).collect(),
                cids: cids.iter().map(Cid::to_string).collect(),
            };
            let reply = self.members.send(peer, &request, None).await;
            reply.map_err(failure_of_call)?;
        }
        Ok(())
    }

    async fn await_unpins(&self, heads: &[Cid], cids: &[Cid]) -> Result<()> {
        let caught_up = future::join(
            self.consensus.merge_heads(None, heads),
            self.consensus.refresh(),
        );
        if timeout(REQUEST_TIMEOUT, caught_up).await.is_err() {
            return Err(Error::internal("its pinset lags behind"));
        }

        let deadline = Instant::now() + UNPIN_TIMEOUT;
        let waits = stream::iter(cids.to_vec()).map(|cid| self.await_unpin(cid, deadline));
        let waits = waits.buffer_unordered(MAX_CONCURRENT_REQUESTS);
        waits.try_collect().await
    }

    async fn await_unpin(&self, cid: Cid, deadline: Instant) -> Result<()> {
        let pinset = self.consensus.pinset();
        let mut backoff = UNPIN_BACKOFF.start();
        while !pinset.contains(&cid).map_err(Error::internal)? {
            let status = self.ipfs.pin_ls_cid(&cid, -1).await;
            if !status.map_err(Error::internal)?.is_pinned(-1) && !self.ipfs.is_awaited(&cid) {
                break;
            }
            if Instant::now() >= deadline {
                return Err(Error::internal(format!("its daemon still pins {cid}")));
            }
            sleep(backoff.next_delay()).await;
        }
        Ok(())
    }

    async fn collect_on(&self, peer: PeerId) -> Result<()> {
        if peer == self.peer {
            return Box::pin(self.collect_deleted()).await;
        }

        let reply = self.members.send(peer, &CollectSparingTrash {}, None).await;
        reply.map_err(failure_of_call)
    }

    async fn collect_deleted(&self) -> Result<()> {
        // The daemon of a follower also has blocks of its owner.
        if self.config.follower_mode {
            return Err(Error::forbidden("it is a follower"));
        }
        // A collection there would empty the trash of the lower cluster.
        if self.ipfs.is_cluster() {
            return Err(Error::internal(
                "its daemon is a lower cluster, which has a trash of its own",
            ));
        }
        self.gc_sparing_trash(&self.quotas).await.map(drop)
    }
}

fn parse_all(texts: &[String]) -> Result<Vec<Cid>> {
    let cids = texts.iter().map(|text| parse_cid(text));
    cids.collect::<Result<_, _>>().map_err(Error::bad_request)
}

fn failure_of_call(cause: rpc::Error) -> Error {
    if cause.is_unknown_method() {
        return Error::internal(
            "it runs Go or release 0.4.0, and deletes blocks only in a `gc`, which empties the trash",
        );
    }
    Error::internal(cause)
}
