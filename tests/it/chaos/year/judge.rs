//! The daily checks that belong to no job. The judge knows what the clients were told, which fault
//! it has caused, and what the daemons store.

mod cron;
mod health;
mod kept;

use std::time::Duration;

pub(super) use self::cron::{ARCHIVE, run_quietly};
pub(super) use self::health::{summary, wait_for_health};
pub(super) use self::kept::wait_for_copies;
use super::world::World;

/// The manual's time until a stopped peer counts as offline.
pub(super) const TIME_TO_NOTICE: Duration = Duration::from_secs(30);

pub(super) async fn check_day(world: &World) {
    kept::check_pinsets(world).await;
    kept::check_content(world).await;
    health::check_truth(world).await;
    cron::run(world).await;
}
