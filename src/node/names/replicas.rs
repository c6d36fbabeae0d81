//! Replicates IPNS records among the members, so that a name resolves on each of them without its
//! publisher or a DHT.
//!
//! A node sends each record that it publishes to the trusted members, and asks them when it
//! resolves a name. Only a node that serves the public keeps the records of others. It stores those
//! of members in its repository. Guest records, which clients of `/routing/v1` have sent for other
//! names, are kept in bounded memory, because anyone can create keys.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use cluster_types::PeerId;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::debug;

use super::Names;
use super::ipns::{self, SignedRecord};
use crate::blocking;
use crate::cluster::Cluster;
use crate::cluster::protocol::Message;
use crate::error::Error;

/// Maximum number of guest records, which have at most 10 KiB each. The least recently used is
/// evicted.
const MAX_GUESTS: usize = 2048;

/// Maximum number of concurrent DHT lookups for newer records of names that have been resolved
/// within the cluster.
const MAX_REVALIDATIONS: usize = 8;

/// The state of replication. Clones share it.
#[derive(Clone)]
pub(crate) struct Replicas {
    cluster: Cluster,
    /// Whether this node keeps the records of other members, and asks them for records.
    is_enabled: bool,
    guests: Arc<Mutex<Guests>>,
    /// Makes comparing and replacing a record atomic. It is held only on blocking threads.
    pub(super) writing: Arc<Mutex<()>>,
    revalidations: Arc<Semaphore>,
}

impl Replicas {
    pub(crate) fn new(cluster: Cluster, is_enabled: bool) -> Self {
        let revalidations = Arc::new(Semaphore::new(MAX_REVALIDATIONS));
        Self {
            cluster,
            is_enabled,
            guests: Arc::default(),
            writing: Arc::default(),
            revalidations,
        }
    }

    /// Returns the guest record of a name, unless it has expired.
    pub(super) fn guest(&self, name: &PeerId) -> Option<SignedRecord> {
        self.guests.lock().get(name)
    }

    /// Sends a record to the trusted members, and waits briefly for them to store it.
    pub(super) async fn send(&self, name: PeerId, bytes: Vec<u8>, is_guest: bool) {
        self.cluster
            .ask_members(Message::Record {
                name,
                bytes,
                is_guest,
            })
            .count()
            .await;
    }
}

/// The guest records, each with the time of its last use.
#[derive(Default)]
struct Guests(HashMap<PeerId, (SignedRecord, Instant)>);

impl Guests {
    fn get(&mut self, name: &PeerId) -> Option<SignedRecord> {
        let (signed, used_at) = self.0.get_mut(name)?;
        let remaining = signed.record.remaining_lifetime(SystemTime::now());
        if remaining.is_zero() {
            return None;
        }

        *used_at = Instant::now();
        Some(signed.clone())
    }

    fn insert(&mut self, name: PeerId, signed: SignedRecord) {
        self.0.insert(name, (signed, Instant::now()));
        if self.0.len() > MAX_GUESTS
            && let Some(unused) = self
                .0
                .iter()
                .min_by_key(|(_, (_, used_at))| used_at)
                .map(|(name, _)| *name)
        {
            self.0.remove(&unused);
        }
    }
}

impl Names {
    /// Returns a clone that resolves only the names that this node or a member has a record of.
    pub(crate) fn within_cluster(&self) -> Self {
        Self {
            is_within_cluster: true,
            ..self.clone()
        }
    }

    /// Returns the newest record that this node or a trusted member has, without searching the
    /// DHTs.
    pub(super) async fn cluster_record(
        &self,
        name: &PeerId,
        is_offline: bool,
    ) -> Result<SignedRecord, Error> {
        let local = self.valid_local_record(name).await?;
        // The cache also has names that the operator has resolved, which are not the cluster's.
        if local.is_some()
            && let Some(cached) = self.cache.get(name)
        {
            return Ok(cached);
        }

        let found = if is_offline {
            local
        } else {
            self.refresh_from_members(name).await?
        };
        found.ok_or_else(|| {
            Error::no_such_name(format!(
                "{}: no member of the cluster has a record of it",
                Error::Unresolved
            ))
        })
    }

    /// Stores the newest record that the trusted members have, and then caches and returns the
    /// local record. Returns `None` if this node keeps no replicas.
    pub(super) async fn refresh_from_members(
        &self,
        name: &PeerId,
    ) -> Result<Option<SignedRecord>, Error> {
        if !self.replicas.is_enabled {
            return Ok(None);
        }

        let mut responses = self.replicas.cluster.ask_members(Message::GetRecord(*name));
        while let Some(response) = responses.next().await {
            if let Message::Record {
                bytes, is_guest, ..
            } = response
                && let Err(cause) = self.store_replica(*name, bytes, is_guest).await
            {
                debug!(target: "namesys", %name, "ignoring a member's record: {cause}");
            }
        }

        let local = self.valid_local_record(name).await?;
        Ok(local.map(|local| self.cache.insert(*name, local)))
    }

