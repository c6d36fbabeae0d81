//! The traits of a cluster, and what every server in front of one needs.
//!
//! [`ClusterApi`] has what the three APIs of the Go implementation need. It is implemented by the
//! in-process peer, by a guest's view of that, by `RestClient` and by the fake cluster of the
//! tests. It leads to the rest: [`Files`], [`Operations`] and [`Access`]. Long results are streams
//! ([`Items`]), which yield errors as items.
//!
//! | module | contents |
//! | --- | --- |
//! | [`server`] | the middleware and routing that the REST API and the pinning service share |
//! | [`access`], [`admission`] | who may send a request, and how much capacity it may take |
//! | [`rpc`] | the conventions of Kubo's RPC API, for the proxy and the embedded node |

pub mod access;
#[doc(hidden)]
pub mod acknowledgement;
pub mod admission;
mod allocations;
pub mod auth;
mod cluster;
mod direct;
mod files;
pub mod held_lines;
#[doc(hidden)]
pub mod listing;
mod names;
#[doc(hidden)]
pub mod omissions;
mod operations;
pub mod rpc;
pub mod server;
mod session;
pub mod space;
#[cfg(feature = "testing")]
pub mod testing;
mod tree;

pub use cluster_types::api::{
    CONTENT_DENIED, Code, DaemonResponse, Entry, EntryKind, Error, Existing, FAILURE_HEADER,
    FetchLimits, FetchProgress, Import, Items, LocalBlocks, MfsWrite, NO_DESTINATION, NO_LEADER,
    NO_SPACE, NOT_APPLIED, PARTLY_APPLIED, PIN_NOT_FOUND, PREFERS_ERROR_CODES, PREFERS_REASONS,
    PinRequest, Requester, Result, SpaceRemedy, Upload, is_no_space, no_space_message,
    split_reason, with_reason,
};
use cluster_types::{Cid, Id, ImportEvent, ImportOptions, NOT_UTF8, ReplicaCount, Why};
use futures::future;
use futures::stream::{self, StreamExt};

pub use self::allocations::resolve_allocations;
pub use self::cluster::ClusterApi;
pub use self::direct::keep_recursive;
pub use self::files::{Files, PublicHosts};
pub use self::names::{FolderUpload, NameApi, Publication};
pub use self::operations::{EventFeed, Operations};
pub use self::session::{Access, Limit, Session};
pub use self::tree::{TrashApi, TreeApi};

/// Strips the appended causes from the error messages of an add request, because the Go
/// implementation sends none.
pub fn without_reasons<T: Send + 'static>(items: Items<T>) -> Items<T> {
    let shorten = |error: Error| Error {
        message: split_reason(&error.message).0.to_owned(),
        ..error
    };
    items.map(move |item| item.map_err(shorten)).boxed()
}

/// Implements [`Operations::why`] using only calls that Go peers support too.
pub async fn composed_why<A: ClusterApi + ?Sized>(api: &A, cid: Cid) -> Result<Why> {
    let pin = match api.allocation(cid).await {
        Ok(pin) => Some(pin),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error),
    };
    let status = api.status(cid, false).await?;

    let members: Vec<Id> = api
        .peers()
        .filter_map(|item| async { item.ok() })
        .collect()
        .await;

    let mut metrics = Vec::new();
    for name in api.metric_names().await? {
        metrics.extend(api.metrics(&name).await?);
    }

    Ok(Why::compose(cid, pin, &status, &members, metrics))
}

/// Implements [`ClusterApi::replica_counts`] using only calls that Go peers support too.
pub async fn composed_replica_counts<A: ClusterApi + ?Sized>(
    api: &A,
    cids: &[Cid],
) -> Result<Vec<ReplicaCount>> {
    let mut counts = Vec::new();
    for cid in cids {
        let pin = match api.allocation(*cid).await {
            Ok(pin) => pin,
            Err(error) if error.is_not_found() => continue,
            Err(error) => return Err(error),
        };
        let status = api.status(*cid, false).await?;
        counts.push(ReplicaCount::of_statuses(&pin, &status));
    }
    Ok(counts)
}

/// Refuses the options of an import that the Go implementation's `add` lacks.
pub fn check_default_options(options: &ImportOptions) -> Result<()> {
    // The IPFS proxy sets these two without being asked.
    let mut supported = ImportOptions::default();
    supported.full_progress_paths = options.full_progress_paths;
    supported.unique_names = options.unique_names;

    if *options != supported {
        return Err(Error::bad_request(
            "this cluster API supports only the default import options",
        ));
    }
    Ok(())
}

/// Handles an add request whose pin options are not valid UTF-8. As in Go, the files are imported
/// and the request then fails at the pinning step.
pub fn import_unpinnable(
    api: &dyn ClusterApi,
    mut import: Import,
    upload: Box<dyn Upload>,
) -> Items<ImportEvent> {
    let was_no_pin = std::mem::replace(&mut import.params.no_pin, true);
    if was_no_pin || import.options.only_hash {
        return api.add(import, upload);
    }

    let end = stream::once(async { Err(Error::internal(NOT_UTF8)) });
    let outputs = api.add(import, upload).chain(end);
    // The stream ends after the first error.
    outputs
        .scan(false, |has_failed, output| {
            if *has_failed {
                return future::ready(None);
            }
            *has_failed = output.is_err();
            future::ready(Some(output))
        })
        .boxed()
}

/// The header with which the REST API marks the response to a write while
/// [`ClusterApi::is_untrusted`] holds.
pub const UNTRUSTED_HEADER: &str = "x-untrusted-peer";
