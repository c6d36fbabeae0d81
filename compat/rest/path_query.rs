//! Reads the queries whose values are paths, which may have any bytes.

use cluster_http::conn::Request;
use cluster_types::go::query::{Query, unescape_bytes};
use cluster_types::go::quote::quote;
use cluster_types::go::time::Time;
use cluster_types::{FolderMoment, excerpt};

use super::error::Failure;
use super::tokens::refuse_unknown;

/// Parses the query of a request. It refuses the pairs that Go would drop, because a request without
/// its path means something else.
pub(super) fn of(request: &Request) -> Result<Query, Failure> {
    let raw = request.uri().query().unwrap_or_default();
    for pair in raw.split('&') {
        if pair.contains(';') || unescape_bytes(pair.as_bytes()).is_none() {
            return Err(Failure::bad_request(format!(
                "the parameter {} is not percent-encoded; write % as %25, and ; as %3B",
                quote(&excerpt(pair))
            )));
        }
    }

    Ok(Query::parse_paths(raw))
}

/// Like [`of`], and refuses all parameters but the `known` ones.
pub(super) fn with_only(request: &Request, known: &[&str]) -> Result<Query, Failure> {
    let query = of(request)?;
    refuse_unknown(&query, known)?;
    Ok(query)
}

/// Reads the parameter `at`.
pub(super) fn moment_in(query: &Query) -> Result<Option<FolderMoment>, Failure> {
    if !query.contains("at") {
        return Ok(None);
    }

    let moment = FolderMoment::parse(query.get("at"), Time::now());
    moment.map(Some).map_err(Failure::bad_request)
}
