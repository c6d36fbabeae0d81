//! The calls of a cluster peer, and how they fail.
//!
//! [`ClusterApi`] is the one seam between the HTTP APIs, the command lines and the shell on one side and a
//! peer on the other. It is implemented by the peer in the process, by the REST client and by the fake
//! cluster of the tests. Long answers are streams of items; an error after the first item is an item too.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future;
use futures::stream::{self, BoxStream, StreamExt};
use http::StatusCode;

use crate::types::{
    About, Activity, AddParams, AddedOutput, Alert, AuditRow, Bandwidths, Cid, ConnectGraph, CreatedToken,
    Drain, EventBatch, Fetching, GlobalPinInfo, GlobalRepoGc, Id, IpfsRepoStat, Maintenance, Metric,
    MissingPeer, MoveProgress, NOT_UTF8, Orphan, Page, PeerId, Pin, PinAtRisk, PinEdit, PinMove, PinOptions,
    PinQuery, PinTypes, RaftHealth, Revocation, Shortlist, Summary, Token, TokenRequest, TrackerStatus,
    Version, Why,
};

/// Text of the error that stands for "no such pin"; HTTP APIs answer it with 404. (Go: `state/interface.go`)
pub const PIN_NOT_FOUND: &str = "pin is not part of the pinset";

/// What the message of [`Error::forbidden`] begins with.
const FORBIDDEN: &str = "forbidden: ";

/// Which side made the mistake, as far as an HTTP API needs it to choose a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The caller requested something that cannot be: 400.
    BadRequest,
    /// The caller is not allowed: 401.
    Unauthorized,
    /// [`PIN_NOT_FOUND`], or a question that has no answer here: 404.
    NotFound,
    /// The peer could not do it: 500.
    Internal,
}

impl ErrorKind {
    /// The status with which the HTTP APIs answer.
    pub const fn status(self) -> StatusCode {
        match self {
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// A failed call. The message is the reference's text wherever a client can see it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Who is to blame.
    pub kind: ErrorKind,
    /// What a client reads.
    pub message: String,
}

impl Error {
    /// The caller's fault.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::BadRequest, message: message.into() }
    }

    /// The caller is known, but may not do this.
    pub fn forbidden(reason: impl std::fmt::Display) -> Self {
        Self { kind: ErrorKind::Unauthorized, message: format!("{FORBIDDEN}{reason}") }
    }

    /// The status with which the HTTP APIs respond: 403 for [`Error::forbidden`], otherwise that of its kind.
    pub fn status(&self) -> StatusCode {
        match self.kind {
            ErrorKind::Unauthorized if self.message.starts_with(FORBIDDEN) => StatusCode::FORBIDDEN,
            kind => kind.status(),
        }
    }

    /// A pin that is not in the pinset.
    pub fn not_found() -> Self {
        Self { kind: ErrorKind::NotFound, message: PIN_NOT_FOUND.into() }
    }

    /// A question about the replicated log of a cluster that has none.
    pub fn not_raft() -> Self {
        let message = "this cluster has no raft log: its consensus is another one";
        Self { kind: ErrorKind::NotFound, message: message.into() }
    }

    /// Anything from the cluster's core; the text [`PIN_NOT_FOUND`] is recognised, as the reference does.
    pub fn internal(message: impl Into<String>) -> Self {
        let message = message.into();
        let kind = if message == PIN_NOT_FOUND { ErrorKind::NotFound } else { ErrorKind::Internal };
        Self { kind, message }
    }

    /// This error, for a request that has made other writes before the one that failed.
    #[must_use]
    pub(crate) fn after_other_writes(self) -> Self {
        Self { message: self.message.replace(NOT_APPLIED, PARTLY_APPLIED), ..self }
    }
}

/// How the error of a write begins if a Raft cluster has no quorum. (Go: `consensus/raft/consensus.go`)
pub const NO_LEADER: &str = "timed out waiting for leader: context deadline exceeded";

/// How the error of a write ends if it is certain that the write will never take effect.
pub const NOT_APPLIED: &str = "the write was not applied";

/// Takes the place of [`NOT_APPLIED`] if the same request has made other writes before.
pub const PARTLY_APPLIED: &str = "the request may have been applied in part";

/// The error of an add whose blocks no peer stored. (Go: `adder/util.go`)
pub const NO_DESTINATION: &str = "failed to put block on all destinations";

/// The preference (RFC 7240) of clients that want the reason after [`NO_DESTINATION`]; others get the text alone.
pub const PREFERS_REASONS: &str = "reasons";

/// A text of the reference, and the reason behind it if there is one.
pub fn with_reason(text: &str, reason: &str) -> String {
    if reason.is_empty() { text.to_owned() } else { format!("{text}: {reason}") }
}

/// The opposite of [`with_reason`]: the text of the reference, and the reason or nothing.
pub fn split_reason(message: &str) -> (&str, &str) {
    let reason = message.strip_prefix(NO_DESTINATION).and_then(|rest| rest.strip_prefix(": "));
    reason.map_or((message, ""), |reason| (NO_DESTINATION, reason))
}

/// Takes the reasons out of the errors of an add: the reference sends none.
pub fn without_reasons<T: Send + 'static>(items: Items<T>) -> Items<T> {
    let shorten = |error: Error| Error { message: split_reason(&error.message).0.to_owned(), ..error };
    items.map(move |item| item.map_err(shorten)).boxed()
}

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A long answer: items as they are found, errors as items.
pub type Items<T> = BoxStream<'static, Result<T>>;

