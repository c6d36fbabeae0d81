//! The `Host` of a request: which content its path means.
//! (<https://specs.ipfs.tech/http-gateways/subdomain-gateway/>, <https://specs.ipfs.tech/http-gateways/dnslink-gateway/>;
//! Go: boxo `gateway/hostname.go`)
//!
//! ```text
//!   127.0.0.1:9098/ipfs/CID/a          path            /ipfs/CID/a
//!   localhost:9098/ipfs/CID/a          redirect        CID.ipfs.localhost:9098/a
//!   CID.ipfs.localhost:9098/a          subdomain       /ipfs/CID/a
//!   docs.example.org/a                 website         /ipns/docs.example.org/a
//! ```

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster_compat::config::PublicGateway;
use cluster_compat::go::query::path_escape;
use cluster_compat::types::{Cid, parse_cid};
use http::StatusCode;
use http::header::{HOST, HeaderMap};
use http::request::Parts;
use ipld::LIBP2P_KEY;
use multibase::Base;

use super::answer::Refusal;
use super::headers;
use crate::dnslink::DnsLinks;
use crate::ipns;
use crate::names::peer_of;

/// Longest label in DNS. (RFC 1034, 3.1)
const MAX_LABEL: usize = 63;
/// Longest `Host`. A domain has at most 253 bytes; links on pages repeat the host.
const MAX_HOST_BYTES: usize = 512;
/// What subdomains may stand for; the last two as in Kubo.
const NAMESPACES: [&str; 4] = ["ipfs", "ipns", "p2p", "ipld"];

/// Where content is served, as far as its pages are concerned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Origin {
    /// Beside all other content.
    Shared,
    /// Alone, in a subdomain of this host.
    Subdomain(String),
    /// Alone, as the website of this host.
    Website(String),
}

/// What a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Route {
    Content {
        /// The path of the content.
        path: String,
        origin: Origin,
        /// Whether files are served, or only what clients verify.
        has_files: bool,
    },
    /// The place of the same content in an origin of its own.
    Moved(String),
    /// Nothing is served there.
    Missing,
}

/// The names under which the gateway is known.
#[derive(Debug, Clone)]
pub(super) struct Hosts {
    known: BTreeMap<String, PublicGateway>,
    /// Whether other names may be websites.
    has_websites: bool,
}

impl Hosts {
    pub(super) fn new(known: BTreeMap<String, PublicGateway>, has_websites: bool) -> Self {
        Self { known, has_websites }
    }

    /// Finds out what a request means. `path` is decoded.
    pub(super) async fn route(&self, links: &DnsLinks, head: &Parts, path: &str) -> Result<Route, Refusal> {
        let host = host_of(head);
        check_host(&host).map_err(|message| Refusal::new(StatusCode::BAD_REQUEST, message))?;
        let website = |host: &str, has_files| Route::Content {
            path: format!("/ipns/{}{path}", without_port(host)),
            origin: Origin::Website(host.to_owned()),
            has_files,
        };
        if let Some(gateway) = self.find(&host) {
            let has_files = gateway.deserialized_responses;
            if !serves(gateway, path) {
                let is_website = !gateway.no_dnslink && links.has(without_port(&host)).await;
                return Ok(if is_website { website(&host, has_files) } else { Route::Missing });
            }
            if gateway.use_subdomains
                && let Some(place) = own_place(links, head, &host, path, gateway.inline_dnslink).await?
            {
                return Ok(Route::Moved(place));
            }
            return Ok(Route::Content { path: path.to_owned(), origin: Origin::Shared, has_files });
        }
        if let Some(subdomain) = self.subdomain(&host) {
            return subdomain.route(links, head, path).await;
        }
        if self.has_websites && links.has(without_port(&host)).await {
            return Ok(website(&host, true));
        }
        Ok(Route::Content { path: path.to_owned(), origin: Origin::Shared, has_files: true })
    }

