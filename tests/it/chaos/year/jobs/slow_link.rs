//! Large files that the other machines fetch over a slow link, while small uploads continue.

use std::time::Duration;

use rand::Rng as _;
use tokio::time::sleep;

use super::uploads::{Api, Removal, Uploads, add_to_daemon, remove};
use crate::chaos::ledger::Fate;
use crate::chaos::network::{LINK_RATE, limit_link};
use crate::chaos::requests::send_write;
use crate::chaos::year::judge::wait_for_copies;
use crate::chaos::year::world::World;

const FIRST_DAY: u32 = 20;

const N_VIDEOS: usize = 3;
const VIDEO_BYTES: usize = 1 << 20;

/// Meanwhile the clocks run up to twice as fast, so the peers see half of this rate.
const SLOW_RATE: &str = "1mbit";
const REAL_TIME_PER_STEP: Duration = Duration::from_millis(100);
const STEP: Duration = Duration::from_millis(100);

/// The small upload comes this long after the large files.
const TIME_TO_FILL_QUEUES: Duration = Duration::from_secs(4);

/// The link is slow until the upload ends, but at most this long.
const MAX_SLOW_TIME: Duration = Duration::from_secs(30);

/// Runs once a month, on a day without a fault.
#[derive(Default)]
pub(super) struct SlowLink {
    next_day: u32,
    n_runs: usize,
}

impl SlowLink {
    pub(super) async fn work(&mut self, world: &World, uploads: &mut Uploads) {
        if world.day() < self.next_day.max(FIRST_DAY) || world.fault().is_some() {
            return;
        }
        self.next_day = world.day() + 30;
        self.n_runs += 1;

        let via = world.any_working();
        limit_link(&via.host, SLOW_RATE);
        let mut videos = Vec::new();
        for _ in 0..N_VIDEOS {
            let mut video = vec![0; VIDEO_BYTES];
            rand::rng().fill_bytes(&mut video);
            let pin = async || {
                let cid = add_to_daemon(&via, &video).await?;
                let receipt = send_write(via.rest("POST", &format!("/pins/{cid}"))).await?;
                Ok((cid, receipt))
            };
            if let Some((cid, receipt)) = world.perform(&via, pin).await {
                world
                    .acknowledge(&via, "video", &cid, Fate::Pinned, receipt.into())
                    .await;
                videos.push(cid);
            }
        }

        pass_slowly(world, TIME_TO_FILL_QUEUES).await;
        let apis = Api::with_content(world).iter().rev();
        let api = *apis.cycle().nth(self.n_runs - 1).unwrap();
        let speed_up_later = async {
            pass_slowly(world, MAX_SLOW_TIME).await;
            limit_link(&via.host, LINK_RATE);
            loop {
                pass_slowly(world, MAX_SLOW_TIME).await;
            }
        };
        tokio::select! {
            () = uploads.add(world, &via, api) => limit_link(&via.host, LINK_RATE),
            () = speed_up_later => {}
        }

        wait_for_copies(world).await;
        for cid in videos {
            remove(world, &cid, Removal::Rest).await;
        }
    }
}

async fn pass_slowly(world: &World, time: Duration) {
    let ends_at = world.now() + time;
    while world.now() < ends_at {
        sleep(REAL_TIME_PER_STEP).await;
        world.step(STEP).await;
    }
}
