//! The calls with which a Rust peer asks another about its copies.

use std::sync::Arc;

use cluster_types::{Cid, Orphan, PeerId};
use net::rpc::{self, Closed, CommandError, Encoding, Method, Registry, Request};
use wire::custody::{Failures, Finished, Options, Possessions, Verification};
use wire::encoding::cid_argument;
use wire::msgpack::{Reader, Writer};
use wire::orphan::{self, Wanted};
use wire::replicas::{self, Evidence};

use super::context::Context;

/// Declares commands that have [`Options`], and whose output is JSON.
macro_rules! commands {
    ($($(#[$doc:meta])* $name:ident($options:ty) -> $reply:ty = $command:literal;)*) => {$(
        $(#[$doc])*
        pub struct $name(pub $options);

        impl Request for $name {
            type Reply = $reply;
            const METHOD: Method = Method::command($command);
            const ENCODING: Encoding<Self> = Encoding::<Self>::command(
                |request| Options::write(&request.0).into_bytes(),
                |options| Ok(str::from_utf8(options).ok().and_then(Options::read).map(Self)),
            );
        }
    )*};
}

commands! {
    /// Asks what a peer possesses of up to [`replicas::MAX_ASKED`] CIDs.
    PossessionOf(Vec<Cid>) -> Possessions = "custody/possession";
    /// Has a peer read all blocks of its replica.
    Verify(Cid) -> Verification = "custody/verify";
    /// Like [`Verify`], for several CIDs.
    VerifyAll(Vec<Cid>) -> Vec<Verification> = "custody/verify-all";
    /// Asks for the sizes that root blocks state, as far as the peer knows them.
    SizesOf(Vec<Cid>) -> Vec<Option<u64>> = "custody/sizes";
    /// Asks which attempts to pin have ended after this many. The peer waits briefly for one.
    FinishedAfter(u64) -> Finished = "custody/finished";
    /// Asks which pins the peer has given up on, after this many of its failures.
    FailuresAfter(u64) -> Failures = "custody/failures";
    /// Says that the sender has lost its copy. The reply is whether the peer has the pin yet.
    Lost(Cid) -> bool = "custody/lost";
    /// Says that a client waits for the peer's replica. The reply is whether the pin was queued.
    Expedite(Cid) -> bool = "custody/expedite";
}

/// Asks for the state of a peer's replicas of up to [`replicas::MAX_ASKED`] CIDs.
pub struct Replicas(pub Vec<Cid>);

impl Request for Replicas {
    type Reply = Vec<Evidence>;
    const METHOD: Method = Method::new("PinTracker", "Replicas").returning_list();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| replicas::encode_request(&request.0),
        read: |data| Ok(Some(Self(replicas::decode_request(data)?))),
        write_reply: |evidence| replicas::encode(&evidence),
        read_reply: |request, data, _| replicas::decode(data, request.0.len()),
    };
}

/// Like [`Verify`], for a caller that may not send commands. The reply is only yes or no.
pub(super) struct Holds(pub(super) Cid);

impl Request for Holds {
    type Reply = bool;
    // An untrusted peer must confirm that others hold a pin before it drops its own replica. The
    // reply reveals only whether the CID is pinned.
    const METHOD: Method = Method::new("PinTracker", "Holds").open();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| Writer::one(|out| out.cid(&request.0)),
        read: |data| Ok(Some(Self(cid_argument(data)?))),
        write_reply: |holds| Writer::one(|out| out.bool(holds)),
        read_reply: |_, data, _| Ok(Reader::new(data).bool().unwrap_or(false)),
    };
}

/// Lists or removes the pins of a peer's daemon that are not allocated to it. The replies lack the
/// peer's name. The crate `peer` serves this call.
pub struct ListOrphans(pub Wanted);

impl Request for ListOrphans {
    type Reply = Orphan;
    const METHOD: Method = Method::new("PinTracker", "Orphans")
        .transfer()
        .with_pins()
        .closed(Closed::InFollowerMode);
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| orphan::encode_wanted(&request.0),
        read: |data| match data {
            [] => Ok(Some(Self(Wanted::default()))),
            _ => Ok(Some(Self(orphan::decode_wanted(data)?))),
        },
        write_reply: |row| orphan::encode(&row),
        read_reply: |_, data, from| orphan::decode(data, from, ""),
    };
}

pub(super) fn serve(calls: &Registry, context: &Arc<Context>) {
    let tracker = &context.tracker;
    calls.serve(tracker, |tracker, PossessionOf(cids)| async move {
        Ok(Possessions::new(&tracker.possessions(&cids).await))
    });
    calls.serve(tracker, |tracker, Verify(cid)| async move {
        Ok(tracker.verify_replica(&cid).await)
    });
    calls.serve(tracker, |tracker, VerifyAll(cids)| async move {
        Ok(tracker.verify_replicas(&cids).await)
    });
    calls.serve(tracker, |tracker, FinishedAfter(n)| async move {
        Ok(tracker.finished_after(n).await)
    });
    calls.serve(tracker, |tracker, Lost(cid)| async move {
        Ok(tracker.on_lost_elsewhere(&cid))
    });
    calls.serve(tracker, |tracker, Expedite(cid)| async move {
        Ok(tracker.expedite(&cid))
    });
    calls.serve(tracker, |tracker, Replicas(cids)| async move {
        Ok(tracker.replicas(&cids).await)
    });
    calls.serve(tracker, |tracker, Holds(cid)| async move {
        Ok(tracker.vouches_for(&cid).await)
    });

    calls.serve(context, |context, SizesOf(cids)| async move {
        Ok(context.ipfs.stored_sizes_of(cids).await)
    });
    calls.serve(context, |context, FailuresAfter(n)| async move {
        Ok(super::failed_replicas::own(&context, n))
    });
}

/// The reason why a query of a holder's daemon failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The holder does not offer the query to this peer. Its daemon may still send the block.
    #[error("the peer does not offer the query")]
    Unsupported,
    #[error("{0}")]
    Unreachable(rpc::Error),
    /// The holder is this peer, and its daemon failed.
    #[error("{0}")]
    OwnDaemon(kubo::Error),
    #[error("{0}")]
    Output(CommandError),
}

impl From<rpc::Error> for Failure {
    fn from(cause: rpc::Error) -> Self {
        match cause {
            rpc::Error::Dial(_) | rpc::Error::Unknown | rpc::Error::Open(_) => {
                Self::Unreachable(cause)
            }
            rpc::Error::Command(CommandError::NoResponse(_)) => Self::Unsupported,
            rpc::Error::Command(cause) => Self::Output(cause),
            // Followers do not authorize the command, and 0.4.0 refuses new ones. A Go peer lacks
            // the call, and may close the stream before its error has arrived.
            _ => Self::Unsupported,
        }
    }
}

impl Context {
    /// Sends a command to another peer, without a timeout.
    pub(super) async fn query<R: Request>(
        &self,
        peer: PeerId,
        request: R,
    ) -> Result<R::Reply, Failure> {
        Ok(self.rpc.send(peer, &request, None).await?)
    }
}

/// Returns the failure of a command, in the daemon's own words if it has any.
pub(super) fn daemon_failure(cause: kubo::Error) -> rpc::Failure {
    match cause {
        kubo::Error::Daemon { message, .. } => rpc::Failure::Method(message),
        cause => rpc::Failure::method(cause),
    }
}
