//! A site and a data set that get new versions. Every machine shows the last one.

use std::collections::BTreeMap;
use std::fs;

use super::unique_text;
use crate::chaos::jobs::SITE_NAME;
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::machine::configuration::SITE_HOST;
use crate::chaos::requests::{fetch, field};
use crate::chaos::year::findings::{Finding, Violation};
use crate::chaos::year::world::World;

const DATA_SET_NAME: &str = "data";

/// Each version changes this file, and no other.
const INDEX: &str = "index.html";

/// The file that all versions share, and its content.
pub(super) const CONSTANT_FILE: &str = "about.txt";
pub(super) const CONSTANT_TEXT: &str = "This page never changes.";

struct Version {
    cid: String,
    index: String,
}

/// The last version of each name.
#[derive(Default)]
pub(super) struct Sites(BTreeMap<&'static str, Version>);

/// An embedded node serves the site under its host name, and publishes it under its IPNS key.
pub(super) fn settings(machine: &Machine) -> Vec<(&'static str, String)> {
    if machine.has_kubo() {
        return Vec::new();
    }

    let address = format!("/ip4/{}/tcp/9099", machine.api_ip);
    vec![
        ("CLUSTER_NAMES_HOSTS", format!("{SITE_HOST}:{SITE_NAME}")),
        ("CLUSTER_NAMES_LISTENMULTIADDRESS", address),
        ("CLUSTER_NAMES_IPNSKEYS", format!("{SITE_NAME}:self")),
    ]
}

impl Sites {
    /// The site pauses on three days of the week, so that its IPNS record must be renewed.
    pub(super) async fn work(&mut self, world: &World) {
        if (1..=4).contains(&(world.day() % 7)) {
            self.publish(world, SITE_NAME, "--keep 3").await;
        } else if world.plan.has_settings_of_up() {
            self.publish(world, DATA_SET_NAME, "--replication 2").await;
        } else {
            self.publish(world, DATA_SET_NAME, "--keep 5").await;
        }
    }

    pub(super) async fn check(&self, world: &World) {
        let via = world.any_working();
        for (name, version) in &self.0 {
            let check = async || {
                let shown = read_name(&via, name, INDEX).await?;
                compare(Finding::SiteIsOutdated, &via, &shown, &version.index)
            };
            world.expect(check).await;
        }

        let first = world.first();
        let Some(site) = self.0.get(SITE_NAME).filter(|_| !first.has_kubo()) else {
            return;
        };
        let check = async || {
            let shown = fetch(first.site()).await?;
            let shown = String::from_utf8_lossy(&shown);
            compare(Finding::SiteIsOutdated, &first, &shown, &site.index)?;

            let resolve = first.daemon("name/resolve?nocache=true&offline=true");
            let path = field(resolve, "/Path").await.unwrap_or_else(|cause| cause);
            let expected = format!("/ipfs/{}", site.cid);
            compare(Finding::IpnsRecordIsOutdated, &first, &path, &expected)
        };
        world.expect(check).await;
    }

    async fn publish(&mut self, world: &World, name: &'static str, flags: &str) {
        let index = unique_text(world);
        let dir = world.work_dir().join(name);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(INDEX), &index).unwrap();
        fs::write(dir.join(CONSTANT_FILE), CONSTANT_TEXT).unwrap();

        if let Some(old) = self.0.remove(name) {
            world.ledger.set_fate(&old.cid, Fate::Unknown, "replaced");
        }
        let via = world.any_working();
        let command = format!("publish -Q {flags} {name} ./{name}");
        let publish = async || world.ctl(&via, &command).await;
        let Some(receipt) = world.perform(&via, publish).await else {
            return;
        };

        let cid = receipt.text.clone();
        world
            .acknowledge(&via, "publish", &cid, Fate::Pinned, receipt.into())
            .await;
        self.0.insert(name, Version { cid, index });
    }
}

/// Returns the CID that a name stands for on a machine.
pub(super) async fn current_cid(via: &Machine, name: &str) -> Result<String, String> {
    field(via.rest("GET", &format!("/names/{name}")), "/current/cid").await
}

async fn read_name(via: &Machine, name: &str, path: &str) -> Result<String, String> {
    let cid = current_cid(via, name).await?;
    let content = fetch(via.rest("GET", &format!("/content/{cid}/{path}"))).await?;
    Ok(String::from_utf8_lossy(&content).into_owned())
}

fn compare(finding: Finding, via: &Machine, shown: &str, last: &str) -> Result<(), Violation> {
    if shown == last {
        return Ok(());
    }
    Err(finding.because(format!("{} shows {shown:.200}, not {last:.60}", via.name)))
}
