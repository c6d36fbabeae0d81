//! Keeps IPNS records pointing at the current versions of published names.
//!
//! The peer only calls `key/list`, `name/publish` and `routing/get`, so the keys stay in its
//! daemon's keystore. The daemon renews the records.
//!
//! A record's sequence number is the stamp of its version. Members that hold the same key therefore
//! agree on the order of their records, and a daemon that has lost its last record does not start
//! again at zero. A member never replaces a record whose number can be the stamp of a later
//! version. It reports that it lags instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::protobuf::{Fields, Value};
use base::task::Tasks;
use cluster_config as config;
use cluster_types::backoff::Policy;
use cluster_types::go::query::escape;
use cluster_types::go::time::Time;
use cluster_types::{Cid, IpnsStatus, NameVersion, PublishedName};
use parking_lot::Mutex;
use peer::ipfs::keys::{Key, Keys};
use serde::de::IgnoredAny;
use tokio::sync::watch;
use tracing::{info, warn};

/// The pauses after failures to publish a record. A success resets them.
const RETRY_BACKOFF: Policy = Policy::new(Duration::from_secs(1), Duration::from_secs(60));
/// Interval at which an unchanged version is published again, in case the daemon's key or record
/// was replaced.
const REFRESH_EVERY: Duration = Duration::from_secs(3600);
/// A sequence number this far ahead of the clock is no stamp, even if a clock is wrong. It is a
/// year in microseconds.
const MAX_STAMP_LEAD: u64 = 365 * 86_400 * 1_000_000;

/// The current version of each name, or `None` while the peer does not know the pinset.
type Versions = Option<Arc<BTreeMap<String, NameVersion>>>;

/// Why a record has not been published.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{}", describe(.0))]
    Daemon(#[from] kubo::Error),
    #[error("the IPFS daemon has no key {0:?}; create it with \"ipfs key gen\", or import it")]
    NoKey(String),
    #[error("cannot tell whether the existing record stands for a later version: {}", describe(.0))]
    Unreadable(kubo::Error),
    #[error(
        "this peer lags behind: the record stands for a later version than {0}, and stays as it \
         is. If the record was published by hand, publish a version or roll back"
    )]
    Lagging(Cid),
}

/// What a record should say.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Target {
    cid: Cid,
    sequence: u64,
}

impl Target {
    fn of(versions: &Versions, name: &str) -> Option<Self> {
        versions.as_ref()?.get(name).map(|version| Self {
            cid: version.cid,
            sequence: version.stamp,
        })
    }
}

/// What an existing record says.
#[derive(Default)]
pub(crate) struct Record {
    pub(crate) value: String,
    pub(crate) sequence: u64,
    pub(crate) bytes: Vec<u8>,
}

impl Record {
    /// Returns the newer of the records that the daemon finds in the network and in its repository.
    pub(crate) async fn newest(ipfs: &kubo::Client, id: &str) -> Result<Self, kubo::Error> {
        let read = async |is_offline| {
            let record = Self::decode(&ipfs.ipns_record(id, is_offline).await?);
            record.ok_or_else(|| kubo::Error::reply("it is malformed"))
        };

        match (read(false).await, read(true).await) {
            (Ok(found), Ok(stored)) if stored.sequence > found.sequence => Ok(stored),
            (Err(_), Ok(stored)) => Ok(stored),
            (found, _) => found,
        }
    }

    /// Reads a record that the daemon has verified. A newer one has its fields only in the signed
    /// data.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields::new(bytes);
        let mut record = Self {
            bytes: bytes.to_vec(),
            ..Self::default()
        };

