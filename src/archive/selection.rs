//! Decides which pins of a run a restore needs.

use std::collections::{HashMap, HashSet};

use cluster_types::go::time::Time;
use cluster_types::spellings::composed;
use cluster_types::{Cid, FolderHold, PartyKind, Pin, PinType, PublishedName, parse_cid};

use crate::catalog::Catalog;
use crate::lock::Context;
use crate::manifest::{self, Manifest, Notes};
use crate::relocation::name_of;
use crate::source::cluster_error;
use crate::storage::Archive;
use crate::target::Target;
use crate::versions::Versions;
use crate::{Error, Progress, Result, clock};

/// What happens to a pin of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Choice {
    Restore,
    /// Its expiry time has passed, and the user has not asked for it by name.
    Expired,
    Skip,
}

/// The pins that the user wants, and the parts that those need. It grows only with sharded and
/// published pins.
pub(crate) struct Selection {
    /// The CIDs and names that the user has given. If there are none, all pins are wanted.
    terms: HashSet<String>,
    cids: HashMap<Cid, String>,
    folders: NamedFolders,
    now: Time,
    shards: HashSet<Cid>,
    /// For the parts whose sharded pin is known, whether they are needed.
    parts: HashMap<Cid, bool>,
    pub(crate) versions: Versions,
    /// The number of pins that are not skipped.
    pub(crate) n_pins: u64,
}

/// The IDs of the folders of a run that the user has named, each with its terms.
type NamedFolders = HashMap<String, Vec<String>>;

const fn is_part(pin: &Pin) -> bool {
    matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag)
}

impl Selection {
    /// Fails if one of the `terms` matches no pin.
    pub(crate) async fn new(
        target: &impl Target,
        catalog: &Catalog,
        manifest: &Manifest,
        terms: &[String],
        context: &Context<'_>,
    ) -> Result<Self> {
        let progress = context.progress;
        let mut this = Self {
            terms: terms.iter().cloned().collect(),
            cids: terms
                .iter()
                .filter_map(|term| Some((parse_cid(term).ok()?, term.clone())))
                .collect(),
            folders: find_folders(manifest, terms).await?,
            now: Time::now(),
            shards: HashSet::new(),
            parts: HashMap::new(),
            versions: Versions::default(),
            n_pins: 0,
        };

        let mut unmatched = this.terms.clone();
        let mut sharded = Vec::new();
        let mut published = Vec::new();
        let mut has_asked_peer = false;
        for pin in manifest.pins() {
            let (pin, notes) = pin?;
            if !has_asked_peer && pin.is_expired_at(this.now) {
                has_asked_peer = true;
                this.use_earlier_clock(target, progress).await;
            }

            for term in this.matches(&pin, &notes, &this.folders) {
                unmatched.remove(&term);
            }
            match pin.pin_type {
                PinType::Shard => drop(this.shards.insert(pin.cid)),
                PinType::Meta => sharded.push((pin.cid, pin.reference, this.choice(&pin, &notes))),
                _ => {}
            }
            if pin.has_versions() {
                published.push(pin);
            }
            tokio::task::coop::consume_budget().await;
        }

        if let Some(term) = terms.iter().find(|term| unmatched.contains(*term)) {
            let id = &manifest.header.run.id;
            let advice = match this.last_run_with(context.archive, term).await? {
                Some(other) => format!("the last run that has it is {other}, so add --run {other}"),
                None => "see \"archive ls --run\", or choose another run".to_owned(),
            };
            return Err(Error::Invalid(format!(
                "run {id} has no pin with the CID or name {term:?}; {advice}"
            )));
        }

        let versions = Versions::read_from(target, &published).await;
        this.versions = versions.map_err(cluster_error)?;

        for (root, index, choice) in sharded {
            let Some(index) = index else { continue };
            // If the cluster stores the content in another way, nothing would refer to the parts.
            let is_needed = choice == Choice::Restore
                && target
                    .existing_pin(root)
                    .await
                    .map_err(cluster_error)?
                    .is_none_or(|pin| pin.reference == Some(index));
            for part in this.parts_of(catalog, index)? {
                *this.parts.entry(part).or_default() |= is_needed;
            }
        }

        for pin in manifest.pins() {
            let (pin, notes) = pin?;
            this.n_pins += u64::from(this.choice(&pin, &notes) != Choice::Skip);
            tokio::task::coop::consume_budget().await;
        }
        Ok(this)
    }

    /// Returns whether the user has named the pins.
    pub(crate) fn is_explicit(&self) -> bool {
        !self.terms.is_empty()
    }

