//! Maps the `Host` header and URL path of a request to a content path. See
//! <https://specs.ipfs.tech/http-gateways/subdomain-gateway/> and
//! <https://specs.ipfs.tech/http-gateways/dnslink-gateway/>. Go: boxo `gateway/hostname.go`.
//!
//! ```text
//!   127.0.0.1:9098/ipfs/CID/a          path            /ipfs/CID/a
//!   localhost:9098/ipfs/CID/a          redirect        CID.ipfs.localhost:9098/a
//!   CID.ipfs.localhost:9098/a          subdomain       /ipfs/CID/a
//!   docs.example.org/a                 website         /ipns/docs.example.org/a
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster_api::access::is_host_well_formed;
use cluster_config::PublicGateway;
use cluster_types::go::query::path_escape;
use cluster_types::{Cid, parse_cid};
use http::header::{HOST, HeaderMap};
use http::request::Parts;
use ipld::LIBP2P_KEY;
use multibase::Base;

use super::headers;
use super::response::GatewayError;
use crate::names::dnslink::DnsLinks;
use crate::names::{ipns, parse_ipns_name};

/// Maximum length of a DNS label. See RFC 1034, section 3.1.
const MAX_LABEL: usize = 63;
/// Maximum length of the `Host` header. A domain has at most 253 bytes, and generated pages repeat
/// the host in links.
const MAX_HOST_BYTES: usize = 512;
/// Namespaces allowed in subdomains. `p2p` and `ipld` are accepted because Kubo accepts them.
const NAMESPACES: [&str; 4] = ["ipfs", "ipns", "p2p", "ipld"];

/// The web origin in which content is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Origin {
    /// A path gateway, on which all content shares one origin.
    Shared,
    /// An isolated origin in a subdomain of the given gateway host.
    Subdomain(String),
    /// An isolated origin as the DNSLink website of the given host.
    Website(String),
}

/// Result of routing a request by its host and path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Route {
    Content {
        /// The content path, such as `/ipfs/CID/a`.
        path: String,
        origin: Origin,
        /// Whether deserialized responses such as files are allowed. If false, only trustless
        /// requests are served.
        allows_deserialized: bool,
    },
    /// Redirect to this URL, which serves the same content in an isolated origin.
    Moved(String),
    /// The gateway serves nothing at this host and path.
    Missing,
}

/// The configured gateway host names and their settings.
#[derive(Debug, Clone)]
pub(super) struct Hosts {
    gateways: BTreeMap<String, PublicGateway>,
    /// Whether hosts that are not configured may be DNSLink websites.
    has_websites: bool,
}

impl Hosts {
    pub(super) fn new(gateways: BTreeMap<String, PublicGateway>, has_websites: bool) -> Self {
        Self {
            gateways,
            has_websites,
        }
    }

    /// Routes a request by its host and its percent-decoded `path`.
    pub(super) async fn route(
        &self,
        links: &DnsLinks,
        head: &Parts,
        path: &str,
    ) -> Result<Route, GatewayError> {
        let host = host_of(head);
        let path = &*without_parents(path);
        let website = |host: &str, allows_deserialized| Route::Content {
            path: format!("/ipns/{}{path}", without_port(host)),
            origin: Origin::Website(host.to_owned()),
            allows_deserialized,
        };

        if links.is_published(without_port(&host)) {
            return Ok(website(&host, true));
        }

        if let Some(gateway) = self.find(&host) {
            let allows_deserialized = gateway.deserialized_responses;
            if !serves(gateway, path) {
                let is_website = !gateway.no_dnslink && links.has(without_port(&host)).await;
                return Ok(if is_website {
                    website(&host, allows_deserialized)
                } else {
                    Route::Missing
                });
            }

            if gateway.use_subdomains
                && let Some(location) =
                    subdomain_url(links, head, &host, path, gateway.inline_dnslink).await?
            {
                return Ok(Route::Moved(location));
            }
            return Ok(Route::Content {
                path: path.to_owned(),
                origin: Origin::Shared,
                allows_deserialized,
            });
        }

        if let Some(subdomain) = self.subdomain(&host) {
            return subdomain.route(links, head, path).await;
        }
        if self.has_websites && links.has(without_port(&host)).await {
            return Ok(website(&host, true));
        }

        Ok(Route::Content {
            path: path.to_owned(),
            origin: Origin::Shared,
            allows_deserialized: true,
        })
    }

