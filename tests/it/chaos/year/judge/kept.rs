//! Every acknowledged write is in the pinsets and on the disks of the working machines.
//!
//! Only one machine fails at a time, so no warning excuses a loss.

use std::slice;

use crate::chaos::judge::read_pinset;
use crate::chaos::ledger::Fate;
use crate::chaos::survey::Inventory;
use crate::chaos::year::findings::Finding;
use crate::chaos::year::world::World;

pub(super) async fn check_pinsets(world: &World) {
    let check = async || {
        for machine in world.working() {
            let pinset = read_pinset(&machine).await?;
            let fact = format!("is wrong in the pinset of {}", machine.name);

            if let Some(cid) = pins(world).iter().find(|cid| !pinset.contains_key(*cid)) {
                return Err(world.violation_about(Finding::PinIsMissing, cid, &fact));
            }
            let is_removed = |cid: &&String| world.ledger.fate(cid) == Fate::Unpinned;
            if let Some(cid) = pinset.keys().find(is_removed) {
                return Err(world.violation_about(Finding::RemovedPinRemains, cid, &fact));
            }
        }
        Ok(())
    };
    world.expect(check).await;
}

pub(super) async fn check_content(world: &World) {
    let mut missing = world.ledger.kept();
    missing.retain(|cid| !world.is_stranded(cid));

    let check = async || {
        let daemons = Inventory::of_all(world.working()).await?;
        missing = world.reader.incomplete(missing.clone(), &daemons).await;
        match missing.first() {
            Some(cid) => Err(world.violation_about(Finding::ContentIsLost, cid, "is lost")),
            None => Ok(()),
        }
    };
    world.expect(check).await;

    // Each loss is reported once.
    for cid in missing {
        world.ledger.set_fate(&cid, Fate::Unknown, "lost");
    }
    if world.fault().is_none() {
        wait_for_copies(world).await;
    }
}

/// Waits until two machines have each pin. Only then may the next failure come.
pub(in crate::chaos::year) async fn wait_for_copies(world: &World) {
    let check = async || match pin_with_one_copy(world).await? {
        Some(cid) => Err(world.violation_about(Finding::CopyIsNotMade, &cid, "has one copy")),
        None => Ok(()),
    };
    world.expect(check).await;
}

/// Returns a pin that fewer than two working machines have. Every pin asks for at least two.
pub(super) async fn pin_with_one_copy(world: &World) -> Result<Option<String>, String> {
    let daemons = Inventory::of_all(world.working()).await?;
    for cid in pins(world) {
        let mut n_copies = 0;
        for daemon in daemons.iter().filter(|it| it.pins.contains(&cid)) {
            let alone = slice::from_ref(daemon);
            let incomplete = world.reader.incomplete(vec![cid.clone()], alone).await;
            if incomplete.is_empty() {
                n_copies += 1;
            }
        }

        if n_copies < 2 {
            return Ok(Some(cid));
        }
    }
    Ok(None)
}

/// Returns the pins that the working machines must have.
fn pins(world: &World) -> Vec<String> {
    let mut pins = world.ledger.select(|entry| entry.fate == Fate::Pinned);
    pins.retain(|cid| !world.is_stranded(cid));
    pins
}
