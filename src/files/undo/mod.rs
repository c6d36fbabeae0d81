//! Lists and restores the pins in the logs of removed pins ([`state::removed`]).
//!
//! Unless the configuration sets a retention, a record lasts for [`MIN_RETENTION`], and after that
//! for as long as its content.

mod content;
mod for_node;
mod forget;
mod trash;
mod trim;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_api::{Error, Items, Result};
use cluster_config as config;
use cluster_types::go::time::{self, Time};
use cluster_types::{
    Cid, Claim, ClaimSize, ContentState, Party, PartyKind, PeerId, Pin, PinMode, PinType,
    RemovedPin, RestoredPin, VersionClaim,
};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use peer::ipfs::daemons::Daemons;
use peer::membership::members::MemberClient;
use peer::pins::parts;
use peer::quotas::{Hold, Quotas};
use peer::writes::{Change, PinWriter, Request};
use peer::{Caller, Peer, refuse_follower};
use placement::Placement;
use state::consensus::{Consensus, operation};
use state::removed::{Log, Position, can_be_restored, holds_history};
use store::{Kv, KvRead, KvWrite, kv};

pub(crate) use self::forget::Forgotten;
pub use self::trash::IsStored;
pub(crate) use self::trash::have_guests_let_expire;
use self::trim::Class;
use crate::names::directory::NameDirectory;
use crate::shares::Shares;

/// How long a record lasts although its content is gone, and how long a refused pin is shown.
const MIN_RETENTION: time::Duration = time::Duration::from_hours(7 * 24);

/// Number of records that one transaction reads or deletes.
const PAGE_RECORDS: usize = 256;

/// Number of pins that are restored, or whose content is looked for, concurrently.
const MAX_CONCURRENT_PINS: usize = 16;

/// How long the daemons may take to find all blocks of a restored pin.
const CONTENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Who restores pins, and from which log.
#[derive(Clone)]
pub(crate) struct Restorer {
    pub(crate) log: Log,
    pub(crate) caller: Caller,
    /// Whether a pin whose content is gone is refused.
    pub(crate) needs_content: bool,
    /// Whether the versions and the history of folders in a record return too.
    pub(crate) takes_folders: bool,
}

/// Restores removed pins.
pub struct Undo {
    peer: PeerId,
    config: Arc<config::Cluster>,
    limits: config::Undo,
    db: Arc<dyn Kv>,
    consensus: Arc<dyn Consensus>,
    placement: Placement,
    members: Arc<MemberClient>,
    daemons: Arc<Daemons>,
    writer: Arc<PinWriter>,
    names: Arc<NameDirectory>,
    shares: Arc<Shares>,
    ipfs: kubo::Client,
    quotas: Arc<Quotas>,
    /// Whether the daemon has collected garbage since the last search for content that is gone.
    has_collected: AtomicBool,
}