    /// Returns whether a host is a configured gateway or one of its content subdomains.
    pub(super) fn is_configured(&self, host: &str) -> bool {
        check_host(host).is_ok() && (self.find(host).is_some() || self.subdomain(host).is_some())
    }

    /// Returns whether a request is for a content subdomain, all of whose paths belong to the
    /// content.
    pub(super) fn is_subdomain(&self, head: &Parts) -> bool {
        let host = host_of(head);
        check_host(&host).is_ok() && self.find(&host).is_none() && self.subdomain(&host).is_some()
    }

    /// Finds the gateway settings for a host, with or without its port. In a pattern, `*` matches
    /// all or part of a label.
    fn find(&self, host: &str) -> Option<&PublicGateway> {
        let host = host.to_ascii_lowercase();
        let name = without_port(&host);
        if let Some(exact) = self.gateways.get(&host).or_else(|| self.gateways.get(name)) {
            return Some(exact);
        }

        self.gateways
            .iter()
            .find(|(pattern, _)| pattern.contains('*') && matches(pattern, name))
            .map(|(_, gateway)| gateway)
    }

    /// Splits a host of the form `ROOT.NAMESPACE.GATEWAY` into its parts.
    fn subdomain<'a>(&'a self, host: &'a str) -> Option<Subdomain<'a>> {
        let dots: Vec<usize> = host.match_indices('.').map(|(at, _)| at).collect();
        // The shortest gateway suffix is tried first, because `ROOT` in `ROOT.NAMESPACE.GATEWAY`
        // may contain dots too.
        dots.windows(2).rev().find_map(|pair| {
            let namespace = &host[pair[0] + 1..pair[1]];
            let gateway_host = &host[pair[1] + 1..];
            if !NAMESPACES.contains(&namespace) {
                return None;
            }

            let gateway = self.find(gateway_host)?;
            Some(Subdomain {
                root: &host[..pair[0]],
                namespace,
                gateway_host,
                gateway,
            })
        })
    }
}

/// A parsed host of the form `ROOT.NAMESPACE.GATEWAY`.
struct Subdomain<'a> {
    root: &'a str,
    namespace: &'a str,
    /// The gateway's host name as the client sent it, including the port.
    gateway_host: &'a str,
    gateway: &'a PublicGateway,
}

impl Subdomain<'_> {
    async fn route(
        &self,
        links: &DnsLinks,
        head: &Parts,
        path: &str,
    ) -> Result<Route, GatewayError> {
        let Self {
            root,
            namespace,
            gateway_host,
            gateway,
        } = *self;
        if !gateway.use_subdomains || !serves(gateway, &format!("/{namespace}/{root}")) {
            return Ok(Route::Missing);
        }

        let mut root = root.to_owned();
        if let Ok(cid) = parse_cid(&root) {
            let is_key = matches!(namespace, "ipns" | "p2p");
            // A non-canonical CID is redirected, so that each piece of content has exactly one
            // origin.
            if label(&root, &cid)? != root || (is_key && cid.codec() != LIBP2P_KEY) {
                let path = format!("/{namespace}/{root}{path}");
                let location =
                    subdomain_url(links, head, gateway_host, &path, gateway.inline_dnslink).await?;
                return Ok(location.map_or(Route::Missing, Route::Moved));
            }
        } else if namespace == "ipns" && is_inlined(&root) {
            let domain = uninline_domain(&root);
            // The subdomain label may be a domain whose dots are encoded as dashes. Use the decoded
            // domain, unless only the literal label has a DNSLink record.
            if links.has(&domain).await || !links.has(&root).await {
                root = domain;
            }
        }

        Ok(Route::Content {
            path: format!("/{namespace}/{root}{path}"),
            origin: Origin::Subdomain(gateway_host.to_owned()),
            allows_deserialized: gateway.deserialized_responses,
        })
    }
}

