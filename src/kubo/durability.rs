//! Writes Kubo's blocks to disk, which Kubo by default leaves to the operating system.
//!
//! Concurrent writes share one sync of the file system, as in a group commit. A round covers every
//! block that the daemon has stored before it began.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_http::dial::{self, Endpoint};
use cluster_types::Cid;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tracing::debug;

use super::block_storage::BlockStorage;
use super::{Client, Error};

/// How long the place of the blocks is remembered. It can change at a restart that nobody notices.
const STORAGE_LIFETIME: Duration = Duration::from_mins(5);

/// What a sync has achieved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Synced {
    /// The daemon's blocks are on disk.
    Certainly,
    /// The daemon's disk may be that of another machine.
    Possibly,
}

/// How a connection to the daemon has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disconnection {
    /// The daemon has stopped, or a reverse proxy keeps no idle connections.
    Closed,
    /// The other side has forgotten the connection or is silent, as after a power cut.
    Broken,
}

/// Returns whether a CID contains its whole DAG, so that the daemon stores no block for it.
pub fn is_inline_leaf(cid: &Cid) -> bool {
    cid.codec() == ipld::RAW && cid.hash().code() == ipld::names::IDENTITY
}

pub(super) struct Durability {
    /// The daemon's address, unless it is reached through an HTTP proxy.
    endpoint: Option<Endpoint>,
    /// The peer's directory. Nothing is synced until it is set.
    own_directory: OnceLock<PathBuf>,
    /// The place of the blocks, and when it was found. The lock is never held across an await.
    storage: Mutex<Option<(BlockStorage, Instant)>>,
    /// Lets one caller at a time look for that place.
    search: Semaphore,
    /// Lets one round run at a time. A round keeps its permit even if its caller leaves.
    turn: Arc<Semaphore>,
    /// The lock is never held across an await or a sync.
    rounds: Arc<Mutex<Rounds>>,
    /// Notified when Kubo has got blocks that may not be on disk.
    unsynced: Notify,
}

struct Rounds {
    n_begun: u64,
    /// The number of the last round that has ended, and its result.
    last: (u64, Result<(), Error>),
}

impl Durability {
    pub(super) fn new(endpoint: Option<Endpoint>) -> Self {
        let rounds = Rounds {
            n_begun: 0,
            last: (0, Ok(())),
        };
        Self {
            endpoint,
            own_directory: OnceLock::new(),
            storage: Mutex::default(),
            search: Semaphore::new(1),
            turn: Arc::new(Semaphore::new(1)),
            rounds: Arc::new(Mutex::new(rounds)),
            unsynced: Notify::new(),
        }
    }

    pub(super) fn is_daemon_local(&self) -> bool {
        match &self.endpoint {
            Some(Endpoint::Ip(ip, _)) => ip.is_loopback() || ip.is_unspecified(),
            Some(Endpoint::Name(name, ..)) => name == "localhost",
            Some(Endpoint::Unix(_)) => true,
            Some(Endpoint::Tls(..)) | None => false,
        }
    }

    fn known_storage(&self) -> Option<BlockStorage> {
        let (storage, found_at) = self.storage.lock().clone()?;
        (found_at.elapsed() < STORAGE_LIFETIME).then_some(storage)
    }

    /// Returns the result of a round that has begun after this call, and runs `sync` if no other
    /// caller has run one.
    async fn join_round(
        &self,
        sync: impl FnOnce() -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let n_before = self.rounds.lock().n_begun;
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let (number, result) = self.rounds.lock().last.clone();
        if number > n_before {
            return result;
        }

        let rounds = Arc::clone(&self.rounds);
        let round = tokio::task::spawn_blocking(move || {
            rounds.lock().n_begun += 1;
            let result = sync();

            let mut rounds = rounds.lock();
            rounds.last = (rounds.n_begun, result.clone());
            drop(turn);
            result
        });
        round.await.map_err(Error::reply)?
    }
}

impl Client {
    /// Turns [`Client::sync_blocks`] on. `own_directory` is the peer's, and may be on the same disk
    /// as the daemon's repository.
    pub fn enable_syncing(&self, own_directory: &Path) {
        let durability = &self.inner.durability;
        let _ = durability.own_directory.set(own_directory.to_owned());
    }

