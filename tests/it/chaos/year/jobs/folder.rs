//! A folder that changes every day. A deleted file can be brought back three weeks later.

use std::collections::BTreeMap;
use std::fs;

use super::unique_text;
use crate::chaos::year::findings::Finding;
use crate::chaos::year::world::World;

const NAME: &str = "diary";

/// The ages of a file, in days, at which it is deleted and brought back.
const AGE_OF_REMOVAL: u32 = 1;
const AGE_OF_RETURN: u32 = 22;

/// The file of every so many days is brought back, and then deleted again on the next day.
const DAYS_BETWEEN_RETURNS: u32 = 5;

struct Entry {
    text: String,
    /// The number of the version that has added it.
    version: String,
}

#[derive(Default)]
pub(super) struct Folder {
    /// The file of each day.
    entries: BTreeMap<u32, Entry>,
    /// The days whose files the folder has now.
    present: Vec<u32>,
}

impl Folder {
    pub(super) async fn work(&mut self, world: &World) {
        let today = world.day();
        if !world.plan.has_settings_of_up() {
            return;
        }

        for day in self
            .present
            .extract_if(.., |day| *day + AGE_OF_REMOVAL <= today)
        {
            remove(world, day).await;
        }

        let text = unique_text(world);
        fs::write(world.work_dir().join("entry.txt"), &text).unwrap();
        if let Some(printed) = change(world, &format!("put entry.txt {}", path(today))).await {
            let version = printed.split(' ').nth(3).unwrap().to_owned();
            self.entries.insert(today, Entry { text, version });
            self.present.push(today);
        }

        let Some(day) = today.checked_sub(AGE_OF_RETURN) else {
            return;
        };
        let entry = self.entries.get(&day);
        if let Some(Entry { version, .. }) = entry.filter(|_| day % DAYS_BETWEEN_RETURNS == 0) {
            let command = format!("cp --at {version} {} {NAME}/", path(day));
            self.present
                .extend(change(world, &command).await.map(|_| day));
        }
    }

    pub(super) async fn check(&self, world: &World) {
        let via = world.any_working();
        for day in &self.present {
            let check = async || {
                let shown = world.ctl(&via, &format!("cat {}", path(*day))).await?.text;
                if shown.trim() == self.entries[day].text.trim() {
                    return Ok(());
                }
                let cause = format!("{} shows {shown:.60} for day {day}", via.name);
                Err(Finding::FolderLacksFile.because(cause))
            };
            world.expect(check).await;
        }
    }
}

fn path(day: u32) -> String {
    format!("{NAME}/{day}.txt")
}

/// Runs a command until it succeeds, and returns what it has printed.
async fn change(world: &World, command: &str) -> Option<String> {
    let via = world.any_working();
    let run = async || world.ctl(&via, command).await;
    Some(world.perform(&via, run).await?.text)
}

/// Removes the file of a day. An attempt whose response was lost may have done so already.
async fn remove(world: &World, day: u32) {
    let via = world.any_working();
    let remove = async || {
        let listed = world.ctl(&via, &format!("ls {NAME}")).await?.text;
        let row_end = format!("| {day}.txt");
        if listed.lines().any(|row| row.ends_with(&row_end)) {
            world.ctl(&via, &format!("rm {}", path(day))).await?;
        }
        Ok(())
    };
    world.perform(&via, remove).await;
}