    /// Returns the newest run that has the content of a pin that `term` names.
    async fn last_run_with(&self, archive: &Archive, term: &String) -> Result<Option<String>> {
        for id in manifest::list(archive).await?.into_keys().rev() {
            let run = match Manifest::read(archive, &id).await {
                Err(Error::Invalid(_)) => continue,
                run => run?,
            };

            let folders = find_folders(&run, std::slice::from_ref(term)).await?;
            for pin in run.pins() {
                let (pin, notes) = pin?;
                let is_named = self.matches(&pin, &notes, &folders).contains(term);
                if is_named && notes.archive_error.is_empty() {
                    return Ok(Some(id));
                }
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(None)
    }

    /// Judges expiry by the peer's clock if that is behind ours.
    async fn use_earlier_clock(&mut self, target: &impl Target, progress: &dyn Progress) {
        match clock::peer_now(target).await {
            Ok(peer_now) => {
                clock::warn_of_skew(progress, jiff::Timestamp::now(), peer_now);
                // The peer's time may be rounded down to a second.
                self.now = self.now.min(Time::from_unix(peer_now.as_second() + 1, 0));
            }
            Err(cause) => progress.warn(&format!(
                "only this machine's clock, which shows {}, decides which pins have expired: \
                 {cause}",
                self.now
            )),
        }
    }

    /// Returns the terms that name a pin: by its CID, its file name, the name of a claim, or the
    /// name of a folder whose version or history it is.
    fn matches(&self, pin: &Pin, notes: &Notes, folders: &NamedFolders) -> Vec<String> {
        if self.terms.is_empty() || is_part(pin) {
            return Vec::new();
        }

        let mut names = notes
            .file_names()
            .into_iter()
            .map(str::to_owned)
            .collect::<Vec<_>>();
        let claims = pin.claims();
        names.extend(claims.iter().map(|claim| claim.options.name.clone()));
        names.retain(|name| !name.is_empty() && self.terms.contains(name));
        names.extend(self.cids.get(&pin.cid).cloned());

        let mut ids: Vec<String> = pin.version_claims().map(|claim| claim.name).collect();
        // History that has expired would return without an expiry.
        for claim in claims.iter().filter(|it| !it.is_expired_at(self.now)) {
            ids.extend(FolderHold::of(&claim.party).map(|(id, _)| id.to_owned()));
        }
        names.extend(
            ids.iter()
                .filter_map(|id| folders.get(id))
                .flatten()
                .cloned(),
        );
        names
    }

    pub(crate) fn choice(&self, pin: &Pin, notes: &Notes) -> Choice {
        let is_wanted = match self.parts.get(&pin.cid) {
            Some(is_needed) if is_part(pin) => *is_needed,
            // Either the cluster DAG is lost, or an upload was running, which will never finish.
            _ if is_part(pin) => {
                self.terms.is_empty()
                    && !pin.is_expired_at(self.now)
                    && pin
                        .claims()
                        .iter()
                        .all(|claim| claim.party.kind() != PartyKind::Upload)
            }
            _ if !self.terms.is_empty() => !self.matches(pin, notes, &self.folders).is_empty(),
            _ if pin.is_expired_at(self.now) => return Choice::Expired,
            _ => true,
        };

        if is_wanted {
            Choice::Restore
        } else {
            Choice::Skip
        }
    }

    /// Returns the CIDs of the pins that a sharded pin needs: its cluster DAG and its shards.
    pub(crate) fn parts_of(&self, catalog: &Catalog, index: Cid) -> Result<Vec<Cid>> {
        let mut parts = vec![index];
        let nodes = self.index_nodes(catalog, index)?;
        for node in &nodes {
            let children = links(catalog, node)?;
            parts.extend(children.into_iter().filter(|link| !nodes.contains(link)));
        }
        Ok(parts)
    }

    /// Returns the blocks of a cluster DAG, its root last. It has a second level if there are
    /// thousands of shards.
    pub(crate) fn index_nodes(&self, catalog: &Catalog, index: Cid) -> Result<Vec<Cid>> {
        let mut nodes = links(catalog, &index)?;
        if nodes.iter().any(|node| self.shards.contains(node)) {
            nodes.clear();
        }
        nodes.push(index);
        Ok(nodes)
    }
}

/// Finds the folders that some terms name. Only all versions together tell the name of a folder.
async fn find_folders(manifest: &Manifest, terms: &[String]) -> Result<NamedFolders> {
    let mut named = NamedFolders::new();
    if terms.is_empty() {
        return Ok(named);
    }

    let mut published = Vec::new();
    for pin in manifest.pins() {
        let (pin, _) = pin?;
        if pin.has_versions() {
            published.push(pin);
        }
        tokio::task::coop::consume_budget().await;
    }

    let mut ids: HashMap<String, Vec<String>> = HashMap::new();
    for folder in PublishedName::from_pins(&published) {
        let name = composed(name_of(&folder)).into_owned();
        ids.entry(name).or_default().push(folder.name);
    }
    for term in terms {
        for id in ids.get(&*composed(term)).into_iter().flatten() {
            named.entry(id.clone()).or_default().push(term.clone());
        }
    }
    Ok(named)
}

fn links(catalog: &Catalog, cid: &Cid) -> Result<Vec<Cid>> {
    let mut links = catalog.get(cid)?.map_or(0..0, |entry| entry.links);
    std::iter::from_fn(|| catalog.next_link(&mut links).transpose()).collect()
}
