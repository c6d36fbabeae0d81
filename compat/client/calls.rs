//! One typed [`RestClient`] method for each route of the REST API.

use cluster_api::{self as api, Code};
use cluster_types::go::query::{Query, escape, path_escape};
use cluster_types::{
    About, Activity, Alert, AuditRow, Bandwidths, Cid, ConnectGraph, CreatedToken, Drain, Event,
    EventFilter, Fetching, GcReport, GlobalPinInfo, HealthReport, HealthSummary, Id, ListedToken,
    Maintenance, Metric, MissingPeer, MoveProgress, Orphan, Page, Party, PeerId, Pin, PinAtRisk,
    PinEdit, PinMove, PinOptions, PinQuery, RaftHealth, Revocation, Summary, Token, TokenRequest,
    Version, Why,
};
use http::Method;
use serde_json::json;

use super::request::Payload;
use super::{Error, ErrorKind, Items, RestClient, Result};

impl RestClient {
    /// Returns the peer's identity, addresses and IPFS daemon (`GET /id`).
    pub async fn id(&self) -> Result<Id> {
        self.document(Method::GET, "/id").await
    }

    /// Returns the peer's version (`GET /version`).
    pub async fn version(&self) -> Result<Version> {
        self.document(Method::GET, "/version").await
    }

    /// Lists the cluster members (`GET /peers`).
    pub fn peers(&self) -> Items<Id> {
        self.stream(Method::GET, "/peers".into(), Payload::None)
    }

    /// Adds a peer to the cluster (`POST /peers`).
    pub async fn peer_add(&self, peer: PeerId) -> Result<Id> {
        let document = json!({ "peer_id": peer.to_string() }).to_string();
        let payload = Payload::Document(document.into_bytes());
        let id = self.optional(Method::POST, "/peers", payload).await?;
        Ok(id.unwrap_or_default())
    }

    /// Removes a peer from the cluster (`DELETE /peers/{id}`).
    pub async fn peer_rm(&self, peer: PeerId) -> Result<()> {
        self.delete_peer(&format!("/peers/{peer}")).await
    }

    /// Like [`RestClient::peer_rm`], even if the peer has blocks that no other has.
    pub async fn force_peer_rm(&self, peer: PeerId) -> Result<()> {
        self.delete_peer(&format!("/peers/{peer}?force=true")).await
    }

    async fn delete_peer(&self, target: &str) -> Result<()> {
        self.optional::<serde_json::Value>(Method::DELETE, target, Payload::None)
            .await
            .map(|_| ())
    }

    /// Adds a CID to the pinset (`POST /pins/{cid}`). Use [`RestClient::wait`] to wait until the
    /// content is pinned.
    pub async fn pin(&self, cid: Cid, options: &PinOptions) -> Result<Pin> {
        self.document(
            Method::POST,
            &format!("/pins/{cid}?{}", options.to_query().encode()),
        )
        .await
    }

    /// Changes selected options of a pin (`PATCH /pins/{cid}`).
    pub async fn edit(&self, cid: Cid, edit: &PinEdit) -> Result<Pin> {
        self.document(
            Method::PATCH,
            &format!("/pins/{cid}?{}", edit.to_query().encode()),
        )
        .await
    }

    /// Removes a CID from the pinset (`DELETE /pins/{cid}`).
    pub async fn unpin(&self, cid: Cid) -> Result<Pin> {
        self.document(Method::DELETE, &format!("/pins/{cid}")).await
    }

    /// Pins the CID that an IPFS path resolves to (`POST /pins/ipfs/…`). Build `path` with
    /// [`parse_path`](super::parse_path).
    pub async fn pin_path(&self, path: &str, options: &PinOptions) -> Result<Pin> {
        let target = format!("/pins{}?{}", escape_path(path), options.to_query().encode());
        self.document(Method::POST, &target).await
    }

    /// Unpins the CID that an IPFS path resolves to (`DELETE /pins/ipfs/…`).
    pub async fn unpin_path(&self, path: &str) -> Result<Pin> {
        self.document(Method::DELETE, &format!("/pins{}", escape_path(path)))
            .await
    }

    /// Like [`Self::unpin_path`], but the claims of tokens with the scope `own` end too.
    pub async fn take_down_path(&self, path: &str) -> Result<Pin> {
        let target = format!("/pins{}?everyone=true", escape_path(path));
        self.document(Method::DELETE, &target).await
    }