fn not_offered<T: Send + 'static>(what: &str) -> Items<T> {
    stream::iter([Err(Error::internal(format!("{what} is not offered by this peer")))]).boxed()
}

/// Events as they come.
pub struct EventFeed {
    /// It begins after the event with this id.
    pub after: u64,
    /// Whether events are lost that came after the id that was requested. It begins with what comes next then.
    pub is_gone: bool,
    /// Ends with the peer. A reader that is too slow gets an event that names what it has missed.
    pub batches: BoxStream<'static, Arc<EventBatch>>,
}

/// A client that has shown a valid scoped token.
#[derive(Clone)]
pub struct Session {
    /// The token, with the scope that it has on this peer.
    pub token: Token,
    /// The peer, acting for that token. It keeps an `add` token from changing existing pins, and names the token in events.
    pub api: Arc<dyn ClusterApi>,
}

fn no_tokens<T>() -> Result<T> {
    Err(Error::internal("scoped tokens are not offered by this peer"))
}

/// What stands at one place of an uploaded tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    /// A file; its content is read with [`Upload::read`].
    File,
    /// A directory, announced by a part of its own.
    Directory,
    /// A symbolic link and its target.
    Symlink(Vec<u8>),
}

/// One entry of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Path as sent, without a leading slash: `dir/sub/file`. Names may be any bytes.
    pub path: Vec<u8>,
    /// File, directory or link.
    pub kind: EntryKind,
    /// `abspath` of the part, for `nocopy`.
    pub abspath: Option<String>,
}

/// Files as they arrive. The content of an entry is read before the next entry is requested; what is left
/// unread is skipped.
#[async_trait]
pub trait Upload: Send {
    /// The next entry, or `None` at the end of the upload.
    async fn next_entry(&mut self) -> Result<Option<Entry>>;
    /// The next piece of the current file, or `None` at its end. Pieces have any length.
    async fn read(&mut self) -> Result<Option<Bytes>>;
}