/// Returns whether a request is for the host of a published name.
pub(super) fn is_published(links: &DnsLinks, head: &Parts) -> bool {
    links.is_published(without_port(&host_of(head)))
}

/// Resolves the `..` segments of a URL path, so that they cannot leave a website or a gateway's
/// configured paths.
fn without_parents(path: &str) -> Cow<'_, str> {
    if path.split('/').all(|segment| segment != "..") {
        return path.into();
    }

    let mut kept = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(kept.pop()),
            name => kept.push(name),
        }
    }

    let slash = if path.ends_with('/') && !kept.is_empty() {
        "/"
    } else {
        ""
    };
    format!("/{}{slash}", kept.join("/")).into()
}

/// Returns the host that the client requested, preferring the `X-Forwarded-Host` header of a
/// reverse proxy.
fn host_of(head: &Parts) -> String {
    let text = |name: &str| {
        let value = head.headers.get(name).and_then(|value| value.to_str().ok());
        value
            .map(|text| text.trim().to_owned())
            .filter(|text| !text.is_empty())
    };
    let requested = || {
        head.uri
            .authority()
            .map(ToString::to_string)
            .or_else(|| text(HOST.as_str()))
    };

    text("x-forwarded-host")
        .or_else(requested)
        .unwrap_or_default()
}

/// Rejects a request that names a malformed host anywhere. Every request must pass this before it
/// is routed.
pub(super) fn check_request(head: &Parts) -> Result<(), GatewayError> {
    let headers = ["host", "x-forwarded-host"]
        .into_iter()
        .flat_map(|name| head.headers.get_all(name));
    let target = head
        .uri
        .authority()
        .map(|authority| authority.as_str().as_bytes());

    for host in headers.map(|value| value.as_bytes()).chain(target) {
        check_host(String::from_utf8_lossy(host).trim_ascii())?;
    }
    Ok(())
}

/// Rejects a host that is too long or malformed. An HTTP/1.0 client may send none.
fn check_host(host: &str) -> Result<(), GatewayError> {
    if host.len() > MAX_HOST_BYTES {
        return Err(GatewayError::bad_request(format!(
            "the host has {} bytes, the limit is {MAX_HOST_BYTES}",
            host.len()
        )));
    }
    if !host.is_empty() && !is_host_well_formed(host) {
        return Err(GatewayError::bad_request(format!(
            "{host:?} is not a host name"
        )));
    }
    Ok(())
}

/// Strips the port from a host, and the brackets from an IPv6 address.
fn without_port(host: &str) -> &str {
    match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host
            .split_once(':')
            .filter(|(_, port)| !port.contains(':'))
            .map_or(host, |(name, _)| name),
    }
}

