//! Protects the gateway from the web pages of strangers: `gateway_allowed_hosts` and
//! `gateway_allowed_origins`.
//!
//! A page has three ways to read what a gateway on the user's machine serves:
//!
//! - It fetches it across origins. Only allowed origins get CORS headers.
//! - It points its own domain at the machine (DNS rebinding). Only allowed hosts are served.
//! - It links to an identity CID that contains its script, which then runs in the gateway's own
//!   origin. If origins are restricted, such content is sandboxed.
//!
//! Empty lists allow everything on a public node, whose content anybody can fetch. On a private
//! node they allow no origin, and no host name for browsers.

use std::sync::Arc;

use cluster_api::access::{has_origin, is_host_allowed, requested_host, resembles_browser};
use cluster_config::{Embedded, NodeNetwork};
use cluster_http::conn::{Handler, PeerAddr, Request, boxed};
use cluster_http::cors::{Cors, CorsOptions, NO_ORIGIN};
use cluster_http::respond::Response;
use cluster_types::go::quote::quote;
use http::StatusCode;
use http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_SECURITY_POLICY, HeaderValue, ORIGIN, VARY,
};

use super::host::Hosts;
use super::response::text_response;
use crate::names::published::PublishedHosts;

/// A response extension for content that is part of its own URL, and is served in the gateway's
/// shared origin.
#[derive(Debug, Clone, Copy)]
pub(super) struct Inlined;

/// The clients that need an allowed host name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HostCheck {
    Nobody,
    Browsers,
    Everybody,
}

/// The hosts and origins that may use the gateway.
pub(super) struct Access {
    /// The allowed host names, in lower case.
    hosts: Vec<String>,
    host_check: HostCheck,
    /// The hosts of `public_gateways`, which are always allowed.
    gateways: Hosts,
    origins: Cors,
}

impl Access {
    pub(super) fn new(
        config: &Embedded,
        network: &NodeNetwork,
        published: &PublishedHosts,
        is_private: bool,
    ) -> Self {
        let host_check = if !network.gateway_allowed_hosts.is_empty() {
            HostCheck::Everybody
        } else if is_private {
            HostCheck::Browsers
        } else {
            HostCheck::Nobody
        };

        let mut hosts = network.gateway_allowed_hosts.clone();
        // Nobody can register a name below `localhost`.
        hosts.push("*.localhost".to_owned());
        hosts.extend(config.dnslinks.keys().chain(published.hosts()).cloned());

        let mut allowed_origins = network.gateway_allowed_origins.clone();
        if is_private && allowed_origins.is_empty() {
            allowed_origins.push(NO_ORIGIN.to_owned());
        }

        Self {
            hosts: hosts.iter().map(|host| host.to_ascii_lowercase()).collect(),
            host_check,
            gateways: Hosts::new(config.known_gateways(), false),
            origins: Cors::new(&CorsOptions {
                allowed_origins,
                ..CorsOptions::default()
            }),
        }
    }

    /// Wraps a `handler` whose responses allow every origin.
    pub(super) fn layer(self: Arc<Self>, handler: Handler) -> Handler {
        if self.host_check == HostCheck::Nobody && self.origins.allows_all_origins() {
            return handler;
        }

        Arc::new(move |request: Request, peer: PeerAddr| {
            if let Some(host) = self.refused_host(&request)
                && matches!(peer, PeerAddr::Ip(_))
            {
                let message = format!(
                    "forbidden: the host {} is not in gateway_allowed_hosts",
                    quote(&host)
                );
                let refusal = text_response(StatusCode::FORBIDDEN, &message);
                return boxed(std::future::ready(refusal));
            }

            let origin = request.headers().get(ORIGIN).cloned();
            let access = Arc::clone(&self);
            let pending = handler(request, peer);
            boxed(async move { access.restrict(pending.await, origin) })
        })
    }

    /// Returns a host of the request that is not allowed. `X-Forwarded-Host` cannot replace the
    /// check of `Host`, because a rebound page can set it.
    fn refused_host(&self, request: &Request) -> Option<String> {
        let is_checked = match self.host_check {
            HostCheck::Nobody => false,
            HostCheck::Browsers => has_origin(request) || resembles_browser(request),
            HostCheck::Everybody => true,
        };
        if !is_checked {
            return None;
        }

        let forwarded = request.headers().get("x-forwarded-host");
        let forwarded =
            forwarded.map(|host| String::from_utf8_lossy(host.as_bytes()).to_ascii_lowercase());
        let mut hosts = std::iter::once(requested_host(request)).chain(forwarded);
        hosts.find(|host| !is_host_allowed(host, &self.hosts) && !self.gateways.is_configured(host))
    }

    /// Limits a response to the allowed origins.
    fn restrict(&self, mut response: Response, origin: Option<HeaderValue>) -> Response {
        if self.origins.allows_all_origins() {
            return response;
        }

        let is_inlined = response.extensions().get::<Inlined>().is_some();
        let headers = response.headers_mut();
        headers.append(VARY, HeaderValue::from_static("Origin"));
        if is_inlined {
            headers.append(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
        }

        if headers.remove(ACCESS_CONTROL_ALLOW_ORIGIN).is_some()
            && let Some(origin) = origin.filter(|origin| self.origins.allows_origin(origin))
        {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        }
        response
    }
}
