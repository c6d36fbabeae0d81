//! `archive restore`: sends pins and their content to a running cluster.

use std::cell::RefCell;
use std::time::Duration;

use cluster_compat::client::{self, RestClient};
use cluster_compat::go::time::Time;
use cluster_compat::types::{self, Pin, PinType, Threshold};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tokio::sync::mpsc;

use crate::fetch::wait_for_peer;
use crate::load::{Purpose, load};
use crate::lock::{Access, Context};
use crate::manifest::{self, Manifest, Notes};
use crate::selection::{Choice, Selection, existing_pin};
use crate::source::{Source as _, cluster_error};
use crate::storage::Archive;
use crate::upload::Reader;
use crate::verify::mark_as_damaged;
use crate::walk::{Walk, find_gap};
use crate::{Error, Result};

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
}

/// The result of [`restore`]. Each pin is in one of the first four counts.
#[derive(Debug, Default, Serialize)]
pub struct Restored {
    /// Pins whose content was sent.
    pub restored_pins: u64,
    /// Pins whose content the cluster had. They got the claims that they lacked.
    pub present_pins: u64,
    /// Pins that were left out because they have expired.
    pub expired_pins: u64,
    /// Pins that the cluster refused, or whose content is incomplete.
    pub failed_pins: u64,
    /// Pins that are allocated to fewer peers than their minimum.
    pub under_replicated_pins: u64,
    /// The ID of the run.
    pub run: String,
}

/// The order of the pins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Content,
    /// Old versions of published names, and the roots of sharded pins, which need their parts.
    Dependent,
    /// Pins that lack blocks. The daemons search for those for minutes, which would hold up other pins.
    Incomplete,
}

/// How one attempt for a pin has ended.
enum Outcome {
    Restored,
    Present,
    Failed(String),
}

/// Restores pins. A pin that fails is reported, and counted in the result.
pub async fn restore(
    context: &Context<'_>,
    client: &RestClient,
    options: &RestoreOptions,
) -> Result<Restored> {
    manifest::ids(context.archive).await?;
    client.probe().await?;
    context.locked(Access::Read, async |_| run(context, client, options).await).await
}

/// Calls `visit` with each pin of a run, its name, and the reason why its content was not archived, if there is one.
/// It stops when `visit` returns `false`.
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
    let mut ids = manifest::ids(archive).await?;
    if run == "latest" {
        ids.drain(..ids.len() - 1);
    } else {
        ids.retain(|id| id.starts_with(run));
    }
    match &ids[..] {
        [id] => Manifest::read(archive, id).await,
        [] => Err(Error::Invalid(format!("the archive has no run {run:?}; see \"archive ls\""))),
        _ => Err(Error::Invalid(format!("{} runs start with {run:?}; give more of the ID", ids.len()))),
    }
}

async fn run(context: &Context<'_>, client: &RestClient, options: &RestoreOptions) -> Result<Restored> {
    let manifest = read_run(context.archive, &options.run).await?;
    let catalog = load(context, Purpose::Read).await?;
    let selection = Selection::new(client, &catalog, &manifest, &options.pins).await?;
    let restorer = Restorer {
        client,
        selection,
        reader: Reader { context, catalog: &catalog, damaged: RefCell::default() },
        counts: RefCell::new(Restored { run: manifest.header.run.id.clone(), ..Restored::default() }),
    };
    context.progress.begin("Restoring pins", restorer.selection.n_pins);
    for phase in [Phase::Content, Phase::Dependent, Phase::Incomplete] {
        if phase == Phase::Dependent {
            restorer.selection.wait_for_current_versions(client).await;
        }
        let visit = |(pin, notes)| restorer.visit(phase, pin, notes);
        stream::iter(manifest.pins()).try_for_each_concurrent(options.parallel, visit).await?;
    }
    for name in restorer.reader.damaged.take() {
        mark_as_damaged(context, &name).await;
    }
    Ok(restorer.counts.take())
}

struct Restorer<'a> {
    client: &'a RestClient,
    selection: Selection,
    reader: Reader<'a>,
    counts: RefCell<Restored>,
}

