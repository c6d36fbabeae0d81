//! Requests to other members, and the information from their last pings that describes members that
//! do not respond.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_api::Result;
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Multiaddr, PeerId, PinInfoShort, TrackerStatus, parse_multiaddr, parse_peer_id,
};
use futures::stream::BoxStream;
use futures::{StreamExt as _, future, stream};
use members::Roster;
use net::monitor::Monitor;
use net::rpc::{Call, Method, Replies, Request};
use net::{SharedNetwork, rpc};
use placement::Placement;
use serde::Deserialize;
use state::consensus::Consensus;
use tokio::time::Instant;
use wire::crdt_pb::SNAPSHOT_PROTOCOL;

use super::PING;
use crate::handles::Handles;
use crate::reports::diagnostics::Explain;

/// Timeout for a request to a member that returns a single value. Go: `cluster.go` uses 15 s in
/// three places.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A peer counts as offline if no ping from it has arrived within this many local ping intervals.
/// Ping expiry alone is not enough, because the pings of a peer whose clock is far ahead never
/// expire.
const MAX_MISSED_PINGS: u32 = 4;

/// Interval at which the pings of a peer are checked while a response from it is outstanding.
const LIVENESS_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of members that are queried concurrently. It exceeds the maximum number of
/// untrusted members, so slow untrusted members cannot take all slots and delay the requests to
/// trusted ones.
pub(crate) const MAX_CONCURRENT_REQUESTS: usize = 256 + net::monitor::MAX_UNTRUSTED_PEERS;

/// An untrusted member that lists its pins may send at most this many more rows than the pinset has
/// pins.
const MAX_EXTRA_ROWS: usize = 4096;

/// A trusted member may send this many rows, or twice as many as the pinset has pins. That stops an
/// endless list. The limit is high because a Go peer can queue a million operations.
const MAX_TRUSTED_ROWS: usize = 1 << 24;

/// Each list row that an untrusted member sends extends the time allowed for its response by this
/// much.
pub(crate) const TIME_PER_ROW: Duration = Duration::from_millis(2);

/// The remaining time that this peer will wait for an untrusted member. The budget starts at
/// [`REQUEST_TIMEOUT`] and each completed step refills it a little, so the member can neither stall
/// nor respond arbitrarily slowly.
#[derive(Clone, Copy)]
pub(crate) struct WaitBudget {
    left: Duration,
    per_step: Duration,
}

impl WaitBudget {
    pub(crate) const fn new(per_step: Duration) -> Self {
        Self {
            left: REQUEST_TIMEOUT,
            per_step,
        }
    }

    /// Awaits `step` and charges the elapsed time to the member's budget of waiting time. Returns
    /// `None` if the budget runs out.
    pub(crate) async fn wait<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        if self.left.is_zero() {
            return None;
        }

        let begun = Instant::now();
        let Ok(done) = tokio::time::timeout(self.left, step).await else {
            self.left = Duration::ZERO;
            return None;
        };

        // If much more time has passed than the budget allowed, this peer's own client was slow and
        // the future was not being polled. That time is not charged to the member.
        let was_polling = begun.elapsed() < self.left + Duration::from_secs(1);
        let left = if was_polling {
            self.left.saturating_sub(begun.elapsed())
        } else {
            self.left
        };
        self.left = (left + self.per_step).min(REQUEST_TIMEOUT);
        Some(done)
    }
}

/// Wraps the replies of an untrusted member so that they end with an error if they are too slow or
/// too many.
fn limit_replies(replies: Replies, max_rows: usize) -> Replies {
    let start = Some((replies, WaitBudget::new(TIME_PER_ROW), 0));
    stream::unfold(start, move |state| async move {
        let (mut replies, mut budget, n_rows) = state?;
        match budget.wait(replies.next()).await {
            None => Some((Err(rpc::Error::Deadline(REQUEST_TIMEOUT)), None)),
            Some(Some(_)) if n_rows == max_rows => {
                Some((Err(rpc::Error::TooMuch("rows", max_rows)), None))
            }
            Some(reply) => Some((reply?, Some((replies, budget, n_rows + 1)))),
        }
    })
    .boxed()
}

/// Sends requests to other members and reads their last pings.
pub struct MemberClient {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    rpc: rpc::Client,
    monitor: Monitor,
    placement: Placement,
}

impl MemberClient {
    /// Requests a peer's description of itself, which includes its daemon and the members that it
    /// knows.
    pub(crate) async fn id_of(&self, peer: PeerId) -> Option<cluster_types::Id> {
        let reply = self
            .request(peer, Call::Id, rpc::NOTHING, Some(REQUEST_TIMEOUT))
            .await
            .ok()?;
        wire::id::decode(&reply).ok()
    }

