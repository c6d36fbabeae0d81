//! Serves the web UI's embedded static files under `/ui/`.
//!
//! The files need no authentication, because they contain no cluster data. The UI signs in and
//! fetches all data from the API itself, so the browser never stores credentials that it would
//! attach to other sites' requests. Apart from the download form, all other requests pass through
//! to the API unchanged.

use std::sync::Arc;

use cluster_http::conn::{Handler, Request};
use cluster_http::respond::{self, Body, Response};
use http::header::{
    ACCEPT, ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL, CONTENT_TYPE, LOCATION, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

/// URL prefix of the web UI.
const UI_PREFIX: &str = "/ui/";

/// The target of the form with which the web UI starts a download.
const DOWNLOAD_FORM: &str = "/ui/download";

/// Content Security Policy: only same-origin scripts, styles and requests, and no conversion of
/// strings to markup. Previews are `data:` URLs, or blobs with a fixed media type. The download
/// form targets a hidden frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' \
    data: blob:; media-src blob:; frame-src 'self' blob:; connect-src 'self'; base-uri 'none'; \
    form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types \
    'none'";

/// An embedded file of the web UI.
struct Asset {
    name: &'static str,
    media_type: &'static str,
    content: &'static str,
}

macro_rules! assets {
    ($($name:literal: $media_type:literal),* $(,)?) => {
        [$(Asset {
            name: $name,
            media_type: $media_type,
            content: include_str!(concat!("assets/", $name)),
        }),*]
    };
}

const ASSETS: [Asset; 59] = assets! {
    "index.html": "text/html; charset=utf-8",
    "style.css": "text/css; charset=utf-8",
    "files.css": "text/css; charset=utf-8",
    "icon.svg": "image/svg+xml",
    "about.js": "text/javascript; charset=utf-8",
    "activity.js": "text/javascript; charset=utf-8",
    "add.js": "text/javascript; charset=utf-8",
    "addresses.js": "text/javascript; charset=utf-8",
    "api.js": "text/javascript; charset=utf-8",
    "app.js": "text/javascript; charset=utf-8",
    "claims.js": "text/javascript; charset=utf-8",
    "copies.js": "text/javascript; charset=utf-8",
    "dom.js": "text/javascript; charset=utf-8",
    "download.js": "text/javascript; charset=utf-8",
    "drag.js": "text/javascript; charset=utf-8",
    "edit.js": "text/javascript; charset=utf-8",
    "errors.js": "text/javascript; charset=utf-8",
    "file-info.js": "text/javascript; charset=utf-8",
    "file-list.js": "text/javascript; charset=utf-8",
    "files.js": "text/javascript; charset=utf-8",
    "folders.js": "text/javascript; charset=utf-8",
    "health.js": "text/javascript; charset=utf-8",
    "hidden.js": "text/javascript; charset=utf-8",
    "icons.js": "text/javascript; charset=utf-8",
    "item-buttons.js": "text/javascript; charset=utf-8",
    "items.js": "text/javascript; charset=utf-8",
    "listing.js": "text/javascript; charset=utf-8",
    "move.js": "text/javascript; charset=utf-8",
    "overview.js": "text/javascript; charset=utf-8",
    "panel.js": "text/javascript; charset=utf-8",
    "paths.js": "text/javascript; charset=utf-8",
    "peer.js": "text/javascript; charset=utf-8",
    "peers.js": "text/javascript; charset=utf-8",
    "people.js": "text/javascript; charset=utf-8",
    "pin-status.js": "text/javascript; charset=utf-8",
    "pins.js": "text/javascript; charset=utf-8",
    "preview.js": "text/javascript; charset=utf-8",
    "privacy.js": "text/javascript; charset=utf-8",
    "problems.js": "text/javascript; charset=utf-8",
    "remedy.js": "text/javascript; charset=utf-8",
    "remove.js": "text/javascript; charset=utf-8",
    "rename.js": "text/javascript; charset=utf-8",
    "replicas.js": "text/javascript; charset=utf-8",
    "restore.js": "text/javascript; charset=utf-8",
    "row-copies.js": "text/javascript; charset=utf-8",
    "share.js": "text/javascript; charset=utf-8",
    "shared.js": "text/javascript; charset=utf-8",
    "sign-in.js": "text/javascript; charset=utf-8",
    "sources.js": "text/javascript; charset=utf-8",
    "thumbnails.js": "text/javascript; charset=utf-8",
    "toolbar.js": "text/javascript; charset=utf-8",
    "trash.js": "text/javascript; charset=utf-8",
    "troubles.js": "text/javascript; charset=utf-8",
    "types.js": "text/javascript; charset=utf-8",
    "upload-controls.js": "text/javascript; charset=utf-8",
    "upload.js": "text/javascript; charset=utf-8",
    "values.js": "text/javascript; charset=utf-8",
    "versions.js": "text/javascript; charset=utf-8",
    "viewer.js": "text/javascript; charset=utf-8",
};

/// Serves the web UI and passes all other requests to `handler`.
pub fn layer(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        if let Some(response) = serve_asset(&request) {
            return Box::pin(async move { response });
        }
        if request.method() != Method::POST || request.uri().path() != DOWNLOAD_FORM {
            return handler(request, peer);
        }

        let handler = Arc::clone(&handler);
        Box::pin(async move {
            let mut response = match cluster_rest::download::request_of(request).await {
                Ok(request) => handler(request, peer).await,
                Err(response) => *response,
            };

            // Any page can send the form, and a configured header would let it read the file.
            response.headers_mut().remove(ACCESS_CONTROL_ALLOW_ORIGIN);
            response
        })
    })
}

