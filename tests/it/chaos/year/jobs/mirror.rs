//! A followed source that changes, and sometimes goes back. The mirror shows what it points to.

use std::time::Duration;

use super::dns::DnsServer;
use super::sites::current_cid;
use super::unique_text;
use super::uploads::add_to_daemon;
use crate::chaos::network::CLIENTS_IP;
use crate::chaos::year::findings::Finding;
use crate::chaos::year::judge::wait_for_health;
use crate::chaos::year::time::MINUTE;
use crate::chaos::year::world::World;

const NAME: &str = "mirror";
const DOMAIN: &str = "source.example.org";

/// The default of `follow_interval`.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(3600);

/// The publisher takes one in this many releases back.
const RELEASES_PER_WITHDRAWAL: u32 = 9;

struct Release {
    cid: String,
    text: String,
    day: u32,
    is_return: bool,
}

pub(super) struct Mirror {
    dns: DnsServer,
    /// The content of the release before the current one.
    previous: Option<String>,
    current: Option<Release>,
}

pub(super) fn settings() -> Vec<(&'static str, String)> {
    vec![("CLUSTER_NAMES_FOLLOW", format!("{NAME}:/ipns/{DOMAIN}"))]
}

impl Mirror {
    pub(super) fn new(world: &World) -> Self {
        let resolver = format!("nameserver {CLIENTS_IP}\n");
        world.lab().set_resolv_conf(&resolver);
        Self {
            dns: DnsServer::start(DOMAIN),
            previous: None,
            current: None,
        }
    }

    /// Changes the source. The follower looks at it every hour, and so during the next night.
    pub(super) async fn release(&mut self, world: &World) {
        let is_withdrawal = (world.day() + 1).is_multiple_of(RELEASES_PER_WITHDRAWAL);
        let withdrawn_to = self.previous.take().filter(|_| is_withdrawal);
        let is_return = withdrawn_to.is_some();

        // The first machine's daemon stands in for the publisher's.
        let first = world.first();
        let text = withdrawn_to.unwrap_or_else(|| unique_text(world));
        let add = async || add_to_daemon(&first, text.as_bytes()).await;
        let Some(cid) = world.perform(&first, add).await else {
            return;
        };

        self.dns.point_to(&cid);
        let release = Release {
            cid,
            text,
            day: world.day(),
            is_return,
        };
        self.previous = self.current.replace(release).map(|old| old.text);
    }

    pub(super) async fn check(&self, world: &World) {
        let Some(release) = &self.current else { return };
        let finding = if release.is_return {
            Finding::MirrorKeepsWithdrawnVersion
        } else {
            Finding::MirrorIsOutdated
        };

        let via = world.any_working();
        let began_at = world.now();
        let check = async || {
            // The night's look at the source can fail, and the next one comes after an hour.
            let waited = world.now() - began_at;
            if waited > MINUTE && waited < FOLLOW_INTERVAL {
                world.suspend(FOLLOW_INTERVAL).await;
                wait_for_health(world).await;
            }

            let shown = current_cid(&via, NAME).await.unwrap_or_else(|cause| cause);
            if shown == release.cid {
                return Ok(());
            }

            // A garbage collection may have removed what the publisher would still offer.
            add_to_daemon(&world.first(), release.text.as_bytes()).await?;
            Err(finding.because(format!(
                "since day {}, the source is {}, but {} shows {shown}",
                release.day, release.cid, via.name
            )))
        };
        if world.expect(check).await.is_some() {
            world.journal.count("mirrored release", &Ok(()));
        }
    }
}
