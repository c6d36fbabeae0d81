//! `archive restore`: sends pins and their content to a running cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use cluster_client::{self as client, RestClient};
use cluster_types::go::time::Time;
use cluster_types::{Cid, ContentFormat, Pin, PinType};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tokio::sync::mpsc;

use crate::fetch::{BATCH_BLOCKS, in_time, wait_for_peer};
use crate::lineage::{Extent, Lines};
use crate::load::{Purpose, load};
use crate::lock::{Access, Context};
use crate::manifest::{self, Manifest, Notes};
use crate::selection::{Choice, Selection};
use crate::source::{cluster_error, record};
use crate::storage::Archive;
use crate::target::Target;
use crate::upload::Reader;
use crate::verify::mark_as_damaged;
use crate::walk::{Walk, find_gap, is_recursive};
use crate::{Error, Result, settings};

/// The pauses before a pin that the peer has refused is sent again.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];

/// The options of [`restore`].
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// The ID of a run, the start of one, or `latest`.
    pub run: String,
    /// The CIDs and names of the pins to restore. If it is empty, all are.
    pub pins: Vec<String>,
    /// The number of pins that are sent concurrently.
    pub parallel: usize,
    /// Whether the content of a private cluster may go to one that is not known to be private.
    pub allows_public: bool,
}

/// The result of [`restore`]. Each pin is in one of the first five counts.
#[derive(Debug, Default, Serialize)]
pub struct Restored {
    /// Pins whose content was sent.
    pub restored_pins: u64,
    /// Pins that the cluster had. They got the claims that they lacked, and corrupt blocks were
    /// replaced.
    pub present_pins: u64,
    /// Pins that were left out because they have expired.
    pub expired_pins: u64,
    /// Pins that the cluster refused, or whose content is incomplete.
    pub failed_pins: u64,
    /// Pins that were restored without content, because the archived cluster never had it.
    pub never_stored_pins: u64,
    /// Pins that are allocated to fewer peers than their minimum.
    pub under_replicated_pins: u64,
    /// Pins that the cluster keeps for a shorter time or less deeply than the run.
    pub shorter_pins: u64,
    /// The ID of the run.
    pub run: String,
    /// See [`Run::unconfirmed`](crate::Run::unconfirmed).
    pub unconfirmed: bool,
    /// The names of what the archived cluster had and this one lacks, by their kind.
    pub lacking: BTreeMap<&'static str, Vec<String>>,
}

/// The order of the pins.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Content,
    /// The roots of sharded pins, which need their parts.
    Sharded,
    /// Older versions of published names, which must not overtake the current ones.
    OldVersions,
    /// Pins that lack blocks. The daemons search for those for minutes, which would hold up other
    /// pins.
    Incomplete,
    IncompleteSharded,
}

/// How one attempt for a pin has ended.
enum Outcome {
    Restored,
    Present,
    NeverStored,
    Failed(String),
}

/// Restores pins. A pin that fails is reported, and counted in the result.
pub async fn restore(
    context: &Context<'_>,
    client: &RestClient,
    options: &RestoreOptions,
) -> Result<Restored> {
    restore_to(context, client, options).await
}

pub(crate) async fn restore_to(
    context: &Context<'_>,
    target: &impl Target,
    options: &RestoreOptions,
) -> Result<Restored> {
    let checks = async {
        manifest::ids(context.archive).await?;
        target.probe().await
    };
    let checked = context.stop.run_until_cancelled(Box::pin(checks)).await;
    checked.ok_or(Error::Interrupted)??;

    context
        .locked(Access::Read, async |_| run(context, target, options).await)
        .await
}

/// Calls `visit` with each pin of a run, its name, and the reason why its content was not archived,
/// if there is one. It stops when `visit` returns `false`.
pub async fn each_pin(
    archive: &Archive,
    run: &str,
    mut visit: impl FnMut(&Pin, &str, &str) -> bool,
) -> Result<()> {
    for pin in read_run(archive, run).await?.pins() {
        let (pin, notes) = pin?;
        if !visit(&pin, notes.label(&pin), &notes.archive_error) {
            break;
        }
    }
    Ok(())
}

async fn read_run(archive: &Archive, run: &str) -> Result<Manifest> {
    let id = Lines::list(archive).await?.find(archive, run).await?;
    Manifest::read(archive, &id).await
}