impl Restorer<'_> {
    /// Restores a pin if it is wanted and belongs to this phase.
    async fn visit(&self, phase: Phase, mut pin: Pin, notes: Notes) -> Result<()> {
        let progress = self.reader.context.progress;
        tokio::task::coop::consume_budget().await;
        match self.selection.choice(&pin, &notes) {
            Choice::Restore => {}
            Choice::Expired if phase == Phase::Content => {
                self.counts.borrow_mut().expired_pins += 1;
                progress.advance(1, 0);
                return Ok(());
            }
            Choice::Expired | Choice::Skip => return Ok(()),
        }
        let gap = find_gap(self.reader.catalog, &pin).await?;
        let own_phase = match gap {
            Some(_) => Phase::Incomplete,
            None if pin.pin_type == PinType::Meta || self.selection.is_old_version(&pin) => Phase::Dependent,
            None => Phase::Content,
        };
        if own_phase != phase {
            return Ok(());
        }
        // A version must have its replicas before it becomes current. An old one stays a target for rollbacks.
        if phase != Phase::Dependent || !self.selection.is_old_version(&pin) {
            pin.deactivate_versions();
        }
        let mut pauses = PAUSES.into_iter();
        let outcome = loop {
            match self.attempt(&pin, &notes, gap.clone()).await? {
                Ok(outcome) => break outcome,
                Err(error) if matches!(error.code, 401 | 403 | 404 | 405) => {
                    return Err(cluster_error(error));
                }
                Err(error) => match pauses.next() {
                    Some(pause) if error.code != 400 => tokio::time::sleep(pause).await,
                    _ if wait_for_peer(self.client).await? => {}
                    _ => break Outcome::Failed(format!("the peer has refused it: {}", error.message)),
                },
            }
        };
        let mut counts = self.counts.borrow_mut();
        match outcome {
            Outcome::Restored => counts.restored_pins += 1,
            Outcome::Present => counts.present_pins += 1,
            Outcome::Failed(cause) => {
                progress.on_failed_pin(&pin, notes.label(&pin), &cause);
                counts.failed_pins += 1;
            }
        }
        progress.advance(1, 0);
        Ok(())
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
        let is_reshaped =
            |existing: &Pin| pin.pin_type == PinType::Meta && existing.reference != pin.reference;
        if !is_present && existing.as_ref().is_some_and(is_reshaped) {
            let cause = "it was sharded, but the cluster has another kind of pin for it, without all of the content; \
                         remove that pin first";
            return Ok(Ok(Outcome::Failed(cause.into())));
        }
        if existing
            .as_ref()
            .is_some_and(|own| own.pin_type == PinType::Meta && own.reference != pin.reference)
        {
            self.reader.context.progress.warn(&format!(
                "the cluster keeps {} in shards that this run does not have; \"audit\" checks them",
                pin.cid
            ));
        }
        let catalog = self.reader.catalog;
        let walks = match pin.pin_type {
            _ if is_present => Vec::new(),
            PinType::Meta => Vec::new(),
            PinType::ClusterDag => {
                let nodes = self.selection.index_nodes(catalog, pin.cid)?;
                nodes.into_iter().map(|node| Walk::new(catalog, node, false, 0)).collect()
            }
            _ => vec![Walk::new(catalog, pin.cid, pin.max_depth != 0, 0)],
        };
        // One chunk waits while the next is read. If reading fails, the request is dropped before its body ends.
        let (chunks, mut queue) = mpsc::channel(1);
        let car = stream::poll_fn(move |cx| queue.poll_recv(cx)).map(Ok).boxed();
        let sending = async move { self.reader.send(pin.cid, walks, &chunks).await };
        let request = async { Ok(self.client.restore_archived(pin, car).await) };
        let (left_out, written) = futures::try_join!(sending, request)?;
        let finished = async {
            self.finish(pin, notes, &written?, existing.is_some(), is_present).await?;
            Ok(match left_out.or(gap) {
                _ if is_present => Outcome::Present,
                None => Outcome::Restored,
                Some(gap) => Outcome::Failed(format!("it is pinned, but its content is incomplete: {gap}")),
            })
        };
        Ok(finished.await)
    }

    /// Returns the cluster's pin, and whether a peer has all the content that the archived pin asks for.
    async fn look_up(&self, pin: &Pin) -> client::Result<(Option<Pin>, bool)> {
        let Some(existing) = existing_pin(self.client, pin.cid).await? else { return Ok((None, false)) };
        let is_recursive = |pin: &Pin| pin.max_depth != 0 || pin.pin_type == PinType::Meta;
        let is_present = (is_recursive(&existing) || !is_recursive(pin)) && {
            let counts = self.client.count_replicas(&[&existing], types::Purpose::Release).await?;
            counts.iter().any(|count| count.has(Threshold::One) || count.is_unsupported())
        };
        Ok((Some(existing), is_present))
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
        if !notes.file_name.is_empty() && (!existed || self.client.file(pin.cid).await?.file.name.is_empty())
        {
            self.client.set_file_names(pin.cid, &notes.file_names()).await?;
        }
        if existed && !is_present {
            // Peers that have failed to find the content would wait before they try again.
            self.client.recover(pin.cid, false).await?;
        }
        if written.options.expire_at.is_zero() && pin.is_expired_at(Time::now()) && !pin.is_internal() {
            self.reader
                .context
                .progress
                .warn(&format!("{} had expired, and now has no expiry time", pin.cid));
        }
        let (archived, kept) = (pin.options.expire_at.unix(), written.options.expire_at);
        if existed && !pin.is_internal() && kept.unix() > 0 && (archived <= 0 || archived > kept.unix()) {
            self.reader.context.progress.warn(&format!(
                "{} expires at {kept}, earlier than in the archive; \"pin edit --expire-in never\" keeps it",
                pin.cid
            ));
        }
        let n_peers = written.allocations.as_ref().map_or(0, Vec::len) as i64;
        if written.pin_type != PinType::Meta && n_peers < written.options.replication_factor_min {
            self.counts.borrow_mut().under_replicated_pins += 1;
        }
        Ok(())
    }
}
