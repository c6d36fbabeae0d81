//! The `adopt` command: makes a stopped Kubo's repository the embedded node's. See
//! `docs/design/adoption.md`.
//!
//! ```text
//! repository, datastore ─▶ identity (peer ID, keys, swarm key) ─▶ blocks ─▶ roots (pins, MFS) ─▶ settings
//! ```
//!
//! Invariants:
//! - Nothing of Kubo's is changed, except that `--delete-blocks` deletes a block file after the
//!   block is durable here.
//! - The node refuses to start until the last step, so it cannot collect blocks whose pins are
//!   still to come.
//! - Every step can be repeated.
//! - Nothing is written if a restriction of Kubo would be lost, unless the user has accepted that.

mod blocks;
mod datastore;
mod denylists;
mod error;
mod identity;
mod kubo_config;
mod repository;
mod roots;
mod settings;
mod translate;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ::blockstore::blocks::Coverage;
use ::blockstore::{Repo, RepoArgs};
use ::node::UNFINISHED_ADOPTION;
use cluster_compat::config::{Config, make_folder, write_private};
use cluster_compat::go::size;

use self::denylists::Denylists;
use self::error::{Error, advise, in_file};
use self::repository::Repository;
use super::{Context, NAME, help, owner, release_lock, up};
use crate::cli::exit::{Failure, print, print_error};
use crate::cli::paths;
use crate::cli::table::{Command, Flag, Run, Values};
use crate::daemon::allow_open_files;
use crate::daemon::service_json::read_to_rewrite;

const ACCEPTS_LOSS: &str = "accept-lost-restrictions";

/// Exit code if data was not taken over. `pin import` uses the same code.
const INCOMPLETE: u8 = 4;

/// The content of the marker of an unfinished adoption that has to create the peer.
const NEW_PEER: &str = "new peer\n";

/// Longest wait for the block index, which must scan the packs that were written before a kill.
const INDEX_TIMEOUT: Duration = Duration::from_secs(3600);

/// Maximum number of losses that are listed. The others are counted.
const MAX_LISTED: usize = 1000;

pub(super) fn command() -> Command {
    Command {
        name: "adopt",
        usage: "Moves a stopped Kubo's identity, keys, pins and content into the embedded IPFS \
                node",
        args_usage: "[kubo-directory]",
        description: help::ADOPT,
        flags: vec![
            Flag::bool(
                "delete-blocks",
                "delete each of Kubo's block files once it is safely copied",
            ),
            Flag::bool(
                ACCEPTS_LOSS,
                "continue although the node would lack restrictions that Kubo has",
            ),
        ],
        ..Command::default()
    }
}

/// What was not taken over.
#[derive(Default)]
struct Leftovers {
    /// The first of the blocks, pins, keys and records that are lost without Kubo's repository.
    losses: Vec<String>,
    n_losses: usize,
    /// Settings, and other things whose absence loses no data.
    remarks: Vec<String>,
}

impl Leftovers {
    fn lose(&mut self, what: String) {
        self.n_losses += 1;
        if self.losses.len() < MAX_LISTED {
            self.losses.push(what);
        }
    }

    fn print(&self) {
        print("Not taken over:\n");
        // The lines quote names from the repository.
        for line in self.remarks.iter().chain(&self.losses) {
            print(&format!("  - {}\n", line.replace(char::is_control, " ")));
        }

        if self.n_losses > self.losses.len() {
            print(&format!(
                "  - and {} more\n",
                self.n_losses - self.losses.len()
            ));
        }
    }
}

/// Runs `job` with the rights of the user who started the program, because Kubo often has a user of
/// its own.
fn as_caller<T>(job: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    owner::as_caller(|| Ok(job())).map_err(Error::Rights)?
}

/// Runs `work` on several threads, and returns the first error.
fn on_threads(n_threads: usize, work: impl Fn() -> Result<(), Error> + Sync) -> Result<(), Error> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..n_threads)
            .map(|_| std::thread::Builder::new().spawn_scoped(scope, &work))
            .collect();

        for thread in threads {
            let thread = thread.map_err(Error::Thread)?;
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(())
    })
}

pub(super) async fn run(context: &Context, run: &Run) -> Result<(), Failure> {
    let dir = match run.args.first() {
        Some(dir) => PathBuf::from(dir),
        None => std::env::var_os("IPFS_PATH").map_or_else(|| paths::home(".ipfs"), PathBuf::from),
    };
    let dir = std::path::absolute(&dir)
        .map_err(in_file(&dir))
        .map_err(fail)?;

    let lock = context.lock()?;
    let result = adopt(context, &dir, &run.flags).await;
    release_lock(lock, result)
}