        while let Some(field) = fields.next().ok()? {
            match field {
                (1, Value::Bytes(value)) => record.set_value(value),
                (5, Value::Varint(sequence)) => record.sequence = sequence,
                (9, Value::Bytes(data)) => record.read_signed(data)?,
                _ => {}
            }
        }
        Some(record)
    }

    fn read_signed(&mut self, data: &[u8]) -> Option<()> {
        let data = ipld::decode_cbor(data, true).ok()?;
        if let Some(ipld::Value::Bytes(value)) = data.step("Value") {
            self.set_value(value);
        }
        if let Some(ipld::Value::Int(sequence)) = data.step("Sequence") {
            // Go writes the number as a signed one.
            self.sequence = i64::try_from(*sequence).ok()?.cast_unsigned();
        }
        Some(())
    }

    /// A very old record has a binary CID in place of a path.
    fn set_value(&mut self, value: &[u8]) {
        self.value = match Cid::try_from(value) {
            Ok(cid) if cid.encoded_len() == value.len() => format!("/ipfs/{cid}"),
            _ => String::from_utf8_lossy(value).into_owned(),
        };
    }

    /// Fails unless the daemon may choose the sequence number for `target` itself. It keeps the
    /// number of a record with the same value, and outbids any other.
    fn check_replaceable(&self, target: Target, now_micros: u64) -> Result<(), Error> {
        let is_same =
            self.sequence >= target.sequence && self.value == format!("/ipfs/{}", target.cid);
        if is_same || self.sequence > now_micros.saturating_add(MAX_STAMP_LEAD) {
            return Ok(());
        }
        Err(Error::Lagging(target.cid))
    }
}

/// Publishes the IPNS records of the names in `ipfs_connector.names.ipns_keys`, with one task for
/// each.
pub(crate) struct IpnsPublisher {
    ipfs: kubo::Client,
    tasks: Tasks,
    /// The status of each configured name. The lock is never held across an await.
    statuses: Mutex<BTreeMap<String, IpnsStatus>>,
}

impl IpnsPublisher {
    pub(crate) fn new(ipfs: &kubo::Client, tasks: &Tasks) -> Arc<Self> {
        Arc::new(Self {
            ipfs: ipfs.clone(),
            tasks: tasks.clone(),
            statuses: Mutex::default(),
        })
    }

    pub(crate) fn start(
        self: &Arc<Self>,
        config: &config::Names,
        versions: &watch::Receiver<Versions>,
    ) {
        for (name, key) in &config.ipns_keys {
            self.update(name, |status| status.key.clone_from(key));
            let follow = Arc::clone(self).follow(
                name.clone(),
                key.clone(),
                config.clone(),
                versions.clone(),
            );
            self.tasks.spawn_until_stopped("ipns record", follow);
        }
    }

    /// Adds the status of a name's record, if this peer publishes one.
    pub(crate) fn annotate(&self, mut name: PublishedName) -> PublishedName {
        name.ipns = self.statuses.lock().get(&name.name).cloned();
        name
    }

    /// Describes the records that cannot be published, for the health summary. Empty if there are
    /// none.
    pub(crate) fn fault(&self) -> String {
        let statuses = self.statuses.lock();
        let failed = statuses
            .iter()
            .filter(|(_, status)| !status.error.is_empty());
        failed
            .map(|(name, status)| format!("{name}: {}", status.error))
            .collect::<Vec<_>>()
            .join("; ")
    }

    fn update<T>(&self, name: &str, change: impl FnOnce(&mut IpnsStatus) -> T) -> T {
        change(self.statuses.lock().entry(name.to_owned()).or_default())
    }

    /// Publishes a name's record now, after each change of its version, and after each failure.
    async fn follow(
        self: Arc<Self>,
        name: String,
        key: String,
        config: config::Names,
        mut versions: watch::Receiver<Versions>,
    ) {
        let mut backoff = RETRY_BACKOFF.start();
        loop {
            let target = Target::of(&versions.borrow_and_update(), &name);
            let published = self.publish(&name, &key, &config, target).await;
            let error = published.err().map(|cause| cause.to_string());
            let error = error.unwrap_or_default();
            let previous = self.update(&name, |status| {
                std::mem::replace(&mut status.error, error.clone())
            });

            let pause = if error.is_empty() {
                backoff.reset();
                REFRESH_EVERY
            } else {
                // A lasting fault is logged once. The health summary keeps showing it.
                if error != previous {
                    warn!(
                        target: "cluster",
                        "cannot publish the IPNS record of {name}, and will retry: {error}"
                    );
                }
                backoff.next_delay()
            };

            let changed = async {
                versions
                    .wait_for(|now| Target::of(now, &name) != target)
                    .await
                    .is_ok()
            };
            if tokio::time::timeout(pause, changed).await == Ok(false) {
                return;
            }
        }
    }

