//! The errors that end a command.

use cluster_client as client;

/// The result of an operation on an archive.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a command could not finish. Problems with single pins are reported through
/// [`Progress`](crate::Progress) instead.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory or the bucket has no trace of a run.
    #[error("{0} has no archive; check the location, or run \"archive create\"")]
    NoArchive(String),
    /// A first run has begun, and has been interrupted or is still running.
    #[error(
        "{0} has no finished run yet; if none is running, \"archive create\" continues the first \
         one"
    )]
    Unfinished(String),
    /// Another command holds a lock that excludes this one.
    #[error("the archive is locked by {0}; wait for it, for example with --retry-lock 15m")]
    Locked(String),
    /// Another command has taken this one for dead, and removed its lock.
    #[error(
        "this command has lost its lock, because it stalled or the storage was unmounted; check \
         the storage and run it again"
    )]
    LockLost,
    /// The user has asked the command to stop.
    #[error("interrupted; run the command again to continue")]
    Interrupted,
    /// The directory or the bucket has refused a request, for example because it is full.
    #[error("{0}")]
    Storage(String),
    /// The bucket has not served a request for as long as it was retried.
    #[error("{0}")]
    Outage(String),
    /// A request to the cluster failed, or its response cannot be used.
    #[error("{}", .0.message)]
    Cluster(client::Error),
    /// The arguments or the state of the archive do not allow the command.
    #[error("{0}")]
    Invalid(String),
    /// A temporary file could not be used.
    #[error("cannot use a temporary file: {0}; set TMPDIR to a directory with free space")]
    Scratch(#[from] std::io::Error),
}

/// How file systems and S3 servers say that they are full, in lower case and without spaces.
const FULL: [&str; 6] = [
    "nospaceleft",
    "quotaexceeded",
    "quotaisreached",
    "capexceeded",
    "storagefull",
    "insufficientstorage",
];

impl Error {
    /// Returns the error of the request to the cluster, if that is what has failed.
    pub const fn failed_call(&self) -> Option<&client::Error> {
        match self {
            Self::Cluster(error) => Some(error),
            _ => None,
        }
    }

    /// Creates the error for a response of the cluster that cannot be used.
    pub(crate) fn bad_response(fault: impl std::fmt::Display) -> Self {
        Self::Cluster(client::Error::unanswered(fault))
    }

    /// Returns whether the storage at `location` has refused a write for lack of space.
    pub(crate) fn is_full_storage(&self, location: &str) -> bool {
        let (Self::Storage(cause) | Self::Outage(cause)) = self else {
            return false;
        };

        // Messages quote the path or the bucket, whose name says nothing about its space.
        let mut cause = folded(cause).replacen(&folded(&place(location)), "", 1);
        for name in folded(location).split('/').filter(|name| says_full(name)) {
            cause = cause.replace(&format!("/{name}"), "");
        }
        says_full(&cause)
    }
}

/// Returns the words with which the message of a failed request names the storage.
/// [`Error::is_full_storage`] leaves them out.
pub(crate) fn place(location: &str) -> String {
    format!("in {location}:")
}

fn folded(text: &str) -> String {
    text.to_lowercase().replace(' ', "")
}

fn says_full(folded: &str) -> bool {
    FULL.iter().any(|sign| folded.contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_directory_does_not_make_it_full() {
        let location = "/mnt/storagefull/archive";
        let error =
            |cause| Error::Storage(format!("cannot write runs/a {} {cause}", place(location)));

        assert!(!error("Permission denied").is_full_storage(location));
        assert!(error("No space left on device").is_full_storage(location));
        assert!(error("<Code>StorageFull</Code>").is_full_storage(location));
    }
}