    /// The gateway of a name, with or without its port; `*` stands for a label or a part of one.
    fn find(&self, host: &str) -> Option<&PublicGateway> {
        let host = host.to_ascii_lowercase();
        let name = without_port(&host);
        let exact = self.known.get(&host).or_else(|| self.known.get(name));
        exact.or_else(|| {
            let mut patterns = self.known.iter().filter(|(pattern, _)| pattern.contains('*'));
            patterns.find(|(pattern, _)| matches(pattern, name)).map(|(_, gateway)| gateway)
        })
    }

    /// Takes `ROOT.NAMESPACE.GATEWAY` apart.
    fn subdomain<'a>(&'a self, host: &'a str) -> Option<Subdomain<'a>> {
        let dots: Vec<usize> = host.match_indices('.').map(|(at, _)| at).collect();
        // the shortest name of a gateway first, as a domain in front of it has dots too
        dots.windows(2).rev().find_map(|pair| {
            let (namespace, above) = (&host[pair[0] + 1..pair[1]], &host[pair[1] + 1..]);
            let gateway = self.find(above).filter(|_| NAMESPACES.contains(&namespace))?;
            Some(Subdomain { root: &host[..pair[0]], namespace, above, gateway })
        })
    }
}

/// A name below that of a gateway.
struct Subdomain<'a> {
    root: &'a str,
    namespace: &'a str,
    /// The gateway's name as the client has it, with its port.
    above: &'a str,
    gateway: &'a PublicGateway,
}

impl Subdomain<'_> {
    async fn route(&self, links: &DnsLinks, head: &Parts, path: &str) -> Result<Route, Refusal> {
        let Self { root, namespace, above, gateway } = *self;
        if !gateway.use_subdomains || !serves(gateway, &format!("/{namespace}/{root}")) {
            return Ok(Route::Missing);
        }
        let mut root = root.to_owned();
        if let Ok(cid) = parse_cid(&root) {
            let is_key = matches!(namespace, "ipns" | "p2p");
            // one content has one origin
            if label(&root, &cid)? != root || (is_key && cid.codec() != LIBP2P_KEY) {
                let path = format!("/{namespace}/{root}{path}");
                let place = own_place(links, head, above, &path, gateway.inline_dnslink).await?;
                return Ok(place.map_or(Route::Missing, Route::Moved));
            }
        } else if namespace == "ipns" && is_inlined(&root) {
            let domain = spread(&root);
            // an error names the domain that was most likely meant
            if links.has(&domain).await || !links.has(&root).await {
                root = domain;
            }
        }
        Ok(Route::Content {
            path: format!("/{namespace}/{root}{path}"),
            origin: Origin::Subdomain(above.to_owned()),
            has_files: gateway.deserialized_responses,
        })
    }
}

/// The name that a client requested; a proxy in front of the gateway may have kept it apart.
fn host_of(head: &Parts) -> String {
    let text = |name: &str| {
        let value = head.headers.get(name).and_then(|value| value.to_str().ok());
        value.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
    };
    let requested = || head.uri.authority().map(ToString::to_string).or_else(|| text(HOST.as_str()));
    text("x-forwarded-host").or_else(requested).unwrap_or_default()
}

/// Refuses a host that is too long, or that would lead to another host in a URL, as `localhost:@example.com` does.
fn check_host(host: &str) -> Result<(), String> {
    if host.len() > MAX_HOST_BYTES {
        return Err(format!("the host has {} bytes, the limit is {MAX_HOST_BYTES}", host.len()));
    }
    if host.contains(['/', '\\', '@', '?', '#']) {
        return Err(format!("{host:?} is not a host name"));
    }
    Ok(())
}

/// A host without its port, and an address of IPv6 without its brackets.
fn without_port(host: &str) -> &str {
    match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.split_once(':').filter(|(_, port)| !port.contains(':')).map_or(host, |(name, _)| name),
    }
}

