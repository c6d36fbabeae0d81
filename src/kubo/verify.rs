//! Checks that the daemon has all blocks of a pin, and makes it fetch missing ones.
//!
//! Kubo's `pin/verify` checks all pins in one call that cannot be paced or resumed, and it skips
//! raw leaves. This module reads one DAG at a time instead. An offline `dag/stat` finds missing
//! blocks, which is enough for the embedded node. Kubo needs [`hashing`](super::hashing).

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_types::api::failure::UNOBSERVED;
use cluster_types::api::is_no_space;
use cluster_types::api::phrases::DENYLISTED;
use cluster_types::{Cid, Pin, TrackerStatus};
use tokio::time::Instant;
use tracing::warn;

use super::json::{self, Documents, Text};
use super::pin::{Progress, StallTimer};
use super::request::Limit;
use super::{Client, Error, IpfsPinStatus};

/// Timeout for checking one pin. A large DAG on a slow disk takes hours.
pub(super) const VERIFY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Parts of the messages with which a daemon refuses a CID because of a denylist.
const DENIAL_ERRORS: [&str; 2] = ["blocked and cannot be provided", DENYLISTED];

/// Parts of the messages with which a daemon refuses a CID because of its hash.
const REFUSED_HASH_ERRORS: [&str; 3] = ["insecure hash", "digest too", "hashes must be"];

/// The messages of a daemon that is stopping or overloaded. They say nothing about its blocks.
const TRANSIENT_ERRORS: [&str; 6] = [
    "context canceled",
    "context deadline exceeded",
    "datastore closed",
    "leveldb: closed",
    "too many open files",
    "cannot allocate memory",
];

/// The error of `dag/stat` for a codec that the daemon does not know.
const NO_DECODER: &str = "no decoder registered";

/// The error of `dag/stat` for a DAG of zero bytes, because Go's `encoding/json` cannot encode the
/// resulting ratio.
const NO_BYTES: &str = "unsupported value: NaN";

/// The result of checking the blocks of a pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verified {
    /// The daemon has every block of the pinned DAG.
    Whole,
    /// The daemon does not list the pin.
    NotPinned,
    /// A block is missing or corrupt. Contains the error message.
    Damaged(String),
}

json::object! {
    /// One line of a `refs` response.
    RefLine {
        target: Text<'a> = "Ref",
        error: Text<'a> = "Err",
    }
}

/// Whether a check also compares each block with its CID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    Read,
    Hash,
}

/// Returns whether a daemon's error message says that it lacks a block, as opposed to having a bad
/// one.
pub(super) fn means_missing(message: &str) -> bool {
    message.contains("could not find") || message.contains("not found")
}

/// Returns whether a daemon's denylist has refused a CID. The daemon may still store the block.
pub fn means_denial(message: &str) -> bool {
    DENIAL_ERRORS.iter().any(|text| message.contains(text))
}

/// Returns whether the message of a failed lookup shows that the daemon can serve no such block: it
/// lacks the block, or refuses its CID. After any other failure, the block may be there.
pub fn means_absence(message: &str) -> bool {
    let is_refused = REFUSED_HASH_ERRORS
        .iter()
        .any(|text| message.contains(text));
    (means_missing(message) || is_refused || means_denial(message)) && !means_overload(message)
}

/// Returns whether a daemon's error message says that it is stopping or overloaded.
pub fn means_overload(message: &str) -> bool {
    TRANSIENT_ERRORS.iter().any(|text| message.contains(text))
}

/// Returns whether the message of a failed read may be about a block that is stored but bad.
pub fn means_corruption(message: &str) -> bool {
    !means_missing(message)
        && !means_denial(message)
        && !means_overload(message)
        && !is_no_space(message)
}

impl Error {
    /// Returns whether the daemon has failed because it is stopping or overloaded.
    pub(super) fn is_overload(&self) -> bool {
        matches!(self, Self::Daemon { message, .. } if means_overload(message))
    }

    /// Returns whether a check has failed because the daemon cannot check this pin at all, and
    /// never will. The pin may be damaged nevertheless.
    pub fn is_unverifiable(&self) -> bool {
        match self {
            Self::Refused { status, .. } => (400..500).contains(status) && *status != 429,
            Self::Daemon {
                message, status, ..
            } => {
                (400..500).contains(status)
                    || message.contains(NO_DECODER)
                    || message.ends_with(NO_BYTES)
            }
            Self::Argument(_) => true,
            _ => false,
        }
    }
}

/// Returns whether the CID's block is non-empty, by comparing its hash with the hash of no data.
/// Returns `None` for an unsupported hash function.
pub(super) fn has_bytes(cid: &Cid) -> Option<bool> {
    match ipld::hash::verify(cid, b"") {
        Ok(()) => Some(false),
        Err(actual) => actual.map(|_| true),
    }
}

