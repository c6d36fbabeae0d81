//! Limits what the origin `*` admits.
//!
//! Go's configuration has `*` by default, so it says nothing about the operator's trust in a page.
//! Without credentials it admits only pages of this machine. Those may come from an IPFS gateway,
//! so it never admits them to the routes that Go lacks, which serve files and create tokens.

use std::net::IpAddr;
use std::sync::Arc;

use cluster_config::HttpApi;
use cluster_http::conn::{Handler, Request, boxed};
use cluster_http::cors::Cors;
use cluster_types::go::quote::quote;
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, ORIGIN};
use http::{HeaderValue, Uri};

use super::{Refusal, Reject, is_cross_origin};

/// The pages that the origin `*` admits to a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wildcard {
    /// Every page, because it needs credentials too.
    AllOrigins,
    /// The pages of this machine.
    LoopbackOrigins,
    /// No page.
    NoOrigin,
}

impl Wildcard {
    /// Returns the meaning of `*` on a route that Go has too. `is_open` says that the API needs no
    /// credentials.
    pub const fn on_go_route(is_open: bool) -> Self {
        if is_open {
            Self::LoopbackOrigins
        } else {
            Self::AllOrigins
        }
    }

    /// Returns whether `*` admits a page of `origin`.
    pub fn admits(self, origin: &HeaderValue) -> bool {
        match self {
            Self::AllOrigins => true,
            Self::LoopbackOrigins => is_loopback_origin(origin),
            Self::NoOrigin => false,
        }
    }
}

/// Wraps `handler` to refuse the pages that CORS would admit through `*`, beyond the meaning that
/// `wildcard_of` gives it.
pub(crate) fn wildcard_layer(
    handler: Handler,
    config: &HttpApi,
    cors: Arc<Cors>,
    wildcard_of: impl Fn(&Request) -> Wildcard + Send + Sync + 'static,
    reject: Reject,
) -> Handler {
    if !cors.allows_all_origins() && !has_wildcard_header(config) {
        return handler;
    }

    let section = config.key;
    Arc::new(move |request, peer| {
        let Some(origin) = foreign_origin(&request) else {
            return handler(request, peer);
        };

        // The router refuses such a write, with advice about the method too.
        let method = request.method();
        let is_refused_later = !method.is_safe() && !cors.allows_write(origin, method);
        if is_refused_later || cors.names_origin(origin) || wildcard_of(&request).admits(origin) {
            return handler(request, peer);
        }

        let response = reject(origin_refusal(section, origin));
        boxed(std::future::ready(response))
    })
}

/// Returns the refusal of a page, which names the key that admits it. `section` is the API's name
/// in the configuration.
pub fn origin_refusal(section: &str, origin: &HeaderValue) -> Refusal {
    let origin = quote(&String::from_utf8_lossy(origin.as_bytes()));
    Refusal::Forbidden(format!(
        "the origin {origin} is not in cors_allowed_origins; to admit its pages, name it in \
         api.{section}.cors_allowed_origins"
    ))
}

/// Returns the origin of a request that a page of another origin has sent.
fn foreign_origin(request: &Request) -> Option<&HeaderValue> {
    let origin = request.headers().get(ORIGIN)?;
    (!origin.is_empty() && is_cross_origin(request.headers())).then_some(origin)
}

/// Returns whether a configured header allows every origin, whatever the CORS keys say.
fn has_wildcard_header(config: &HttpApi) -> bool {
    config.headers.iter().any(|(name, values)| {
        name.eq_ignore_ascii_case(ACCESS_CONTROL_ALLOW_ORIGIN.as_str())
            && values.iter().any(|value| value.trim() == "*")
    })
}

/// Names below `localhost` do not count, because a subdomain gateway serves anybody's pages there.
fn is_loopback_origin(origin: &HeaderValue) -> bool {
    let Ok(origin) = Uri::try_from(origin.as_bytes()) else {
        return false;
    };
    let (Some("http" | "https"), Some(host)) = (origin.scheme_str(), origin.host()) else {
        return false;
    };

    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => ip.is_loopback(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}