    /// Like [`Self::unpin_path`], but a peer of release 0.4.0 also leaves the claims of tokens with
    /// the scope `own`.
    pub async fn unpin_path_sparing_guests(&self, path: &str) -> Result<Pin> {
        let target = format!("/pins{}?spare-guests=true", escape_path(path));
        self.document(Method::DELETE, &target).await
    }

    /// Removes one name of a pin, and the pin with its last name (`DELETE /pins/{cid}/names`).
    /// Returns the pin as it was, or `None` if the peer does not offer that to this client.
    pub async fn remove_pin_name(&self, cid: Cid, name: &str) -> Result<Option<Pin>> {
        let target = format!("/pins/{cid}/names?name={}", escape(name));
        match self.document(Method::DELETE, &target).await {
            Ok(pin) => Ok(Some(pin)),
            Err(error) if error.is(Code::PinNotFound) => Err(error),
            // Go and 0.4.0 lack the route, and 0.4.0 refuses a guest on every unknown route.
            Err(error) if matches!(error.code, 403..=405) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Ends the claim of `party` on a pin (`DELETE /pins/{cid}/claims`). Returns the pin as it was,
    /// or `None` if the party has no claim on it.
    pub async fn end_claim(&self, cid: Cid, party: &Party) -> Result<Option<Pin>> {
        let party = cluster_types::go::query::escape(&party.to_string());
        let target = format!("/pins/{cid}/claims?party={party}");
        match self.document(Method::DELETE, &target).await {
            Ok(pin) => Ok(Some(pin)),
            Err(error) if error.is(Code::PinNotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the party whose claims this client's requests make (`GET /about`). Go peers do
    /// not say, so that is taken to be the users.
    pub async fn party(&self) -> Result<Party> {
        match self
            .document::<serde_json::Value>(Method::GET, "/about")
            .await
        {
            Ok(about) => Ok(about["party"]
                .as_str()
                .map_or_else(Party::users, |party| party.to_owned().into())),
            Err(error) if error.code == 404 => Ok(Party::users()),
            Err(error) => Err(error),
        }
    }

    /// Returns whether this client's token has the scope `own` (`GET /about`).
    pub async fn sees_only_own_pins(&self) -> Result<bool> {
        let about = self.document::<serde_json::Value>(Method::GET, "/about");
        match about.await {
            Ok(about) => Ok(about["own"] == true),
            Err(error) if error.code == 404 => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the peer's IPFS node is known to be in a private network (`GET /about`).
    pub async fn is_private(&self) -> Result<bool> {
        let about: serde_json::Value = self.document(Method::GET, "/about").await?;
        Ok(about["privacy"] == "private")
    }

    /// Returns whether the peer has a host for a published name, which need not exist yet
    /// (`GET /about`).
    pub async fn serves_as_site(&self, name: &str) -> Result<bool> {
        let about: serde_json::Value = self.document(Method::GET, "/about").await?;
        let sites = about["sites"].as_object();
        Ok(sites.is_some_and(|sites| sites.values().any(|served| served == name)))
    }

    /// Lists the pinset (`GET /allocations`). `filter` is a comma-separated list of pin types.
    pub fn allocations(&self, filter: &str) -> Items<Pin> {
        self.stream(
            Method::GET,
            format!("/allocations?filter={}", escape(filter)),
            Payload::None,
        )
    }

    /// Returns one page of the pins that match `query`, or all of them if it has no limit
    /// (`GET /allocations`).
    pub async fn find_pins(&self, query: &PinQuery) -> Result<Page<Pin>> {
        let target = query_target("/allocations", query, &query.types.to_string());
        self.page(&target, |pin| query.matches(pin)).await
    }

    /// Streams the pins that match `query`, which should have no limit (`GET /allocations`).
    pub fn every_pin(&self, query: &PinQuery) -> Items<Pin> {
        let target = query_target("/allocations", query, &query.types.to_string());
        let query = query.clone();
        self.stream_matching(Method::GET, target, Payload::None, move |pin| {
            query.matches(pin)
        })
    }

    /// Returns one page of statuses of the pins that match `query`, or all of them if it has no
    /// limit (`GET /pins`).
    pub async fn find_statuses(
        &self,
        query: &PinQuery,
        filter: &str,
        local: bool,
    ) -> Result<Page<GlobalPinInfo>> {
        let target = format!("{}&local={local}", query_target("/pins", query, filter));
        self.page(&target, |info| query.matches_info(info)).await
    }

    /// Streams the statuses of the pins that match `query`, which should have no limit
    /// (`GET /pins`).
    pub fn every_status(
        &self,
        query: &PinQuery,
        filter: &str,
        local: bool,
    ) -> Items<GlobalPinInfo> {
        let target = format!("{}&local={local}", query_target("/pins", query, filter));
        let query = query.clone();
        self.stream_matching(Method::GET, target, Payload::None, move |info| {
            query.matches_info(info)
        })
    }

    /// Returns the pinset entry of a CID (`GET /allocations/{cid}`).
    pub async fn allocation(&self, cid: Cid) -> Result<Pin> {
        self.document(Method::GET, &format!("/allocations/{cid}"))
            .await
    }

    /// Returns the status of a CID on all peers, or with `local` on the contacted peer only
    /// (`GET /pins/{cid}`).
    pub async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.document(Method::GET, &format!("/pins/{cid}?local={local}"))
            .await
    }

    /// Lists pin statuses (`GET /pins`). `filter` is a comma-separated list of statuses; an empty
    /// filter matches all.
    pub fn status_all(&self, filter: &str, local: bool) -> Items<GlobalPinInfo> {
        let target = format!("/pins?local={local}&filter={}&cids=", escape(filter));
        self.stream(Method::GET, target, Payload::None)
    }

    /// Lists the pins whose status differs between `peer` and the contacted peer
    /// (`GET /pins?differ=…`).
    pub fn differing(&self, peer: PeerId) -> Items<GlobalPinInfo> {
        self.stream(
            Method::GET,
            format!("/pins?differ={peer}&local=false&filter=&cids="),
            Payload::None,
        )
    }

    /// Lists the statuses of the given CIDs (`GET /pins?cids=…`).
    pub fn status_cids(&self, cids: &[Cid], local: bool) -> Items<GlobalPinInfo> {
        let cids: Vec<String> = cids.iter().map(Cid::to_string).collect();
        let target = format!("/pins?local={local}&filter=&cids={}", cids.join(","));
        self.stream(Method::GET, target, Payload::None)
    }

    /// Explains the state of a CID (`GET /pins/{cid}/why`).
    pub async fn why(&self, cid: Cid) -> Result<Why> {
        self.document(Method::GET, &format!("/pins/{cid}/why"))
            .await
    }

    /// Like [`Self::why`], but the explanation of a Go peer, which lacks that route, is assembled
    /// from other calls.
    pub async fn explain(&self, cid: Cid) -> Result<Why> {
        match self.why(cid).await {
            Err(error) if matches!(error.code, 404 | 405) => {}
            why => return why,
        }

        api::composed_why(self, cid).await.map_err(|error| {
            let kind = ErrorKind::Refusal(error.code);
            Error::new(error.status().as_u16(), error, kind)
        })
    }

    /// Returns the download progress of the peers that are fetching a CID
    /// (`GET /pins/{cid}/fetching`).
    pub async fn fetching(&self, cid: Cid) -> Result<Vec<Fetching>> {
        self.document(Method::GET, &format!("/pins/{cid}/fetching"))
            .await
    }

    /// Lists the members that have stopped sending pings (`GET /peers/missing`).
    pub async fn missing_peers(&self) -> Result<Vec<MissingPeer>> {
        self.document(Method::GET, "/peers/missing").await
    }

    /// Returns key figures about the peer and its cluster (`GET /health/summary`).
    pub async fn summary(&self) -> Result<Summary> {
        self.document(Method::GET, "/health/summary").await
    }

    /// Returns the overall state of the cluster and its problems (`GET /health/summary`). Fails
    /// with code 404 if the peer does not compute them.
    pub async fn health_summary(&self) -> Result<HealthSummary> {
        Ok(self.health_report().await?.health)
    }

    /// Like [`Self::health_summary`], with the time of the last good archive run.
    pub async fn health_report(&self) -> Result<HealthReport> {
        self.read_health("/health/summary").await
    }

    /// Like [`Self::health_report`], with the problems merged by their cause.
    pub async fn health_headlines(&self) -> Result<HealthReport> {
        self.read_health("/health/summary?headlines=true").await
    }

    async fn read_health(&self, path: &str) -> Result<HealthReport> {
        let unsupported = || Error::refusal(404, api::Error::no_health_summary());

        let report: HealthReport = match self.document(Method::GET, path).await {
            Ok(report) => report,
            Err(error) if matches!(error.code, 404 | 405) => return Err(unsupported()),
            Err(error) => return Err(error),
        };

        // The server sends only the key figures if its `ClusterApi` computes no health.
        let key_figures_only = HealthSummary {
            pins: report.health.pins,
            ..HealthSummary::default()
        };
        if report.health == key_figures_only {
            return Err(unsupported());
        }
        Ok(report)
    }

    /// Retries the failed pin or unpin operation of a CID (`POST /pins/{cid}/recover`).
    pub async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.document(Method::POST, &format!("/pins/{cid}/recover?local={local}"))
            .await
    }

    /// Retries all failed pin and unpin operations (`POST /pins/recover`).
    pub fn recover_all(&self, local: bool) -> Items<GlobalPinInfo> {
        self.stream(
            Method::POST,
            format!("/pins/recover?local={local}"),
            Payload::None,
        )
    }

    /// Runs garbage collection on the IPFS daemons, and says what was kept of incomplete pins
    /// (`POST /ipfs/gc`).
    pub async fn collect_garbage(&self, local: bool) -> Result<GcReport> {
        self.document(Method::POST, &format!("/ipfs/gc?local={local}"))
            .await
    }

    /// Returns the connections among cluster peers and among their IPFS daemons
    /// (`GET /health/graph`).
    pub async fn connect_graph(&self) -> Result<ConnectGraph> {
        self.document(Method::GET, "/health/graph").await
    }

    /// Returns the peer's alerts, or `None` if the response is JSON `null` (`GET /health/alerts`).
    pub async fn alerts(&self) -> Result<Option<Vec<Alert>>> {
        self.document(Method::GET, "/health/alerts").await
    }

    /// Returns traffic per libp2p protocol, or `None` if the response is JSON `null`
    /// (`GET /health/bandwidth`).
    pub async fn bandwidth(&self) -> Result<Option<Bandwidths>> {
        self.document(Method::GET, "/health/bandwidth").await
    }

    /// Succeeds if the peer is ready for requests (`GET /health/ready`). Otherwise the error has
    /// the code 503.
    pub async fn check_ready(&self) -> Result<()> {
        self.optional::<serde::de::IgnoredAny>(Method::GET, "/health/ready", Payload::None)
            .await
            .map(drop)
    }

    /// Makes a peer that has never received the pinset treat its own as complete
    /// (`POST /health/assume-synced`).
    pub async fn assume_synced(&self) -> Result<()> {
        self.optional::<serde::de::IgnoredAny>(Method::POST, "/health/assume-synced", Payload::None)
            .await
            .map(drop)
    }

    /// Returns the state of the Raft log (`GET /health/raft`).
    pub async fn raft_health(&self) -> Result<RaftHealth> {
        self.document(Method::GET, "/health/raft").await
    }

    /// Compares the actual replicas of each pin with the required ones (`GET /health/audit`). Fully
    /// replicated pins are listed only if `include_healthy` is set.
    pub fn audit(&self, include_healthy: bool) -> Items<AuditRow> {
        self.stream(
            Method::GET,
            format!("/health/audit?all={include_healthy}"),
            Payload::None,
        )
    }

    /// Lists the running and queued operations of `peer`, or of all members if it is empty
    /// (`GET /health/activity`).
    pub fn activity(&self, peer: &str) -> Items<Activity> {
        self.stream(
            Method::GET,
            format!("/health/activity?peer={}", escape(peer)),
            Payload::None,
        )
    }

    /// Lists pins on IPFS daemons that the pinset does not allocate to the daemon's peer
    /// (`GET /ipfs/orphans`).
    pub fn orphans(&self, local: bool) -> Items<Orphan> {
        self.stream(
            Method::GET,
            format!("/ipfs/orphans?local={local}"),
            Payload::None,
        )
    }

    /// Unpins orphans (IPFS daemon pins that are not allocated to the daemon's peer) that the
    /// cluster created: all of them, or only `cid` (`DELETE /ipfs/orphans[/{cid}]`).
    pub fn remove_orphans(&self, cid: Option<Cid>, local: bool) -> Items<Orphan> {
        let one = cid.map(|cid| format!("/{cid}")).unwrap_or_default();
        self.stream(
            Method::DELETE,
            format!("/ipfs/orphans{one}?local={local}"),
            Payload::None,
        )
    }

    /// Moves all pins off a peer (`POST /peers/{peer}/drain`). Peers are given by name or ID.
    pub async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        let to = to
            .map(|to| format!("?to={}", escape(to)))
            .unwrap_or_default();
        self.document(
            Method::POST,
            &format!("/peers/{}/drain{to}", path_escape(peer)),
        )
        .await
    }

    /// Lets the members accept a removed peer again (`POST /peers/{peer}/admit`).
    pub async fn admit_peer(&self, peer: &str) -> Result<()> {
        let target = format!("/peers/{}/admit", path_escape(peer));
        self.optional::<serde_json::Value>(Method::POST, &target, Payload::None)
            .await
            .map(|_| ())
    }

    /// Stops moving pins off a peer and lets it receive new pins again
    /// (`DELETE /peers/{peer}/drain`).
    pub async fn undrain(&self, peer: &str) -> Result<()> {
        let target = format!("/peers/{}/drain", path_escape(peer));
        self.optional::<serde_json::Value>(Method::DELETE, &target, Payload::None)
            .await
            .map(|_| ())
    }

    /// Lists the drained peers, which get no new pins and whose pins move to other peers
    /// (`GET /peers/drained`).
    pub async fn drains(&self) -> Result<Vec<Drain>> {
        self.document(Method::GET, "/peers/drained").await
    }

    /// Moves one replica of a pin to another peer (`POST /pins/{cid}/move`). Peers are given by
    /// name or ID.
    pub async fn move_pin(&self, cid: Cid, to: &str, from: Option<&str>) -> Result<PinMove> {
        let from = from
            .map(|from| format!("&from={}", escape(from)))
            .unwrap_or_default();
        self.document(
            Method::POST,
            &format!("/pins/{cid}/move?to={}{from}", escape(to)),
        )
        .await
    }

    /// Moves replicas from fuller peers to emptier ones (`POST /peers/rebalance`).
    pub fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove> {
        let limit = max_bytes
            .map(|limit| format!("&max-bytes={limit}"))
            .unwrap_or_default();
        self.stream(
            Method::POST,
            format!("/peers/rebalance?dry-run={is_dry_run}{limit}"),
            Payload::None,
        )
    }

    /// Returns the progress of replica moves on each member (`GET /moves`).
    pub async fn moves(&self) -> Result<Vec<MoveProgress>> {
        self.document(Method::GET, "/moves").await
    }

    /// Cancels all replica moves, or only the move of `cid` (`DELETE /moves[/{cid}]`).
    pub async fn cancel_moves(&self, cid: Option<Cid>) -> Result<Vec<MoveProgress>> {
        let one = cid.map(|cid| format!("/{cid}")).unwrap_or_default();
        self.document(Method::DELETE, &format!("/moves{one}")).await
    }

    /// Turns a peer's maintenance mode on or off (`POST` or `DELETE /peers/{peer}/maintenance`).
    pub async fn set_maintenance(&self, peer: &str, is_on: bool) -> Result<Maintenance> {
        let method = if is_on { Method::POST } else { Method::DELETE };
        self.document(method, &format!("/peers/{}/maintenance", path_escape(peer)))
            .await
    }

    /// Copies the replicated MFS of a peer into the contacted peer's daemon
    /// (`POST /ipfs/mfs/restore`). `peer` is the peer's name, the ID of its daemon, or the CID of a
    /// replicated MFS root.
    pub async fn restore_mfs(&self, peer: &str) -> Result<Pin> {
        self.document(
            Method::POST,
            &format!("/ipfs/mfs/restore?peer={}", escape(peer)),
        )
        .await
    }

    /// Creates a scoped token (`POST /tokens`).
    pub async fn create_token(&self, request: &TokenRequest) -> Result<CreatedToken> {
        let TokenRequest {
            name,
            scope,
            expire_in,
        } = request;
        let expiry = expire_in
            .map(|span| format!("&expire-in={}", escape(&span.to_string())))
            .unwrap_or_default();

        let target = format!("/tokens?name={}&scope={scope}{expiry}", escape(name));
        self.document(Method::POST, &target).await
    }

    /// Lists the scoped tokens (`GET /tokens`).
    pub async fn tokens(&self) -> Result<Vec<Token>> {
        self.document(Method::GET, "/tokens").await
    }

    /// Lists the scoped tokens with their creators (`GET /tokens`).
    pub async fn listed_tokens(&self) -> Result<Vec<ListedToken>> {
        self.document(Method::GET, "/tokens").await
    }

    /// Revokes the tokens with the given name or ID (`DELETE /tokens/{token}`).
    pub async fn revoke_token(&self, name_or_id: &str) -> Result<Revocation> {
        self.document(
            Method::DELETE,
            &format!("/tokens/{}", path_escape(name_or_id)),
        )
        .await
    }

    /// Lists the peers that are in maintenance mode (`GET /peers/maintenance`).
    pub async fn maintenance(&self) -> Result<Vec<Maintenance>> {
        self.document(Method::GET, "/peers/maintenance").await
    }

    /// Lists the pins that would fall below their minimum replication if `peer` stopped (`GET
    /// /peers/{peer}/safe-to-stop`).
    pub fn safe_to_stop(&self, peer: &str) -> Items<PinAtRisk> {
        self.stream(
            Method::GET,
            format!("/peers/{}/safe-to-stop", path_escape(peer)),
            Payload::None,
        )
    }

    /// Lists the pins that may be lost if `peer` is removed (`GET
    /// /peers/{peer}/safe-to-stop?last-replicas=true`).
    pub fn last_replicas(&self, peer: &str) -> Items<PinAtRisk> {
        let target = format!(
            "/peers/{}/safe-to-stop?last-replicas=true",
            path_escape(peer)
        );
        self.stream(Method::GET, target, Payload::None)
    }

    /// Streams a backup of the pinset (`GET /backup`). Check it with a
    /// [`Verifier`](cluster_types::backup::Verifier).
    pub fn backup(&self) -> Items<cluster_types::backup::Line> {
        self.stream(Method::GET, "/backup".to_owned(), Payload::None)
    }

    /// Streams the events after the ID `after`, or only new events (`GET /events`). The first item
    /// carries the ID after which the stream starts.
    pub fn events(&self, after: Option<u64>, filter: &EventFilter) -> Items<Event> {
        let after = after.map(|after| after.to_string()).unwrap_or_default();
        let kinds: Vec<_> = filter.kinds.iter().map(|kind| kind.name()).collect();
        let cids: Vec<String> = filter.cids.iter().map(Cid::to_string).collect();
        let peers: Vec<String> = filter.peers.iter().map(PeerId::to_string).collect();

        let mut query = Query::default();
        query.set("after", after);
        query.set("type", kinds.join(","));
        query.set("cid", cids.join(","));
        query.set("peer", peers.join(","));

        let target = format!("/events?{}", query.encode());
        self.stream(Method::GET, target, Payload::None)
    }

    /// Returns facts about the peer that a user interface needs to decide which actions to offer
    /// (`GET /about`).
    pub async fn about(&self) -> Result<About> {
        self.document(Method::GET, "/about").await
    }

    /// Returns each peer's latest metric with the given name (`GET /monitor/metrics/{name}`).
    pub async fn metrics(&self, name: &str) -> Result<Option<Vec<Metric>>> {
        self.document(
            Method::GET,
            &format!("/monitor/metrics/{}", path_escape(name)),
        )
        .await
    }

    /// Returns the names of the known metrics (`GET /monitor/metrics`).
    pub async fn metric_names(&self) -> Result<Option<Vec<String>>> {
        self.document(Method::GET, "/monitor/metrics").await
    }
}

fn query_target(path: &str, query: &PinQuery, filter: &str) -> String {
    format!(
        "{path}?{}&filter={}",
        query.to_query().encode(),
        escape(filter)
    )
}

/// Percent-encodes each segment of a path for use in a URL.
fn escape_path(path: &str) -> String {
    path.split('/')
        .map(path_escape)
        .collect::<Vec<_>>()
        .join("/")
}