    /// Caches a newer record of a name if the DHTs have one. Does nothing if too many such lookups
    /// are running.
    pub(super) async fn revalidate(&self, name: PeerId, known: &SignedRecord) {
        let Ok(_permit) = self.replicas.revalidations.try_acquire() else {
            return;
        };
        let Ok(lookup) = self.start_lookup(&name, SystemTime::now()).await else {
            return;
        };

        if let Some(found) = lookup.finish().await
            && found.supersedes(known)
        {
            self.cache.insert(name, found);
        }
    }

    /// Verifies a record from a member, and stores it unless a newer one is known.
    pub(crate) async fn store_replica(
        &self,
        name: PeerId,
        bytes: Vec<u8>,
        is_guest: bool,
    ) -> Result<(), Error> {
        if self.replicas.is_enabled {
            let signed =
                SignedRecord::read(&name, bytes, SystemTime::now()).map_err(Error::message)?;
            self.store_if_newest(name, signed, is_guest).await?;
        }
        Ok(())
    }

    /// Stores a record from a client of `/routing/v1` and sends it to the members. Returns false if
    /// a newer one is known.
    pub(crate) async fn accept_record(
        &self,
        name: PeerId,
        signed: SignedRecord,
    ) -> Result<bool, Error> {
        self.refresh_from_members(&name).await?;
        if !self.store_if_newest(name, signed.clone(), true).await? {
            return Ok(false);
        }

        self.replicas.send(name, signed.bytes, true).await;
        Ok(true)
    }

    /// Publishes a record to the DHTs. A failure is only logged, because the members have the
    /// record.
    pub(crate) async fn forward_to_dhts(&self, name: PeerId, bytes: Vec<u8>) {
        if let Err(cause) = self.swarm.put_value(ipns::routing_key(&name), bytes).await {
            debug!(target: "namesys", %name, "no DHT server took the record: {cause}");
        }
    }

    /// Returns false if a newer record is known. A guest record goes to the repository only if its
    /// name is there already.
    async fn store_if_newest(
        &self,
        name: PeerId,
        signed: SignedRecord,
        is_guest: bool,
    ) -> Result<bool, Error> {
        let Self {
            repo,
            cache,
            replicas,
            ..
        } = self.clone();

        blocking(move || {
            let _writing = replicas.writing.lock();
            let now = SystemTime::now();
            let row = name.to_bytes();
            let stored = repo.name_record(&row)?;
            let is_durable = !is_guest || stored.is_some();
            let stored = stored.and_then(|bytes| SignedRecord::read(&name, bytes, now).ok());

            let mut known = stored
                .iter()
                .cloned()
                .chain(replicas.guest(&name))
                .chain(cache.get(&name));
            if known.any(|known| known.supersedes(&signed)) {
                return Ok(false);
            }

            if !is_durable {
                replicas.guests.lock().insert(name, signed.clone());
            } else if stored.as_ref() != Some(&signed) {
                // If this node has the key too, it keeps republishing with its own lifetime.
                let lifetime = repo
                    .name_lifetime(&row)?
                    .unwrap_or_else(|| signed.record.remaining_lifetime(now));
                repo.set_name_record(&row, signed.bytes.clone(), lifetime)?;
            }

            cache.insert(name, signed);
            Ok(true)
        })
        .await
    }

    /// Returns the local record of a name as a message for a member.
    pub(crate) async fn record_message(&self, name: &PeerId) -> Result<Option<Message>, Error> {
        let Some(signed) = self.valid_local_record(name).await? else {
            return Ok(None);
        };

        let is_guest = self.local_record(name).await?.is_none();
        Ok(Some(Message::Record {
            name: *name,
            bytes: signed.bytes,
            is_guest,
        }))
    }

    /// Returns the records of this node's keys as messages for a member.
    pub(crate) async fn own_record_messages(&self) -> Result<Vec<Message>, Error> {
        let mut messages = Vec::new();
        for (_, key) in self.all().await? {
            messages.extend(self.record_message(&key.public().to_peer_id()).await?);
        }
        Ok(messages)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::names::ipns::Record;

    #[test]
    fn guest_records_are_bounded_and_expire() {
        let record = |year: u32| {
            let value = "/ipfs/bafkqaaa".into();
            let expires_at = format!("{year}-01-02T03:04:05Z");
            SignedRecord {
                record: Record {
                    value,
                    sequence: 0,
                    expires_at,
                    ttl: Duration::ZERO,
                },
                bytes: Vec::new(),
            }
        };
        let mut guests = Guests::default();
        let used = PeerId::random();
        let expired = PeerId::random();
        guests.insert(used, record(2200));
        guests.insert(expired, record(2001));
        assert_eq!(guests.get(&expired), None);
        for _ in 0..MAX_GUESTS + 10 {
            guests.insert(PeerId::random(), record(2200));
            assert!(guests.get(&used).is_some());
        }
        assert_eq!(guests.0.len(), MAX_GUESTS);
    }
}
