//! A write survives the machine that has just acknowledged it.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::{Judge, read_pinset};
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::survey::Inventory;

/// What a response says about a CID, or about a name at the top of the machine's MFS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::chaos) enum Claim {
    /// It is in the pinset, and its content is stored.
    Stored,
    /// Like `Stored`, until the next write to that MFS.
    MfsRoot,
    /// It is in the pinset. Its content is fetched later.
    Listed,
    Named(&'static str),
    Removed,
    /// A root of that MFS is pinned and stored, and has the name.
    InMfs,
    /// A root of that MFS is pinned and stored, and lacks the name.
    NotInMfs,
}

impl Claim {
    pub(in crate::chaos) fn about(self, subject: String) -> Promise {
        Promise {
            subject,
            claim: self,
        }
    }
}

#[derive(Debug)]
pub(in crate::chaos) struct Promise {
    subject: String,
    claim: Claim,
}

impl Judge<'_> {
    /// Checks that the other machines have a write of `halted`, which can send them nothing more.
    /// The ledger then keeps track of it.
    pub(in crate::chaos) async fn check_survival(
        &self,
        promise: &Promise,
        halted: &Machine,
        event: &str,
    ) -> Result<(), String> {
        let cluster = self.cluster;
        let mut survivors = cluster.machines();
        survivors.retain(|machine| machine.id != halted.id);

        // A Raft member shows an entry only once a leader has told it of the commit.
        let check = async || match promise.claim {
            Claim::InMfs | Claim::NotInMfs => self.find_tree(promise, halted, &survivors).await,
            _ => self.find_write(promise, &survivors).await,
        };
        let goal = format!("{event} survives");
        cluster.retry(&goal, check).await?;
        cluster.journal.note(goal);

        match promise.claim {
            Claim::Stored => cluster
                .ledger
                .set_fate(&promise.subject, Fate::Pinned, event),
            Claim::Removed => cluster
                .ledger
                .set_fate(&promise.subject, Fate::Unpinned, event),
            _ => {}
        }
        Ok(())
    }

    async fn find_write(&self, promise: &Promise, machines: &[Rc<Machine>]) -> Result<(), String> {
        let mut has_record = false;
        for machine in machines {
            let pinset = read_pinset(machine).await?;
            let pin = pinset.get(&promise.subject);
            has_record |= match promise.claim {
                Claim::Named(name) => pin.is_some_and(|pin| pin["name"] == name),
                Claim::Removed => pin.is_none(),
                _ => pin.is_some(),
            };
        }
        if !has_record {
            return Err(format!("no other peer has the record of {promise:?}"));
        }

        if matches!(promise.claim, Claim::Stored | Claim::MfsRoot) {
            let daemons = Inventory::of_all(machines.to_vec()).await?;
            let roots = vec![promise.subject.clone()];
            if !self.reader.incomplete(roots, &daemons).await.is_empty() {
                return Err(format!("the other daemons lack blocks of {promise:?}"));
            }
        }
        Ok(())
    }

    /// Looks for a whole root of the halted machine's MFS that shows the change.
    async fn find_tree(
        &self,
        promise: &Promise,
        halted: &Machine,
        machines: &[Rc<Machine>],
    ) -> Result<(), String> {
        let pin_name = format!("mfs/{}", halted.name);
        let mut roots = BTreeSet::new();
        for machine in machines {
            let mut pinset = read_pinset(machine).await?;
            pinset.retain(|_, pin| pin["name"] == *pin_name);
            roots.extend(pinset.into_keys());
        }

        // An empty MFS has no pin.
        if roots.is_empty() && promise.claim == Claim::NotInMfs {
            return Ok(());
        }

        let daemons = Inventory::of_all(machines.to_vec()).await?;
        for root in &roots {
            let Some(names) = self.reader.names_in_whole_dag(root, &daemons).await else {
                continue;
            };
            if names.contains(&promise.subject) == (promise.claim == Claim::InMfs) {
                return Ok(());
            }
        }
        Err(format!("no whole root among {roots:?} shows {promise:?}"))
    }
}