/// Whether paths like this one are content at a gateway.
fn serves(gateway: &PublicGateway, path: &str) -> bool {
    gateway.paths.iter().any(|prefix| {
        let rest = path.strip_prefix(prefix.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Whether a name is one of a pattern's, label by label.
fn matches(pattern: &str, name: &str) -> bool {
    let is_like = |(pattern, label): (&str, &str)| match pattern.split_once('*') {
        None => pattern == label,
        Some((begin, end)) => {
            label.len() > begin.len() + end.len() && label.starts_with(begin) && label.ends_with(end)
        }
    };
    pattern.split('.').count() == name.split('.').count()
        && pattern.split('.').zip(name.split('.')).all(is_like)
}

fn is_https(headers: &HeaderMap) -> bool {
    headers.get("x-forwarded-proto").is_some_and(|proto| proto.as_bytes().eq_ignore_ascii_case(b"https"))
}

/// The URL of what stands at `path` in an origin of its own; `None` where there is none for it.
async fn own_place(
    links: &DnsLinks,
    head: &Parts,
    host: &str,
    path: &str,
    inlines: bool,
) -> Result<Option<String>, Refusal> {
    let mut parts = path.splitn(4, '/').skip(1);
    let (Some(namespace), Some(root)) = (parts.next(), parts.next()) else { return Ok(None) };
    if !NAMESPACES.contains(&namespace) || root.is_empty() || without_port(host).parse::<IpAddr>().is_ok() {
        return Ok(None);
    }
    let is_key = matches!(namespace, "ipns" | "p2p");
    let cid = match peer_of(root).filter(|_| is_key) {
        Some(peer) => Some(ipns::name_cid(&peer)),
        None => parse_cid(root).ok(),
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
        // its error is more exact than that of an unknown name
        None if namespace != "ipns" => return Ok(None),
        None => {
            let domain = match is_inlined(root) {
                true => Some(spread(root)),
                false => None,
            };
            let root = match domain {
                Some(domain) if links.has(&domain).await => domain,
                _ => root.to_owned(),
            };
            let becomes_label = (inlines || is_https) && root.contains('.');
            if becomes_label && links.has(&root).await { inline(&root)? } else { root }
        }
    };
    let scheme = if is_https { "https" } else { "http" };
    let rest = headers::escape(parts.next().unwrap_or_default());
    let query = head.uri.query().map_or_else(String::new, |query| format!("?{query}"));
    Ok(Some(format!("{scheme}://{}.{namespace}.{host}/{rest}{query}", path_escape(&root))))
}

/// The text of a CID as a label of DNS: in base 36 where it is too long otherwise.
fn label(text: &str, cid: &Cid) -> Result<String, Refusal> {
    if text.len() <= MAX_LABEL {
        return Ok(text.to_owned());
    }
    let shorter = multibase::encode(Base::Base36Lower, Cid::new_v1(cid.codec(), *cid.hash()).to_bytes());
    if shorter.len() <= MAX_LABEL {
        return Ok(shorter);
    }
    let message = format!("CID incompatible with DNS label length limit of {MAX_LABEL}: {shorter}");
    Err(Refusal::new(StatusCode::BAD_REQUEST, message))
}

/// Whether a label may stand for a domain.
fn is_inlined(root: &str) -> bool {
    !root.contains('.') && root.contains('-')
}

/// `my-v--long-example-com` for `my.v-long.example.com`: certificates are for one level of subdomains.
fn inline(domain: &str) -> Result<String, Refusal> {
    let label = domain.replace('-', "--").replace('.', "-");
    if label.len() <= MAX_LABEL {
        return Ok(label);
    }
    let message =
        format!("inlined DNSLink incompatible with DNS label length limit of {MAX_LABEL}: {label:?}");
    Err(Refusal::new(StatusCode::BAD_REQUEST, message))
}

/// The domain that such a label stands for.
fn spread(label: &str) -> String {
    // no label has this character
    label.replace("--", "@").replace('-', ".").replace('@', "-")
}

#[cfg(test)]
mod tests;
