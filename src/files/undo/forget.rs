//! Makes all members forget a removed pin, or some claims of many.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::internal::as_text;
use cluster_types::{Cid, Party, PeerId, Pin, parse_cid};
use futures::future;
use net::rpc::{self, Encoding, Method, NOTHING};
use serde::{Deserialize, Serialize};
use state::consensus::operation;
use state::removed::{self, Log};
use tokio::time::timeout;
use wire::encoding::missing_cid;
use wire::replicas::{MAX_ASKED, decode_request, encode_request};

use super::{CONTENT_TIMEOUT, PAGE_RECORDS, Undo};
use peer::membership::members::REQUEST_TIMEOUT;
use peer::refuse_follower;

/// Number of records in one call.
const RECORDS_PER_CALL: usize = 1024;

/// Some claims in the record of a CID.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Forgotten {
    #[serde(with = "as_text")]
    pub(crate) cid: Cid,
    parties: Vec<Party>,
}

impl Forgotten {
    /// Stands for the claims that `pin` has.
    pub(crate) fn of(pin: &Pin) -> Self {
        Self {
            cid: pin.cid,
            parties: pin.claims().into_iter().map(|claim| claim.party).collect(),
        }
    }
}

/// Has a member forget claims in the log of a guest, or else in the cluster's. The heads are those
/// of [`Forget`].
#[derive(Serialize, Deserialize)]
struct ForgetClaims {
    guest: Option<Party>,
    records: Vec<Forgotten>,
    heads: Vec<String>,
}

impl rpc::Request for ForgetClaims {
    type Reply = ();
    const METHOD: Method = Method::new("Cluster", "ForgetClaims");
    const ENCODING: Encoding<Self> = Encoding::<Self>::JSON;
}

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
        calls.serve(self, |this, request: ForgetClaims| async move {
            let heads = request.heads.iter().map(|head| parse_cid(head));
            let heads: Result<Vec<Cid>, _> = heads.collect();
            this.catch_up(&heads.map_err(Error::bad_request)?).await?;

            let log = request.guest.map_or(Log::Cluster, Log::Guest);
            Ok(this.forget_local_claims(&log, &request.records).await?)
        });
    }

    /// Makes all members forget some claims in one log. Returns the members that may still remember
    /// them, each with the reason.
    pub(crate) async fn forget_claims(
        &self,
        log: &Log,
        records: &[Forgotten],
    ) -> Result<BTreeMap<PeerId, String>> {
        if records.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.forget_local_claims(log, records).await?;

        let mut others = self.placement.membership().members();
        others.retain(|peer| *peer != self.peer && !self.members.is_go_peer(peer));
        let calls = others.into_iter().map(|peer| async move {
            let failure = self.call_forget_claims(peer, log, records).await.err();
            failure.map(|failure| {
                (
                    peer,
                    format!("it may still list what was deleted: {failure}"),
                )
            })
        });
        Ok(future::join_all(calls)
            .await
            .into_iter()
            .flatten()
            .collect())
    }

    async fn call_forget_claims(
        &self,
        peer: PeerId,
        log: &Log,
        records: &[Forgotten],
    ) -> Result<()> {
        if self.placement.membership().is_missing(&peer) {
            return Err(Error::internal("it is offline"));
        }

        let heads = self.consensus.dag_heads().unwrap_or_default();
        for records in records.chunks(RECORDS_PER_CALL) {
            let request = ForgetClaims {
                guest: log.guest().cloned(),
                records: records.to_vec(),
                heads: heads.iter().map(Cid::to_string).collect(),
            };
            let reply = self.members.send(peer, &request, Some(REQUEST_TIMEOUT));
            reply.await.map_err(Error::internal)?;
        }
        Ok(())
    }

    async fn forget_local_claims(&self, log: &Log, records: &[Forgotten]) -> Result<()> {
        for page in records.chunks(PAGE_RECORDS) {
            let log = log.clone();
            let page = page.to_vec();
            let indexes = store::kv::write_async(&self.db, move |t| {
                let mut indexes = Vec::new();
                for Forgotten { cid, parties } in &page {
                    let record = log.get(t.as_read(), cid)?;
                    removed::forget_parties(t, &log, cid, parties)?;
                    if log == Log::Cluster && log.get(t.as_read(), cid)?.is_none() {
                        indexes.extend(record.and_then(|record| record.pin.reference));
                    }
                }
                Ok(indexes)
            });

            for index in indexes.await.map_err(Error::internal)? {
                let parts = self.parts_below(index).await;
                self.write(move |t| parts.iter().try_for_each(|cid| removed::forget(t, cid)))
                    .await?;
            }
        }
        Ok(())
    }

    /// Makes all members forget a removed pin.
    pub async fn forget(&self, cid: Cid) -> Result<()> {
        refuse_follower(&self.config)?;
        if self.record(&Log::Cluster, cid).await?.is_none()
            && let Some(pin) = operation(self.writer.reader.get_fresh(&cid)).await?
        {
            return Err(still_pinned(&pin));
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
        self.catch_up(heads).await?;

        let mut cids = vec![cid];
        let record = self.read(move |view| removed::get(view, &cid)).await?;
        if let Some(index) = record.and_then(|record| record.pin.reference) {
            cids.extend(self.parts_below(index).await);
        }

        self.write(move |t| cids.iter().try_for_each(|cid| removed::forget(t, cid)))
            .await
    }

    async fn catch_up(&self, heads: &[Cid]) -> Result<()> {
        let caught_up = future::join(
            self.consensus.merge_heads(None, heads),
            self.consensus.refresh(),
        );
        match timeout(CONTENT_TIMEOUT, caught_up).await {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::internal("its pinset lags behind")),
        }
    }

    /// Returns a cluster DAG, and its shards if some daemon still has their list.
    async fn parts_below(&self, index: Cid) -> Vec<Cid> {
        let mut parts = vec![index];
        let shards = timeout(Duration::from_secs(2), self.writer.shards.shards_in(index)).await;
        if let Ok(Ok(shards)) = shards {
            parts.extend(shards.iter());
        }
        parts
    }
}

fn still_pinned(pin: &Pin) -> Error {
    let cid = pin.cid;
    let claims = pin.claims();
    if claims
        .iter()
        .all(|it| it.party.as_removed_folder().is_some())
    {
        return Error::bad_request(format!(
            "{cid} belongs to a folder in the trash; delete the folder with `trash empty`"
        ));
    }
    Error::bad_request(format!(
        "{cid} is pinned; remove the pin before it can be forgotten"
    ))
}