fn serve_asset(request: &Request) -> Option<Response> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) || request.uri().scheme().is_some()
    {
        return None;
    }

    match request.uri().path() {
        "/" if wants_html(request.headers()) => Some(redirect()),
        "/ui" => Some(redirect()),
        path => {
            let name = path.strip_prefix(UI_PREFIX)?;
            let name = if name.is_empty() { "index.html" } else { name };
            ASSETS
                .iter()
                .find(|asset| asset.name == name)
                .map(Asset::respond)
        }
    }
}

/// Returns whether `Accept` lists `text/html`, which browsers send and API clients do not.
fn wants_html(headers: &HeaderMap) -> bool {
    let accepted = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok());
    accepted
        .flat_map(|value| value.split([',', ';']))
        .any(|item| item.trim() == "text/html")
}

fn redirect() -> Response {
    let mut response = respond::empty(StatusCode::TEMPORARY_REDIRECT);
    let headers = response.headers_mut();
    // The location is relative, so that it stays below the path prefix of a reverse proxy.
    headers.insert(LOCATION, HeaderValue::from_static("ui/"));
    headers.insert(VARY, HeaderValue::from_static("Accept"));
    response
}

impl Asset {
    fn respond(&self) -> Response {
        let mut response = Response::new(Body::whole(self.content));
        let headers = response.headers_mut();
        for (name, value) in [
            (CONTENT_TYPE, self.media_type),
            // The file names stay the same across releases, so browsers must revalidate.
            (CACHE_CONTROL, "no-cache"),
            (HeaderName::from_static("content-security-policy"), POLICY),
            (HeaderName::from_static("x-content-type-options"), "nosniff"),
            (HeaderName::from_static("referrer-policy"), "no-referrer"),
            (
                HeaderName::from_static("cross-origin-opener-policy"),
                "same-origin",
            ),
            (
                HeaderName::from_static("cross-origin-resource-policy"),
                "same-origin",
            ),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn all_ui_files_are_served_within_size_budget() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/assets");
        let files = std::fs::read_dir(directory)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let files: BTreeSet<String> = files.filter(|name| name != "jsconfig.json").collect();
        assert_eq!(
            files,
            ASSETS.iter().map(|asset| asset.name.to_owned()).collect()
        );
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        for asset in &ASSETS {
            gzip.write_all(asset.content.as_bytes()).unwrap();
        }
        let n_bytes = gzip.finish().unwrap().len();
        assert!(n_bytes < 200 << 10, "{n_bytes}");
    }

    #[test]
    fn ui_uses_no_external_hosts_or_html_injection() {
        for asset in &ASSETS {
            for (n, line) in asset.content.lines().enumerate() {
                let is_name = line.contains("http://www.w3.org/2000/svg")
                    || line.contains("`http://${name}:${port}/ipfs/")
                    || line.contains("`https://${host}/")
                    || line.contains("`https://${publicHost}/");
                let location = format!("{}:{}: {line}", asset.name, n + 1);
                assert!(
                    is_name || !(line.contains("http://") || line.contains("https://")),
                    "{location}"
                );
                for word in [
                    "innerHTML",
                    "outerHTML",
                    "insertAdjacentHTML",
                    "document.write",
                    "eval(",
                    "new Function",
                ] {
                    assert!(!line.contains(word), "{location}");
                }
            }
        }
    }
}