impl Undo {
    pub(crate) fn start(peer: &Peer, limits: config::Undo, shares: &Arc<Shares>) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: peer.id,
            config: Arc::clone(&peer.config),
            limits,
            db: peer.db.clone(),
            consensus: Arc::clone(&peer.consensus),
            placement: peer.placement.clone(),
            members: Arc::clone(&peer.members),
            daemons: Arc::clone(&peer.daemons),
            writer: Arc::clone(&peer.writer),
            names: Arc::clone(&shares.names),
            shares: Arc::clone(shares),
            ipfs: peer.ipfs.clone(),
            quotas: Arc::clone(&peer.quotas),
            has_collected: AtomicBool::new(false),
        });

        this.serve_forget(&peer.calls);

        let upkeep = Arc::clone(&this).run_upkeep();
        peer.tasks
            .spawn_until_stopped("trimming removed pins", upkeep);
        this
    }

    /// Records that the daemon has collected garbage.
    pub(crate) fn on_collected(&self) {
        self.has_collected.store(true, Ordering::SeqCst);
    }

    async fn read<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn KvRead) -> Result<T, store::Error> + Send + 'static,
    ) -> Result<T> {
        let db = Arc::clone(&self.db);
        base::task::spawn_blocking(move || kv::read(&*db, job))
            .await
            .map_err(Error::internal)?
            .map_err(Error::internal)
    }

    async fn write(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
    ) -> Result<()> {
        kv::write_async(&self.db, job)
            .await
            .map_err(Error::internal)
    }

    /// Returns the time before which the records of a log are older than `age` or than its
    /// retention.
    fn horizon(&self, log: &Log, age: Option<time::Duration>) -> Time {
        let retention = match log {
            Log::Refused(_) => MIN_RETENTION,
            Log::Cluster | Log::Guest(_) => self.limits.retention,
        };
        time_ago(age.map_or(retention, |age| age.min(retention)))
    }

    /// Returns whether the record of a removal at this time lasts only as long as its content.
    fn ends_with_content(&self, removed_at: Time) -> bool {
        self.limits.explicit_retention().is_none() && removed_at <= time_ago(MIN_RETENTION)
    }

    /// Returns the logs from which pins can be restored.
    pub(crate) async fn logs(&self) -> Result<Vec<Log>> {
        let mut logs = self.read(Log::all).await?;
        logs.retain(|log| !matches!(log, Log::Refused(_)));
        Ok(logs)
    }

    /// Streams the positions of a log's records, the most recent first.
    fn positions(self: &Arc<Self>, log: &Log) -> Items<Position> {
        let start = (Arc::clone(self), log.clone(), None);
        let pages = stream::try_unfold(start, |(this, log, before)| async move {
            let read = log.clone();
            let page = this.read(move |view| read.page(view, before.as_ref(), PAGE_RECORDS));
            let page = page.await?;

            let Some(last) = page.last().cloned() else {
                return Ok::<_, Error>(None);
            };
            Ok(Some((stream::iter(page).map(Ok), (this, log, Some(last)))))
        });
        pages.try_flatten().boxed()
    }

    /// Returns a guest's pin of a CID if it has been refused. Takes microseconds.
    pub fn refused_pin(&self, guest: &Party, cid: &Cid) -> Result<Option<Pin>> {
        let log = Log::Refused(guest.clone());
        let record = kv::read(&*self.db, |view| log.get(view, cid)).map_err(Error::internal)?;
        let recent = record.filter(|record| record.removed_at > self.horizon(&log, None));
        Ok(recent.map(|record| record.pin))
    }

    /// Forgets on this peer that a guest's pin has been refused.
    pub async fn forget_refusal(&self, guest: &Party, cid: Cid) -> Result<()> {
        let log = Log::Refused(guest.clone());
        self.write(move |t| log.forget(t, &cid)).await
    }

    /// Returns the record of a CID with the claims that the pinset lacks, unless there are none.
    pub(crate) async fn record(&self, log: &Log, cid: Cid) -> Result<Option<RemovedPin>> {
        let horizon = self.horizon(log, None);
        let log = log.clone();
        let record = self.read(move |view| log.get(view, &cid)).await?;
        let Some(mut record) = record.filter(|record| record.removed_at > horizon) else {
            return Ok(None);
        };

        let present = self
            .writer
            .reader
            .get_local(&cid)?
            .as_ref()
            .map(Pin::claims)
            .unwrap_or_default();

        let mut claims = record.pin.claims();
        if !present.is_empty() && record.pin.has_versions() {
            // No content is lost while the pin is there, so only the versions that their name would
            // keep are offered.
            let mut restored = record.pin.clone();
            self.names.prepare_restore(&mut restored).await?;
            let kept = restored.claims();
            claims.retain(|claim| match VersionClaim::of(&claim.party, &cid) {
                Some(version) => {
                    has_version(&kept, &cid, &version) && !has_version(&present, &cid, &version)
                }
                None => true,
            });
        }

        // An expiry of one claim has removed nothing if the pin is still there, and a restore would
        // make it permanent. But nobody can rely on the pin of a guest.
        claims.retain(|claim| {
            let is_replaced = present
                .iter()
                .any(|other| !other.is_guest || claim.is_guest);
            let has_ended =
                claim.is_given_up() || is_replaced && claim.is_expired_at(record.removed_at);
            let is_lacking = present.iter().all(|other| other.party != claim.party);
            is_lacking && !has_ended && can_be_restored(claim)
        });

        let is_restorable = !claims.is_empty();
        if present.is_empty() {
            record.pin.set_claims(claims);
        } else {
            record.pin = record.pin.with_only(claims);
        }
        Ok(is_restorable.then_some(record))
    }

    /// Lists the pins of a log that can be restored, the most recently removed first.
    pub fn list(self: &Arc<Self>, log: Log, since: Option<time::Duration>) -> Items<RemovedPin> {
        self.list_some(log, since, |_| true)
    }

    /// Like [`Self::list`], but reads only the records of the wanted CIDs.
    pub(crate) fn list_some(
        self: &Arc<Self>,
        log: Log,
        since: Option<time::Duration>,
        is_wanted: impl Fn(&Cid) -> bool + Send + 'static,
    ) -> Items<RemovedPin> {
        let this = Arc::clone(self);
        let horizon = self.horizon(&log, since);
        let recent = self
            .positions(&log)
            .try_take_while(move |position| future::ready(Ok(position.time() > horizon)));

        let records = recent.try_filter_map(move |position| {
            let this = Arc::clone(&this);
            let log = log.clone();
            let cid = position.cid().filter(&is_wanted);
            async move {
                let Some(cid) = cid else {
                    return Ok(None);
                };
                let record = this.record(&log, cid).await?;
                Ok(record.filter(|record| !is_hidden(&record.pin)))
            }
        });

        // The log can exceed its limits until it is trimmed.
        let max_pins = self.limits.max_pins;
        let mut n_listed = HashMap::<Class, u64>::new();
        let limited = records.try_filter(move |record| {
            let n_listed = n_listed.entry(Class::of(&record.pin)).or_default();
            *n_listed += 1;
            future::ready(*n_listed <= max_pins)
        });
        limited.boxed()
    }

    /// Returns the records of the cluster's log that have versions or history of folders, as they
    /// are stored.
    pub(crate) async fn records_of_folders(self: &Arc<Self>) -> Result<Vec<RemovedPin>> {
        let horizon = self.horizon(&Log::Cluster, None);
        let mut records = Vec::new();
        let mut pages = self.positions(&Log::Cluster).try_chunks(PAGE_RECORDS);
        while let Some(page) = pages.try_next().await.map_err(|failure| failure.1)? {
            let found = self.read(move |view| {
                let mut found = Vec::new();
                for cid in page.iter().filter_map(Position::cid) {
                    found.extend(Log::Cluster.get(view, &cid)?);
                }
                found.retain(|it| it.removed_at > horizon && has_part_of_folder(&it.pin));
                Ok(found)
            });
            records.extend(found.await?);
        }
        Ok(records)
    }

    /// Like [`Self::list`], and says whether the content is still there.
    pub(crate) fn list_with_content(
        self: &Arc<Self>,
        log: Log,
        since: Option<time::Duration>,
    ) -> Items<RemovedPin> {
        let this = Arc::clone(self);
        let examined = self.list(log.clone(), since).map_ok(move |record| {
            let this = Arc::clone(&this);
            let log = log.clone();
            async move { this.with_content(&log, record).await }
        });

        let records = examined.try_buffered(MAX_CONCURRENT_PINS);
        records.try_filter_map(future::ok).boxed()
    }

    /// Fills in the state of a record's content. Returns `None` if that ends the record.
    async fn with_content(&self, log: &Log, mut record: RemovedPin) -> Result<Option<RemovedPin>> {
        let content = Box::pin(self.look_for(&record.pin)).await;
        if content == ContentState::Missing && self.ends_with_content(record.removed_at) {
            let log = log.clone();
            self.write(move |t| log.forget(t, &record.pin.cid)).await?;
            return Ok(None);
        }

        record.content = Some(content);
        Ok(Some(record))
    }

    /// Restores the pins of clients and published names that were removed within `since`. A pin
    /// that fails does not stop the others.
    pub(crate) fn restore_recent(
        self: &Arc<Self>,
        restorer: Restorer,
        since: time::Duration,
    ) -> Items<RestoredPin> {
        if let Err(refusal) = refuse_follower(&self.config) {
            return stream::iter([Err(refusal)]).boxed();
        }

        // An upper cluster pins again by itself what it still needs.
        let has_client = |record: &RemovedPin| {
            let claims = record.pin.claims();
            let has_client = claims.iter().any(|claim| claim.party.is_client());
            future::ready(has_client || has_part_of_folder(&record.pin))
        };

        let this = Arc::clone(self);
        let records = self.list(restorer.log.clone(), Some(since));
        let restored = records.try_filter(has_client).map_ok(move |record| {
            let this = Arc::clone(&this);
            let restorer = restorer.clone();
            async move {
                Ok(match this.restore(&restorer, record.pin.cid).await {
                    Ok(restored) => Some(restored),
                    // Its record has gone since it was listed.
                    Err(cause) if cause.is_not_found() => None,
                    Err(cause) => Some(RestoredPin::failed(record.pin, cause.message)),
                })
            }
        });

        let results = restored.try_buffered(MAX_CONCURRENT_PINS);
        results.try_filter_map(future::ok).boxed()
    }

    /// Restores a removed pin, and checks whether its content is still there.
    pub(crate) async fn restore(&self, restorer: &Restorer, cid: Cid) -> Result<RestoredPin> {
        refuse_follower(&self.config)?;
        let mut record = self.restorable(restorer, cid).await?;
        // The hold counts against the quota until the restored claim does.
        let _hold = match restorer.log.guest() {
            Some(guest) => self.charge(guest, &mut record).await?,
            None => None,
        };

        let caller = &restorer.caller;
        let roots = self.restore_parts(&record.pin, caller).await?;
        let (pin, was_expired) = self.write_back(record.pin.clone(), caller).await?;
        Box::pin(self.shares.on_restored(&record.pin, &caller.notice)).await?;

        let is_direct = pin.pin_type == PinType::Data && pin.max_depth == 0;
        let content = self.content_state(&roots, is_direct).await;
        if content != ContentState::Present {
            self.report_losses(cid, roots).await;
        }

        let acknowledger = &self.writer.acknowledger;
        acknowledger.wait_for_record(cid, &caller.notice).await?;
        Ok(RestoredPin::new(pin, content, was_expired))
    }

    /// Writes a pin of a record again, which may have other claims by now.
    pub(crate) async fn put_back(&self, pin: Pin, caller: &Caller) -> Result<()> {
        let cid = pin.cid;
        self.restore_parts(&pin, caller).await?;
        self.write_back(pin, caller).await?;
        self.writer.reader.get_submitted(&cid).await.map(drop)
    }

    /// Returns the record of a CID, or the reason why it cannot be restored.
    async fn restorable(&self, restorer: &Restorer, cid: Cid) -> Result<RemovedPin> {
        let log = &restorer.log;
        let present = operation(self.writer.reader.get_fresh(&cid)).await?;
        // A guest must not learn who else has a pin.
        let is_pinned = present.is_some_and(|pin| {
            let is_visible = |claim: &Claim| log.guest().is_none_or(|own| *own == claim.party);
            pin.claims().iter().any(is_visible)
        });

        let mut record = self.record(log, cid).await?;
        record.take_if(|record| is_hidden(&record.pin));
        if !restorer.takes_folders {
            record = record.and_then(without_folders);
        }
        let must_look = |record: &mut RemovedPin| {
            restorer.needs_content || self.ends_with_content(record.removed_at)
        };
        if let Some(doubtful) = record.take_if(must_look) {
            record = self.with_content(log, doubtful).await?;
        }

        match record {
            Some(record) if record.content == Some(ContentState::Missing) => {
                Err(content_is_gone(&cid))
            }
            Some(record) => Ok(record),
            None => Err(nothing_to_restore(&cid, is_pinned)),
        }
    }

    /// Counts a guest's removed pin against her quota, if she has one, and gives her claim its size.
    async fn charge(&self, guest: &Party, record: &mut RemovedPin) -> Result<Option<Hold>> {
        let cid = record.pin.cid;
        let Some(mut claim) = record.pin.claims().pop() else {
            return Ok(None);
        };
        let Some(reservation) = self.quotas.open(guest, &claim.options).await? else {
            return Ok(None);
        };

        let stated_bytes = record.file.as_ref().and_then(|file| file.dag_size);
        let hold = match (claim.size, stated_bytes.filter(|_| claim.has_uploaded)) {
            (ClaimSize::Measured(n_bytes), _) | (_, Some(n_bytes)) => {
                reservation.hold(cid, n_bytes)
            }
            _ => reservation.hold_pending(cid),
        };
        let hold = hold.map_err(|excess| reservation.refusal(excess))?;

        if !claim.is_direct() {
            claim.size = hold.size;
        }
        if claim.is_pending() {
            claim.options.mode = PinMode::Direct;
        }
        record.pin.set_claims(vec![claim]);
        Ok(Some(hold))
    }

    /// Restores the cluster DAG and the shards of a sharded pin, and returns the CIDs of those that
    /// hold its content. If no daemon has the list of the shards, the root gets them back when that
    /// list returns. The parts come first, so that a restore which fails on the way can be repeated.
    async fn restore_parts(&self, meta: &Pin, caller: &Caller) -> Result<Vec<Cid>> {
        let Some(index) = meta.reference.filter(|_| meta.pin_type == PinType::Meta) else {
            return Ok(vec![meta.cid]);
        };

        let shards = self
            .writer
            .shards
            .shards_in(index)
            .await
            .map(|shards| shards.to_vec())
            .unwrap_or_default();

        let mut forgotten = Vec::new();
        for cid in shards.iter().chain([&index]) {
            match self.record(&Log::Cluster, *cid).await? {
                Some(part) => drop(self.write_back(part.pin, caller).await?),
                None => forgotten.push(*cid),
            }
        }

        parts::keep(&self.writer, meta, forgotten).await?;
        Ok(if shards.is_empty() {
            vec![index]
        } else {
            shards
        })
    }

    /// Writes the claims of a removed pin again. Returns the pin, and whether an expiry time had to
    /// be removed.
    async fn write_back(&self, mut pin: Pin, caller: &Caller) -> Result<(Pin, bool)> {
        let mut claims = pin.claims();
        // With its old expiry time, the pin would be removed again at once.
        let now = Time::now();
        let mut was_expired = false;
        for claim in &mut claims {
            if claim.is_expired_at(now) {
                claim.options.expire_at = Time::ZERO;
                was_expired = true;
            }
        }

        pin.set_claims(claims);
        self.names.prepare_restore(&mut pin).await?;

        // The write path lets no guest restore, so the request is made for the users. Signing it
        // would mark those as a guest. A guest's log has only her own claims.
        let request = Request {
            author: caller.author(),
            notice: caller.notice.clone(),
            ..Request::new(pin.cid, Party::users(), Change::Restore(Box::new(pin)))
        };
        let pin = operation(self.writer.apply(request)).await?;
        Ok((pin, was_expired))
    }
}

