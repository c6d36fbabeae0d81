//! Makes all members forget a removed pin.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::{Cid, PeerId};
use futures::future;
use net::rpc::{self, Encoding, Method, NOTHING};
use state::consensus::operation;
use state::removed::{self, Log};
use tokio::time::timeout;
use wire::encoding::missing_cid;
use wire::replicas::{MAX_ASKED, decode_request, encode_request};

use super::{CONTENT_TIMEOUT, Undo};
use peer::membership::members::REQUEST_TIMEOUT;
use peer::refuse_follower;

/// Has a member forget a removed pin. The heads make it catch up first, so that it cannot record
/// the removal afterwards.
struct Forget {
    cid: Cid,
    heads: Vec<Cid>,
}

impl rpc::Request for Forget {
    type Reply = ();
    const METHOD: Method = Method::new("Cluster", "Forget");
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| encode_request(&[&[request.cid], &request.heads[..]].concat()),
        read: |data| {
            let cids = decode_request(data)?;
            let (&cid, heads) = cids.split_first().ok_or_else(missing_cid)?;
            let heads = heads.to_vec();
            Ok(Some(Self { cid, heads }))
        },
        write_reply: |()| NOTHING.to_vec(),
        read_reply: |_, _, _| Ok(()),
    };
}

impl Undo {
    pub(super) fn serve_forget(self: &Arc<Self>, calls: &rpc::Registry) {
        calls.serve(self, |this, Forget { cid, heads }| async move {
            Ok(this.forget_local(cid, &heads).await?)
        });
    }

    /// Makes all members forget a removed pin.
    pub async fn forget(&self, cid: Cid) -> Result<()> {
        refuse_follower(&self.config)?;
        if self.record(&Log::Cluster, cid).await?.is_none()
            && operation(self.writer.reader.get_fresh(&cid))
                .await?
                .is_some()
        {
            return Err(Error::bad_request(format!(
                "{cid} is pinned; remove the pin before it can be forgotten"
            )));
        }

        self.forget_local(cid, &[]).await?;

        let mut heads = self.consensus.dag_heads().unwrap_or_default();
        heads.truncate(MAX_ASKED - 1);
        let request = Forget { cid, heads };
        let mut others = self.placement.membership().members();
        others.retain(|peer| *peer != self.peer);

        let calls = others
            .into_iter()
            .map(|peer| self.call_forget(peer, &request));
        let missed: Vec<String> = future::join_all(calls)
            .await
            .into_iter()
            .flatten()
            .collect();

        if missed.is_empty() {
            return Ok(());
        }
        Err(Error::internal(format!(
            "some members may still remember {cid}; repeat the command when they are online: {}",
            missed.join(", ")
        )))
    }

    /// Asks a member to forget a pin. If that fails, returns the member's id with the reason.
    async fn call_forget(&self, peer: PeerId, request: &Forget) -> Option<String> {
        let reply = self
            .members
            .send(peer, request, Some(REQUEST_TIMEOUT))
            .await;
        match reply {
            // Go peers lack the call, and remember nothing.
            Err(cause) if !cause.is_unknown_method() => Some(format!(
                "{peer} ({})",
                cause.to_string().lines().next().unwrap_or_default()
            )),
            _ => None,
        }
    }

    /// Forgets a removed pin and its parts on this peer, once the pinset has the caller's heads.
    async fn forget_local(&self, cid: Cid, heads: &[Cid]) -> Result<()> {
        let caught_up = timeout(
            CONTENT_TIMEOUT,
            future::join(
                self.consensus.merge_heads(None, heads),
                self.consensus.refresh(),
            ),
        );
        caught_up
            .await
            .map_err(|_| Error::internal("its pinset lags behind"))?;

        let mut cids = vec![cid];
        let record = self.read(move |view| removed::get(view, &cid)).await?;
        if let Some(index) = record.and_then(|record| record.pin.reference) {
            cids.push(index);
            let shards = timeout(Duration::from_secs(2), self.writer.shards.shards_in(index)).await;
            if let Ok(Ok(shards)) = shards {
                cids.extend(shards.iter());
            }
        }

        self.write(move |t| cids.iter().try_for_each(|cid| removed::forget(t, cid)))
            .await
    }
}
