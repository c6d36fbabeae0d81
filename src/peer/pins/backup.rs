//! Online backups: a point-in-time copy of the pinset.
//!
//! The pins are first copied out of one read transaction at disk speed, and then sent. A slow
//! client therefore never keeps LMDB from reusing its pages.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Items, Result};
use cluster_types::backup::{Encoder, Line};
use cluster_types::go::time::Time;
use cluster_types::{Omissions, PeerId, PinsetState};
use futures::stream;
use futures::stream::StreamExt as _;
use members::{PinsetSync, PinsetUse};
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::file_info::Records;
use crate::handles::Handles;
use crate::memory::Memory;
use crate::with_memory;
use crate::writes::PinWriter;

/// Maximum number of concurrent backups. Each uses a thread and may keep a copy of the pinset on
/// disk.
const MAX_BACKUPS: u64 = 4;

/// Memory reserved for one backup, regardless of the size of the pinset.
const BACKUP_BYTES: u64 = 32 << 20;

/// How long the consensus may take to confirm that this peer has every acknowledged write.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of bytes of backup lines that are passed to the connection in one batch.
const BATCH_BYTES: usize = 256 << 10;

/// What a backup may lack although a majority has confirmed it, or else why it is unconfirmed.
type Confirmation = Result<Gaps>;

/// The peers whose changes a confirmed backup may lack.
struct Gaps {
    /// The members that have not confirmed the backup.
    silent: Vec<PeerId>,
    /// The untrusted peers that have changes which this peer lacks.
    ignored: Vec<PeerId>,
    /// The members whose MFS could not be read.
    unread_mfs: Vec<PeerId>,
}

/// Streams backups of the pinset.
pub struct Backups {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    sync: Arc<PinsetSync>,
    placement: Placement,
    writer: Arc<PinWriter>,
    records: Arc<Records>,
    list_memory: Memory,
    /// Limits the number of concurrent backups to [`MAX_BACKUPS`].
    slots: Memory,
    /// The directory for copies of the pinset that do not fit into memory.
    scratch: PathBuf,
}

