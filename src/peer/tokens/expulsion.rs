//! Revokes the tokens of a peer that has been expelled.
//!
//! A peer is expelled if one restart both ends the trust in it and changes the cluster secret.
//! Either change alone is routine: the first replaces a machine, and the second rotates the secret.
//! Applications must keep their tokens through both.

use std::sync::Arc;

use cluster_config::Config;
use cluster_types::go::json;
use cluster_types::go::time::Time;
use cluster_types::parse_peer_id;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use store::meta::LAST_TRUST;
use store::{Kv, Table, kv};
use tracing::warn;

use super::Tokens;

/// Whom a configuration lets into the cluster.
#[derive(PartialEq, Serialize, Deserialize)]
struct Trust {
    secret_hash: String,
    trusts_all: bool,
    peers: Vec<String>,
}

impl Trust {
    fn of(config: &Config) -> Self {
        let hash = Sha256::new()
            .chain_update(LAST_TRUST)
            .chain_update(config.cluster.secret.unwrap_or_default());
        let peers = config.crdt.trusted_peers.iter();

        Self {
            secret_hash: hex::encode(hash.finalize()),
            trusts_all: config.crdt.trust_all,
            peers: peers.map(ToString::to_string).collect(),
        }
    }

    /// Reads the trust of the last start. Performs blocking I/O.
    fn load(db: &dyn Kv) -> anyhow::Result<Option<Self>> {
        let row = kv::read(db, |view| {
            Ok::<_, store::Error>(view.get(Table::Meta, LAST_TRUST)?.map(<[u8]>::to_vec))
        })?;
        Ok(row
            .map(|row| serde_json::from_slice::<Self>(&row))
            .transpose()?)
    }

    /// Stores the trust for the next start. Performs blocking I/O.
    fn save(&self, db: &dyn Kv) -> Result<(), store::Error> {
        kv::write(db, |transaction| {
            transaction.put(Table::Meta, LAST_TRUST, &json::to_vec(self))
        })
    }
}

impl Tokens {
    /// Revokes the tokens of the peers that `config` expels. Call it before the APIs start.
    pub async fn revoke_expelled(&self, config: &Config) -> Result<(), String> {
        let db = Arc::clone(&self.registry.kv);
        let current = Trust::of(config);
        let last = Trust::load(&*db)
            .map_err(|cause| format!("reading the trusted peers of the last start: {cause}"))?;
        if last.as_ref() == Some(&current) {
            return Ok(());
        }

        if let Some(last) = last
            && last.secret_hash != current.secret_hash
        {
            self.revoke_distrusted_since(&last).await?;
        }

        // A peer must be able to start on a full disk.
        let saved = tokio::task::spawn_blocking(move || current.save(&*db)).await;
        if let Err(cause) = saved.map_err(|cause| cause.to_string())? {
            warn!(target: "cluster", "cannot store the list of trusted peers: {cause}");
        }
        Ok(())
    }

    async fn revoke_distrusted_since(&self, last: &Trust) -> Result<(), String> {
        let now = Time::now().truncate_to_secs();
        let consensus = &self.syncer.consensus;

        let mut records = Vec::new();
        for record in self.registry.snapshot().set.records() {
            let Ok(peer) = parse_peer_id(&record.peer) else {
                continue;
            };

            let was_trusted = last.trusts_all || last.peers.contains(&record.peer);
            if was_trusted && !consensus.is_trusted(&peer) && record.token.revoked_at.is_none() {
                let mut record = record.clone();
                record.token.revoked_at = Some(now);
                records.push(record);
            }
        }

        let revoked = self.registry.update(|_| Ok(records)).await;
        for record in revoked.map_err(|cause| cause.message)? {
            warn!(
                target: "cluster",
                "revoked the token {}, because the cluster secret has changed and its creator {} \
                 is no longer trusted; create a new token if you still need it",
                record.token.name,
                record.peer
            );
        }
        Ok(())
    }
}
