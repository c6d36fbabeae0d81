//! `repo/stat` and `repo/gc` across all of the cluster's IPFS daemons. `repo/stat` also includes
//! the fields that Kubo's CLI needs, taken from this peer's daemon.

use std::time::Duration;

use cluster_api::ClusterApi;
use cluster_http::admission;
use cluster_http::client::no_body;
use cluster_http::conn::Request;
use cluster_http::respond::{Lines, Response, X_STREAM_ERROR, header_safe};
use cluster_types::api::phrases::GC_REFUSED;
use cluster_types::go::json;
use cluster_types::go::query::Query;
use cluster_types::kubo::{Link, RemovedBlock, RepoDetails, RepoStat};
use cluster_types::{Cid, RepoGc, RepoGcKey};
use futures::stream;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderValue, USER_AGENT};
use http_body::Frame;
use tracing::error;

use super::lines::streamed;
use super::{Shared, error as reply, ok, options};

/// Maximum size of the daemon's `repo/stat` response.
const MAX_STAT_BYTES: usize = 1 << 20;

/// Timeout of the local daemon's `repo/stat`. Counting the objects of a large repository is slow.
const LOCAL_STAT_TIMEOUT: Duration = Duration::from_secs(60);

/// Handles `repo/stat`.
pub(super) async fn stat(shared: &Shared, query: &Query, request: Request) -> Response {
    let (head, _) = request.into_parts();
    let is_human = options::text(query, &["encoding", "enc"]) == "text";
    let raw_query = head.uri.query().filter(|_| !is_human);
    let wants_sizes_only = options::is_on(query, &["size-only", "s"]);

    match sum(shared, wants_sizes_only, raw_query, &head.headers).await {
        Ok(stat) => ok(json::to_vec(&stat)),
        Err(e) => reply::from_api(&e),
    }
}

/// Sums the sizes of all repositories, and asks this peer's daemon for the other fields with the
/// client's credentials.
pub(super) async fn sum(
    shared: &Shared,
    wants_sizes_only: bool,
    raw_query: Option<&str>,
    headers: &HeaderMap,
) -> cluster_api::Result<RepoStat> {
    let secret = headers.get(AUTHORIZATION);
    // With `size-only`, Kubo omits the object count and the path, so the daemon is not asked for
    // them.
    let details = async {
        if wants_sizes_only {
            RepoDetails::default()
        } else {
            details_of_daemon(shared, raw_query, secret).await
        }
    };

    let (sum, details) = tokio::join!(shared.api.repo_stat(), details);
    sum.map(|sum| RepoStat {
        repo_size: sum.repo_size,
        storage_max: sum.storage_max,
        details,
    })
}

/// Fetches the local daemon's repository details. Returns empty details if the request fails.
async fn details_of_daemon(
    shared: &Shared,
    raw_query: Option<&str>,
    secret: Option<&HeaderValue>,
) -> RepoDetails {
    let exchange = async {
        let target = match raw_query {
            Some(query) => format!("/api/v0/repo/stat?{query}"),
            None => "/api/v0/repo/stat".to_owned(),
        };
        let uri = shared.consulted.uri(&target).map_err(|e| e.to_string())?;
        let mut request = http::Request::post(uri)
            .header(CONTENT_LENGTH, "0")
            .header(USER_AGENT, "Go-http-client/1.1")
            .body(no_body())
            .map_err(|e| e.to_string())?;
        if let Some(secret) = secret {
            request.headers_mut().insert(AUTHORIZATION, secret.clone());
        }

        let response = shared
            .consulted
            .send(request)
            .await
            .map_err(|e| e.to_string())?;
        let body = admission::read_whole(response.into_body(), MAX_STAT_BYTES)
            .await
            .map_err(|e| e.to_string())?;
        serde_json::from_slice(&body).map_err(|e| e.to_string())
    };

    let timed_out = || Err(format!("no answer in {LOCAL_STAT_TIMEOUT:?}"));
    let details = tokio::time::timeout(LOCAL_STAT_TIMEOUT, exchange)
        .await
        .unwrap_or_else(|_| timed_out());
    details.unwrap_or_else(|e: String| {
        error!(target: "ipfsproxy", "cannot ask the daemon for repo/stat: {e}");
        RepoDetails::default()
    })
}

/// Handles `repo/gc`. Responds once all daemons have finished garbage collection.
pub(super) async fn gc(api: &dyn ClusterApi, query: &Query) -> Response {
    let shows_errors = options::is_on(query, &["stream-errors"]);
    let result = match api.repo_gc(false).await {
        Ok(result) => result,
        Err(e) => return with_trailer_header(reply::from_api(&e)),
    };

    let mut lines = Lines::default();
    let mut frames = Vec::new();
    let mut errors = String::new();
    let peers = result.peer_map.into_values();
    for key in peers.flat_map(entries_of) {
        let has_failed = !key.error.is_empty();
        if has_failed && !shows_errors {
            errors.push_str(&key.error);
            errors.push_str("; ");
        }

        let removed = if has_failed { None } else { key.key };
        let link = removed.map(|cid: Cid| Link {
            cid: cid.to_string(),
        });
        let error = if shows_errors {
            key.error
        } else {
            String::new()
        };
        let line = lines.line(&RemovedBlock { key: link, error });
        frames.push(Ok(Frame::data(line)));
    }

    if !errors.is_empty() {
        let mut trailers = HeaderMap::new();
        trailers.insert(X_STREAM_ERROR, header_safe(&errors));
        frames.push(Ok(Frame::trailers(trailers)));
    }
    streamed(stream::iter(frames))
}

/// Returns the entries of one peer's collection. As in Go, a peer whose daemon has failed has none.
/// A refusal becomes an error entry, because the client has to act on it.
fn entries_of(peer: RepoGc) -> Vec<RepoGcKey> {
    if peer.error.starts_with(GC_REFUSED) {
        let error = format!("peer {}: {}", peer.peername, peer.error);
        return vec![RepoGcKey { key: None, error }];
    }
    peer.keys.unwrap_or_default()
}

fn with_trailer_header(mut response: Response) -> Response {
    response.headers_mut().insert(
        http::header::TRAILER,
        HeaderValue::from_static("X-Stream-Error"),
    );
    response
}
