//! A small peer that runs full, because nobody ever empties its trash.
//!
//! It is a cluster of its own, which the weekly `gc` does not reach. Each day, one file is added
//! and removed. A short run has larger files, so that it fills the peer too.

use std::rc::Rc;

use test_support::with_file;

use crate::chaos::machine::Machine;
use crate::chaos::requests::{fetch, field, last_document};
use crate::chaos::year::findings::{Finding, Violation};
use crate::chaos::year::founding;
use crate::chaos::year::world::World;

const STORAGE_BYTES: u32 = 20_000_000;

/// In a long run, the removals of this many days fill four fifths of the storage.
const DAYS_IN_TRASH: u32 = 100;

const DAYS_PER_UNDO: u32 = 30;

struct Removal {
    day: u32,
    cid: String,
}

#[derive(Default)]
pub(super) struct Trash {
    machine: Option<Rc<Machine>>,
    /// The removals whose content was there at the last check. The oldest is first.
    removals: Vec<Removal>,
    has_run_full: bool,
}

impl Trash {
    pub(super) async fn work(&mut self, world: &World) {
        if world.day() == 1 && world.plan.has_settings_of_up() {
            let storage = format!("{STORAGE_BYTES}B");
            match founding::start_loner(world, &["--private", "--storage", &storage]).await {
                Ok(machine) => self.machine = Some(machine),
                Err(cause) => world.report(cause.into()),
            }
        }
        let Some(machine) = &self.machine else {
            return;
        };

        let n_bytes = STORAGE_BYTES / 5 * 4 / days_in_trash(world);
        let content: Vec<u8> = (0..n_bytes).map(|_| rand::random()).collect();
        let add = async || {
            let request = with_file(machine.rest("POST", "/add"), &content);
            Ok(field(request, "/cid").await?)
        };
        if let Some(cid) = world.expect(add).await {
            self.removals.push(remove(world, machine, cid).await);
        }

        if world.day().is_multiple_of(DAYS_PER_UNDO) {
            self.undo_old_removal(world).await;
        }
    }

    /// Undoes a removal that is three months old in a long run, and then repeats it.
    async fn undo_old_removal(&mut self, world: &World) {
        let age_in_days = days_in_trash(world) * 9 / 10 + 1;
        let is_due = |removal: &Removal| removal.day + age_in_days == world.day();
        let position = self.removals.iter().position(is_due);
        let (Some(machine), Some(position)) = (&self.machine, position) else {
            return;
        };

        let Removal { cid, .. } = self.removals.remove(position);
        let target = format!("/removed/{cid}/restore?if-present=true");
        let restore = async || {
            let restored = fetch(machine.rest("POST", &target)).await;
            restored.map_err(|cause| Finding::RemovalCannotBeUndone.because(cause))
        };
        if world.expect(restore).await.is_some() {
            let kind = format!("undo after {age_in_days} days");
            world.journal.count(&kind, &Ok(()));
            self.removals.push(remove(world, machine, cid).await);
        }
    }

    pub(super) async fn check(&mut self, world: &World) {
        let is_last_day = world.day() == world.plan.n_days;
        let is_due = world.is_weekend() || is_last_day;
        let Some(machine) = self.machine.as_ref().filter(|_| is_due) else {
            return;
        };

        let count_gone = async || self.count_gone(world, machine).await;
        let n_gone = world.expect(count_gone).await.unwrap_or_default();
        self.removals.drain(..n_gone);
        self.has_run_full |= n_gone > 0;
        if is_last_day && !self.has_run_full {
            world.report("the small peer has never run full".to_owned().into());
        }

        let has_room = async || {
            let summary = last_document(machine.rest("GET", "/health/summary")).await?;
            let problems = summary["problems"].to_string();
            if problems.contains("disk_full") {
                return Err(Finding::TrashCountsAsUsed.because(problems));
            }
            Ok(())
        };
        world.expect(has_room).await;
    }

    /// Returns how many removals have lost their content. They must be the oldest.
    async fn count_gone(&self, world: &World, machine: &Machine) -> Result<usize, Violation> {
        let mut n_gone = 0;
        for (position, removal) in self.removals.iter().enumerate() {
            let read = machine.daemon(&format!("cat?offline=true&arg={}", removal.cid));
            let Err(cause) = fetch(read).await else {
                continue;
            };

            let fact = format!("the removal of day {} is gone: {cause}", removal.day);
            if position > n_gone {
                return Err(Finding::TrashGoesOutOfOrder.because(fact));
            }
            if removal.day + days_in_trash(world) > world.day() {
                return Err(Finding::TrashGoesEarly.because(fact));
            }
            n_gone += 1;
        }
        Ok(n_gone)
    }
}

fn days_in_trash(world: &World) -> u32 {
    (world.plan.n_days / 2).clamp(1, DAYS_IN_TRASH)
}

/// Removes a pin, and waits until the node has unpinned it.
async fn remove(world: &World, machine: &Machine, cid: String) -> Removal {
    let command = format!("pin rm --wait {cid}");
    let remove = async || {
        Ok(world
            .while_time_passes(world.ctl(machine, &command))
            .await?)
    };
    world.expect(remove).await;

    Removal {
        day: world.day(),
        cid,
    }
}
