//! Lines of runs. A run replaces the earlier runs of its line, and no others.
//!
//! A cluster that has restored only a part of an archive must not make the rest look obsolete. It
//! therefore continues a line only if it made the last run or has restored all of it, and otherwise
//! begins a new one. The line is a part of the run's ID, so it is known even if the manifest cannot
//! be read.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cluster_types::go::time::Time;
use cluster_types::{ArchiveState, Cid, Claim, PartyKind, Pin};
use sha2::{Digest as _, Sha256};

use crate::lock::Context;
use crate::manifest::{self, Header, MAX_MEMORY_BYTES, Manifest};
use crate::storage::Archive;
use crate::table::Table;
use crate::walk::is_recursive;
use crate::{Error, Result};

/// Maximum number of other lines that one run includes.
const MAX_INCLUDED: usize = 32;

/// The name of the line whose IDs name none, because an earlier release began it.
const UNNAMED: &str = "original";

/// Returns the line of a run.
pub fn line_of(id: &str) -> &str {
    id.splitn(4, '-').nth(3).unwrap_or(UNNAMED)
}

/// Returns the ID of a run in a line.
pub(crate) fn in_line(id: &str, line: &str) -> String {
    if line == UNNAMED {
        id.to_owned()
    } else {
        format!("{id}-{line}")
    }
}

/// The runs of an archive.
pub(crate) struct Lines {
    /// The sizes of each run's manifests, by ID.
    pub(crate) runs: BTreeMap<String, [Option<u64>; 2]>,
}

/// The place of a new run.
pub(crate) struct Place {
    pub(crate) line: String,
    /// The last run of the line, unless the line is new.
    pub(crate) parent: Option<String>,
    /// See [`Header::includes`].
    pub(crate) includes: Vec<String>,
}

impl Lines {
    pub(crate) async fn list(archive: &Archive) -> Result<Self> {
        Ok(Self {
            runs: manifest::list(archive).await?,
        })
    }

    /// Returns the IDs of each line, oldest first.
    pub(crate) fn by_name(&self) -> BTreeMap<&str, Vec<&String>> {
        let mut lines = BTreeMap::<_, Vec<_>>::new();
        for id in self.runs.keys() {
            lines.entry(line_of(id)).or_default().push(id);
        }
        lines
    }

    /// Returns the last run of each line, oldest first.
    fn last_runs(&self) -> Vec<&String> {
        let mut ids: Vec<&String> = self
            .by_name()
            .into_values()
            .filter_map(|mut ids| ids.pop())
            .collect();
        ids.sort();
        ids
    }

    pub(crate) async fn header(&self, archive: &Archive, id: &str) -> Result<Option<Header>> {
        manifest::read_header(archive, id, self.runs.get(id).copied().unwrap_or_default()).await
    }

    /// Returns the ID of the run that the user means: an ID, its start, or `latest`.
    pub(crate) async fn find(&self, archive: &Archive, run: &str) -> Result<String> {
        if self.runs.is_empty() {
            return Err(manifest::no_run(archive).await);
        }
        if run == "latest" {
            return self.latest(archive).await;
        }

        let matching: Vec<&String> = self.runs.keys().filter(|id| id.starts_with(run)).collect();
        match matching[..] {
            [id] => Ok(id.clone()),
            [] => Err(Error::Invalid(format!(
                "the archive has no run {run:?}; see \"archive ls\""
            ))),
            ref ids => Err(Error::Invalid(format!(
                "{} runs start with {run:?}; give more of the ID",
                ids.len()
            ))),
        }
    }