/// Returns whether a removed pin returns only together with another, as a shard does.
fn is_hidden(pin: &Pin) -> bool {
    pin.is_internal() && !pin.claims().iter().any(holds_history)
}

fn has_part_of_folder(pin: &Pin) -> bool {
    pin.has_versions() || pin.options.has_marks() && pin.claims().iter().any(holds_history)
}

/// Returns a record without the claims of folders and sites, unless it has no others.
pub(crate) fn without_folders(mut record: RemovedPin) -> Option<RemovedPin> {
    if !has_part_of_folder(&record.pin) {
        return Some(record);
    }

    let mut claims = record.pin.claims();
    claims.retain(|claim| !claim.party.is_internal() && claim.party.kind() != PartyKind::Name);
    if claims.is_empty() {
        return None;
    }
    record.pin = record.pin.with_only(claims);
    Some(record)
}

/// Returns the time that lies `age` in the past, but none before 1970.
pub(crate) fn time_ago(age: time::Duration) -> Time {
    Time::from_unix_nanos(Time::now().unix_nanos().saturating_sub(age.0).max(0))
}

/// Returns whether one of the `claims` on `cid` is the version `wanted` of a published name.
fn has_version(claims: &[Claim], cid: &Cid, wanted: &VersionClaim) -> bool {
    claims
        .iter()
        .filter_map(|claim| VersionClaim::of(&claim.party, cid))
        .any(|version| version.is_same_version(wanted))
}

pub(crate) fn content_is_gone(what: &dyn std::fmt::Display) -> Error {
    Error::bad_request(format!(
        "the content of {what} is gone, because its space has been freed; add it again"
    ))
}

fn nothing_to_restore(cid: &Cid, is_pinned: bool) -> Error {
    if is_pinned {
        return Error::bad_request(format!("{cid} is pinned, so there is nothing to restore"));
    }
    Error::absent(format!(
        "this peer does not remember a removed pin of {cid}; unless it was forgotten, a peer \
             that has been a member for longer may"
    ))
}