/// It performs blocking I/O, because no other task runs.
async fn adopt(context: &Context, dir: &Path, flags: &Values) -> Result<(), Failure> {
    allow_open_files();
    let config = settings::load(context).await?;
    if context.service_json().exists() {
        // The file is rewritten last. A refusal at that point would leave the node unable to start.
        read_to_rewrite(&context.service_json()).map_err(fail)?;
    }

    let mut left = Leftovers::default();
    let kubo = as_caller(|| Repository::open(dir, &context.folder, &mut left)).map_err(fail)?;
    let node_dir = config.embedded.path(&context.folder);
    identity::check(&kubo, &config).map_err(fail)?;

    let marker = node_dir.join(UNFINISHED_ADOPTION);
    let earlier = std::fs::read_to_string(&marker).ok();
    let is_new = !context.service_json().exists() || earlier.as_deref() == Some(NEW_PEER);

    let denylists = as_caller(|| Denylists::read(dir)).map_err(fail)?;
    let translation = settings::plan(&kubo, &config, is_new)?;
    let mut lost = [&translation.lost_restrictions[..], &denylists.unsearched].concat();
    lost.extend(denylists.override_by(&context.env));
    if !lost.is_empty() && !flags.bool(ACCEPTS_LOSS) {
        return Err(fail(refusal(&lost)));
    }
    left.remarks.extend(lost);
    left.remarks.extend_from_slice(&translation.remarks);

    denylists.copy_to(&context.folder).await.map_err(fail)?;
    let has_denylists = !denylists.lists.is_empty();
    if has_denylists {
        let copies = context.folder.join(denylists::DIRECTORY);
        let remark = format!(
            "later changes of Kubo's denylists; the node reads {}",
            copies.display()
        );
        left.remarks.push(remark);
    }

    // The marker is written only when the blocks are known to fit, because it stops the node.
    make_folder(&node_dir).map_err(fail)?;
    let repo = open_store(&kubo, &config).map_err(fail)?;
    let plan = blocks::Plan::new(&kubo, &repo, flags.bool("delete-blocks")).map_err(fail)?;
    write_private(&marker, if is_new { NEW_PEER } else { "" }).map_err(fail)?;

    let n_keys = identity::install(&kubo, &config, &repo, &mut left).map_err(unfinished)?;
    plan.copy(&mut left).map_err(unfinished)?;

    print_error("Checking the pins.\n");
    roots::install(&kubo, &repo, &mut left).map_err(unfinished)?;

    let stat = repo.stat();
    repo.stop().map_err(unfinished)?;

    // A kill can come between the two files.
    if is_new && !(context.service_json().exists() && context.identity_json().exists()) {
        up::create_default(context)?;
    }
    settings::switch(
        context,
        &kubo,
        &translation,
        stat.n_bytes,
        has_denylists,
        &mut left,
    )
    .await?;
    let advice = roots::offer_to_cluster(context, &kubo, is_new).await?;
    std::fs::remove_file(&marker)
        .map_err(in_file(&marker))
        .map_err(fail)?;

    print(&format!(
        "Adopted the IPFS node {}.\nBlocks: {} ({}) | Pins: {} | IPNS keys: {n_keys}\n\
         Start the peer with `{NAME} up`, and keep Kubo stopped.\n{advice}",
        kubo.identity.id,
        stat.n_objects,
        size::bytes(stat.n_bytes),
        kubo.data.pins.len(),
    ));
    if !translation.taken.is_empty() {
        print(&format!(
            "Settings taken over: {}\n",
            translation.taken.join(", ")
        ));
    }
    left.remarks.push("Kubo's other settings".to_owned());
    left.print();

    match left.n_losses {
        0 => Ok(()),
        n => Err(fail(format!(
            "{n} of its items were not taken over; keep {}",
            dir.display()
        ))
        .with_code(INCOMPLETE)),
    }
}

fn fail(cause: impl Display) -> Failure {
    Failure::new("adopting Kubo's repository", cause)
}

/// Reports a step that failed while the marker keeps the node from starting.
fn unfinished(cause: impl Display) -> Failure {
    fail(format!(
        "{cause}. Nothing is lost; repeat the command to continue"
    ))
}

/// Explains that the adoption would lose restrictions.
fn refusal(lost: &[String]) -> String {
    let lines: Vec<String> = lost
        .iter()
        .map(|line| line.replace(char::is_control, " "))
        .collect();
    format!(
        "the embedded node would lack these restrictions of Kubo:\n  - {}\nNothing was changed. \
         Keep using Kubo, or repeat the command with --{ACCEPTS_LOSS}",
        lines.join("\n  - ")
    )
}

/// Opens the node's block store without its limit, which is raised afterwards, and without garbage
/// collection.
fn open_store(kubo: &Repository, config: &Config) -> Result<Repo, Error> {
    let mut args = RepoArgs::new(
        &config.embedded,
        config.blockstore.value.clone(),
        &config.folder,
        kubo.identity.id,
    );

    args.blockstore.auto_gc = false;
    if args.blockstore.directories.is_empty() {
        args.max_bytes = u64::MAX / 4;
    }

    let repo = Repo::open(&args)?;
    let is_indexed = repo
        .blocks()
        .health
        .wait_for_within(Coverage::Complete, INDEX_TIMEOUT);
    if is_indexed {
        Ok(repo)
    } else {
        Err(Error::IncompleteIndex)
    }
}