impl Backups {
    pub(crate) fn new(
        handles: &Handles,
        writer: &Arc<PinWriter>,
        records: &Arc<Records>,
        scratch: PathBuf,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            sync: Arc::clone(&handles.sync),
            placement: handles.placement.clone(),
            writer: Arc::clone(writer),
            records: Arc::clone(records),
            list_memory: handles.list_memory.clone(),
            slots: Memory::new(MAX_BACKUPS * BACKUP_BYTES),
            scratch,
        })
    }

    pub fn backup(self: &Arc<Self>) -> Items<Line> {
        let this = Arc::clone(self);
        with_memory(&self.slots, BACKUP_BYTES, move || {
            let memory = this.list_memory.clone();
            with_memory(&memory, BACKUP_BYTES, move || {
                stream::once(this.start_backup()).flatten().boxed()
            })
        })
    }

    async fn start_backup(self: Arc<Self>) -> Items<Line> {
        if let Err(cause) = self.sync.check(PinsetUse::Vouch) {
            return stream::iter([Err(cause)]).boxed();
        }

        let mfs = self.placement.wait_for_mfs_pins().await;
        let confirmation = match timeout(CONFIRM_TIMEOUT, self.confirm_current()).await {
            Ok(Ok(gaps)) => mfs.map(|unread_mfs| Gaps { unread_mfs, ..gaps }),
            Ok(Err(cause)) => Err(cause),
            Err(_elapsed) => Err(Error::internal(format!(
                "no confirmation from the cluster within {} s",
                CONFIRM_TIMEOUT.as_secs()
            ))),
        };

        self.records.flush().await;
        let (batches, mut received) = mpsc::channel(1);
        // The backup thread ends when the receiver is dropped. If the thread panics, the client
        // sees a backup that lacks its final trailer line.
        drop(tokio::task::spawn_blocking(move || {
            if let Err(cause) = self.send_backup(confirmation, &batches) {
                let _ = batches.blocking_send(vec![Err(cause)]);
            }
        }));
        stream::poll_fn(move |cx| received.poll_recv(cx))
            .flat_map(stream::iter)
            .boxed()
    }

    /// Makes sure that this peer has every acknowledged write. All steps run even if one fails.
    async fn confirm_current(&self) -> Confirmation {
        self.placement.membership().refresh().await;
        let may_confirm = self.sync.check(PinsetUse::Confirm);

        // A member that is retired or in maintenance was stopped on purpose, after it had passed
        // its changes on.
        let view = self.placement.view();
        let membership = self.placement.membership();
        let is_retired = |peer: &PeerId| {
            membership.is_long_gone(peer) && self.placement.peers().is_drained(peer)
        };
        let mut members = membership.possible_writers();
        members.retain(|peer| !view.is_in_maintenance(peer) && !is_retired(peer));
        members.push(self.peer);

        let majority = self.sync.confirm_with_majority(members);
        let (caught_up, confirmed, untrusted) =
            tokio::join!(self.sync.catch_up(), majority, self.sync.untrusted_heads());
        let prepared = self.consensus.prepare_backup().await;

        prepared.map_err(Error::internal)?;
        let silent = may_confirm.and(caught_up).and(confirmed)?;

        let ignored = untrusted
            .into_iter()
            .filter(|(_, heads)| !self.consensus.has_merged(heads))
            .map(|(peer, _)| peer)
            .collect();
        Ok(Gaps {
            silent,
            ignored,
            unread_mfs: Vec::new(),
        })
    }

    /// Returns the note of a confirmed backup, which is empty if there are no gaps.
    fn note_about(&self, gaps: &Gaps) -> String {
        let mut notes = Vec::new();
        if !gaps.silent.is_empty() {
            notes.push(format!(
                "the pinset could not be compared with that of {}, so it lacks any change that was \
                 made there and has reached no other member",
                self.names_of(&gaps.silent)
            ));
        }
        if !gaps.ignored.is_empty() {
            notes.push(format!(
                "the pinset lacks changes that are known to {}, which this peer does not trust \
                 (check consensus.crdt.trusted_peers)",
                self.names_of(&gaps.ignored)
            ));
        }
        if !gaps.unread_mfs.is_empty() {
            notes.push(format!(
                "the MFS of {} could not be read, so its latest files may be missing",
                self.names_of(&gaps.unread_mfs)
            ));
        }
        notes.join("; ")
    }

    fn names_of(&self, peers: &[PeerId]) -> String {
        let membership = self.placement.membership();
        let names: Vec<String> = peers.iter().map(|peer| membership.label_of(peer)).collect();
        Omissions::new(&names, PinsetState::Known).offline_names()
    }

    /// Copies the pinset and sends it as batches of lines. Performs blocking I/O.
    fn send_backup(
        &self,
        confirmation: Confirmation,
        batches: &mpsc::Sender<Vec<Result<Line>>>,
    ) -> Result<()> {
        let pinset = self.consensus.pinset();
        let created_at = Time::now();
        let mut snapshot = pinset
            .snapshot(&self.scratch, || batches.is_closed())
            .map_err(Error::internal)?;

        let mut warnings = Vec::new();
        let mut note = String::new();
        match confirmation {
            Ok(gaps) => note = self.note_about(&gaps),
            Err(cause) => warnings.push(format!(
                "the peer could not confirm that the backup has every acknowledged change: {cause}"
            )),
        }
        if snapshot.n_unreadable() > 0 {
            let named: Vec<String> = snapshot
                .unreadable()
                .iter()
                .map(ToString::to_string)
                .collect();
            warnings.push(format!(
                "{} stored pins cannot be read and are left out: {}",
                snapshot.n_unreadable(),
                named.join(", ")
            ));
        }

        let (mut encoder, header) =
            Encoder::begin_with_note(self.peer, created_at, warnings.join("; "), note)
                .map_err(Error::internal)?;

        let mut batch = vec![Ok(header)];
        let mut n_bytes = 0;
        while let Some(mut pin) = snapshot.next_pin().map_err(Error::internal)? {
            // A restored cluster has no tokens from which it could tell.
            self.writer.mark_guests(&mut pin);
            let file = self.records.read(&pin.cid)?;
            let names: Vec<&str> = file.names().collect();

            let line = encoder
                .pin_with_file_names(&pin, &names)
                .map_err(Error::internal)?;
            n_bytes += line.as_bytes().len();
            batch.push(Ok(line));
            if n_bytes >= BATCH_BYTES {
                batches
                    .blocking_send(std::mem::take(&mut batch))
                    .map_err(Error::internal)?;
                n_bytes = 0;
            }
        }

        batch.push(encoder.finish().map_err(Error::internal));
        batches.blocking_send(batch).map_err(Error::internal)
    }
}