/// [`ClusterApi::why`] from the other answers of a peer, which every peer has.
pub(crate) async fn composed_why<A: ClusterApi + ?Sized>(api: &A, cid: Cid) -> Result<Why> {
    let pin = match api.allocation(cid).await {
        Ok(pin) => Some(pin),
        Err(error) if error.kind == ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    let status = api.status(cid, false).await?;
    let members: Vec<Id> = api.peers().filter_map(|item| async { item.ok() }).collect().await;
    let mut metrics = Vec::new();
    for name in api.metric_names().await? {
        metrics.extend(api.metrics(&name).await?);
    }
    Ok(Why::compose(cid, pin, &status, &members, metrics))
}

/// The page of a query among pins that come in any order. All of them are looked at, one page is kept.
pub async fn page_among(mut pins: Items<Pin>, query: &PinQuery) -> Result<Page<Pin>> {
    let mut shortlist = Shortlist::new(query).map_err(Error::bad_request)?;
    while let Some(pin) = pins.next().await {
        shortlist.push(pin?);
    }
    Ok(shortlist.finish())
}

/// An add whose pin cannot be stored, as its texts are no UTF-8: everything is done but that, then it fails.
pub(crate) fn add_unpinnable(
    api: &dyn ClusterApi,
    mut params: AddParams,
    upload: Box<dyn Upload>,
) -> Items<AddedOutput> {
    if std::mem::replace(&mut params.no_pin, true) {
        return api.add(params, upload);
    }
    let end = stream::once(async { Err(Error::internal(NOT_UTF8)) });
    let outputs = api.add(params, upload).chain(end);
    // the first failure is the last word
    outputs
        .scan(false, |has_failed, output| {
            let output = (!*has_failed).then_some(output);
            *has_failed |= matches!(output, Some(Err(_)));
            future::ready(output)
        })
        .boxed()
}

/// A cluster peer, as its clients call it.
#[async_trait]
pub trait ClusterApi: Send + Sync + 'static {
    /// This peer: addresses, known peers, its daemon. Never fails because of the daemon.
    async fn id(&self) -> Result<Id>;
    /// The version clients compare with.
    async fn version(&self) -> Result<Version>;
    /// Every member of the cluster, in order of arrival; members that fail are items with `error` set.
    fn peers(&self) -> Items<Id>;
    /// Adds a peer to the consensus and returns who it is.
    async fn peer_add(&self, peer: PeerId) -> Result<Id>;
    /// Removes a peer from the consensus.
    async fn peer_rm(&self, peer: PeerId) -> Result<()>;

    /// Writes a pin to the pinset; returns it as submitted. Success means accepted, not pinned by a daemon.
    async fn pin(&self, pin: Pin) -> Result<Pin>;
    /// Removes a pin from the pinset; returns it as it was.
    async fn unpin(&self, cid: Cid) -> Result<Pin>;
    /// Resolves an IPFS path through the daemon, then pins its root. `path` starts with `/ipfs/`, `/ipns/` or `/ipld/`.
    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin>;
    /// As [`ClusterApi::pin`], for a block that a client has just stored in this peer's daemon. It fails if the block
    /// is no longer there.
    async fn pin_stored_block(&self, pin: Pin) -> Result<Pin> {
        self.pin(pin).await
    }
    /// Resolves an IPFS path through the daemon, then unpins its root.
    async fn unpin_path(&self, path: &str) -> Result<Pin>;
    /// The CID a path leads to, as the daemon resolves it.
    async fn resolve(&self, path: &str) -> Result<Cid>;

    /// The pinset, filtered by type, in the order of the store.
    fn allocations(&self, types: PinTypes) -> Items<Pin>;
    /// A page of the pins that a query asks for, of [`MAX_PAGE_PINS`](crate::types::MAX_PAGE_PINS) without a limit. By
    /// itself the whole pinset is read for each page.
    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        page_among(self.allocations(query.types), &query).await
    }
    /// One stored pin, or [`Error::not_found`].
    async fn allocation(&self, cid: Cid) -> Result<Pin>;
    /// As [`ClusterApi::allocation`], for a write that depends on the result. A Raft member never answers this from an
    /// outdated pinset, so it fails without a quorum.
    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin> {
        self.allocation(cid).await
    }

    /// Status of one CID on every peer, or on this one (`local`). An unknown CID is no error.
    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo>;
    /// The same for some dozens of CIDs at a time, in their order.
    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        future::join_all(cids.iter().map(|cid| self.status(*cid, local))).await
    }
    /// Status of all CIDs whose status matches `filter` (0 matches all).
    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo>;
    /// Pins whose status on another peer differs from that on this one, with both.
    fn differing(&self, _peer: PeerId) -> Items<GlobalPinInfo> {
        not_offered("comparing peers")
    }
    /// Retries one CID where its operation failed.
    async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo>;
    /// Retries all failed CIDs; yields those that were queued again.
    fn recover_all(&self, local: bool) -> Items<GlobalPinInfo>;

    /// Garbage-collects the daemons' repositories.
    async fn repo_gc(&self, local: bool) -> Result<GlobalRepoGc>;
    /// Repository sizes, summed over the cluster's daemons.
    async fn repo_stat(&self) -> Result<IpfsRepoStat>;
    /// Who is connected to whom.
    async fn connect_graph(&self) -> Result<ConnectGraph>;
    /// Alerts this peer has seen, newest first.
    async fn alerts(&self) -> Result<Vec<Alert>>;
    /// Bytes by libp2p protocol.
    async fn bandwidth(&self) -> Result<Bandwidths>;
    /// Latest valid metrics of a name.
    async fn metrics(&self, name: &str) -> Result<Vec<Metric>>;
    /// Names of all metrics ever seen.
    async fn metric_names(&self) -> Result<Vec<String>>;
    /// How the replicated log stands, or [`Error::not_raft`] where the cluster has none.
    async fn raft_health(&self) -> Result<RaftHealth> {
        Err(Error::not_raft())
    }

    /// All that is known of one CID. By itself it is put together from the other answers, without what only a peer
    /// knows: when it tries again, and how peers were chosen.
    async fn why(&self, cid: Cid) -> Result<Why> {
        composed_why(self, cid).await
    }

    /// Changes some options of a pin and keeps the others; returns it as it stands afterwards. By itself the pin is
    /// submitted again.
    async fn edit(&self, cid: Cid, edit: PinEdit) -> Result<Pin> {
        let mut pin = self.allocation(cid).await?;
        edit.apply(&mut pin.options);
        self.pin(Pin::with_options(cid, pin.options)).await
    }

    /// How far the peers are that fetch a CID for a pin. By itself none is known.
    async fn fetching(&self, _cid: Cid) -> Result<Vec<Fetching>> {
        Ok(Vec::new())
    }

    /// Members that do not ping, until they are removed.
    async fn missing_peers(&self) -> Result<Vec<MissingPeer>> {
        Ok(Vec::new())
    }

    /// This peer and its cluster in a few figures.
    async fn summary(&self) -> Result<Summary> {
        Err(Error::internal("a summary is not offered by this peer"))
    }

    /// The copies of each pin, compared with those it should have; with `is_whole` also of pins that have them.
    fn audit(&self, _is_whole: bool) -> Items<AuditRow> {
        not_offered("an audit")
    }

    /// What the members' daemons are fetching, and what waits for them; of one member, where `peer` names it, by name or
    /// id.
    fn activity(&self, _peer: String) -> Items<Activity> {
        not_offered("activity")
    }

    /// Pins of the members' daemons that the pinset does not have there; with `local` of the contacted one alone.
    fn orphans(&self, _local: bool) -> Items<Orphan> {
        not_offered("a list of orphans")
    }

    /// Removes those that the cluster has left behind: all, or one. Yields what was removed, and what was not with the
    /// reason.
    fn remove_orphans(&self, _cid: Option<Cid>, _local: bool) -> Items<Orphan> {
        not_offered("removing orphans")
    }

    /// Lets the pins of a peer, given by its name or id, move to other peers, or to one of them, and gives it no new ones.
    async fn drain(&self, _peer: &str, _to: Option<&str>) -> Result<Drain> {
        Err(Error::internal("draining peers is not offered by this peer"))
    }

    /// Ends [`ClusterApi::drain`]: the peer keeps what it still has, and gets new pins.
    async fn undrain(&self, _peer: &str) -> Result<()> {
        Err(Error::internal("draining peers is not offered by this peer"))
    }

    /// The drained peers. By itself there is none.
    async fn drains(&self) -> Result<Vec<Drain>> {
        Ok(Vec::new())
    }

    /// Lets a copy of a pin change its peer; peers are given by name or id. Without `from` the peer chooses whose copy.
    async fn move_pin(&self, _cid: Cid, _to: &str, _from: Option<&str>) -> Result<PinMove> {
        Err(Error::internal("moving pins is not offered by this peer"))
    }

    /// Moves copies from full peers to empty ones, `max_bytes` at most. A dry run only lists them.
    fn rebalance(&self, _is_dry_run: bool, _max_bytes: Option<u64>) -> Items<PinMove> {
        stream::iter([Err(Error::internal("rebalancing is not offered by this peer"))]).boxed()
    }

    /// The progress of `pin move` and `rebalance` on each member that has had moves.
    async fn moves(&self) -> Result<Vec<MoveProgress>> {
        Err(Error::internal("moving pins is not offered by this peer"))
    }

    /// Cancels the move of a pin, or all moves. Returns the members on which moves were cancelled.
    async fn cancel_moves(&self, _cid: Option<Cid>) -> Result<Vec<MoveProgress>> {
        Err(Error::internal("moving pins is not offered by this peer"))
    }

    /// Begins or ends the maintenance of a peer, given by its name or id.
    async fn set_maintenance(&self, _peer: &str, _is_on: bool) -> Result<Maintenance> {
        Err(Error::internal("maintenance is not offered by this peer"))
    }

    /// The peers that are in maintenance.
    async fn maintenance(&self) -> Result<Vec<Maintenance>> {
        Ok(Vec::new())
    }

    /// The pins that would fall below their minimum if a peer, given by its name or id, stopped now.
    fn safe_to_stop(&self, _peer: String) -> Items<PinAtRisk> {
        not_offered("checking whether a peer can stop")
    }

    /// The lines of a [backup](crate::backup): the pinset at one point in time.
    fn backup(&self) -> Items<crate::backup::Line> {
        not_offered("a backup")
    }

    /// What happens after the event with the id `after`, or from now on.
    async fn events(&self, _after: Option<u64>) -> Result<EventFeed> {
        let message = "events are not offered by this peer";
        Err(Error { kind: ErrorKind::NotFound, message: message.into() })
    }

    /// What to know of this peer before anything is offered to a user.
    async fn about(&self) -> Result<About> {
        Ok(About::default())
    }

    /// Creates a scoped token.
    async fn create_token(&self, _request: TokenRequest) -> Result<CreatedToken> {
        no_tokens()
    }

    /// All scoped tokens, including revoked and recently expired ones.
    async fn tokens(&self) -> Result<Vec<Token>> {
        no_tokens()
    }

    /// Revokes the tokens with a name, an id or a secret.
    async fn revoke_token(&self, _name_or_id: &str) -> Result<Revocation> {
        no_tokens()
    }

    /// Checks the secret of a scoped token.
    async fn authenticate(&self, _secret: &str) -> Result<Session> {
        no_tokens()
    }

    /// Records that a [`Session`] has sent a request that may change something, given by its method and path.
    fn record_write(&self, _request: &str) {}

    /// Imports files and pins their root. Outputs come while the upload is read; dropping the stream aborts.
    fn add(&self, params: AddParams, upload: Box<dyn Upload>) -> Items<AddedOutput>;
}
