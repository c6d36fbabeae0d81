//! CAR responses (`?format=car`). See <https://specs.ipfs.tech/http-gateways/trustless-gateway/>.

use std::ops::Range;

use cluster_http::respond::Response;
use cluster_types::go::query::Query;
use cluster_types::{Cid, parse_cid};
use http::header::{
    ACCEPT, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderMap, HeaderValue,
};
use ipld::read::car::{ExportScope, ExportSpec, write};
use ipld::read::path::Resolved;
use ipld::read::unixfs;
use sha2::{Digest as _, Sha256};

use super::format::Format;
use super::headers::{Disposition, file_name};
use super::response::{GatewayError, prefetched_body};
use super::{IMMUTABLE, X_IPFS_ROOTS, block, listing};
use crate::content::source::Source;
use crate::error::Error;

/// The empty identity CID, used as the root of a CAR whose path does not exist. Go: boxo `gateway`,
/// `emptyRoot`.
const EMPTY_ROOT: &str = "bafkqaaa";

/// Maximum number of distinct blocks in a CAR without duplicates: 850 GiB in chunks of the default
/// size.
const MAX_BLOCKS: usize = 3_500_000;

/// Parameters of a CAR request. The response's `ETag` is a hash of this struct's `Debug` output, so
/// renaming a field changes the `ETag`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Options {
    scope: Scope,
    /// The `entity-bytes` range: offsets of the first and last byte. Negative offsets count from
    /// the end of the file.
    bytes: (i64, Option<i64>),
    /// Whether the client requested duplicate blocks with `dups=y`.
    repeats: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Entity,
    Block,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            scope: Scope::All,
            bytes: (0, None),
            repeats: false,
        }
    }
}

impl Options {
    /// Returns the specification for exporting the whole UnixFS file or directory listing at `cid`.
    pub(super) fn entity_spec(&self, cid: Cid) -> ExportSpec {
        Self {
            scope: Scope::Entity,
            ..self.clone()
        }
        .wanted(Vec::new(), cid, u64::MAX)
    }

    /// Parses CAR parameters from the query, falling back to the `Accept` header.
    pub(super) fn of(query: &Query, headers: &HeaderMap) -> Result<Self, GatewayError> {
        let parameter = |name| parameter(name, query, headers);

        if !matches!(parameter("version").as_str(), "" | "1") {
            return Err(GatewayError::bad_request(
                "unsupported application/vnd.ipld.car version: only version=1 is supported",
            ));
        }
        if !matches!(parameter("order").as_str(), "" | "unk" | "dfs") {
            return Err(GatewayError::bad_request(
                "unsupported application/vnd.ipld.car block order parameter",
            ));
        }
        let repeats = match parameter("dups").as_str() {
            "" | "n" => false,
            "y" => true,
            other => {
                return Err(GatewayError::bad_request(format!(
                    "unsupported application/vnd.ipld.car content type dups parameter: {other:?}"
                )));
            }
        };

        let scope = match query.get("dag-scope") {
            "" if !query.contains("dag-scope") => Scope::All,
            "all" => Scope::All,
            "entity" => Scope::Entity,
            "block" => Scope::Block,
            _ => {
                return Err(GatewayError::bad_request(
                    "unsupported dag-scope URL parameter",
                ));
            }
        };
        let bytes = match query.get("entity-bytes") {
            "" if !query.contains("entity-bytes") => (0, None),
            text => range(text).ok_or_else(|| {
                GatewayError::bad_request(format!(
                    "invalid application/vnd.ipld.car entity-bytes URL parameter: {text:?}"
                ))
            })?,
        };

        Ok(Self {
            scope,
            bytes,
            repeats,
        })
    }

    /// Returns the specification for exporting the blocks along a path and the DAG at its target
    /// `end`. `size` is the target's file size.
    pub(super) fn wanted(&self, path_blocks: Vec<Cid>, end: Cid, size: u64) -> ExportSpec {
        let reach = match self.scope {
            Scope::All => ExportScope::All,
            Scope::Entity => ExportScope::Entity(self.range(size)),
            Scope::Block => ExportScope::Block,
        };

        let rest = Some((end, reach));
        ExportSpec {
            root: end,
            path_blocks,
            rest,
            skips_missing: false,
            includes_inlined: false,
            allows_duplicates: self.repeats,
            max_blocks: MAX_BLOCKS,
        }
    }

    /// Returns whether the byte range has a negative offset, which requires the file size to
    /// resolve.
    pub(super) fn needs_size(&self) -> bool {
        self.scope == Scope::Entity && (self.bytes.0 < 0 || self.bytes.1.is_some_and(|to| to < 0))
    }

    fn range(&self, size: u64) -> Range<u64> {
        let offset = |at: i64| match u64::try_from(at) {
            Ok(at) => at,
            Err(_) => size.saturating_sub(at.unsigned_abs()),
        };
        let (from, to) = self.bytes;
        offset(from)..to.map_or(u64::MAX, |to| offset(to).saturating_add(1))
    }

    /// Returns a weak entity tag derived from the path, the path's blocks and the CAR parameters.
    pub(super) fn etag(&self, path: &str, path_blocks: &[Cid], root: Cid) -> String {
        let digest = Sha256::digest(format!("{path}\0{path_blocks:?}\0{self:?}"));
        format!("W/\"{root}.car.{}\"", hex::encode(&digest[..8]))
    }