    /// Looks up the key, and publishes the record if the name has a current version.
    async fn publish(
        &self,
        name: &str,
        key: &str,
        config: &config::Names,
        target: Option<Target>,
    ) -> Result<(), Error> {
        let Keys { keys } = self.ipfs.call("key/list?l=true").await?;
        let Some(Key { id, .. }) = keys.into_iter().find(|listed| listed.name == key) else {
            return Err(Error::NoKey(key.to_owned()));
        };

        let previous_id = self.update(name, |status| {
            std::mem::replace(&mut status.name, id.clone())
        });
        if previous_id != id {
            info!(target: "cluster", "the IPNS name of {name} is /ipns/{id}");
        }

        let Some(target @ Target { cid, sequence }) = target else {
            return Ok(());
        };

        // The content may be on other members only, so it is not resolved. A daemon without DHT
        // peers stores the record, and announces it later.
        let command = format!(
            "name/publish?arg={}&key={}&ttl={}&resolve=false&allow-offline=true",
            escape(&format!("/ipfs/{cid}")),
            escape(key),
            escape(&config.ipns_ttl.to_string()),
        );

        let numbered = format!("{command}&sequence={sequence}");
        let published = match self.ipfs.call::<IgnoredAny>(&numbered).await {
            // Kubo refuses a number that is not above that of its record, and says so only in
            // words.
            Err(kubo::Error::Daemon { message, .. }) if message.contains("sequence") => {
                let now_micros = u64::try_from(Time::now().unix_nanos() / 1000).unwrap_or(0);
                let existing = Record::newest(&self.ipfs, &id).await;
                let existing = existing.map_err(Error::Unreadable)?;
                existing.check_replaceable(target, now_micros)?;
                self.ipfs.call(&command).await
            }
            published => published,
        };
        published?;

        if self.update(name, |status| status.cid.replace(cid)) != Some(cid) {
            info!(target: "cluster", "/ipns/{id} of {name} points to {cid}");
        }
        Ok(())
    }
}

/// Returns the message of a failed call without the long request path.
pub(crate) fn describe(error: &kubo::Error) -> String {
    match error {
        kubo::Error::Daemon { message, .. } => format!("the IPFS daemon says: {message}"),
        kubo::Error::Unreachable { cause, .. } => {
            format!("the IPFS daemon does not respond: {cause}")
        }
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_without_the_old_fields_is_read_from_its_signed_data() {
        let cid: Cid = "bafkqaaa".parse().unwrap();
        for value in [b"/ipfs/bafkqaaa".to_vec(), cid.to_bytes()] {
            let data = ipld::encode_cbor(&ipld::Value::Map(vec![
                (b"Value".to_vec(), ipld::Value::Bytes(value)),
                (b"Sequence".to_vec(), ipld::Value::Int(7)),
            ]));
            let mut bytes = Vec::new();
            base::protobuf::put_bytes(&mut bytes, 9, &data);

            let record = Record::decode(&bytes).unwrap();
            assert_eq!((&*record.value, record.sequence), ("/ipfs/bafkqaaa", 7));
        }
    }

    #[test]
    fn record_of_a_later_version_is_never_outbid() {
        let target = Target {
            cid: "bafkqaaa".parse().unwrap(),
            sequence: 100,
        };
        let now = 1000;
        for (value, sequence, is_replaceable) in [
            ("/ipfs/bafkqaaa", 100, true),
            ("/ipfs/bafkqaaa", 200, true),
            ("/ipfs/bafkqaaa", 99, false),
            ("/ipfs/other", 101, false),
            ("/ipfs/other", now + MAX_STAMP_LEAD, false),
            ("/ipfs/other", u64::MAX, true),
        ] {
            let mut bytes = Vec::new();
            base::protobuf::put_bytes(&mut bytes, 1, value.as_bytes());
            base::protobuf::put_number(&mut bytes, 5, sequence);
            let checked = Record::decode(&bytes)
                .unwrap()
                .check_replaceable(target, now);
            assert_eq!(checked.is_ok(), is_replaceable, "{value} {sequence}");
        }
    }
}