    /// Returns the last run of the only line, or the one that includes the last runs of all others.
    async fn latest(&self, archive: &Archive) -> Result<String> {
        let mut candidates = Vec::new();
        let mut included = Vec::new();
        for id in self.last_runs() {
            let header = self.header(archive, id).await?;
            let pins = header.as_ref().map_or("unreadable".into(), |header| {
                format!("pins: {}", header.run.pins)
            });
            candidates.push((id, format!("{id} ({pins})")));
            included.extend(header.into_iter().flat_map(|header| header.includes));
        }

        candidates.retain(|(id, _)| !included.contains(*id));
        if let [(id, _)] = candidates[..] {
            return Ok(id.clone());
        }

        let listed: Vec<String> = candidates.into_iter().map(|(_, text)| text).collect();
        Err(Error::Invalid(format!(
            "\"latest\" is ambiguous, because the archive has several lines, which end with \
             these runs: {}; choose one with --run",
            listed.join(", ")
        )))
    }

    /// Returns those of `pins` that no run has saved. Each comes with whether it is recursive.
    pub(crate) async fn never_saved(
        &self,
        archive: &Archive,
        mut pins: HashMap<Cid, bool>,
    ) -> Result<HashSet<Cid>> {
        let mut never_saved = HashSet::new();
        for id in self.runs.keys().rev() {
            if pins.is_empty() {
                break;
            }

            let run = match Manifest::read(archive, id).await {
                Err(Error::Invalid(_)) => continue,
                run => run?,
            };

            for pin in run.pins() {
                let (pin, notes) = pin?;
                let is_as_deep = pins
                    .get(&pin.cid)
                    .is_some_and(|needs| is_recursive(&pin) >= *needs);
                // A run that has excused a pin has asked the runs before it.
                if is_as_deep && (notes.never_stored || notes.archive_error.is_empty()) {
                    pins.remove(&pin.cid);
                    if notes.never_stored {
                        never_saved.insert(pin.cid);
                    }
                }
                tokio::task::coop::consume_budget().await;
            }
        }

        never_saved.extend(pins.into_keys());
        Ok(never_saved)
    }

    /// Chooses the line for a run with the pins of `backup`. `state` must have been read before
    /// them.
    pub(crate) async fn place(
        &self,
        context: &Context<'_>,
        state: &ArchiveState,
        backup: &Manifest,
    ) -> Result<Place> {
        let mut made = Vec::new();
        let mut restored = Vec::new();
        let mut pinset = None;
        for id in self.last_runs().into_iter().rev() {
            if state.runs.contains(id) {
                made.push(id.clone());
                continue;
            }

            let last = match Manifest::read(context.archive, id).await {
                Err(Error::Invalid(_)) => continue,
                last => last?,
            };
            if has_made_unrecorded(state, &last.header, &backup.header) {
                made.push(id.clone());
            } else if has_all_pins(backup, &mut pinset, &last).await? {
                restored.push(id.clone());
            }
        }

        let mut includes = [made, restored].concat();
        if includes.is_empty() {
            return Ok(Place {
                line: self.new_line(state, &backup.header),
                parent: None,
                includes,
            });
        }

        let parent = includes.remove(0);
        // What the last run includes stays included, although its pins may have been removed since.
        let parent_header = self.header(context.archive, &parent).await?;
        let inherited: Vec<String> = parent_header
            .into_iter()
            .flat_map(|header| header.includes)
            .filter(|id| self.last_runs().contains(&id) && !includes.contains(id))
            .collect();
        includes.extend(inherited);
        includes.truncate(MAX_INCLUDED);

        Ok(Place {
            line: line_of(&parent).to_owned(),
            parent: Some(parent),
            includes,
        })
    }

    /// Names a new line. Concurrent runs of one cluster cannot see each other, so they derive the
    /// same name from the cluster and the archive. Without a confirmed pinset, the name is random.
    fn new_line(&self, state: &ArchiveState, backup: &Header) -> String {
        let is_confirmed = backup.warning.is_empty();
        let Some(created_at) = state.cluster_created_at.filter(|_| is_confirmed) else {
            return format!("{:08x}", rand::random::<u32>());
        };

        let mut hash = Sha256::new_with_prefix(created_at.unix_nanos().to_be_bytes());
        for id in BTreeSet::from_iter(&state.members)
            .into_iter()
            .chain(self.last_runs())
        {
            hash.update(id);
        }
        let digest = hash.finalize();
        let start = digest.first_chunk().copied().unwrap_or_default();
        format!("{:08x}", u32::from_be_bytes(start))
    }
}

