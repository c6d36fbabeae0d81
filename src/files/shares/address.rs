//! Chooses the URL with which a link starts.

use cluster_api::{Error, Result};
use cluster_types::go::quote::quote;
use cluster_types::{ShareRequest, excerpt};
use http::Uri;

/// The URLs at which the configuration lets others open a peer's links.
#[derive(Debug, Clone, Default)]
pub struct ShareAddresses {
    /// The public domain of the gateway.
    pub public: Option<String>,
    /// Whether `up --domain` could give the peer a public domain.
    pub may_have_domain: bool,
    /// An address of the REST API that other machines can reach.
    pub remote: Option<String>,
}

/// Finds the present [`ShareAddresses`].
pub type AddressFinder = Box<dyn Fn() -> ShareAddresses + Send + Sync>;

/// Who can reach the host of a URL.
#[derive(PartialEq, Eq)]
pub(super) enum Reach {
    Machine,
    LocalNetwork,
    Internet,
}

/// Chooses the URL with which a link starts. The one that the client uses is known to work from
/// another machine, so it is better than that of a network interface.
pub(super) fn choose(
    request: &ShareRequest,
    find: Option<&AddressFinder>,
) -> Result<(String, Reach)> {
    if !request.address.is_empty() {
        return parse_address(&request.address);
    }

    let own = find.map(|find| find()).unwrap_or_default();
    let candidates = [own.public, Some(request.reached_at.clone()), own.remote];
    candidates
        .iter()
        .flatten()
        .filter_map(|text| parse_address(text).ok())
        .find(|(_, reach)| *reach != Reach::Machine)
        .ok_or_else(|| no_address(own.may_have_domain))
}

/// Returns whether the configuration has an address that other machines can reach.
pub(super) fn is_reachable(find: Option<&AddressFinder>) -> bool {
    let own = find.map(|find| find()).unwrap_or_default();
    own.public.is_some() || own.remote.is_some()
}

/// Chooses the URL with which a sign-in link starts. The gateway's domain does not serve the web
/// UI.
pub(super) fn choose_for_web_ui(
    reached_at: &str,
    find: Option<&AddressFinder>,
) -> Result<(String, Reach)> {
    let remote = find.and_then(|find| find().remote);
    let used = parse_address(reached_at);
    match remote {
        Some(remote) if !matches!(used, Ok((_, Reach::LocalNetwork | Reach::Internet))) => {
            parse_address(&remote)
        }
        _ => used,
    }
}

/// Explains how a peer gets an address that others can reach.
fn no_address(may_have_domain: bool) -> Error {
    let for_internet = if may_have_domain {
        " For the internet, start it with \"up --domain NAME\"."
    } else {
        ""
    };
    Error::bad_request(format!(
        "other machines cannot reach this peer, so a link would not work. For your own network, \
         run \"ipfs-cluster-service config set api.remote.listen_multiaddress \
         /ip4/0.0.0.0/tcp/9093\" and restart the peer.{for_internet} If a reverse proxy serves \
         this API, give its URL with --address"
    ))
}

/// Checks the URL with which a link starts, and returns it without a final slash.
fn parse_address(text: &str) -> Result<(String, Reach)> {
    let invalid = || {
        Error::bad_request(format!(
            "the address {} is not a URL such as https://files.example.org",
            quote(&excerpt(text))
        ))
    };

    let uri: Uri = text.parse().map_err(|_| invalid())?;
    let is_web = matches!(uri.scheme_str(), Some("http" | "https"));
    let host = uri
        .host()
        .filter(|_| is_web && !text.contains(['@', '?', '#']));
    let reach = reach_of(host.ok_or_else(invalid)?);
    Ok((text.trim_end_matches('/').to_owned(), reach))
}

fn reach_of(host: &str) -> Reach {
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>() {
        return match ip.to_canonical() {
            ip if ip.is_loopback() || ip.is_unspecified() => Reach::Machine,
            ip if net::is_public(&ip.into()) => Reach::Internet,
            _ => Reach::LocalNetwork,
        };
    }

    let host = host.to_ascii_lowercase();
    match host.rsplit_once('.') {
        None if host == "localhost" => Reach::Machine,
        Some((_, "localhost")) => Reach::Machine,
        None | Some((_, "local" | "lan" | "internal" | "arpa")) => Reach::LocalNetwork,
        Some(_) => Reach::Internet,
    }
}
