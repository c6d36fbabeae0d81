//! Runs and times the operations that both sides perform with other Kubo daemons.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::conditions::Condition;
use crate::network::multi_host::internet::Internet;
use crate::network::multi_host::internet::crowd::Crowd;
use crate::network::multi_host::internet::daemon::{AddedFile, Daemon, Program};
use crate::network::multi_host::internet::home::{Home, Nat};

/// The timeout of each step of an operation.
const TIMEOUT: Duration = Duration::from_secs(60);

/// After a download, the reader cancels its wants. Kubo redials a peer that it loses meanwhile.
const CANCELLATION_TIME: Duration = Duration::from_secs(1);

/// A file has several blocks, and exceeds the 128 KiB that a relay forwards.
const FILE_BYTES: usize = 300_000;

/// Each side publishes this many names. With a single one, the dead servers that happen to be close
/// to it would decide the median.
const IPNS_KEYS: u8 = 32;

/// How long an operation took, or why it failed.
pub(super) type Outcome = Result<Duration, String>;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Operation {
    Publish,
    Announce,
    FetchPublic,
    FetchRelayed,
    FetchSymmetric,
    FetchIpv6,
    ServePublic,
    ServeHome,
}

impl Operation {
    pub(super) const ALL: [Self; 8] = [
        Self::Publish,
        Self::Announce,
        Self::FetchPublic,
        Self::FetchRelayed,
        Self::FetchSymmetric,
        Self::FetchIpv6,
        Self::ServePublic,
        Self::ServeHome,
    ];

    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Publish => "Publish an IPNS name",
            Self::Announce => "Announce a new file",
            Self::FetchPublic => "Fetch from a public host",
            Self::FetchRelayed => "Fetch from behind a cone NAT",
            Self::FetchSymmetric => "Fetch from behind a symmetric NAT",
            Self::FetchIpv6 => "Fetch from an IPv6-only host",
            Self::ServePublic => "Serve a public reader",
            Self::ServeHome => "Serve a reader behind a cone NAT",
        }
    }

    /// Returns whether the network permits a direct connection. No hole can be punched between a
    /// symmetric NAT and a port-restricted one.
    pub(super) fn is_possible(self, condition: Condition) -> bool {
        match self {
            Self::FetchRelayed | Self::ServeHome => condition != Condition::SymmetricNat,
            Self::FetchSymmetric => condition == Condition::ForwardedPort,
            Self::FetchIpv6 => condition == Condition::Ipv6,
            Self::Publish | Self::Announce | Self::FetchPublic | Self::ServePublic => true,
        }
    }
}

/// The rest of the network. Each kind of transfer has its own partner, so that none finds a
/// connection open. The partners are DHT clients, which the two sides do not meet in lookups.
pub(super) struct Partners {
    crowd: Crowd,
    public_provider: Daemon,
    relayed_provider: Daemon,
    symmetric_provider: Daemon,
    ipv6_provider: Daemon,
    public_reader: Daemon,
    home_reader: Daemon,
    relay: Daemon,
}

impl Partners {
    pub(super) async fn start(internet: &Internet, crowd: Crowd) -> Self {
        let client = |name, host| {
            Daemon::init(internet, Program::Kubo, name, &host)
                .with("Routing.Type", "dhtclient")
                .with("Provide.Strategy", "roots")
                .with("Swarm.RelayService.Enabled", false)
        };
        let home = |nat| Home::new(internet, nat).host;

        let relay = internet.relay().await;
        Self {
            crowd,
            public_provider: client("public-provider", internet.public_host())
                .started()
                .await,
            relayed_provider: client("relayed-provider", home(Nat::Cone))
                .started_behind(&relay)
                .await,
            symmetric_provider: client("symmetric-provider", home(Nat::Symmetric))
                .started_behind(&relay)
                .await,
            ipv6_provider: client("ipv6-provider", internet.ipv6_host())
                .started()
                .await,
            public_reader: client("public-reader", internet.public_host())
                .started()
                .await,
            home_reader: client("home-reader", home(Nat::Cone)).started().await,
            relay,
        }
    }

