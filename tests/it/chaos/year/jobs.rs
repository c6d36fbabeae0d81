//! The ordinary work of the cluster's users. Each job has a file, and checks its own results.
//!
//! A new job is a field of [`Jobs`], with a line in `work` and one in `check`.

mod dns;
mod expiry;
mod folder;
mod interrupted;
mod links;
mod mfs;
mod mirror;
mod quota;
mod sites;
mod slow_link;
mod tokens;
mod trash;
mod uploads;

use std::rc::Rc;

use self::expiry::Expiry;
use self::folder::Folder;
use self::links::Links;
use self::mfs::Mfs;
use self::mirror::Mirror;
use self::quota::Quota;
use self::sites::Sites;
use self::slow_link::SlowLink;
use self::tokens::Tokens;
use self::trash::Trash;
use self::uploads::{Api, Uploads};
use super::judge;
use super::world::{Fault, World};
use crate::chaos::machine::Machine;

pub(super) struct Jobs {
    uploads: Uploads,
    expiry: Expiry,
    mfs: Mfs,
    folder: Folder,
    sites: Sites,
    mirror: Mirror,
    links: Links,
    tokens: Tokens,
    quota: Quota,
    trash: Trash,
    slow_link: SlowLink,
}

impl Jobs {
    pub(super) fn new(world: &World) -> Self {
        Self {
            uploads: Uploads::default(),
            expiry: Expiry::default(),
            mfs: Mfs::default(),
            folder: Folder::default(),
            sites: Sites::default(),
            mirror: Mirror::new(world),
            links: Links::default(),
            tokens: Tokens::default(),
            quota: Quota::default(),
            trash: Trash::default(),
            slow_link: SlowLink::default(),
        }
    }

    /// Stores some files before the swap or the upgrade.
    pub(super) async fn store_first_files(&mut self, world: &World) {
        for machine in world.machines() {
            self.uploads.add(world, &machine, Api::Rest).await;
        }
        judge::wait_for_copies(world).await;
    }

    pub(super) async fn work(&mut self, world: &World) {
        self.expiry.release_expired(world);
        self.tokens.work(world).await;
        self.uploads.work(world, self.tokens.of_guest()).await;
        self.expiry.add(world, &world.any_working()).await;
        self.mfs.work(world).await;
        self.folder.work(world).await;
        self.sites.work(world).await;
        self.links.work(world).await;
        self.quota.work(world).await;
        self.trash.work(world).await;
        self.slow_link.work(world, &mut self.uploads).await;

        if let Some(fault) = world.fault()
            && fault.victim_responds()
        {
            self.work_on_victim(world, &fault.victim).await;
        }
    }

    pub(super) async fn check(&mut self, world: &World) {
        self.tokens.check(world).await;
        self.expiry.check(world).await;
        self.mfs.check(world).await;
        self.folder.check(world).await;
        self.sites.check(world).await;
        self.mirror.check(world).await;
        self.links.check(world).await;
        self.trash.check(world).await;
    }

    pub(super) async fn prepare_night(&mut self, world: &World) {
        self.mirror.release(world).await;
    }

    /// The clients of a machine know nothing of its fault.
    pub(super) async fn work_on_victim(&mut self, world: &World, victim: &Machine) {
        self.expiry.add(world, victim).await;
        self.uploads.add(world, victim, Api::Rest).await;
    }

    /// Makes the last writes of a machine, in a random order.
    pub(super) async fn write_before_failure(&mut self, world: &World, victim: &Machine) {
        let api = world.pick(Api::with_content(world));
        if world.one_in(2) {
            self.uploads.add(world, victim, api).await;
            self.mfs.write(world, victim).await;
        } else {
            self.mfs.write(world, victim).await;
            self.uploads.add(world, victim, api).await;
        }

        if !world.plan.has_settings_of_up() {
            judge::wait_for_copies(world).await;
        }
    }

    /// Cuts a machine off in the middle of an upload.
    pub(super) async fn cut_off_during_upload(&mut self, world: &World, victim: &Rc<Machine>) {
        interrupted::upload_and_cut_off(world, victim, &mut self.uploads).await;
    }

    /// Does what the users of a machine do after its failure.
    pub(super) async fn recover(&mut self, world: &World, fault: &Fault) {
        self.mfs.recover(world, fault).await;
    }
}

/// Returns the environment variables that make the first machine publish and follow names.
pub(super) fn settings_of_first_machine(machine: &Machine) -> Vec<(&'static str, String)> {
    let mut settings = sites::settings(machine);
    settings.extend(mirror::settings());
    settings
}

/// Returns content that no other write has.
fn unique_text(world: &World) -> String {
    let serial = rand::random::<u128>();
    format!("day {}, {serial:032x}\n", world.day()).repeat(40)
}
