//! The sizes, kinds and file names of pins (`docs/design/files.md`). They are not part of the
//! pinset.
//!
//! ```text
//!   upload, rename ─────────┐                        ┌─► Exchange ◄─► the trusted members
//!   Learner ◄─ IPFS daemon ─┴─► Records (database) ──┴─► queries
//! ```
//!
//! - No request that writes a pin waits for the daemon here.
//! - Only trusted members get file names, and only their records are accepted.

mod exchange;
mod learner;
mod records;

use std::sync::Arc;

use cluster_api::acknowledgement::Notice;
use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::{Capacity, Cid, FetchPercentage, FileInfo, FilePin, FileQuery, Page, Pin};
use state::consensus::{Consensus, operation};
use store::Kv;

pub(super) use self::exchange::Exchange;
pub(super) use self::learner::Learner;
pub(super) use self::records::Records;
use self::records::Update;
use super::acknowledgement::{Acknowledger, Write};
use super::handles::Handles;
use super::health::Health;
use super::ipfs::daemons::Daemons;
use super::membership::members::MemberClient;
use super::pins::reader::PinReader;
use super::refuse_follower;
use super::reports::diagnostics::Diagnostics;

/// Starts the components that store, exchange and learn the records.
pub(super) fn start(
    handles: &Handles,
    db: Arc<dyn Kv>,
    members: &Arc<MemberClient>,
    daemons: &Arc<Daemons>,
) -> (Arc<Records>, Arc<Exchange>, Arc<Learner>) {
    let records = Records::start(handles, db);
    let exchange = Exchange::start(handles, &records, members, daemons);
    let learner = Learner::start(handles, &records, &exchange);
    (records, exchange, learner)
}

/// Serves the requests of clients.
pub struct FileInfos {
    /// Set once during startup.
    pub public_hosts: std::sync::OnceLock<cluster_api::PublicHosts>,
    pub(super) config: Arc<config::Cluster>,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) acknowledger: Arc<Acknowledger>,
    pub records: Arc<Records>,
    pub(super) learner: Arc<Learner>,
    pub(super) reader: Arc<PinReader>,
    pub(super) diagnostics: Arc<Diagnostics>,
    pub(super) health: Arc<Health>,
}

impl FileInfos {
    /// Returns one page of pins. The query sees the names of all uploads that this peer has
    /// acknowledged.
    pub async fn find_pins(&self, query: FileQuery) -> Result<Page<Pin>> {
        if query.has_file_conditions() || query.sort.is_some() || !query.pins.text.is_empty() {
            self.records.flush().await;
        }
        self.reader.find_files(query).await
    }

    pub async fn join(&self, pins: Vec<Pin>) -> Result<Vec<FilePin>> {
        let records = self
            .records
            .get(pins.iter().map(|pin| pin.cid).collect())
            .await?;
        let joined = pins.into_iter().zip(records);
        Ok(joined
            .map(|(pin, (_, record))| FilePin {
                pin,
                file: record.into_info(),
            })
            .collect())
    }

    async fn join_one(&self, pin: Pin) -> Result<FilePin> {
        self.join(vec![pin])
            .await?
            .pop()
            .ok_or_else(Error::not_found)
    }

    /// Takes a name that has been removed from `pin` out of its file names. The last name stays,
    /// because the pin can be restored by it.
    pub async fn remove_file_name(&self, pin: &Pin, name: &str, notice: &Notice) -> Result<()> {
        let file = self.join_one(pin.clone()).await?.file;
        let has_stayed = pin.names(&file).iter().any(|other| other != name);

        let others: Vec<&str> = file.names().filter(|other| *other != name).collect();
        if has_stayed && others.len() < file.names().count() {
            self.set_file_names(pin.cid, &others, notice).await?;
        }
        Ok(())
    }

    /// Returns what can be learned at once about the content of a pin.
    async fn learn(&self, pin: &Pin) -> Result<FileInfo> {
        self.learner.learn_now(pin).await;
        Ok(self.join_one(pin.clone()).await?.file)
    }