    /// Runs an operation on both sides at the same time.
    pub(super) async fn compare(&self, operation: Operation, sides: [&Daemon; 2]) -> [Outcome; 2] {
        match operation {
            Operation::Publish => both(sides, |side| self.publish(side)).await,
            Operation::Announce => both(sides, |side| self.announce(side)).await,
            Operation::FetchPublic => self.fetch(&self.public_provider, sides).await,
            Operation::FetchRelayed => {
                both(sides, |side| self.relay.disconnect(side)).await;
                self.fetch(&self.relayed_provider, sides).await
            }
            Operation::FetchSymmetric => self.fetch(&self.symmetric_provider, sides).await,
            Operation::FetchIpv6 => self.fetch(&self.ipv6_provider, sides).await,
            Operation::ServePublic => self.serve(&self.public_reader, sides).await,
            Operation::ServeHome => self.serve(&self.home_reader, sides).await,
        }
    }

    /// Times `name publish`, and checks that another daemon resolves the name to the new value.
    async fn publish(&self, side: &Daemon) -> Outcome {
        let key = format!("key{}", rand::random::<u8>() % IPNS_KEYS);
        let name = ensure_key(side, &key).await;
        let path = format!("/ipfs/{}", side.add_random(100).await.cid);

        let args = [("arg", path.as_str()), ("key", &key)];
        let duration = timed("publish", side.rpc.call_raw("name/publish", &args)).await?;

        let args = [("arg", name.as_str()), ("nocache", "true")];
        let response = self
            .public_provider
            .rpc
            .call_raw("name/resolve", &args)
            .await;
        let response = response.map_err(|cause| format!("resolve: {}", cause.trim()))?;
        let resolved = String::from_utf8_lossy(&response);
        if !resolved.contains(&path) {
            return Err(format!("resolved to {}, not {path}", resolved.trim()));
        }
        Ok(duration)
    }

    async fn announce(&self, side: &Daemon) -> Outcome {
        let started_at = Instant::now();
        self.share(side).await?;
        Ok(started_at.elapsed())
    }

    /// Gives each side a file of its own, or the slower one could fetch it from the faster one.
    async fn fetch(&self, provider: &Daemon, sides: [&Daemon; 2]) -> [Outcome; 2] {
        let [for_node, for_kubo] = both(sides, |_| self.share(provider)).await;
        let files = match (for_node, for_kubo) {
            (Ok(for_node), Ok(for_kubo)) => [for_node, for_kubo],
            // The provider's failure must not count against one side.
            (Err(cause), _) | (_, Err(cause)) => return [Err(cause.clone()), Err(cause)],
        };

        both([0, 1], |i| transfer(&files[i], provider, sides[i])).await
    }

    async fn serve(&self, reader: &Daemon, sides: [&Daemon; 2]) -> [Outcome; 2] {
        let files = &both(sides, |side| self.share(side)).await;
        both([0, 1], |i| async move {
            transfer(files[i].as_ref()?, sides[i], reader).await
        })
        .await
    }

    /// Adds a new file, and waits until the daemon has announced it by itself.
    async fn share(&self, provider: &Daemon) -> Result<AddedFile, String> {
        let file = provider.add_random(FILE_BYTES).await;
        match timeout(TIMEOUT, self.crowd.wait_until_announced(&file.cid)).await {
            Ok(()) => Ok(file),
            Err(_elapsed) => Err(format!("timeout: announce {}", file.cid)),
        }
    }
}

/// Creates a key unless it exists, and returns its IPNS name.
async fn ensure_key(daemon: &Daemon, key: &str) -> String {
    let listing = daemon.rpc.call("key/list", &[]).await;
    let keys = listing["Keys"].as_array().unwrap();
    let entry = match keys.iter().find(|entry| entry["Name"] == key) {
        Some(entry) => entry.clone(),
        None => daemon.rpc.call("key/gen", &[("arg", key)]).await,
    };
    entry["Id"].as_str().unwrap().to_owned()
}

/// Times a download. It then disconnects the daemons, so that the next one needs a lookup too.
async fn transfer(file: &AddedFile, provider: &Daemon, reader: &Daemon) -> Outcome {
    let outcome = timed(&format!("read {}", file.cid), reader.fetch(file)).await;

    sleep(CANCELLATION_TIME).await;
    provider.disconnect(reader).await;
    reader.disconnect(provider).await;
    outcome
}

async fn timed<T>(what: &str, work: impl Future<Output = Result<T, String>>) -> Outcome {
    let started_at = Instant::now();
    match timeout(TIMEOUT, work).await {
        Ok(Ok(_)) => Ok(started_at.elapsed()),
        Ok(Err(cause)) => Err(format!("{what}: {}", cause.trim())),
        Err(_elapsed) => Err(format!("timeout: {what}")),
    }
}

async fn both<T, F: Future>([node, kubo]: [T; 2], work: impl Fn(T) -> F) -> [F::Output; 2] {
    tokio::join!(work(node), work(kubo)).into()
}
