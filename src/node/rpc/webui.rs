//! Serves the IPFS WebUI at `/webui` on the RPC's port, as Kubo does. The node fetches it from IPFS
//! on first use.
//!
//! A page from this port may call every RPC command, so nothing but the WebUI's own files is ever
//! served here.

use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_http::respond::{self, Response};
use futures::future::BoxFuture;
use http::header::{HOST, IF_NONE_MATCH, LOCATION, RANGE};
use http::{HeaderValue, Method, StatusCode, Uri};

/// WebUI 4.12.0, which Kubo 0.42 uses. Go: Kubo `core/corehttp/webui.go`.
const ROOT: &str = "/ipfs/bafybeihxglpcfyarpm7apn7xpezbuoqgk3l5chyk7w4gvrjwk45rqohlmm";

/// Returns whether a request asks for the WebUI or one of its files.
pub(super) fn is_requested(request: &Request) -> bool {
    let path = request.uri().path();
    matches!(*request.method(), Method::GET | Method::HEAD)
        && (path == "/webui" || path.starts_with("/webui/") || is_file(path))
}

/// Returns whether a URL path is inside the WebUI. Escapes and dot segments could lead out of it,
/// and are refused.
fn is_file(path: &str) -> bool {
    path.strip_prefix(ROOT).is_some_and(|rest| {
        (rest.is_empty() || rest.starts_with('/'))
            && !rest.contains("..")
            && !rest.contains(['%', '\\'])
    })
}

/// Responds to a request for which [`is_requested`] is true.
pub(super) fn serve(
    gateway: &Handler,
    mut request: Request,
    peer: PeerAddr,
) -> BoxFuture<'static, Response> {
    let path = request.uri().path();
    let uri = if is_file(path) {
        path.parse::<Uri>().ok()
    } else {
        None
    };
    let Some(uri) = uri else {
        let mut response = respond::empty(StatusCode::FOUND);
        response
            .headers_mut()
            .insert(LOCATION, HeaderValue::from_static(ROOT));
        return Box::pin(std::future::ready(response));
    };

    // The gateway sees neither the query nor the client's host name, which can select other
    // content.
    *request.uri_mut() = uri;
    let sent = std::mem::take(request.headers_mut());
    let headers = request.headers_mut();
    headers.insert(HOST, HeaderValue::from_static("127.0.0.1"));
    for name in [IF_NONE_MATCH, RANGE] {
        if let Some(value) = sent.get(&name) {
            headers.insert(name, value.clone());
        }
    }

    gateway(request, peer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_inside_the_webui_are_files() {
        for rest in ["", "/", "/static/js/main.js"] {
            assert!(is_file(&format!("{ROOT}{rest}")), "{rest}");
        }
        for rest in [
            "x",
            "/../bafkqaaa",
            "/%2e%2e/bafkqaaa",
            "/a/../../bafkqaaa",
            "%2f..%2fbafkqaaa",
        ] {
            assert!(!is_file(&format!("{ROOT}{rest}")), "{rest}");
        }
        assert!(!is_file("/ipfs/bafkqaaa"));
    }
}