    pub(crate) fn new(handles: &Handles) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            rpc: handles.rpc.clone(),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
        })
    }

    /// Returns the members that requests fan out to, and those that they leave out. A follower has
    /// only itself.
    pub(crate) async fn roster(&self) -> Result<Roster> {
        if self.config.follower_mode {
            return Ok(Roster::of(vec![self.peer]));
        }
        self.placement.membership().roster().await
    }

    /// Returns the names or IDs of the absent members.
    pub async fn absent_names(&self) -> Vec<String> {
        // Only Raft can fail to list its members, and it leaves out none.
        let Ok(roster) = self.roster().await else {
            return Vec::new();
        };

        let membership = self.placement.membership();
        roster
            .absent
            .iter()
            .map(|peer| membership.label_of(peer))
            .collect()
    }

    pub fn is_connected(&self, peer: &PeerId) -> bool {
        self.rpc.is_connected(peer)
    }

    /// Returns whether a peer's protocols show that it is a Go peer. A Raft cluster has none.
    pub fn is_go_peer(&self, peer: &PeerId) -> bool {
        self.consensus.kind() == "crdt"
            && self.network.speaks(peer, rpc::PROTOCOL)
            && !self.network.speaks(peer, SNAPSHOT_PROTOCOL)
    }

    /// Returns whether one of `peers` is this peer, is connected, or responds to a call.
    pub(crate) async fn reaches_any(&self, peers: &[PeerId]) -> bool {
        let is_at_hand = |peer: &PeerId| *peer == self.peer || self.rpc.is_connected(peer);
        if peers.iter().any(is_at_hand) {
            return true;
        }

        let responses = future::join_all(peers.iter().map(|peer| self.id_of(*peer))).await;
        responses.iter().any(Option::is_some)
    }

    /// Returns whether a member responds that it has pinned a CID. Go peers can be asked too.
    pub(crate) async fn has_pinned(&self, peer: PeerId, cid: Cid) -> bool {
        let status = self.status_on(peer, cid, REQUEST_TIMEOUT).await;
        status.is_ok_and(|status| status == TrackerStatus::PINNED)
    }

    /// Asks a member for its status of a CID.
    pub(crate) async fn status_on(
        &self,
        peer: PeerId,
        cid: Cid,
        limit: Duration,
    ) -> Result<TrackerStatus, rpc::Error> {
        Ok(self.status_row(peer, cid, limit).await?.status)
    }

    /// Asks a member for the time on its clock. The status of an unknown CID has it, even on a Go
    /// peer.
    pub(crate) async fn time_on(&self, peer: PeerId, limit: Duration) -> Option<Time> {
        let unknown = wire::crdt_pb::node_cid(self.peer.to_bytes().as_slice());
        let row = self.status_row(peer, unknown, limit).await.ok()?;
        Some(row.timestamp).filter(|time| !time.is_zero())
    }

    async fn status_row(
        &self,
        peer: PeerId,
        cid: Cid,
        limit: Duration,
    ) -> Result<PinInfoShort, rpc::Error> {
        let argument = wire::msgpack::Writer::one(|out| out.cid(&cid));
        let request = self.request(peer, Call::Status, &argument, Some(limit));
        Ok(wire::status::decode(&request.await?, peer)?.short)
    }

    /// Returns the blocks and the bytes that a member has fetched, if it is fetching `cid`.
    pub(crate) async fn progress_on(
        &self,
        peer: PeerId,
        cid: Cid,
        limit: Duration,
    ) -> Option<(u64, Option<u64>)> {
        let (known, n_bytes) = self.send(peer, &Explain(cid), Some(limit)).await.ok()?;
        Some((known.blocks?, n_bytes))
    }

    /// Makes one call to a member. If `limit` is `None`, a trusted member has no timeout as long as
    /// its pings arrive, and an untrusted member has [`REQUEST_TIMEOUT`].
    pub async fn send<R: Request>(
        &self,
        peer: PeerId,
        request: &R,
        limit: Option<Duration>,
    ) -> Result<R::Reply, rpc::Error> {
        const { assert!(!R::METHOD.has_many_replies()) };
        let reply = self.exchange(peer, R::METHOD, request.to_argument(), limit);
        request.read_reply(&reply.await?, peer)
    }

    /// Like [`Self::send`], for a method of Go.
    pub(crate) async fn request(
        &self,
        peer: PeerId,
        call: Call,
        argument: &[u8],
        limit: Option<Duration>,
    ) -> Result<Bytes, rpc::Error> {
        self.exchange(peer, *call.method(), argument.to_vec(), limit)
            .await
    }

    async fn exchange(
        &self,
        peer: PeerId,
        method: Method,
        argument: Vec<u8>,
        limit: Option<Duration>,
    ) -> Result<Bytes, rpc::Error> {
        let limit =
            limit.or_else(|| (!self.consensus.is_trusted(&peer)).then_some(REQUEST_TIMEOUT));
        tokio::select! {
            biased;
            reply = self.rpc.exchange(peer, method, argument, limit) => reply,
            () = self.wait_until_offline(&peer), if limit.is_none() => Err(rpc::Error::Gone),
        }
    }

    /// Requests a list with one row per pin from a member. A trusted member has no timeout as long
    /// as its pings arrive. An untrusted member must stay within a [`WaitBudget`], and cannot send
    /// many more rows than there are pins.
    pub(crate) fn send_stream<R: Request>(
        self: &Arc<Self>,
        peer: PeerId,
        request: R,
    ) -> BoxStream<'static, Result<R::Reply, rpc::Error>> {
        const { assert!(R::METHOD.has_many_replies()) };
        let replies = self.request_list(peer, &R::METHOD, vec![request.to_argument()]);
        Box::pin(replies.map(move |reply| request.read_reply(&reply?, peer)))
    }

    /// Like [`Self::send_stream`], with encoded messages.
    pub(crate) fn request_list(
        self: &Arc<Self>,
        peer: PeerId,
        method: &Method,
        arguments: Vec<Vec<u8>>,
    ) -> Replies {
        let arguments = stream::iter(arguments.into_iter().map(Into::into)).boxed();
        let replies = self.rpc.open_stream(peer, *method, arguments);

        if !self.consensus.is_trusted(&peer) {
            return limit_replies(replies, self.max_rows(&peer));
        }

        stream::unfold(Some((Arc::clone(self), replies)), move |state| async move {
            let (this, mut replies) = state?;
            let reply = tokio::select! {
                biased;
                reply = replies.next() => reply?,
                () = this.wait_until_offline(&peer) => return Some((Err(rpc::Error::Gone), None)),
            };
            Some((reply, Some((this, replies))))
        })
        .boxed()
    }

    /// Returns the maximum number of rows in a member's list of its pins.
    pub(crate) fn max_rows(&self, peer: &PeerId) -> usize {
        let n_pins = self.consensus.pinset().len().unwrap_or(0);
        let n_pins = usize::try_from(n_pins).unwrap_or(usize::MAX);

        if *peer == self.peer || self.consensus.is_trusted(peer) {
            n_pins.saturating_mul(2).max(MAX_TRUSTED_ROWS)
        } else {
            n_pins.saturating_add(MAX_EXTRA_ROWS)
        }
    }

    /// Resolves when a peer's last ping has expired, by its clock or by the local one, but not
    /// before [`REQUEST_TIMEOUT`] has passed. A peer that still sends pings is only slow, and is
    /// waited for.
    pub(crate) async fn wait_until_offline(&self, peer: &PeerId) {
        tokio::time::sleep(REQUEST_TIMEOUT).await;
        let lifetime = self.config.monitor_ping_interval.to_std() * MAX_MISSED_PINGS;
        let lifetime = i64::try_from(lifetime.max(REQUEST_TIMEOUT).as_nanos()).unwrap_or(i64::MAX);

        loop {
            let now = Time::now();
            let is_alive = self.monitor.latest_of(PING, peer).is_some_and(|ping| {
                !ping.is_discarded_at(now)
                    && now.unix_nanos().saturating_sub(ping.received_at) < lifetime
            });
            if !is_alive {
                return;
            }
            tokio::time::sleep(LIVENESS_CHECK_EVERY).await;
        }
    }

    /// Builds a status entry on behalf of a member that did not report one. The member's name and
    /// IPFS daemon come from its last ping, even if that has expired.
    pub(crate) fn status_from_ping(
        &self,
        peer: &PeerId,
        status: TrackerStatus,
        error: String,
    ) -> PinInfoShort {
        let ping = self.last_ping(peer);
        PinInfoShort {
            peername: ping.peer_name,
            ipfs_peer_id: ping.ipfs_id,
            ipfs_peer_addresses: ping.ipfs_addresses,
            status,
            timestamp: Time::now(),
            error,
            attempt_count: 0,
            priority_pin: false,
            retained: None,
        }
    }

    /// Returns the IPFS daemons of the other online members to which a pin is allocated.
    pub fn daemons_holding(&self, cid: &Cid) -> Vec<PeerId> {
        // A failed read only costs the preference for these daemons.
        let Ok(Some(pin)) = self.consensus.pinset().get(cid) else {
            return Vec::new();
        };

        let allocations = pin.allocations.unwrap_or_default();
        let holds = |peer: PeerId| {
            peer != self.peer && (allocations.is_empty() || allocations.contains(&peer))
        };
        let pings = self
            .monitor
            .latest_valid(PING)
            .into_iter()
            .filter(|ping| ping.peer.is_some_and(holds));
        pings
            .filter_map(|ping| Ping::parse(&ping.value).ipfs_id)
            .collect()
    }

    /// Returns each other online member with its IPFS daemon, and whether the member is trusted.
    pub fn daemons_by_member(&self) -> Vec<(PeerId, net::Contact, bool)> {
        let pings = self.monitor.latest_valid(PING).into_iter();
        pings
            .filter_map(|ping| {
                let member = ping.peer.filter(|peer| *peer != self.peer)?;
                let daemon = Ping::parse(&ping.value).into_daemon_contact()?;
                Some((member, daemon, self.consensus.is_trusted(&member)))
            })
            .collect()
    }

    /// Returns when a peer's last ping arrived, in Unix nanoseconds, unless it has expired.
    pub(crate) fn valid_ping_arrival(&self, peer: &PeerId) -> Option<i64> {
        let ping = self.monitor.latest_of(PING, peer)?;
        (!ping.is_discarded_at(Time::now())).then_some(ping.received_at)
    }

    /// Returns the contents of a peer's last ping, or empty values if there is none.
    pub fn last_ping(&self, peer: &PeerId) -> Ping {
        let metric = self.monitor.latest_of(PING, peer);
        metric
            .map(|metric| Ping::parse(&metric.value))
            .unwrap_or_default()
    }
}