    /// Writes the blocks that the daemon has stored so far to disk, as far as that is within reach.
    pub async fn sync_blocks(&self) -> Result<Synced, Error> {
        if self.is_embedded() {
            return Ok(Synced::Certainly);
        }

        let durability = &self.inner.durability;
        let Some(own_directory) = durability.own_directory.get() else {
            return Ok(Synced::Possibly);
        };

        let storage = self.block_storage(own_directory).await?;
        let synced = match storage {
            BlockStorage::Synced => return Ok(Synced::Certainly),
            BlockStorage::Foreign => return Ok(Synced::Possibly),
            BlockStorage::OutOfReach => {
                durability.unsynced.notify_one();
                return Ok(Synced::Possibly);
            }
            BlockStorage::Machine | BlockStorage::Beside(_) => {
                durability.unsynced.notify_one();
                Synced::Possibly
            }
            BlockStorage::Directories(_) => Synced::Certainly,
        };

        let round = durability.join_round(move || {
            storage.sync().map_err(|cause| {
                Error::Reply(format!("cannot write Kubo's blocks to disk: {cause}"))
            })
        });
        let result = self.request_limit().enforce(Box::pin(round)).await?;
        result.inspect_err(|_| self.forget_block_storage())?;
        Ok(synced)
    }

    /// Returns whether the daemon does not sync its blocks, and a peer with this directory cannot
    /// do that either.
    pub async fn is_disk_out_of_reach(&self, own_directory: &Path) -> Result<bool, Error> {
        Ok(self.block_storage(own_directory).await? == BlockStorage::OutOfReach)
    }

    /// Makes the next sync look for the blocks again, because the daemon has restarted.
    pub fn forget_block_storage(&self) {
        *self.inner.durability.storage.lock() = None;
    }

    /// Waits until Kubo has blocks that may not be on disk, and then until an idle connection to it
    /// ends. That shows even a restart that falls between two requests.
    pub async fn wait_for_disconnection(&self) -> Disconnection {
        let durability = &self.inner.durability;
        durability.unsynced.notified().await;
        let Some(endpoint) = &durability.endpoint else {
            return std::future::pending().await;
        };

        let Ok(mut connection) = dial::connect(endpoint).await else {
            return Disconnection::Broken;
        };
        match connection.read(&mut [0]).await {
            Ok(_) => Disconnection::Closed,
            Err(_) => Disconnection::Broken,
        }
    }

    async fn block_storage(&self, own_directory: &Path) -> Result<BlockStorage, Error> {
        let durability = &self.inner.durability;
        if let Some(storage) = durability.known_storage() {
            return Ok(storage);
        }

        let search = async {
            let _turn = durability.search.acquire().await;
            if let Some(storage) = durability.known_storage() {
                return Ok(storage);
            }

            let storage = self.find_storage(own_directory).await?;
            debug!(target: "ipfshttp", "the unsynced blocks of the IPFS daemon: {storage:?}");
            *durability.storage.lock() = Some((storage.clone(), Instant::now()));
            Ok(storage)
        };
        self.request_limit().enforce(Box::pin(search)).await?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use cluster_config::IpfsHttp;
    use futures::future::join_all;
    use tokio::net::TcpListener;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn writes_during_a_round_share_the_next_one_and_its_failure() {
        let durability = Durability::new(None);
        let failure = Error::Reply("input/output error".into());
        let (begin, has_begun) = oneshot::channel();
        let (end, may_end) = mpsc::sync_channel(1);

        let first = durability.join_round(move || {
            begin.send(()).unwrap();
            may_end.recv().unwrap();
            Ok(())
        });
        let later = async {
            has_begun.await.unwrap();
            let writes = join_all((0..8).map(|_| {
                let failure = failure.clone();
                durability.join_round(move || Err(failure))
            }));
            futures::join!(writes, async { end.send(()).unwrap() }).0
        };

        let (first, later) = futures::join!(first, later);
        assert_eq!(first, Ok(()));
        assert_eq!(later, vec![Err(failure); 8]);
        assert_eq!(durability.rounds.lock().n_begun, 2);
    }

    #[tokio::test]
    async fn end_of_a_daemon_with_unsynced_blocks_is_noticed_without_a_request() {
        let daemon = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = daemon.local_addr().unwrap().port();
        let mut options = crate::Options::from(&IpfsHttp::default());
        options.node_multiaddress = format!("/ip4/127.0.0.1/tcp/{port}");

        let client = Client::with_options(options).unwrap();
        client.enable_syncing(Path::new("/nowhere"));
        let storage = (BlockStorage::OutOfReach, Instant::now());
        *client.inner.durability.storage.lock() = Some(storage);
        assert_eq!(client.sync_blocks().await, Ok(Synced::Possibly));

        let stop = async { drop(daemon.accept().await) };
        let (ending, ()) = futures::join!(client.wait_for_disconnection(), stop);
        assert_eq!(ending, Disconnection::Closed);
    }
}
