//! The daemon's `Import` settings, which decide the CIDs of its `add` command.

use std::time::Duration;

use cluster_api::ClusterApi;
use cluster_api::rpc::add::{DefaultsError, ImportDefaults};
use cluster_types::rpc::Failure;
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::Value;
use tracing::{debug, warn};

use super::holders::Daemons;
use super::probe::{CallError, OwnCalls};

const COMMAND: &str = "config?arg=Import";
/// The request for the former name of [`THRESHOLD`], which Kubo still follows.
const OLD_THRESHOLD: &str = "config?arg=Internal.UnixFSShardingSizeThreshold";
const THRESHOLD: &str = "UnixFSHAMTDirectorySizeThreshold";
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why the settings of this peer's daemon are unknown.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Invalid(#[from] DefaultsError),
}

/// Reads the settings from the daemon, and remembers them for the time when it is down.
pub(super) struct ImportSettings {
    daemon: OwnCalls,
    /// The settings that were read last. The lock is never held across an await.
    last: Mutex<Option<ImportDefaults>>,
}

impl ImportSettings {
    pub(super) const fn new(daemon: OwnCalls) -> Self {
        Self {
            daemon,
            last: Mutex::new(None),
        }
    }

    /// Reads the settings at startup. Outside `kubo` mode they are not applied, so a difference is
    /// logged.
    pub(super) async fn learn(&self, is_kubo_mode: bool) {
        match self.read().await.map(|settings| settings.changed_keys()) {
            Ok(keys) if is_kubo_mode || keys.is_empty() => {}
            Ok(keys) => warn!(
                target: "ipfsproxy",
                "add through the proxy gives other CIDs than on the IPFS daemon, which sets {}; \
                 to use the daemon's settings, set api.ipfsproxy.mode to \"kubo\"",
                keys.join(", ")
            ),
            Err(cause) => {
                debug!(target: "ipfsproxy", "cannot read the daemon's Import settings: {cause}");
            }
        }
    }

    /// Returns the daemon's current settings. While it is down, they are its last known ones, or
    /// else another peer's.
    pub(super) async fn current(
        &self,
        api: &dyn ClusterApi,
        is_daemon_up: bool,
    ) -> Result<ImportDefaults, Failure> {
        let unknown = |cause: &dyn std::fmt::Display| {
            Failure::new(format!(
                "cannot read the Import settings of the IPFS daemon ({COMMAND}): {cause}"
            ))
        };

        if is_daemon_up {
            return self.read().await.map_err(|cause| unknown(&cause));
        }

        let last = self.last.lock().clone();
        if let Some(last) = last {
            return Ok(last);
        }

        let daemons = Daemons::others(api);
        let peer = daemons
            .any()
            .await
            .ok_or_else(|| unknown(&"no daemon of the cluster responds"))?;
        match daemons.document::<Value>(peer, COMMAND).await {
            Ok(section) => ImportDefaults::parse(&section["Value"])
                .map_err(|cause| Failure::new(cause.to_string())),
            Err(cause) if is_absent(&cause.message) => Ok(ImportDefaults::default()),
            Err(cause) => Err(unknown(&cause)),
        }
    }

    async fn value_of(&self, command: &str) -> Result<Value, Error> {
        match self.daemon.call(command, TIMEOUT).await {
            Ok(body) => {
                let entry: Value = serde_json::from_slice(&body)?;
                Ok(entry.get("Value").cloned().unwrap_or_default())
            }
            Err(CallError::Failed(
                StatusCode::NOT_FOUND | StatusCode::INTERNAL_SERVER_ERROR,
                message,
            )) if is_absent(&message) => Ok(Value::Null),
            Err(cause) => Err(cause.into()),
        }
    }

    async fn read(&self) -> Result<ImportDefaults, Error> {
        let (mut section, old_threshold) =
            tokio::try_join!(self.value_of(COMMAND), self.value_of(OLD_THRESHOLD))?;

        let lacks_threshold =
            (section.is_object() || section.is_null()) && section[THRESHOLD].is_null();
        if lacks_threshold && !old_threshold.is_null() {
            section[THRESHOLD] = old_threshold;
        }

        let settings = ImportDefaults::parse(&section)?;
        *self.last.lock() = Some(settings.clone());
        Ok(settings)
    }
}

/// Returns whether an error means that the daemon lacks a configuration key, and therefore uses
/// Kubo's default.
fn is_absent(message: &str) -> bool {
    message.contains("not found")
}
