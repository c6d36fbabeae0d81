//! Locks on an archive, as in restic: `prune` needs an exclusive lock, and the other commands share
//! one.
//!
//! A command writes its lock file and then looks for others, so of two that start together at least
//! one sees the other. The lock file is never written again, and signs of life go to a second file.
//! A lock ends when its file is deleted, or else when a third file says so, because the credentials
//! may not allow deleting. So if neither has happened, no command has taken its owner for dead.

use std::cell::Cell;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::storage::{Archive, Found, LOCK};
use crate::{Error, Progress, Result};

const HEARTBEAT_EVERY: Duration = Duration::from_secs(60);

/// Silence after which the owner of a lock counts as dead, in seconds.
const STALE_AFTER_SECONDS: i64 = 600;

/// How long a command that ends tries to delete its lock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);

const MAX_LOCK_BYTES: u64 = 4096;

const SHARED: &str = ".shared";
const EXCLUSIVE: &str = ".exclusive";
const HEARTBEAT: &str = ".alive";
const ENDED: &str = ".ended";

/// What every command needs.
pub struct Context<'a> {
    /// The archive.
    pub archive: &'a Archive,
    /// Receives the command's reports.
    pub progress: &'a dyn Progress,
    /// How long to wait for the lock of another command.
    pub lock_timeout: Duration,
    /// Ends the command with [`Error::Interrupted`].
    pub stop: CancellationToken,
}

/// What a command does to the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// It continues without a lock if the archive cannot be written.
    Read,
    Add,
    /// If the archive is full, it starts without a lock, and takes one as soon as it has freed
    /// space.
    Delete,
}

/// The content of a lock file.
#[derive(Serialize, Deserialize)]
struct Owner {
    host: String,
    pid: u32,
    /// The boot, the PID namespace and the user for which `/proc` shows the process. Empty if they
    /// are unknown.
    process_table: String,
}

impl Owner {
    fn this_process() -> Self {
        use std::os::unix::fs::MetadataExt as _;
        let process_table = || {
            let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
            let namespace = std::fs::read_link("/proc/self/ns/pid").ok()?;
            let user = std::fs::metadata("/proc/self").ok()?.uid();
            Some(format!("{} {} {user}", boot.trim(), namespace.display()))
        };

        let host = gethostname::gethostname().to_string_lossy().into_owned();
        Self {
            host,
            pid: std::process::id(),
            process_table: process_table().unwrap_or_default(),
        }
    }

    fn has_exited(&self) -> bool {
        !self.process_table.is_empty()
            && self.process_table == Self::this_process().process_table
            && std::fs::exists(format!("/proc/{}", self.pid)).is_ok_and(|exists| !exists)
    }
}

/// A lock that this command has asked for.
pub(crate) struct Lock<'a> {
    archive: &'a Archive,
    name: String,
    /// Whether the lock file has been written.
    is_held: Cell<bool>,
}

impl Context<'_> {
    /// Runs `work` with a lock. However the work ends, its unfinished uploads are aborted and the
    /// lock is released.
    pub(crate) async fn locked<T>(
        &self,
        access: Access,
        work: impl AsyncFnOnce(&Lock<'_>) -> Result<T>,
    ) -> Result<T> {
        let kind = if access == Access::Delete {
            EXCLUSIVE
        } else {
            SHARED
        };
        let name = format!("{:016x}{kind}", rand::random::<u64>());
        let lock = Lock {
            archive: self.archive,
            name,
            is_held: Cell::new(false),
        };

        let run = async {
            let not_written = lock.acquire(self.lock_timeout, access).await?;
            if let Some(cause) = not_written {
                match access {
                    Access::Read => self.progress.warn(&format!(
                        "continuing without a lock, so do not prune meanwhile: {cause}"
                    )),
                    Access::Add => return Err(Error::Storage(cause)),
                    Access::Delete => {}
                }
            }

            tokio::select! {
                result = work(&lock) => result,
                lost = lock.keep_alive() => Err(lost),
            }
        };
        let result = self
            .stop
            .run_until_cancelled(Box::pin(run))
            .await
            .unwrap_or(Err(Error::Interrupted));

        self.archive.abort_uploads(self.progress).await;

        // A lock that stays behind becomes stale.
        let _ = tokio::time::timeout(RELEASE_TIMEOUT, lock.end(&lock.name)).await;
        result
    }
}

