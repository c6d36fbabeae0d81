//! Share links. Each works until its date, or until its file is removed, and never afterwards.

use std::time::Duration;

use super::sites::{CONSTANT_FILE, CONSTANT_TEXT};
use super::unique_text;
use super::uploads::{Api, Removal, remove, upload};
use crate::chaos::jobs::SITE_NAME;
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::year::findings::{Finding, Violation};
use crate::chaos::year::time::{days_and_a_half, in_hours};
use crate::chaos::year::world::World;

const LIFETIME_IN_DAYS: u32 = 10;

/// The ages of a link, in days, at which things happen to it.
const AGE_OF_REMOVAL: u32 = 2;
const AGE_OF_SECOND_UPLOAD: u32 = 8;
const AGE_OF_LAST_CHECK: u32 = 13;

const ADDRESS: &str = "http://files.example.org";

/// What is shared, in turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Story {
    /// A file that outlasts the link.
    File,
    /// A file that is removed to end the link, and is later stored again.
    RemovedFile,
    /// A page that every version of the site has.
    Page,
}

struct Link {
    story: Story,
    path: String,
    text: String,
    /// The CID of a file that was uploaded for the link.
    cid: Option<String>,
    day: u32,
    ends_at: Duration,
}

#[derive(Default)]
pub(super) struct Links(Vec<Link>);

impl Links {
    pub(super) async fn work(&mut self, world: &World) {
        for link in &mut self.0 {
            link.age(world).await;
        }
        self.0.retain(|it| world.day() < it.day + AGE_OF_LAST_CHECK);

        if world.day() % 7 == 2 {
            let stories = [Story::Page, Story::RemovedFile, Story::File];
            let story = stories[world.day() as usize / 7 % stories.len()];
            self.0.extend(Link::create(world, story).await);
        }
    }

    pub(super) async fn check(&self, world: &World) {
        let via = world.any_working();
        for link in &self.0 {
            world.expect(async || link.check(world, &via).await).await;
        }
    }
}

impl Link {
    async fn create(world: &World, story: Story) -> Option<Self> {
        let (text, cid) = if story == Story::Page {
            (CONSTANT_TEXT.to_owned(), None)
        } else {
            let text = unique_text(world);
            let cid = store(world, &text).await?;
            (text, Some(cid))
        };

        let via = world.any_working();
        let lifetime = days_and_a_half(LIFETIME_IN_DAYS);
        let expiry = in_hours(lifetime);
        let page = format!("{SITE_NAME}/{CONSTANT_FILE}");
        let target = cid.as_ref().unwrap_or(&page);
        let command = format!("share --expire-in {expiry} --address {ADDRESS} {target}");
        let share = async || world.ctl(&via, &command).await;
        let url = world.perform(&via, share).await?.text;
        world.journal.count("share link", &Ok(()));

        Some(Self {
            story,
            path: url.strip_prefix(ADDRESS).unwrap().to_owned(),
            text,
            cid,
            day: world.day(),
            ends_at: world.now() + lifetime,
        })
    }

    async fn age(&mut self, world: &World) {
        let Some(cid) = &self.cid else { return };
        match (self.story, world.day() - self.day) {
            (Story::RemovedFile, AGE_OF_REMOVAL) => {
                remove(world, cid, Removal::Rest).await;
                self.ends_at = world.now();
            }
            (Story::RemovedFile, AGE_OF_SECOND_UPLOAD) => {
                store(world, &self.text).await;
            }
            (_, AGE_OF_LAST_CHECK) => remove(world, cid, Removal::Rest).await,
            _ => {}
        }
    }

    async fn check(&self, world: &World, via: &Machine) -> Result<(), Violation> {
        let response = via.rest("GET", &self.path).send().await;
        let response = response.map_err(|cause| cause.to_string())?;
        let status = response.status();
        let body = response.text().await.map_err(|cause| cause.to_string())?;

        let age = world.day() - self.day;
        let is_valid = world.now() < self.ends_at;
        let finding = match self.story {
            _ if is_valid && body == self.text => return Ok(()),
            _ if !is_valid && status.is_client_error() => return Ok(()),
            Story::Page if is_valid && age > 0 => Finding::LinkEndsWithItsVersion,
            _ if is_valid => Finding::LinkEndsEarly,
            Story::RemovedFile if age >= AGE_OF_SECOND_UPLOAD => Finding::EndedLinkWorksAgain,
            _ => Finding::LinkOutlivesItsEnd,
        };
        Err(finding.because(format!(
            "the link of day {} to a {:?} gets {status} from {}",
            self.day, self.story, via.name
        )))
    }
}

/// Uploads a file, and returns its CID.
async fn store(world: &World, text: &str) -> Option<String> {
    let via = world.any_working();
    let attempt = async || upload(world, &via, Api::Rest, text).await;
    let (cid, upload) = world.perform(&via, attempt).await?;
    world
        .acknowledge(&via, "Rest", &cid, Fate::Pinned, upload)
        .await;
    Some(cid)
}
