//! A write survives the machine that has just acknowledged it.

use std::rc::Rc;

use serde_json::Value;

use super::{Judge, read_pinset};
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::survey::Inventory;

/// What a response says about a CID.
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
}

impl Claim {
    pub(in crate::chaos) fn about(self, cid: String) -> Promise {
        Promise { cid, claim: self }
    }

    fn is_met_by(self, pin: Option<&Value>) -> bool {
        match self {
            Self::Stored | Self::MfsRoot | Self::Listed => pin.is_some(),
            Self::Named(name) => pin.is_some_and(|pin| pin["name"] == name),
            Self::Removed => pin.is_none(),
        }
    }
}

#[derive(Debug)]
pub(in crate::chaos) struct Promise {
    cid: String,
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
        let check = async || self.find_write(promise, &survivors).await;
        let goal = format!("{event} survives");
        cluster.retry(&goal, check).await?;
        cluster.journal.note(goal);

        match promise.claim {
            Claim::Stored => cluster.ledger.set_fate(&promise.cid, Fate::Pinned, event),
            Claim::Removed => cluster.ledger.set_fate(&promise.cid, Fate::Unpinned, event),
            Claim::MfsRoot | Claim::Listed | Claim::Named(_) => {}
        }
        Ok(())
    }

    async fn find_write(&self, promise: &Promise, machines: &[Rc<Machine>]) -> Result<(), String> {
        let mut has_record = false;
        for machine in machines {
            let pinset = read_pinset(machine).await?;
            has_record |= promise.claim.is_met_by(pinset.get(&promise.cid));
        }
        if !has_record {
            return Err(format!("no other peer has the record of {promise:?}"));
        }

        if matches!(promise.claim, Claim::Stored | Claim::MfsRoot) {
            let daemons = Inventory::of_all(machines.to_vec()).await?;
            let roots = vec![promise.cid.clone()];
            if !self.reader.incomplete(roots, &daemons).await.is_empty() {
                return Err(format!("the other daemons lack blocks of {promise:?}"));
            }
        }
        Ok(())
    }
}
