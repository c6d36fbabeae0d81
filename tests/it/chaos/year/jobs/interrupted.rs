//! An upload that is under way when the line of its machine fails.
//!
//! The line fails once the machine has made the pin. It is slow, so the pin is usually on its way.

use std::rc::Rc;
use std::time::Duration;

use cid::Cid;
use multihash_codetable::{Code, MultihashDigest as _};
use test_support::with_file;
use tokio::time::{sleep, timeout};

use super::unique_text;
use super::uploads::Uploads;
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::network::{self, LINK_RATE};
use crate::chaos::requests::fetch;
use crate::chaos::year::world::World;

const SLOW_DOWN: &str = "tc qdisc replace dev eth0 root tbf rate 16kbit burst 1600 limit 100k";

/// Also drops the packets that are queued.
const STOP_SENDING: &str = "tc qdisc replace dev eth0 root pfifo limit 0";

/// If the pin is not made, the line fails after this long.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Cuts a machine off while it uploads a file for two others.
pub(super) async fn upload_and_cut_off(world: &World, via: &Rc<Machine>, uploads: &mut Uploads) {
    let text = unique_text(world);
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(text.as_bytes())).to_string();
    let holders = &world.working()[..2];

    let peers = format!("{},{}", holders[0].id, holders[1].id);
    let target = format!("/add?raw-leaves=true&replication=2&user-allocations={peers}");
    let request = with_file(via.rest("POST", &target), text.as_bytes());

    via.host.run(SLOW_DOWN);
    let mut upload = Box::pin(world.upload(via, request));
    let early_result = tokio::select! {
        result = &mut upload => Some(result),
        _ = timeout(MAX_WAIT, wait_for_pin(via, &cid)) => None,
    };

    via.host.run(STOP_SENDING);
    network::partition(std::slice::from_ref(via), &world.machines());
    network::limit_link(&via.host, LINK_RATE);

    let result = match early_result {
        Some(result) => result,
        None => world.while_time_passes(upload).await,
    };
    world.journal.count("upload as the line fails", &result);
    if let Ok(upload) = result {
        world
            .acknowledge(via, "interrupted upload", &cid, Fate::Pinned, upload)
            .await;
        uploads.adopt(cid);
    }
}

async fn wait_for_pin(machine: &Machine, cid: &str) {
    let target = format!("/allocations/{cid}");
    while fetch(machine.rest("GET", &target)).await.is_err() {
        sleep(Duration::from_millis(10)).await;
    }
}