/// The parsed value of a `ping` metric.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Ping {
    pub peer_name: String,
    pub(crate) ipfs_id: Option<PeerId>,
    pub(crate) ipfs_addresses: Vec<Multiaddr>,
}

impl Ping {
    /// Parses the JSON value of a ping. Invalid fields are left empty.
    fn parse(value: &str) -> Self {
        #[derive(Deserialize, Default)]
        #[serde(default)]
        struct Json {
            peer_name: Option<String>,
            ipfs_id: Option<String>,
            ipfs_addresses: Option<Vec<String>>,
        }

        let json: Json = serde_json::from_str(value).unwrap_or_default();
        Self {
            peer_name: json.peer_name.unwrap_or_default(),
            ipfs_id: json.ipfs_id.and_then(|id| parse_peer_id(&id).ok()),
            ipfs_addresses: json
                .ipfs_addresses
                .unwrap_or_default()
                .iter()
                .filter_map(|addr| parse_multiaddr(addr).ok())
                .collect(),
        }
    }

    /// Returns the daemon's id and its addresses without the `/p2p` suffix, if the id is known.
    fn into_daemon_contact(self) -> Option<net::Contact> {
        let peer = self.ipfs_id?;
        let mut addrs = self.ipfs_addresses;
        for addr in &mut addrs {
            if addr.protocol_stack().last() == Some("p2p") {
                addr.pop();
            }
        }
        Some(net::Contact { peer, addrs })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ping_parsing_skips_invalid_fields() {
        let daemon = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";
        let ping = Ping::parse(&format!(
            r#"{{"peer_name":"a","ipfs_id":"{daemon}","ipfs_addresses":["/ip4/1.2.3.4/tcp/1","?"],"x":1}}"#
        ));
        assert_eq!(ping.peer_name, "a");
        assert_eq!(
            ping.ipfs_id.map(|id| id.to_string()).as_deref(),
            Some(daemon)
        );
        assert_eq!(ping.ipfs_addresses.len(), 1);
        for invalid in ["", "not json", "[]", r#"{"ipfs_id":null}"#] {
            assert_eq!(Ping::parse(invalid), Ping::default(), "{invalid}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn untrusted_list_fails_if_too_slow_or_too_long() {
        let list = async |pause: Duration| {
            let rows = stream::repeat(()).then(move |()| async move {
                tokio::time::sleep(pause).await;
                Ok(Bytes::new())
            });
            let mut rows: Vec<_> = limit_replies(rows.boxed(), 20_000).collect().await;
            (rows.pop().unwrap().unwrap_err().to_string(), rows.len())
        };
        assert_eq!(
            list(Duration::from_secs(3600)).await,
            ("context deadline exceeded".into(), 0)
        );
        assert_eq!(
            list(Duration::from_secs(2)).await,
            ("context deadline exceeded".into(), 7)
        );
        assert_eq!(
            list(Duration::from_millis(1)).await,
            ("an answer of more than 20000 rows".into(), 20_000)
        );
    }
}