impl Lock<'_> {
    /// Fails if another command may have taken over. Call it after each write that relies on the
    /// lock, because the process can stall between a check and the write.
    pub(crate) async fn check(&self) -> Result<()> {
        if !self.is_held.get() {
            return self.acquire(Duration::ZERO, Access::Delete).await.map(drop);
        }

        let files = self.archive.list(LOCK, |_| true).await?;
        let is_valid =
            files.contains_key(&self.name) && !files.contains_key(&format!("{}{ENDED}", self.name));
        if is_valid {
            Ok(())
        } else {
            Err(Error::LockLost)
        }
    }

    /// Waits until no live lock excludes this one. Returns the cause if the lock file cannot be
    /// written.
    async fn acquire(&self, timeout: Duration, access: Access) -> Result<Option<String>> {
        let began = Instant::now();
        let owner = serde_json::to_vec(&Owner::this_process()).unwrap_or_default();
        loop {
            let refusal = match self.archive.put(LOCK, &self.name, owner.clone()).await {
                Ok(()) => None,
                Err(Error::Storage(cause)) if !self.is_held.get() => Some(cause),
                Err(error) => return Err(error),
            };
            self.is_held.set(refusal.is_none());

            let Some(holder) = self.conflict().await? else {
                return Ok(refusal);
            };

            if self.is_held.get() {
                match self.archive.delete(LOCK, &self.name).await {
                    Ok(()) => self.is_held.set(false),
                    // A shared lock may stay while it waits, because it does not disturb a prune
                    // that is running.
                    Err(Error::Storage(_)) if access != Access::Delete => {}
                    Err(error) => return Err(error),
                }
            }

            if began.elapsed() >= timeout {
                return Err(Error::Locked(holder));
            }
            // The pause is random, so that two commands do not keep meeting each other.
            sleep(Duration::from_millis(rand::random_range(500..3000))).await;
        }
    }

    /// Ends the stale locks that exclude this one, and describes a live one.
    async fn conflict(&self) -> Result<Option<String>> {
        let files = self.archive.list(LOCK, |_| true).await?;
        // Ages are measured by the storage's clock if possible, so that the clocks of the machines
        // do not matter.
        let now = match files.get(&self.name) {
            Some(own) => own.modified_at,
            None if self.is_held.get() => return Err(Error::LockLost),
            None => jiff::Timestamp::now().as_second(),
        };

        let is_exclusive = self.name.ends_with(EXCLUSIVE);
        // Only a prune clears away the locks that have ended, and it stops trying at the first
        // refusal.
        let mut clears = is_exclusive;
        for (name, file) in files.iter().filter(|(name, _)| **name != self.name) {
            let excludes = name.ends_with(EXCLUSIVE) || (is_exclusive && name.ends_with(SHARED));
            if !excludes {
                continue;
            }
            if files.contains_key(&format!("{name}{ENDED}")) {
                clears = clears && self.delete(name, &["", HEARTBEAT, ENDED]).await.is_ok();
                continue;
            }

            let heartbeat = files.get(&format!("{name}{HEARTBEAT}")).unwrap_or(file);
            // A date far in the future stems from a clock that was wrong, and a live owner's next
            // heartbeat corrects it. A prune without a lock does not know the storage's clock, so
            // it cannot tell.
            let is_recent = |at: i64| {
                now - at < STALE_AFTER_SECONDS
                    && (at - now < STALE_AFTER_SECONDS || is_exclusive && !self.is_held.get())
            };
            if is_recent(heartbeat.modified_at) || is_recent(file.modified_at) {
                let owner = match self.archive.get(LOCK, name, MAX_LOCK_BYTES).await? {
                    Found::Missing => continue,
                    found => found
                        .present()
                        .and_then(|json| serde_json::from_slice::<Owner>(&json).ok()),
                };
                if !owner.as_ref().is_some_and(Owner::has_exited) {
                    return Ok(Some(describe_holder(name, owner)));
                }
            }

            match self.end(name).await {
                // If its owner has only stalled, the last checks of `create` and `prune` still keep
                // them apart.
                Err(Error::Storage(_)) => {}
                ended => ended?,
            }
        }
        Ok(None)
    }

    /// Sends heartbeats until the lock is lost. A request that fails is made up for by the next.
    async fn keep_alive(&self) -> Error {
        loop {
            sleep(HEARTBEAT_EVERY).await;
            if !self.is_held.get() {
                continue;
            }
            if matches!(self.check().await, Err(Error::LockLost)) {
                return Error::LockLost;
            }

            let _ = self
                .archive
                .put(LOCK, &format!("{}{HEARTBEAT}", self.name), Vec::new())
                .await;
        }
    }

    async fn end(&self, name: &str) -> Result<()> {
        match self.delete(name, &["", HEARTBEAT]).await {
            Err(Error::Storage(_)) => {
                self.archive
                    .put(LOCK, &format!("{name}{ENDED}"), Vec::new())
                    .await
            }
            deleted => deleted,
        }
    }

    async fn delete(&self, name: &str, suffixes: &[&str]) -> Result<()> {
        for suffix in suffixes {
            self.archive
                .delete(LOCK, &format!("{name}{suffix}"))
                .await?;
        }
        Ok(())
    }
}

/// Describes the command that holds the lock `name`, for [`Error::Locked`].
fn describe_holder(name: &str, owner: Option<Owner>) -> String {
    let holder = match owner {
        Some(owner) => format!("process {} on {}", owner.pid, owner.host),
        None => "another command".to_owned(),
    };
    format!(
        "{holder}, whose lock {} ends {} minutes after it stops",
        LOCK.file(name),
        STALE_AFTER_SECONDS / 60
    )
}