    /// Adds the `dups` parameter from the `Accept` header to a query that lacks it.
    pub(super) fn add_to_query(&self, query: &mut Query) {
        if self.repeats && !query.contains("car-dups") {
            query.set("car-dups", "y");
        }
    }

    /// Returns the `Content-Type` of the CAR response.
    fn content_type(&self) -> &'static str {
        if self.repeats {
            "application/vnd.ipld.car; version=1; order=dfs; dups=y"
        } else {
            "application/vnd.ipld.car; version=1; order=dfs; dups=n"
        }
    }
}

/// Returns the query parameter `car-NAME`, or else the parameter `name` of the CAR type in the
/// `Accept` header. The result is empty if there is neither.
fn parameter(name: &str, query: &Query, headers: &HeaderMap) -> String {
    let of_query = query.get(&format!("car-{name}"));
    if !of_query.is_empty() {
        return of_query.to_owned();
    }

    let accept = headers
        .get(ACCEPT)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let car_type = accept
        .split(',')
        .find(|kind| kind.contains("application/vnd.ipld.car"))
        .unwrap_or_default();
    for (key, value) in car_type.split(';').filter_map(|part| part.split_once('=')) {
        if key.trim() == name {
            return value.trim().trim_matches('"').to_owned();
        }
    }

    String::new()
}

/// Serves a CAR with the blocks of the path, followed by the requested blocks of its target.
pub(super) async fn serve(
    source: Source,
    path_blocks: Vec<Cid>,
    resolved: &Resolved,
    request: &super::ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    let size = if request.car.needs_size() && listing::may_be_unixfs(&resolved.cid) {
        unixfs::stat(&source, resolved.cid).await?.size
    } else {
        u64::MAX
    };
    let wanted = request.car.wanted(path_blocks, resolved.cid, size);

    let root = resolved.roots.first().unwrap_or(&resolved.cid);
    respond(source, wanted, request, root).await
}

/// Serves a CAR with the blocks that prove that a path does not exist below `root`.
pub(super) async fn serve_absence_proof(
    source: Source,
    root: Cid,
    path_blocks: Vec<Cid>,
    request: &super::ContentRequest<'_>,
) -> Result<Response, GatewayError> {
    let etag = request.car.etag(&request.text, &path_blocks, root);
    let empty_root = parse_cid(EMPTY_ROOT).map_err(Error::message)?;
    let wanted = ExportSpec {
        rest: None,
        ..request.car.wanted(path_blocks, empty_root, 0)
    };
    let mut response = respond(source, wanted, request, &root).await?;

    let headers = response.headers_mut();
    if let Ok(etag) = HeaderValue::from_str(&etag) {
        headers.insert(ETAG, etag);
    }
    if let Ok(root) = HeaderValue::from_str(&root.to_string()) {
        headers.insert(X_IPFS_ROOTS, root);
    }
    if !request.is_mutable() {
        headers.insert(CACHE_CONTROL, IMMUTABLE);
    }

    Ok(response)
}

/// Builds the CAR response. The download is named after the root CID and the last path segment.
async fn respond(
    source: Source,
    wanted: ExportSpec,
    request: &super::ContentRequest<'_>,
    root: &Cid,
) -> Result<Response, GatewayError> {
    let name = match file_name(&request.text) {
        "" => root.to_string(),
        last => format!("{root}_{last}"),
    };

    // The first chunk is only the CAR header, so a second chunk is awaited to detect a missing
    // first block.
    let mut response = Response::new(prefetched_body(write(source.reader(), wanted), 2).await?);
    block::set_content_headers(
        &mut response,
        Format::Car,
        request,
        Disposition::Attachment,
        &format!("{name}.car"),
    );

    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static(request.car.content_type()),
    );
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("none"));
    Ok(response)
}

/// Parses an `entity-bytes` range of the form `from:to`, in which `*` means the end of the file.
fn range(text: &str) -> Option<(i64, Option<i64>)> {
    let (from, to) = text.split_once(':')?;
    let from: i64 = from.parse().ok()?;
    let to: Option<i64> = if to == "*" {
        None
    } else {
        Some(to.parse().ok()?)
    };

    // The file size is not known yet, so the offsets can be compared only if both count from the
    // start or both from the end.
    let is_backwards = to.is_some_and(|to| (from >= 0) == (to >= 0) && from > to);
    (!is_backwards).then_some((from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(query: &str, accept: &str) -> Result<Options, GatewayError> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, accept.parse().unwrap());
        Options::of(&Query::parse(query), &headers)
    }

    #[test]
    fn car_parameters_are_parsed_and_validated() {
        let all = Options::default();
        assert_eq!(request("format=car", "*/*"), Ok(all.clone()));
        let dups = "application/vnd.ipld.car; version=1; dups=y";
        assert_eq!(
            request("", dups),
            Ok(Options {
                repeats: true,
                ..all.clone()
            })
        );
        assert_eq!(
            request("car-dups=n", dups),
            Ok(all.clone()),
            "the query overrides the header"
        );
        let part = request("dag-scope=entity&entity-bytes=-10:-1", "*/*").unwrap();
        assert!(part.needs_size());
        assert_eq!(part.range(100), 90..100);
        assert_eq!(
            request("dag-scope=entity&entity-bytes=5:*", "*/*")
                .unwrap()
                .range(0),
            5..u64::MAX
        );
        for bad in [
            "car-version=2",
            "car-order=bfs",
            "car-dups=x",
            "dag-scope=",
            "entity-bytes=9:3",
            "entity-bytes=x",
        ] {
            assert!(request(bad, "*/*").is_err(), "{bad}");
        }
    }
}