/// Returns whether `path` is under one of the gateway's configured path prefixes.
fn serves(gateway: &PublicGateway, path: &str) -> bool {
    gateway.paths.iter().any(|prefix| {
        let rest = path.strip_prefix(prefix.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Returns whether a host name matches a wildcard pattern, label by label.
fn matches(pattern: &str, name: &str) -> bool {
    let is_like = |(pattern, label): (&str, &str)| match pattern.split_once('*') {
        None => pattern == label,
        Some((begin, end)) => {
            label.len() > begin.len() + end.len()
                && label.starts_with(begin)
                && label.ends_with(end)
        }
    };
    pattern.split('.').count() == name.split('.').count()
        && pattern.split('.').zip(name.split('.')).all(is_like)
}

fn is_https(headers: &HeaderMap) -> bool {
    headers
        .get("x-forwarded-proto")
        .is_some_and(|proto| proto.as_bytes().eq_ignore_ascii_case(b"https"))
}

/// Returns the subdomain URL for a content path, or `None` if the path cannot be served from a
/// subdomain.
async fn subdomain_url(
    links: &DnsLinks,
    head: &Parts,
    host: &str,
    path: &str,
    inlines: bool,
) -> Result<Option<String>, GatewayError> {
    let mut parts = path.splitn(4, '/').skip(1);
    let (Some(namespace), Some(root)) = (parts.next(), parts.next()) else {
        return Ok(None);
    };
    let is_ip_address = without_port(host).parse::<IpAddr>().is_ok();
    if !NAMESPACES.contains(&namespace) || root.is_empty() || is_ip_address {
        return Ok(None);
    }

    let is_key = matches!(namespace, "ipns" | "p2p");
    let cid = match parse_ipns_name(root) {
        Some(peer) if is_key => Some(ipns::name_cid(&peer)),
        _ => parse_cid(root).ok(),
    };

    let is_https = is_https(&head.headers);
    let root = match cid {
        Some(cid) if is_key => {
            let cid = Cid::new_v1(LIBP2P_KEY, *cid.hash());
            label(&multibase::encode(Base::Base36Lower, cid.to_bytes()), &cid)?
        }
        Some(cid) => {
            let cid = Cid::new_v1(cid.codec(), *cid.hash());
            label(&cid.to_string(), &cid)?
        }
        // An invalid CID is not redirected to a subdomain, so that the client gets the path
        // parser's precise error.
        None if namespace != "ipns" => return Ok(None),
        None => domain_in_subdomain(links, root, inlines || is_https).await?,
    };

    let scheme = if is_https { "https" } else { "http" };
    let rest = headers::escape(parts.next().unwrap_or_default());
    let query = head
        .uri
        .query()
        .map_or_else(String::new, |query| format!("?{query}"));
    Ok(Some(format!(
        "{scheme}://{}.{namespace}.{host}/{rest}{query}",
        path_escape(&root)
    )))
}

/// Returns how a DNSLink domain is written in a subdomain. The domain may be given as one label.
/// If `wants_label` is set and the domain has a DNSLink record, the result is one label.
async fn domain_in_subdomain(
    links: &DnsLinks,
    name: &str,
    wants_label: bool,
) -> Result<String, GatewayError> {
    let mut domain = name.to_owned();
    if is_inlined(name) {
        let decoded = uninline_domain(name);
        if links.has(&decoded).await {
            domain = decoded;
        }
    }

    if wants_label && domain.contains('.') && links.has(&domain).await {
        return inline_domain(&domain);
    }
    Ok(domain)
}

/// Returns a CID as a DNS label, re-encoded in base 36 if `text` is too long.
fn label(text: &str, cid: &Cid) -> Result<String, GatewayError> {
    if text.len() <= MAX_LABEL {
        return Ok(text.to_owned());
    }

    let shorter = multibase::encode(
        Base::Base36Lower,
        Cid::new_v1(cid.codec(), *cid.hash()).to_bytes(),
    );
    if shorter.len() <= MAX_LABEL {
        return Ok(shorter);
    }

    let message = format!("CID incompatible with DNS label length limit of {MAX_LABEL}: {shorter}");
    Err(GatewayError::bad_request(message))
}

/// Returns whether a DNS label may be a DNSLink domain with its dots encoded as dashes.
fn is_inlined(root: &str) -> bool {
    !root.contains('.') && root.contains('-')
}

/// Encodes `my.v-long.example.com` as `my-v--long-example-com`, because a wildcard certificate
/// covers only one label.
fn inline_domain(domain: &str) -> Result<String, GatewayError> {
    let label = domain.replace('-', "--").replace('.', "-");
    if label.len() <= MAX_LABEL {
        return Ok(label);
    }
    let message = format!(
        "inlined DNSLink incompatible with DNS label length limit of {MAX_LABEL}: {label:?}"
    );
    Err(GatewayError::bad_request(message))
}

/// Decodes a DNS label such as `my-v--long-example-com` into the domain `my.v-long.example.com`.
fn uninline_domain(label: &str) -> String {
    // `@` is a safe placeholder, because it cannot occur in a DNS label.
    label.replace("--", "@").replace('-', ".").replace('@', "-")
}

#[cfg(test)]
mod tests;
