//! Rewrites `ipfs://` and `ipns://` arguments in a request's query to content paths, before the
//! request is dispatched. The handlers then see one spelling only, and daemons older than Kubo 0.43
//! understand the request.

use std::borrow::Cow;

use cluster_http::conn::Request;
use cluster_http::mux;
use cluster_types::byte_text;
use cluster_types::go::path::from_uri;
use cluster_types::go::query::Query;
use http::Uri;

/// The commands whose arguments are all content paths.
const ALL_ARGS: [&str; 20] = [
    "block/get",
    "block/rm",
    "block/stat",
    "cat",
    "dag/export",
    "dag/get",
    "dag/resolve",
    "dag/stat",
    "get",
    "ls",
    "name/publish",
    "name/resolve",
    "object/diff",
    "pin/add",
    "pin/ls",
    "pin/remote/add",
    "pin/rm",
    "pin/update",
    "refs",
    "resolve",
];
/// The commands in which only the first argument can be a content path.
const FIRST_ARG: [&str; 2] = ["files/cp", "files/stat"];

/// Rewrites the URI arguments of `request`. All other bytes of its target stay as they are.
pub(super) fn rewrite(request: &mut Request) {
    if let Some(uri) = rewritten(request.uri()) {
        *request.uri_mut() = uri;
    }
}

/// Returns `None` if there is nothing to rewrite.
fn rewritten(uri: &Uri) -> Option<Uri> {
    // Every URI has a colon, which may be escaped.
    let query = uri.query()?;
    let has_colon = [":", "%3A", "%3a"]
        .iter()
        .any(|colon| query.contains(colon));
    if !has_colon {
        return None;
    }

    let path = mux::decoded_path(uri);
    let command = std::str::from_utf8(&path).ok()?.strip_prefix("/api/v0/")?;
    let mut n_left = match command {
        _ if ALL_ARGS.contains(&command) => usize::MAX,
        _ if FIRST_ARG.contains(&command) => 1,
        _ => return None,
    };

    let mut pairs: Vec<Cow<'_, str>> = query.split('&').map(Cow::Borrowed).collect();
    for pair in &mut pairs {
        let parsed = Query::parse_paths(pair);
        if n_left > 0 && parsed.contains("arg") {
            n_left -= 1;
            if let Cow::Owned(path) = from_uri(parsed.get("arg")) {
                *pair = format!("arg={}", byte_text::query_escape(&path)).into();
            }
        }
    }
    if pairs.iter().all(|pair| matches!(pair, Cow::Borrowed(_))) {
        return None;
    }

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(format!("{}?{}", uri.path(), pairs.join("&")).parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(command: &str) -> Option<String> {
        let uri = rewritten(&format!("/api/v0/{command}").parse().unwrap())?;
        Some(uri.to_string().replace("/api/v0/", "").replace("%2F", "/"))
    }

    #[test]
    fn only_content_path_arguments_are_rewritten() {
        for (given, expected) in [
            (
                "cat?arg=ipfs://Qm/a&offset=1",
                Some("cat?arg=/ipfs/Qm/a&offset=1"),
            ),
            (
                "cat?%61rg=IPNS%3aexample.org/%FF+x",
                Some("cat?arg=/ipns/example.org/%FF+x"),
            ),
            (
                "pin/update?arg=Qm&name=ipfs:x&arg=ipfs:Qn",
                Some("pin/update?arg=Qm&name=ipfs:x&arg=/ipfs/Qn"),
            ),
            (
                "files/cp?arg=ipfs://Qm&arg=ipfs:x",
                Some("files/cp?arg=/ipfs/Qm&arg=ipfs:x"),
            ),
            ("files/cp?arg=/a&arg=ipfs:x", None),
            ("files/rm?arg=ipfs://Qm", None),
            ("config?arg=Key&arg=ipfs://Qm", None),
            ("cat?arg=/ipfs/Qm/ipfs:x", None),
        ] {
            assert_eq!(target(given).as_deref(), expected, "{given}");
        }
    }

    #[test]
    fn every_read_command_is_rewritten() {
        for path in crate::proxy::reads::PATHS {
            assert!(
                ALL_ARGS.contains(&path.trim_start_matches("/api/v0/")),
                "{path}"
            );
        }
    }
}
