//! Observability: logs, Prometheus metrics and OpenTelemetry traces.
//!
//! All code logs through `tracing`, with the facility name of the Go implementation as the target
//! (`info!(target: "pintracker", …)`). [`log`] filters the events and prints them as go-log does,
//! because users and tools rely on those names and columns. Updating one of the [`metrics`] costs
//! an atomic addition. Spans from [`trace`] are no-ops while tracing is disabled.

pub mod log;
pub mod metrics;
pub mod prometheus;
pub mod trace;
pub mod traced;

/// An error in setting up logging.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log level option is malformed. Go: `cmd/ipfs-cluster-service/main.go:793`.
    #[error("log level not in expected format \"identifier:loglevel\" or \"loglevel\"")]
    LevelFormat,
    /// The log file that `GOLOG_FILE` names cannot be opened.
    #[error("unable to open logging output: {path}: {source}")]
    File {
        /// The configured path of the log file.
        path: String,
        /// The error from opening the file.
        source: std::io::Error,
    },
    /// Logging can be set up only once per process.
    #[error("logging is already set up")]
    AlreadySet,
}