async fn run(
    context: &Context<'_>,
    target: &impl Target,
    options: &RestoreOptions,
) -> Result<Restored> {
    let Context {
        archive, progress, ..
    } = *context;
    let manifest = read_run(archive, &options.run).await?;
    let header = &manifest.header;

    let state = target.state().await?;
    let is_recorded = state.runs.contains(&header.run.id);
    if !options.allows_public {
        let was_private = header.settings.as_ref().and_then(|old| old.private);
        settings::check_privacy(was_private, state.settings.private)?;
    }

    let catalog = load(context, Purpose::Read).await?;
    let selection = Selection::new(target, &catalog, &manifest, &options.pins, context).await?;
    let restorer = Restorer {
        target,
        selection,
        reader: Reader {
            context,
            catalog: &catalog,
            damaged: RefCell::default(),
        },
        parts: RefCell::default(),
        awaited: RefCell::default(),
        counts: RefCell::new(Restored {
            run: header.run.id.clone(),
            ..Restored::default()
        }),
    };

    progress.begin("Restoring pins", restorer.selection.n_pins);
    for phase in [
        Phase::Content,
        Phase::Sharded,
        Phase::OldVersions,
        Phase::Incomplete,
        Phase::IncompleteSharded,
    ] {
        // Each phase reads the whole manifest, and most runs need only the first.
        if phase != Phase::Content && !restorer.awaited.borrow().contains(&phase) {
            continue;
        }
        let visit = |(pin, notes)| restorer.visit(phase, pin, notes);
        stream::iter(manifest.pins())
            .try_for_each_concurrent(options.parallel, visit)
            .await?;
    }

    for name in restorer.reader.damaged.take() {
        mark_as_damaged(context, &name).await;
    }

    let mut restored = restorer.counts.take();
    if options.pins.is_empty() {
        restored.unconfirmed = header.run.unconfirmed;
        if restored.shorter_pins > 0 && !is_recorded {
            progress.warn(&format!(
                "run {} is not recorded as restored, because this cluster keeps some pins less \
                 than it does; \"archive prune\" keeps its line until you drop it",
                restored.run
            ));
        } else if restored.failed_pins == 0 && !restored.unconfirmed {
            record(target, progress, &restored.run, false).await;
        }
    }

    restored.lacking = settings::lacking(header.settings.clone(), state.settings, progress);
    Ok(restored)
}

struct Restorer<'a, T> {
    target: &'a T,
    selection: Selection,
    reader: Reader<'a>,
    /// Whether each shard and cluster DAG that was sent has succeeded.
    parts: RefCell<HashMap<Cid, bool>>,
    /// The phases that have pins.
    awaited: RefCell<HashSet<Phase>>,
    counts: RefCell<Restored>,
}