/// Returns whether this cluster has made a run that it could not record, as with a read-only token.
/// A peer that has lost its state may still have the same identity, so some state must also be
/// older than the run. Only a confirmed pinset stands for that of another member.
fn has_made_unrecorded(state: &ArchiveState, run: &Header, now: &Header) -> bool {
    let made_at = Time::parse_rfc3339(&run.created_at).ok();
    let is_older = |created_at: Option<Time>| created_at.is_some_and(|at| Some(at) <= made_at);

    let is_same_peer = run.peer == now.peer && is_older(state.state_created_at);
    let is_same_cluster = state.members.contains(&run.peer) && is_older(state.cluster_created_at);
    !run.recorded && (is_same_peer || is_same_cluster && now.warning.is_empty())
}

/// How much of a pin's content is kept, and for how long.
#[derive(Clone, Copy)]
pub(crate) struct Extent {
    is_recursive: bool,
    /// Unix time in seconds. The claims of uploads and successors do not count, because they may
    /// end at any moment.
    kept_until: i64,
}

impl Extent {
    pub(crate) fn of(pin: &Pin) -> Self {
        let lasts = |claim: &Claim| !claim.party.is_transient();
        let ends = pin
            .claims()
            .into_iter()
            .filter(lasts)
            .map(|claim| claim.options.expire_at.unix());
        let kept_until = ends
            .map(|end| if end > 0 { end } else { i64::MAX })
            .max()
            .unwrap_or(0);
        Self {
            is_recursive: is_recursive(pin),
            kept_until,
        }
    }

    /// Returns whether a cluster's pin is at least as deep and as long-lived as the archived one.
    pub(crate) fn covers(self, archived: &Pin) -> bool {
        let archived = Self::of(archived);
        let is_as_deep = self.is_recursive >= archived.is_recursive;
        let lasts_as_long =
            self.kept_until >= archived.kept_until || archived.kept_until < Time::now().unix();
        is_as_deep && lasts_as_long
    }

    fn encode(self) -> [u8; 9] {
        let mut bytes = [u8::from(self.is_recursive); 9];
        bytes[1..].copy_from_slice(&self.kept_until.to_be_bytes());
        bytes
    }

    const fn decode([is_recursive, kept_until @ ..]: [u8; 9]) -> Self {
        Self {
            is_recursive: is_recursive != 0,
            kept_until: i64::from_be_bytes(kept_until),
        }
    }
}

/// Returns whether the cluster has every pin that a restore of a run would bring, however it has
/// got them. `pinset` caches the [`Extent`] of each of the cluster's pins.
async fn has_all_pins(
    backup: &Manifest,
    pinset: &mut Option<Table<9>>,
    run: &Manifest,
) -> Result<bool> {
    let pinset = match pinset {
        Some(pinset) => pinset,
        None => pinset.insert(extents(backup).await?),
    };

    let is_upload = |pin: &Pin| {
        pin.claims()
            .iter()
            .all(|claim| claim.party.kind() == PartyKind::Upload)
    };
    let now = Time::now();
    let mut has_any = false;
    for pin in run.pins() {
        let (pin, _) = pin?;
        let own = pinset.get(&pin.cid)?.map(Extent::decode);
        if own.is_some_and(|own| own.covers(&pin)) {
            has_any = true;
        } else if !pin.is_expired_at(now) && !is_upload(&pin) {
            return Ok(false);
        }

        tokio::task::coop::consume_budget().await;
    }

    Ok(has_any && !run.header.run.unconfirmed)
}

/// Returns the encoded [`Extent`] of each pin.
async fn extents(backup: &Manifest) -> Result<Table<9>> {
    let mut table = Table::new(MAX_MEMORY_BYTES);
    for pin in backup.pins() {
        let (pin, _) = pin?;
        table.insert(&pin.cid, Extent::of(&pin).encode())?;
        tokio::task::coop::consume_budget().await;
    }
    Ok(table)
}
