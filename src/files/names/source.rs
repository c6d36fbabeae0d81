//! Resolves the source of a followed name, and remembers what it has pointed to.
//!
//! With that memory, a follower can tell a source that has gone back from an operator who has, and
//! an outdated IPNS record from a new one.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::{Cid, parse_peer_id};
use serde::{Deserialize, Serialize};
use store::meta::FOLLOWED_SOURCE_PREFIX;
use store::{Storage, Table, kv};

use crate::names::ipns::Record;

/// Maximum length of a chain of names. Go: boxo `namesys`, `DefaultDepthLimit`.
const MAX_DEPTH: usize = 32;

/// If a source has used more keys than this, only the present ones are remembered.
const MAX_KEYS: usize = 256;

/// Why a source has not been resolved.
#[derive(Debug)]
pub(super) enum Unresolved {
    Daemon(kubo::Error),
    /// The only record of a key that can be found is older than one that was seen before.
    Outdated {
        key: String,
        found: u64,
        seen: u64,
    },
    TooDeep,
}

/// Where a source points.
pub(super) struct Resolved {
    pub(super) cid: Cid,
    /// The IPNS keys on the way, with their signed records.
    pub(super) records: Vec<(String, Vec<u8>)>,
}

/// The last change of a source that the follower has dealt with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastSeen {
    pub(super) cid: String,
    /// The highest stamp that the name had while the source pointed there.
    pub(super) stamp: u64,
}

/// What one peer remembers about the source of one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SourceMemory {
    source: String,
    pub(super) last: Option<LastSeen>,
    /// The highest sequence number of each key.
    sequences: BTreeMap<String, u64>,
}

impl SourceMemory {
    /// Loads the memory of a name. That of another source does not count.
    pub(super) fn load(db: &dyn Storage, name: &str, source: &str) -> Result<Self, store::Error> {
        let row = kv::read(db, |view| {
            let row = view.get(Table::Meta, &row_key(name))?;
            Ok::<_, store::Error>(row.map(<[u8]>::to_vec))
        })?;

        let stored = row.and_then(|row| serde_json::from_slice::<Self>(&row).ok());
        let of_source = stored.filter(|stored| stored.source == source);
        Ok(of_source.unwrap_or_else(|| Self {
            source: source.to_owned(),
            ..Self::default()
        }))
    }

    pub(super) async fn save(&self, db: &Arc<dyn Storage>, name: &str) -> Result<(), store::Error> {
        let key = row_key(name);
        let row = cluster_types::go::json::to_vec(self);
        kv::write_async(db, move |t| t.put(Table::Meta, &key, &row)).await
    }

    pub(super) async fn delete(db: &Arc<dyn Storage>, name: &str) -> Result<(), store::Error> {
        let key = row_key(name);
        kv::write_async(db, move |t| t.delete(Table::Meta, &key).map(drop)).await
    }

    /// Resolves the source one name at a time, without the daemon's cache.
    pub(super) async fn resolve(&mut self, ipfs: &kubo::Client) -> Result<Resolved, Unresolved> {
        let mut path = self.source.clone();
        let mut records: Vec<(String, Vec<u8>)> = Vec::new();

        for _ in 0..MAX_DEPTH {
            let Some(named) = path.strip_prefix("/ipns/") else {
                if self.sequences.len() > MAX_KEYS {
                    let is_present = |key: &String| records.iter().any(|(used, _)| used == key);
                    self.sequences.retain(|key, _| is_present(key));
                }
                let cid = ipfs.resolve(&path).await.map_err(Unresolved::Daemon)?;
                return Ok(Resolved { cid, records });
            };

            let (name, below) = named.split_at(named.find('/').unwrap_or(named.len()));
            let target = if let Ok(key) = parse_peer_id(name) {
                let key = key.to_string();
                let record = self.newest_record(ipfs, &key).await?;
                records.push((key, record.bytes));
                record.value
            } else {
                ipfs.dnslink(name).await.map_err(Unresolved::Daemon)?
            };
            path = format!("{}{below}", target.trim_end_matches('/'));
        }
        Err(Unresolved::TooDeep)
    }

    async fn newest_record(
        &mut self,
        ipfs: &kubo::Client,
        key: &str,
    ) -> Result<Record, Unresolved> {
        let record = Record::newest(ipfs, key).await;
        let record = record.map_err(Unresolved::Daemon)?;

        let seen = self.sequences.entry(key.to_owned()).or_default();
        if record.sequence < *seen {
            return Err(Unresolved::Outdated {
                key: key.to_owned(),
                found: record.sequence,
                seen: *seen,
            });
        }
        *seen = record.sequence;
        Ok(record)
    }
}

fn row_key(name: &str) -> Vec<u8> {
    [FOLLOWED_SOURCE_PREFIX, name.as_bytes()].concat()
}
