//! The `consensus.raft` section.

use std::path::{Path, PathBuf};

use cluster_types::go::time::Duration;
use cluster_types::{PeerId, parse_peer_id};

use super::Error;
use super::datastore::resolve_data_path;
use super::declare::{Codec, DurationCodec, KeyLocation, NonEmpty, Plain, section};
use super::section::{Component, require, require_valid};

section! {
    /// Configuration of Raft consensus.
    Raft, RaftTable = "raft.jsonConfig" {
        /// Directory of Raft's data. A relative path starts at the working directory. If empty, the
        /// directory is `raft` in the configuration directory.
        pub data_folder: String = String::new() => "DataFolder" NonEmpty omit_empty;
        /// Initial members of a new Raft cluster.
        pub init_peerset: Vec<PeerId> = Vec::new() => "InitPeerset" Peers;
        /// Timeout for waiting for a Raft leader. Default 15 s. Must be positive.
        pub wait_for_leader_timeout: Duration = Duration::from_secs(15) => "WaitForLeaderTimeout" OrWarn;
        /// Timeout for Raft's network operations. Default 10 s. Must be positive.
        pub network_timeout: Duration = Duration::from_secs(10) => "NetworkTimeout" OrWarn;
        /// Number of retries after a failed commit. Default 1, but 0 if the section omits the key.
        pub commit_retries: i64 = 1 => "CommitRetries" Plain;
        /// Delay between retries of a commit. Default 200 ms. Must be positive.
        pub commit_retry_delay: Duration = Duration::from_millis(200) => "CommitRetryDelay" OrWarn;
        /// Number of backups of old Raft data to keep. Default 6. Must be positive.
        pub backups_rotate: i64 = 6 => "BackupsRotate" NonEmpty;
        /// Prefix of Raft's datastore keys. Default `/r`.
        pub datastore_namespace: String = "/r".to_owned() => "DatastoreNamespace" NonEmpty unless_default;
        /// Time without contact to the leader after which a follower starts an election. Default
        /// 1 s. At least 5 ms.
        pub heartbeat_timeout: Duration = Duration::from_secs(1) => "HeartbeatTimeout" OrWarn omit_empty;
        /// Time after which a candidate starts a new election. Default 1 s. At least
        /// `heartbeat_timeout`.
        pub election_timeout: Duration = Duration::from_secs(1) => "ElectionTimeout" OrWarn omit_empty;
        /// Raft's commit timeout, which only Go peers use. Default 50 ms. At least 1 ms.
        pub commit_timeout: Duration = Duration::from_millis(50) => "CommitTimeout" OrWarn omit_empty;
        /// Maximum number of log entries in one AppendEntries request. Default 64. Must be between
        /// 1 and 1024.
        pub max_append_entries: i64 = 64 => "MaxAppendEntries" NonEmpty omit_empty;
        /// Number of log entries that are kept after a snapshot. Default 10240.
        pub trailing_logs: u64 = 10_240 => "TrailingLogs" NonEmpty omit_empty;
        /// Interval between checks whether a snapshot is due. Default 2 min. At least 5 ms.
        pub snapshot_interval: Duration = Duration::from_mins(2) => "SnapshotInterval" OrWarn omit_empty;
        /// Number of new log entries after which a snapshot is due. Default 8192.
        pub snapshot_threshold: u64 = 8192 => "SnapshotThreshold" NonEmpty omit_empty;
        /// `LeaderLeaseTimeout` of hashicorp/raft: how long a leader stays in office without
        /// contact to a quorum. Default 500 ms. Must be between 5 ms and `heartbeat_timeout`.
        pub leader_lease_timeout: Duration = Duration::from_millis(500)
            => "LeaderLeaseTimeout" OrWarn omit_empty;
    }
}

impl Raft {
    /// Returns Raft's data directory. `config_dir` is the configuration directory.
    pub fn data_path(&self, config_dir: &Path) -> PathBuf {
        match self.data_folder.as_str() {
            "" => config_dir.join("raft"),
            own => resolve_data_path(Path::new(""), Path::new(own)),
        }
    }
}

/// A duration codec that logs a warning and keeps the current value if the text is invalid or zero.
pub(super) struct OrWarn;

impl DurationCodec for OrWarn {
    fn set(&self, text: &str, value: &mut Duration, _at: KeyLocation<'_>) -> Result<(), Error> {
        let span = Duration::parse(text).unwrap_or_default();
        if span != Duration::ZERO {
            *value = span;
        } else if !text.is_empty() {
            tracing::warn!(target: "raft", "{text} is not a valid duration. Default will be used");
        }
        Ok(())
    }
}

/// A codec for a list of peer IDs that skips invalid ones.
pub(super) struct Peers;

impl Codec<Vec<PeerId>> for Peers {
    type Stored = Vec<String>;

    fn store(&self, value: &Vec<PeerId>, _include_defaults: bool) -> Vec<String> {
        value.iter().map(|peer| peer.to_base58()).collect()
    }

    fn apply(
        &self,
        stored: Vec<String>,
        value: &mut Vec<PeerId>,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        value.clear();
        for text in &stored {
            match parse_peer_id(text) {
                Ok(peer) => value.push(peer),
                Err(_) => tracing::debug!(target: "raft", "'{text}': must be a valid peer ID"),
            }
        }
        Ok(())
    }
}

impl Component for Raft {
    fn key(&self) -> &'static str {
        "raft"
    }

    fn validate(&self) -> Result<(), Error> {
        for (key, span) in [
            ("wait_for_leader_timeout", self.wait_for_leader_timeout),
            ("network_timeout", self.network_timeout),
        ] {
            require(span > Duration::ZERO, key, "<= 0")?;
        }
        require_valid(self.commit_retries >= 0, "commit_retries")?;
        require_valid(
            self.commit_retry_delay > Duration::ZERO,
            "commit_retry_delay",
        )?;
        require(
            self.backups_rotate > 0,
            "backups_rotate",
            "should be larger than 0",
        )?;

        // Go leaves the other keys to hashicorp/raft, whose messages name its own fields.
        let at_least =
            |key, span, millis| require(span >= Duration::from_millis(millis), key, "is too low");
        let heartbeat = self.heartbeat_timeout;
        let election = self.election_timeout;
        let lease = self.leader_lease_timeout;
        at_least("HeartbeatTimeout", heartbeat, 5)?;
        at_least("ElectionTimeout", election, 5)?;
        at_least("CommitTimeout", self.commit_timeout, 1)?;

        let n_entries = self.max_append_entries;
        require(n_entries > 0, "MaxAppendEntries", "must be positive")?;
        require(n_entries <= 1024, "MaxAppendEntries", "is too large")?;

        at_least("SnapshotInterval", self.snapshot_interval, 5)?;
        at_least("LeaderLeaseTimeout", lease, 5)?;

        let rule = format!("({lease}) cannot be larger than heartbeat timeout ({heartbeat})");
        require(lease <= heartbeat, "LeaderLeaseTimeout", &rule)?;
        let rule =
            format!("({election}) must be equal or greater than Heartbeat Timeout ({heartbeat})");
        require(election >= heartbeat, "ElectionTimeout", &rule)
    }
}
