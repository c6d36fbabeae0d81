//! Locks on an archive, as in restic: `prune` needs an exclusive lock, and the other commands share one.
//!
//! A command writes its lock file and then looks for others, so of two that start together at least one sees the other.
//! The lock file is never written again, and signs of life go to a second file. So if the lock file still exists, no
//! command has taken its owner for dead.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::storage::{Archive, LOCK};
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
    Delete,
}

/// The content of a lock file.
#[derive(Serialize, Deserialize)]
struct Owner {
    host: String,
    pid: u32,
    /// The boot, the PID namespace and the user for which `/proc` shows the process. Empty if they are unknown.
    process_table: String,
}

impl Owner {
    fn this_process() -> Self {
        use std::os::unix::fs::MetadataExt as _;
        let process_table = || {
            let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
            let namespace = std::fs::read_link("/proc/self/ns/pid").ok()?;
            Some(format!(
                "{} {} {}",
                boot.trim(),
                namespace.display(),
                std::fs::metadata("/proc/self").ok()?.uid()
            ))
        };
        let host = gethostname::gethostname().to_string_lossy().into_owned();
        Self { host, pid: std::process::id(), process_table: process_table().unwrap_or_default() }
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
}

impl Context<'_> {
    /// Runs `work` with a lock, and releases it however the work ends.
    pub(crate) async fn locked<T>(
        &self,
        access: Access,
        work: impl AsyncFnOnce(&Lock<'_>) -> Result<T>,
    ) -> Result<T> {
        let kind = if access == Access::Delete { EXCLUSIVE } else { SHARED };
        let lock = Lock { archive: self.archive, name: format!("{:016x}{kind}", rand::random::<u64>()) };
        let run = async {
            match lock.acquire(self.lock_timeout).await {
                Err(Error::Storage(cause)) if access == Access::Read => {
                    self.progress
                        .warn(&format!("continuing without a lock, so do not prune meanwhile: {cause}"));
                    return work(&lock).await;
                }
                acquired => acquired?,
            }
            tokio::select! {
                result = work(&lock) => result,
                lost = lock.keep_alive() => Err(lost),
            }
        };
        let result = self.stop.run_until_cancelled(Box::pin(run)).await.unwrap_or(Err(Error::Interrupted));
        // A lock that stays behind becomes stale.
        let _ = tokio::time::timeout(RELEASE_TIMEOUT, lock.remove(&lock.name)).await;
        result
    }
}

impl Lock<'_> {
    /// Fails if another command may have taken over. Call it after each write that relies on the lock, because the
    /// process can stall between a check and the write.
    pub(crate) async fn check(&self) -> Result<()> {
        if self.archive.exists(LOCK, &self.name).await? { Ok(()) } else { Err(Error::LockLost) }
    }

    async fn acquire(&self, timeout: Duration) -> Result<()> {
        let (began, owner) = (Instant::now(), serde_json::to_vec(&Owner::this_process()).unwrap_or_default());
        loop {
            self.archive.put(LOCK, &self.name, owner.clone()).await?;
            let Some(holder) = self.conflict().await? else { return Ok(()) };
            self.archive.delete(LOCK, &self.name).await?;
            if began.elapsed() >= timeout {
                return Err(Error::Locked(holder));
            }
            // The pause is random, so that two commands do not keep meeting each other.
            sleep(Duration::from_millis(rand::random_range(500..3000))).await;
        }
    }

    /// Deletes the stale locks that exclude this one, and describes a live one.
    async fn conflict(&self) -> Result<Option<String>> {
        let files = self.archive.list(LOCK, |_| true).await?;
        // Ages are measured by the storage's clock, so the clocks of the machines do not matter.
        let now = files.get(&self.name).ok_or(Error::LockLost)?.modified_at;
        for (name, file) in files.iter().filter(|(name, _)| **name != self.name) {
            if !(name.ends_with(EXCLUSIVE) || name.ends_with(SHARED) && self.name.ends_with(EXCLUSIVE)) {
                continue;
            }
            let Some(owner) = self.archive.get(LOCK, name, MAX_LOCK_BYTES).await? else { continue };
            let owner = serde_json::from_slice::<Owner>(&owner).ok();
            let heartbeat = files.get(&format!("{name}{HEARTBEAT}")).unwrap_or(file);
            let silence = now - heartbeat.modified_at.max(file.modified_at);
            if silence < STALE_AFTER_SECONDS && !owner.as_ref().is_some_and(Owner::has_exited) {
                let owner = owner.map(|owner| format!("process {} on {}", owner.pid, owner.host));
                return Ok(Some(format!(
                    "{}, whose lock ends {} minutes after it stops",
                    owner.unwrap_or_else(|| LOCK.file(name)),
                    STALE_AFTER_SECONDS / 60
                )));
            }
            self.remove(name).await?;
        }
        Ok(None)
    }

    /// Sends heartbeats until the lock is lost. A request that fails is made up for by the next.
    async fn keep_alive(&self) -> Error {
        loop {
            sleep(HEARTBEAT_EVERY).await;
            if matches!(self.check().await, Err(Error::LockLost)) {
                return Error::LockLost;
            }
            let _ = self.archive.put(LOCK, &format!("{}{HEARTBEAT}", self.name), Vec::new()).await;
        }
    }

    async fn remove(&self, name: &str) -> Result<()> {
        self.archive.delete(LOCK, name).await?;
        self.archive.delete(LOCK, &format!("{name}{HEARTBEAT}")).await
    }
}
