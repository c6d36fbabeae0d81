//! Files that are written with `ipfs files write`, which flushes by default.

use std::collections::{BTreeMap, VecDeque};

use test_support::with_file;

use super::unique_text;
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::requests::{fetch, field, last_document};
use crate::chaos::year::calendar::Failure;
use crate::chaos::year::findings::{Finding, Violation};
use crate::chaos::year::operator::restore_mfs_if_asked;
use crate::chaos::year::world::{Fault, World};

/// The oldest files of a machine beyond this number are removed.
const N_FILES: usize = 4;

struct File {
    name: String,
    cid: String,
}

#[derive(Default)]
pub(super) struct Mfs {
    /// The files of each machine, by its name. The oldest is first.
    trees: BTreeMap<String, VecDeque<File>>,
    n_written: usize,
}

impl Mfs {
    pub(super) async fn work(&mut self, world: &World) {
        let via = world.any_working();
        self.write(world, &via).await;

        let files = self.trees.entry(via.name.clone()).or_default();
        while files.len() > N_FILES {
            let file = files.pop_front().unwrap();
            world.ledger.set_fate(&file.cid, Fate::Unknown, "files rm");
            let command = format!("files/rm?arg=/{}&force=true", file.name);
            let remove = async || fetch(via.proxy(&command)).await;
            world.perform(&via, remove).await;
        }
    }

    pub(super) async fn write(&mut self, world: &World, via: &Machine) {
        self.n_written += 1;
        let name = format!("note-{}", self.n_written);
        let text = unique_text(world);

        let attempt = async || {
            let write = via.proxy(&format!("files/write?arg=/{name}&create=true"));
            let upload = world.upload(via, with_file(write, text.as_bytes())).await?;
            let cid = field(via.proxy(&format!("files/stat?arg=/{name}")), "/Hash").await?;
            Ok((cid, upload))
        };
        let Some((cid, upload)) = world.perform(via, attempt).await else {
            return;
        };

        // With Go's settings, MFS is not replicated.
        let fate = if world.plan.has_settings_of_up() {
            Fate::InMfs
        } else {
            Fate::Unknown
        };
        world
            .acknowledge(via, "files write", &cid, fate, upload)
            .await;
        let files = self.trees.entry(via.name.clone()).or_default();
        files.push_back(File { name, cid });
    }

    pub(super) async fn check(&mut self, world: &World) {
        let machine = world.any_working();
        let check = async || self.check_tree(world, &machine).await;
        if world.expect(check).await.is_none() {
            self.forget(world, &machine);
        }
    }

    /// After a failure, the files are there again, by themselves or by the command that health
    /// names.
    pub(super) async fn recover(&mut self, world: &World, fault: &Fault) {
        let machine = &fault.victim;
        let failure = fault.incident.failure;
        if failure == Failure::Destroyed {
            return;
        }
        let loses_writes = matches!(
            failure,
            Failure::RestoredDisk | Failure::PowerCut | Failure::FailedDisk
        );
        if loses_writes && !world.plan.has_settings_of_up() {
            return self.trees.clear();
        }

        let check = async || {
            if failure == Failure::RestoredDisk {
                restore_mfs_if_asked(world, machine).await?;
            }
            self.check_tree(world, machine).await
        };
        if world.expect(check).await.is_none() {
            self.forget(world, machine);
        }
    }

    async fn check_tree(&self, world: &World, machine: &Machine) -> Result<(), Violation> {
        let listing = last_document(machine.proxy("files/ls?arg=/&long=true")).await?;
        let entries = listing["Entries"].as_array().cloned().unwrap_or_default();

        for file in self.trees.get(&machine.name).into_iter().flatten() {
            let mut entries = entries.iter();
            if !entries.any(|it| it["Name"] == *file.name && it["Hash"] == *file.cid) {
                let fact = format!("is not /{} on {}", file.name, machine.name);
                return Err(world.violation_about(Finding::MfsFileIsMissing, &file.cid, &fact));
            }
        }
        Ok(())
    }

    /// Each loss is reported once.
    fn forget(&mut self, world: &World, machine: &Machine) {
        for file in self.trees.remove(&machine.name).unwrap_or_default() {
            world.ledger.set_fate(&file.cid, Fate::Unknown, "reported");
        }
    }
}