/// Returns whether a response of `block/stat` has the size zero.
pub(super) fn shows_empty_block(body: &[u8]) -> bool {
    body.trim_ascii_end().ends_with(br#""Size":0}"#)
}

/// Returns whether a successful response to the check of a pin means that no bytes were read.
fn shows_no_bytes(pin: &Pin, body: &[u8]) -> bool {
    match pin.max_depth {
        0 => shows_empty_block(body),
        // Kubo reports `NO_BYTES` only in the trailer of an empty response, and a reverse proxy may
        // drop that.
        _ => body.is_empty(),
    }
}

/// Decides what a failed read says about the blocks of a pin. Returns the failure if it says
/// nothing.
pub(super) fn judge_failed_read(root: &Cid, failure: Error) -> Result<Verified, Error> {
    let Error::Daemon {
        message, status, ..
    } = &failure
    else {
        return Err(failure);
    };

    if message.ends_with(NO_BYTES) {
        return match has_bytes(root) {
            Some(false) => Ok(Verified::Whole),
            Some(true) => Ok(Verified::Damaged(format!("block {root} is empty"))),
            None => Err(failure),
        };
    }

    // A status other than 200 or 500 rejects the request and says nothing about the blocks.
    let is_rejected = !matches!(status, 200 | 500);
    if is_rejected || failure.is_overload() || message.contains(NO_DECODER) {
        return Err(failure);
    }

    Ok(Verified::Damaged(message.clone()))
}

impl Client {
    /// Makes the daemon read every block of a pin. An error means that the check could not run, not
    /// that the pin is damaged.
    pub async fn verify(&self, pin: &Pin) -> Result<Verified, Error> {
        self.check(pin, Check::Read).await
    }

    /// Like [`Client::verify`], but also finds blocks whose bytes have changed.
    pub async fn verify_hashes(&self, pin: &Pin) -> Result<Verified, Error> {
        if self.is_embedded() {
            return self.check(pin, Check::Read).await;
        }
        self.check(pin, Check::Hash).await
    }

    async fn check(&self, pin: &Pin, check: Check) -> Result<Verified, Error> {
        let depth = if pin.max_depth == 0 { 0 } else { -1 };
        let options = if self.merges_pins() {
            "&cluster-verify=true"
        } else {
            ""
        };

        let state = self.query_pin(&pin.cid, depth, options).await?;
        match state.status {
            IpfsPinStatus::Unpinned => Ok(Verified::NotPinned),
            _ if self.is_go_cluster() => self.observe(pin, check).await,
            IpfsPinStatus::Below(TrackerStatus::PINNED) => Ok(Verified::Whole),
            IpfsPinStatus::Below(TrackerStatus::UNEXPECTEDLY_UNPINNED) => {
                Ok(Verified::Damaged(state.message))
            }
            IpfsPinStatus::Below(status) => Err(Error::Reply(format!(
                "the lower cluster reports {status}; {}",
                state.message
            ))),
            status if status.is_pinned(depth) => self.read_offline(pin, check).await,
            _ => Ok(Verified::NotPinned),
        }
    }

    /// Reads a pin through the proxy of a Go cluster. A failure is no damage, because another
    /// daemon may have the content.
    async fn observe(&self, pin: &Pin, check: Check) -> Result<Verified, Error> {
        let is_whole = self.trusts_go_cluster()
            || self.has_block(&pin.cid).await?
                && self.is_pinned_behind_proxy(&pin.cid).await?
                && self.read_offline(pin, check).await? == Verified::Whole;
        self.inner
            .go_cluster
            .set_observed(&pin.cid, is_whole)
            .await?;

        if is_whole {
            Ok(Verified::Whole)
        } else {
            Err(Error::Reply(UNOBSERVED.into()))
        }
    }

    async fn read_offline(&self, pin: &Pin, check: Check) -> Result<Verified, Error> {
        match check {
            Check::Read => self.stat(pin).await,
            Check::Hash => Box::pin(self.read_and_hash(pin)).await,
        }
    }

    async fn read_and_hash(&self, pin: &Pin) -> Result<Verified, Error> {
        let failure = match self.read_block(&pin.cid).await {
            Ok(root) => return self.hash_blocks(pin, root).await,
            Err(failure @ (Error::Daemon { .. } | Error::Refused { .. })) => failure,
            Err(failure) => return Err(failure),
        };

        if self.has_only_pin_api().await {
            self.warn_of_refused_check("it lacks dag/stat or block/stat, so its pins are trusted");
            return match self.stat(pin).await {
                Err(Error::Refused { status: 404, .. }) => Ok(Verified::Whole),
                verified => verified,
            };
        }

        if failure.is_unverifiable() {
            self.warn_of_refused_check(&format!("allow block/get and refs: {failure}"));
        }
        judge_failed_read(&pin.cid, failure)
    }

    /// Returns whether the daemon is another program than Kubo, which pins without showing its
    /// blocks. Kubo knows both commands, even if its access rules forbid them.
    async fn has_only_pin_api(&self) -> bool {
        if self.is_cluster() {
            return false;
        }

        for command in ["dag/stat", "block/stat"] {
            let response = self.request(command).await;
            if matches!(response, Err(Error::Refused { status: 404, .. })) {
                return true;
            }
        }
        false
    }

    fn warn_of_refused_check(&self, detail: &str) {
        if !self.inner.has_refused_check.swap(true, Ordering::Relaxed) {
            warn!(target: "ipfshttp", "cannot check the blocks of the IPFS daemon; {detail}");
        }
    }

    /// Lets the daemon read the blocks of a pin itself.
    async fn stat(&self, pin: &Pin) -> Result<Verified, Error> {
        let path = match pin.max_depth {
            0 => format!("block/stat?arg={}&offline=true", pin.cid),
            // Kubo pins a shard (one part of a sharded pin) recursively, even if the cluster pin
            // has a depth limit.
            _ => format!("dag/stat?arg={}&progress=false&offline=true", pin.cid),
        };

        let response = self
            .request_within(&path, Limit::after(VERIFY_TIMEOUT))
            .await;
        let failure = match response {
            Ok(body) if shows_no_bytes(pin, &body) => Error::Daemon {
                path,
                status: 200,
                message: NO_BYTES.to_owned(),
            },
            Ok(_) => return Ok(Verified::Whole),
            Err(failure) => failure,
        };

        judge_failed_read(&pin.cid, failure)
    }

    /// Like [`Client::refetch`], but a pin that is still damaged is an error.
    pub async fn repair(&self, pin: &Pin, progress: &Progress) -> Result<(), Error> {
        match self.refetch(pin, progress).await? {
            Verified::Damaged(message) => Err(Error::Reply(message)),
            Verified::Whole | Verified::NotPinned => Ok(()),
        }
    }

    /// Makes the daemon fetch the missing blocks of a damaged pin, and verifies the result.
    /// `pin/add` alone would find the existing pin and fetch nothing. There is no deadline as long
    /// as the repair makes progress.
    pub async fn refetch(&self, pin: &Pin, progress: &Progress) -> Result<Verified, Error> {
        // A lower cluster repairs its own replicas, and a repeated request makes it try again.
        if self.is_cluster() {
            self.pin_counting(pin, progress).await?;
            return Ok(Verified::Whole);
        }

        let fetched = if pin.max_depth == 0 {
            self.fetch_root(&pin.cid).await
        } else {
            self.read_dag(&pin.cid, "").await
        };
        match fetched {
            Ok(()) => progress.has_begun.store(true, Ordering::Relaxed),
            Err(Error::Daemon { message, .. }) if means_corruption(&message) => {
                return Ok(Verified::Damaged(message));
            }
            // The daemon may have waited for a block that only a corrupt link names.
            Err(stall) if stall.is_stall() && !self.is_embedded() => {
                return match self.verify_hashes(pin).await {
                    Ok(Verified::Damaged(message)) if means_corruption(&message) => {
                        Ok(Verified::Damaged(message))
                    }
                    _ => Err(stall),
                };
            }
            Err(failure) => return Err(failure),
        }

        // Pinning again would remove the existing pin first, and the pin would be lost if a block
        // is still unreadable.
        let status = self.pin_ls_cid(&pin.cid, pin.max_depth).await?;
        if !status.is_pinned(pin.max_depth) {
            self.before_pin(&pin.cid).await?;
            self.pin_add(pin, progress).await?;
        }
        self.verify_hashes(pin).await
    }

    /// Makes the daemon read every block of a DAG. `options` is appended to the query.
    pub(super) async fn read_dag(&self, root: &Cid, options: &str) -> Result<(), Error> {
        let path = format!("refs?arg={root}&recursive=true&unique=true{options}");
        let stall = StallTimer {
            period: self.pin_timeout(),
            start: Instant::now(),
        };

        let mut reply = self.open_reply(&path, stall.limit(stall.start)).await?;

        let mut documents = Documents::default();
        while let Some(chunk) = reply.chunk().await? {
            let mut failure = None;
            documents.feed(&chunk, |lines| {
                while let Some(line) = lines.next::<RefLine<'_>>()? {
                    if !line.error.0.is_empty() {
                        failure = Some(line.error.0.into_owned());
                        break;
                    }
                }
                Ok(())
            })?;
            if let Some(message) = failure {
                return Err(reply.failure(message));
            }
            reply.limit = stall.limit(Instant::now());
        }

        documents.finish()
    }
}
