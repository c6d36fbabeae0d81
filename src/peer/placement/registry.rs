//! Stores every member that this peer has seen, until the operator removes the member.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::PeerId;
use parking_lot::{Mutex, MutexGuard};
use store::members::Member;
use store::{Kv, kv, members};
use tracing::error;

/// Maximum number of stored members. Once it is reached, new members are not stored.
const MAX_MEMBERS: usize = 10_000;

/// The persistent list of known members.
pub(super) struct MemberRegistry {
    db: Arc<dyn Kv>,
    /// In-memory copy of the stored members. The lock is never held across an await.
    members: Arc<Mutex<BTreeMap<PeerId, Member>>>,
}

impl MemberRegistry {
    pub(super) fn new(db: Arc<dyn Kv>) -> Self {
        Self {
            db,
            members: Arc::default(),
        }
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<PeerId, Member>> {
        self.members.lock()
    }

    /// Loads the members from disk and returns their ids.
    pub(super) fn load(&self) -> Result<Vec<PeerId>, store::Error> {
        let read = kv::read(&*self.db, members::all)?;
        let peers = read.iter().map(|member| member.peer).collect();
        self.members()
            .extend(read.into_iter().map(|member| (member.peer, member)));
        Ok(peers)
    }

    /// Stores the names and last-seen times of members that came online or went offline.
    pub(super) async fn save(&self, seen: Vec<Member>) {
        let seen = self.remember(seen);
        if !seen.is_empty() {
            self.write(move |t| seen.iter().try_for_each(|member| members::put(t, member)))
                .await;
        }
    }

    /// Updates the in-memory copy, and returns the members that fit into it.
    fn remember(&self, seen: Vec<Member>) -> Vec<Member> {
        let mut members = self.members();
        let mut accepted = Vec::new();
        for member in seen {
            if members.len() < MAX_MEMBERS || members.contains_key(&member.peer) {
                members.insert(member.peer, member.clone());
                accepted.push(member);
            }
        }
        accepted
    }

    pub(super) async fn forget(&self, peer: PeerId) {
        if self.members().remove(&peer).is_some() {
            self.write(move |t| members::retire(t, &peer)).await;
        }
    }

    async fn write(
        &self,
        job: impl FnOnce(&mut dyn store::KvWrite) -> Result<(), store::Error> + Send + 'static,
    ) {
        if let Err(cause) = super::write_store(&self.db, job).await {
            error!(target: "cluster", "noting the known members: {cause}");
        }
    }

    pub(super) fn name_of(&self, peer: &PeerId) -> Option<String> {
        self.members().get(peer).map(|member| member.name.clone())
    }

    pub(super) fn all(&self) -> BTreeMap<PeerId, Member> {
        self.members().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn members_are_remembered_until_they_are_forgotten() {
        let db: Arc<dyn Kv> = Arc::new(store::Mem::new());
        let member = |name: &str| Member {
            peer: PeerId::random(),
            name: name.into(),
            seen_at: 7,
        };
        let one = member("one");
        let other = member("zwei ü");
        let registry = MemberRegistry::new(db.clone());
        registry.save(vec![one.clone(), other.clone()]).await;
        registry.forget(one.peer).await;
        let again = MemberRegistry::new(db.clone());
        assert_eq!(again.load().unwrap(), [other.peer]);
        assert_eq!(again.all()[&other.peer], other);
        let is_retired = |peer| kv::read(&*db, |view| members::is_retired(view, peer)).unwrap();
        assert!(is_retired(&one.peer) && !is_retired(&other.peer));
        kv::write(&*db, members::clean).unwrap();
        assert!(MemberRegistry::new(db).load().unwrap().is_empty());
    }
}