impl<T: Target> Restorer<'_, T> {
    /// Restores a pin if it is wanted and belongs to this phase.
    async fn visit(&self, phase: Phase, mut pin: Pin, notes: Notes) -> Result<()> {
        let progress = self.reader.context.progress;
        let versions = &self.selection.versions;
        tokio::task::coop::consume_budget().await;
        match self.selection.choice(&pin, &notes) {
            Choice::Restore => {}
            Choice::Expired if phase == Phase::Content => {
                progress.warn(&format!(
                    "{} {:?} is left out, because it expired at {}; name its CID to restore it",
                    pin.cid,
                    notes.label(&pin),
                    pin.options.expire_at
                ));
                self.counts.borrow_mut().expired_pins += 1;
                progress.advance(1, 0);
                return Ok(());
            }
            Choice::Expired | Choice::Skip => return Ok(()),
        }

        let gap = find_gap(self.reader.catalog, &pin).await?;
        let is_current = versions.has_current(&pin);
        let first_phase = if pin.pin_type == PinType::Meta {
            Phase::Sharded
        } else {
            Phase::Content
        };
        let own_phase = match gap {
            Some(_) if !is_current && pin.pin_type == PinType::Meta => Phase::IncompleteSharded,
            Some(_) if !is_current => Phase::Incomplete,
            _ if versions.has_old(&pin) => Phase::OldVersions,
            _ => first_phase,
        };
        self.awaited.borrow_mut().extend([first_phase, own_phase]);

        // A pin that is current for one name and old for another is sent twice, and counted the
        // second time.
        let is_due = phase == own_phase || (is_current && phase == first_phase);
        if !is_due {
            return Ok(());
        }

        let held_back = versions.hold_back(&mut pin);
        if phase == own_phase {
            for name in held_back {
                progress.warn(&format!(
                    "{} is restored as a plain pin, because it is an old version of {name}, whose \
                     current one is not restored",
                    pin.cid
                ));
            }
        }
        if self.selection.is_explicit()
            && let Some(name) = versions.keep_outdated(&mut pin)
            && phase == own_phase
        {
            progress.warn(&format!(
                "{name} has changed since this run, and stays as it is. What it had then is the \
                 pin {0}; read it with \"ls {0}\", and remove it when you are done",
                pin.cid
            ));
        }

        let warnings = versions.relocate(&mut pin);
        if phase == own_phase {
            for warning in &warnings {
                progress.warn(warning);
            }
        }
        if notes.never_stored && gap.is_some() {
            // A cluster takes a pin that is older than itself for one that it may have lost.
            pin.timestamp = Time::now();
        }

        let outcome = self.send(&pin, &notes, gap).await?;
        if phase == own_phase {
            self.count(&pin, &notes, outcome);
        }
        Ok(())
    }

    /// Sends a pin, and repeats that a few times if the peer refuses it or does not respond.
    async fn send(&self, pin: &Pin, notes: &Notes, gap: Option<String>) -> Result<Outcome> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let error = match self.attempt(pin, notes, gap.clone()).await? {
                Ok(outcome) => return Ok(outcome),
                Err(error) => error,
            };
            if matches!(error.code, 401 | 403 | 404 | 405) {
                return Err(cluster_error(error));
            }

            if let Some(pause) = pauses.next()
                && error.code != 400
            {
                tokio::time::sleep(pause).await;
                continue;
            }

            let was_offline = wait_for_peer(self.target).await?;
            if !was_offline {
                let cause = format!("the peer has refused it: {}", error.message);
                return Ok(Outcome::Failed(cause));
            }
        }
    }

    fn count(&self, pin: &Pin, notes: &Notes, outcome: Outcome) {
        let progress = self.reader.context.progress;
        let mut counts = self.counts.borrow_mut();
        if matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag) {
            let has_succeeded = matches!(outcome, Outcome::Restored | Outcome::Present);
            self.parts.borrow_mut().insert(pin.cid, has_succeeded);
        }

        match outcome {
            Outcome::Restored => counts.restored_pins += 1,
            Outcome::Present => counts.present_pins += 1,
            Outcome::NeverStored => counts.never_stored_pins += 1,
            Outcome::Failed(cause) => {
                progress.on_failed_pin(pin, notes.label(pin), &cause);
                counts.failed_pins += 1;
            }
        }
        progress.advance(1, 0);
    }

    /// Describes the first part of a sharded pin that has failed, or that the cluster has no pin
    /// for.
    async fn find_missing_part(&self, meta: &Pin) -> Result<Option<String>> {
        let Some(index) = meta.reference else {
            return Ok(None);
        };

        for part in self.selection.parts_of(self.reader.catalog, index)? {
            let has_succeeded = self.parts.borrow().get(&part).copied();
            let is_stored = match has_succeeded {
                Some(has_succeeded) => has_succeeded,
                None => self
                    .target
                    .existing_pin(part)
                    .await
                    .map_err(cluster_error)?
                    .is_some(),
            };
            if !is_stored {
                return Ok(Some(format!("its part {part} is not restored")));
            }
        }
        Ok(None)
    }

    /// Sends a pin once. The inner error is that of a request to the peer.
    async fn attempt(
        &self,
        pin: &Pin,
        notes: &Notes,
        gap: Option<String>,
    ) -> Result<client::Result<Outcome>> {
        let (existing, is_present) = match self.look_up(pin).await {
            Ok(found) => found,
            Err(error) => return Ok(Err(error)),
        };

        let is_sharded = |pin: &Pin| pin.pin_type == PinType::Meta;
        let is_reshaped = existing.as_ref().is_some_and(|own| {
            (is_sharded(pin) || is_sharded(own)) && own.reference != pin.reference
        });
        if is_reshaped && (!is_present || self.read_back(pin).await?.is_some()) {
            let cause = "the cluster keeps it in other shards or as another kind of pin, without \
                all of the content; remove that pin first";
            return Ok(Ok(Outcome::Failed(cause.into())));
        }

        // The content goes even to peers that report it as pinned, because storing a block replaces
        // a corrupt copy.
        let catalog = self.reader.catalog;
        let walks = match pin.pin_type {
            _ if is_reshaped => Vec::new(),
            PinType::Meta => Vec::new(),
            PinType::ClusterDag => {
                let nodes = self.selection.index_nodes(catalog, pin.cid)?;
                nodes
                    .into_iter()
                    .map(|node| Walk::new(catalog, node, false, 0))
                    .collect()
            }
            _ => vec![Walk::new(catalog, pin.cid, pin.max_depth != 0, 0)],
        };

        // One chunk waits while the next is read. If reading fails, the request is dropped before
        // its body ends.
        let (chunks, mut queue) = mpsc::channel(1);
        let car = stream::poll_fn(move |cx| queue.poll_recv(cx))
            .map(Ok)
            .boxed();
        let sending = async move { self.reader.send(pin.cid, walks, &chunks).await };
        let request = async { Ok(self.target.write(pin, car).await) };
        let (left_out, written) = futures::try_join!(sending, request)?;

        let finished = async {
            let written = written?;
            self.selection.versions.on_written(&written);
            self.finish(pin, notes, &written, existing.is_some(), is_present)
                .await
        };
        if let Err(error) = finished.await {
            return Ok(Err(error));
        }

        if is_reshaped {
            return Ok(Ok(Outcome::Present));
        }
        let gap = left_out.or(gap);
        let has_gap = gap.is_some() && !is_sharded(pin);
        let outcome = self.judge(pin, notes, gap, is_present).await?;

        let is_lost = has_gap && matches!(outcome, Outcome::Failed(_));
        if is_lost && let Err(error) = self.target.report_loss(pin).await {
            return Ok(Err(error));
        }
        Ok(Ok(outcome))
    }

    /// Decides how a pin that the peer has accepted has fared. `gap` is what the archive could not
    /// supply.
    async fn judge(
        &self,
        pin: &Pin,
        notes: &Notes,
        mut gap: Option<String>,
        is_present: bool,
    ) -> Result<Outcome> {
        let is_sharded = pin.pin_type == PinType::Meta;
        let missing_part = if is_sharded {
            self.find_missing_part(pin).await?
        } else {
            None
        };

        // A daemon may keep the corrupt copy that it has. The content of a sharded pin is read with
        // its shards.
        let is_covered =
            gap.is_none() && matches!(pin.pin_type, PinType::Meta | PinType::ClusterDag);
        if is_present && !is_covered {
            match self.read_back(pin).await? {
                None => gap = None,
                Some(_) if gap.is_some() => {}
                Some(fault) => {
                    return Ok(Outcome::Failed(format!(
                        "its daemons have kept a damaged block; with Kubo, run \"ipfs repo \
                         verify --drop\" and restore it again: {fault}"
                    )));
                }
            }
        }

        Ok(match gap.or(missing_part) {
            Some(_) if notes.never_stored => Outcome::NeverStored,
            Some(gap) => Outcome::Failed(format!(
                "it is pinned, but its content is incomplete: {gap}"
            )),
            None if is_present => Outcome::Present,
            None => Outcome::Restored,
        })
    }

    /// Returns the cluster's pin, and whether it claims to have all the content that the archived
    /// pin asks for.
    async fn look_up(&self, pin: &Pin) -> client::Result<(Option<Pin>, bool)> {
        let Some(existing) = self.target.existing_pin(pin.cid).await? else {
            return Ok((None, false));
        };

        let is_recursive = |pin: &Pin| pin.max_depth != 0 || pin.pin_type == PinType::Meta;
        let is_present = (is_recursive(&existing) || !is_recursive(pin))
            && self.target.has_replica(&existing).await?;
        Ok((Some(existing), is_present))
    }

    /// Reads the known blocks of a pin through the peer, which hashes them. Describes the first
    /// failure.
    async fn read_back(&self, pin: &Pin) -> Result<Option<String>> {
        let mut walk = Walk::new(self.reader.catalog, pin.cid, is_recursive(pin), 0);
        loop {
            let mut cids = Vec::new();
            while cids.len() < BATCH_BLOCKS
                && let Some((cid, _)) = walk.next().await?
            {
                cids.push(cid);
            }
            if cids.is_empty() {
                return Ok(None);
            }

            let read = async {
                let mut body =
                    in_time(self.target.read(pin.cid, ContentFormat::Blocks(cids))).await?;
                while in_time(body.try_next()).await?.is_some() {}
                client::Result::Ok(())
            };
            if let Err(error) = read.await {
                return Ok(Some(error.message));
            }
        }
    }

    /// Does what is left after the peer has written a pin.
    async fn finish(
        &self,
        pin: &Pin,
        notes: &Notes,
        written: &Pin,
        existed: bool,
        is_present: bool,
    ) -> client::Result<()> {
        if !notes.file_name.is_empty() {
            self.target
                .name_file(pin.cid, &notes.file_names(), !existed)
                .await?;
        }

        if existed && !is_present {
            // Peers that have failed to find the content would wait before they try again.
            self.target.retry(pin.cid).await?;
        }

        let has_lost_expiry = written.options.expire_at.is_zero() && pin.is_expired_at(Time::now());
        if has_lost_expiry && !pin.is_internal() {
            self.reader.context.progress.warn(&format!(
                "{} had expired, and now has no expiry time",
                pin.cid
            ));
        }

        if !Extent::of(written).covers(pin) {
            self.counts.borrow_mut().shorter_pins += 1;
            let cid = pin.cid;
            let end = written.options.expire_at;
            let warning = if end.unix() > 0 {
                format!(
                    "{cid} expires at {end}, earlier than in the archive; \"pin edit \
                    --expire-in never\" keeps it"
                )
            } else {
                format!(
                    "{cid} is pinned less deeply or for a shorter time than in the archive; \
                    pin it again"
                )
            };
            self.reader.context.progress.warn(&warning);
        }

        let n_peers = written.allocations.as_ref().map_or(0, Vec::len) as i64;
        if written.pin_type != PinType::Meta && n_peers < written.options.replication_factor_min {
            self.counts.borrow_mut().under_replicated_pins += 1;
        }
        Ok(())
    }
}