    /// Returns the host names under which this peer serves content.
    pub fn public_hosts(&self) -> cluster_api::PublicHosts {
        self.public_hosts.get().cloned().unwrap_or_default()
    }

    /// Returns one page of the pins that match `query`.
    pub async fn find_files(&self, query: FileQuery) -> Result<Page<FilePin>> {
        let page = self.find_pins(query).await?;
        Ok(Page {
            items: self.join(page.items).await?,
            next: page.next,
        })
    }

    /// Returns the pins of `cids` in the same order, without those that are not pinned. No other
    /// peer is asked.
    pub async fn files_of(&self, cids: Vec<Cid>) -> Result<Vec<FilePin>> {
        let pins = cids
            .iter()
            .filter_map(|cid| self.reader.get_local(cid).transpose());
        let pins = pins.collect::<Result<_>>()?;
        self.join(pins).await
    }

    /// Returns one pin. If its size is unknown, the members and the IPFS daemon are asked first.
    pub async fn file(&self, cid: Cid) -> Result<FilePin> {
        let pin = self.reader.get_local(&cid)?.ok_or_else(Error::not_found)?;
        let file = self.learn(&pin).await?;
        Ok(FilePin { pin, file })
    }

    /// Replaces the file names of a pin with those of `names` that are not empty.
    pub async fn set_file_names(
        &self,
        cid: Cid,
        names: &[&str],
        notice: &Notice,
    ) -> Result<FilePin> {
        refuse_follower(&self.config)?;
        let pin = operation(self.reader.get_fresh(&cid))
            .await?
            .ok_or_else(Error::not_found)?;

        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let update = Update {
            names,
            replaces_names: true,
            ..Update::new(cid)
        };
        self.records.write(vec![update]).await?;

        let write = Write {
            has_file_names: true,
            ..Write::of_record(cid)
        };
        self.acknowledger.wait(write, notice).await?;
        self.join_one(pin).await
    }

    /// Returns the download progress of the peers that are fetching a CID.
    pub async fn fetch_percentages(&self, cid: Cid) -> Result<Vec<FetchPercentage>> {
        let fetching = self.diagnostics.fetching_with_bytes(cid).await?;
        // The size is in the root block, so it cannot be learned before some peer has a block.
        let has_root = fetching.iter().any(|(_, bytes)| bytes.is_some());
        let total_bytes = match self.reader.get_local(&cid)? {
            Some(pin) if has_root => self.learn(&pin).await?.dag_size,
            Some(pin) => self.join_one(pin).await?.file.dag_size,
            None => None,
        };

        let percentages = fetching.into_iter().map(|(progress, bytes)| {
            let bytes = bytes.or((progress.blocks == 0).then_some(0));
            FetchPercentage::new(progress.peer, progress.blocks, bytes, total_bytes)
        });
        Ok(percentages.collect())
    }

    /// Returns the capacity for content with the given number of replicas, or with the configured
    /// number.
    pub async fn capacity(&self, replicas: Option<u64>) -> Result<Capacity> {
        let mut peers = self.health.diagnose().await?.health.peers;
        peers.retain(|peer| peer.online && !peer.drained && self.consensus.is_trusted(&peer.id));
        let disks: Vec<_> = peers
            .iter()
            .filter_map(|peer| peer.used_bytes.zip(peer.total_bytes))
            .collect();

        // A pin gets as many replicas as there are peers, within its factors. A negative factor
        // means all peers.
        let n_peers = disks.len() as u64;
        let max = u64::try_from(self.config.replication_factor_max).unwrap_or(n_peers);
        let min = u64::try_from(self.config.replication_factor_min).unwrap_or(1);
        Ok(Capacity::new(
            &disks,
            replicas.unwrap_or_else(|| max.min(n_peers).max(min)),
        ))
    }
}
