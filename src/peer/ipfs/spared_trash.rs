//! Protects the trash during a garbage collection that no operator has asked for.

use std::collections::{HashMap, HashSet};

use cluster_api::Result;
use cluster_types::{Cid, Party};

use super::kept_blocks::{BlockKeeper, Protection};
use crate::quotas::Quotas;
use crate::{Hooks, trim_to_quotas};

/// The part of the trash that is protected so far. Dropping it ends the protection.
#[derive(Default)]
pub(super) struct SparedTrash {
    pub(super) protections: Vec<Protection>,
    /// The size of what each guest with a quota keeps.
    pub(super) n_bytes_by_guest: HashMap<Party, u64>,
    spared: HashSet<Cid>,
    /// Whether the daemon has the root of a guest's removal.
    is_stored: HashMap<Cid, bool>,
}

impl SparedTrash {
    /// Protects the removals that are new since the last call.
    pub(super) async fn update(
        &mut self,
        hooks: &dyn Hooks,
        keeper: &BlockKeeper,
        quotas: &Quotas,
    ) -> Result<()> {
        let mut dags = hooks.trash().await?;

        // A record outlasts its content, which must not use up her quota.
        for dag in &dags {
            if dag.guest.is_some() && !self.is_stored.contains_key(&dag.root) {
                let is_stored = keeper.has(&dag.root).await?;
                self.is_stored.insert(dag.root, is_stored);
            }
        }
        dags.retain(|dag| self.is_stored.get(&dag.root) != Some(&false));
        self.n_bytes_by_guest = trim_to_quotas(&mut dags, |guest| quotas.limit_of(guest));

        let mut roots: Vec<Cid> = dags.into_iter().map(|dag| dag.root).collect();
        roots.retain(|root| self.spared.insert(*root));
        let protection = Box::pin(keeper.keep_removed(roots)).await?;
        self.protections.push(protection);
        Ok(())
    }
}
