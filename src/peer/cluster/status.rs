//! Status of one CID and of all, over all members. (Go: `cluster.go`, `globalPinInfoCid`)

use cluster_compat::api::{Items, Result};
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, GlobalPinInfo, PeerId, Pin, PinInfo, PinInfoShort, TrackerStatus};
use futures::stream::BoxStream;
use futures::{StreamExt as _, future, stream};
use net::rpc;
use net::rpc::Call;
use tracing::{debug, error};
use wire::msgpack::Writer;

use super::members::{ANSWER_LIMIT, MAX_ASKED};
use super::merge::{Ended, Rows, merged};
use super::{Cluster, failed};

/// How long a status waits to learn whether a member retains a replica.
const RETAINED_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// What a row in an untrusted member's list may take besides its pin: addresses and an error.
const MAX_ROW_BYTES: usize = 16 << 10;

impl Cluster {
    pub(super) async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.status_with(cid, local, self.inner.tracker.status(&cid)).await
    }

    pub(super) async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        let own = self.inner.tracker.statuses(cids).await;
        let statuses = own.into_iter().map(|own| self.status_with(own.cid, local, future::ready(own)));
        future::join_all(statuses).await
    }

    /// The status of a CID, with this peer's row from `own`.
    async fn status_with(
        &self,
        cid: Cid,
        local: bool,
        own: impl Future<Output = PinInfo>,
    ) -> Result<GlobalPinInfo> {
        if local {
            return Ok(own.await.into_global());
        }
        match self.stored(&cid)? {
            None => self.unknown(cid).await,
            Some(pin) => self.gathered(&pin, Call::Status, async { Ok(own.await) }).await,
        }
    }

    pub(super) fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo> {
        let own = self.inner.tracker.status_all(filter);
        if local {
            return own.map(|item| item.map(PinInfo::into_global).map_err(failed)).boxed();
        }
        self.gathered_lists(own, Call::StatusAll, vec![wire::status::encode_filter(filter)])
    }

    /// The cluster's answer about a stored pin: the rows of the peers that shall hold it, requested with `call`, this
    /// peer's from `own`; a `remote` row for each other member.
    pub(super) async fn gathered(
        &self,
        pin: &Pin,
        call: Call,
        own: impl Future<Output = Result<PinInfo>>,
    ) -> Result<GlobalPinInfo> {
        let members = self.shown_members().await?;
        let is_everywhere = pin.is_pin_everywhere() || self.inner.config.follower_mode;
        let queried =
            if is_everywhere { members.clone() } else { pin.allocations.clone().unwrap_or_default() };
        // CID and name are the pin's, whatever the rows have
        let mut global =
            GlobalPinInfo { cid: Some(pin.cid), name: pin.options.name.clone(), ..Default::default() };
        let remote = members.iter().filter(|peer| !queried.contains(peer));
        let remote = future::join_all(remote.map(|peer| self.remote_row(pin, *peer)).collect::<Vec<_>>());
        let others: Vec<PeerId> = queried.iter().filter(|peer| **peer != self.inner.peer).copied().collect();
        let others = stream::iter(others)
            .map(|peer| async move { (peer, self.row_there(peer, call, &pin.cid).await) })
            .buffer_unordered(MAX_ASKED)
            .collect::<Vec<_>>();
        let own = async {
            match queried.contains(&self.inner.peer) {
                true => Some(own.await.map_err(|cause| cause.message)),
                false => None,
            }
        };
        let (mut answers, own, remote) = tokio::join!(others, own, remote);
        remote.into_iter().for_each(|row| global.add(row));
        // the last one gives the pin's fields: always in the order of the allocations, as the reference has it
        let place = |peer: &PeerId| queried.iter().position(|known| known == peer);
        if let Some(own) = own {
            answers.push((self.inner.peer, own.map_err(Ended::Failed)));
        }
        answers.sort_by_key(|(peer, _)| place(peer));
        for (peer, answer) in answers {
            match answer {
                Ok(row) => global.add(row),
                Err(Ended::Refused) => {}
                Err(Ended::Failed(cause)) => {
                    let own = self.inner.peer;
                    error!(target: "cluster", "{own}: error in broadcast response from {peer}: {cause}");
                    global.add(self.row_of(pin, &peer, TrackerStatus::CLUSTER_ERROR, cause));
                }
            }
        }
        Ok(global)
    }

    /// The row of a member that a pin is not allocated to. The member is asked only if it reports retained replicas.
    async fn remote_row(&self, pin: &Pin, peer: PeerId) -> PinInfo {
        let mut row = self.row_of(pin, &peer, TrackerStatus::REMOTE, String::new());
        if peer == self.inner.peer {
            row.short.retained = self.inner.tracker.retained(&pin.cid);
        } else if self.inner.placement.retains_replicas(&peer) {
            let own =
                tokio::time::timeout(RETAINED_TIMEOUT, self.row_there(peer, Call::Status, &pin.cid)).await;
            row.short.retained = own.ok().and_then(Result::ok).and_then(|own| own.short.retained);
        }
        row
    }

    pub(super) async fn row_there(&self, peer: PeerId, call: Call, cid: &Cid) -> Result<PinInfo, Ended> {
        let argument = Writer::one(|out| out.cid(cid));
        let reply = self.ask(peer, call, &argument, Some(ANSWER_LIMIT)).await.map_err(ended)?;
        wire::status::decode(&reply, peer).map_err(|cause| Ended::Failed(cause.to_string()))
    }

    /// The cluster's list: the rows of all members, requested with `call`, this peer's from `own`.
    pub(super) fn gathered_lists(
        &self,
        own: BoxStream<'static, Result<PinInfo, tracker::Error>>,
        call: Call,
        arguments: Vec<Vec<u8>>,
    ) -> Items<GlobalPinInfo> {
        let cluster = self.clone();
        let me = self.inner.peer;
        let own: Rows = own.map(|item| item.map_err(|cause| Ended::Failed(cause.to_string()))).boxed();
        let list = async move {
            let members = match cluster.shown_members().await {
                Ok(members) => members,
                Err(cause) => return stream::iter([Err(cause)]).boxed(),
            };
            let mut lists = vec![(me, logged(me, me, own))];
            for peer in members.into_iter().filter(|peer| *peer != me) {
                let rows = cluster.rows_there(peer, call, arguments.clone());
                lists.push((peer, logged(me, peer, rows)));
            }
            let row_of =
                move |peer: &PeerId, cause| cluster.short_of(peer, TrackerStatus::CLUSTER_ERROR, cause);
            merged(me, lists, row_of).map(Ok).boxed()
        };
        stream::once(list).flatten().boxed()
    }

    /// A member's rows as they come. They end after the first error.
    pub(super) fn rows_there(&self, peer: PeerId, call: Call, arguments: Vec<Vec<u8>>) -> Rows {
        let replies = self.ask_for_list(peer, call, arguments);
        stream::unfold(Some((self.clone(), replies)), move |state| async move {
            let (cluster, mut replies) = state?;
            loop {
                let reply = replies.next().await?;
                return match reply.map(|reply| (wire::status::decode(&reply, peer), reply.len())) {
                    Ok((Ok(row), n_bytes)) if cluster.is_padded(&row, n_bytes) => {
                        let error =
                            format!("a row of {n_bytes} bytes exceeds its pin by more than {MAX_ROW_BYTES}");
                        Some((Err(Ended::Failed(error)), None))
                    }
                    Ok((Ok(row), _)) => Some((Ok(row), Some((cluster, replies)))),
                    // a row about nothing
                    Ok((Err(wire::Error::RowWithoutCid), _)) => continue,
                    Ok((Err(cause), _)) => Some((Err(Ended::Failed(cause.to_string())), None)),
                    Err(cause) => Some((Err(ended(cause)), None)),
                };
            }
        })
        .boxed()
    }

    /// Whether an untrusted member's row is much larger than its pin. Rows wait in memory for those of other members.
    fn is_padded(&self, row: &PinInfo, n_bytes: usize) -> bool {
        let pin_bytes =
            || self.stored(&row.cid).ok().flatten().map_or(0, |pin| wire::pin::encode(&pin).len());
        n_bytes > MAX_ROW_BYTES
            && !self.inner.consensus.is_trusted(&row.peer)
            && n_bytes > MAX_ROW_BYTES + pin_bytes()
    }

    /// The cluster's answer for a CID out of the pinset: every member is `unpinned`, without a request.
    pub(super) async fn unknown(&self, cid: Cid) -> Result<GlobalPinInfo> {
        let pin = Pin { timestamp: Time::now(), allocations: Some(Vec::new()), ..Pin::new(cid) };
        let mut global = GlobalPinInfo::default();
        for peer in self.shown_members().await? {
            let row = self.row_of(&pin, &peer, TrackerStatus::UNPINNED, String::new());
            global.add(PinInfo { origins: None, metadata: None, ..row });
        }
        Ok(global)
    }

    /// A member's row that it did not give itself.
    fn row_of(&self, pin: &Pin, peer: &PeerId, status: TrackerStatus, error: String) -> PinInfo {
        PinInfo {
            cid: pin.cid,
            name: pin.options.name.clone(),
            peer: *peer,
            allocations: pin.allocations.clone(),
            origins: pin.options.origins.clone(),
            created: pin.timestamp,
            metadata: pin.options.metadata.clone(),
            short: self.short_of(peer, status, error),
        }
    }

    fn short_of(&self, peer: &PeerId, status: TrackerStatus, error: String) -> PinInfoShort {
        if *peer != self.inner.peer {
            return self.last_known(peer, status, error);
        }
        let (ipfs_peer_id, ipfs_peer_addresses) = self.inner.daemon_seen.get();
        PinInfoShort {
            peername: self.inner.config.peername.clone(),
            ipfs_peer_id,
            ipfs_peer_addresses,
            status,
            timestamp: Time::now(),
            error,
            attempt_count: 0,
            priority_pin: false,
            retained: None,
        }
    }
}

fn ended(cause: rpc::Error) -> Ended {
    if cause.is_refusal() {
        debug!(target: "cluster", "rpc auth error: {cause}");
        Ended::Refused
    } else {
        Ended::Failed(cause.to_string())
    }
}

/// Logs a list that fails.
fn logged(me: PeerId, peer: PeerId, lists: Rows) -> Rows {
    lists
        .inspect(move |item| {
            if let Err(Ended::Failed(cause)) = item {
                error!(target: "cluster", "{me}: error in broadcast response from {peer}: {cause}");
            }
        })
        .boxed()
}
