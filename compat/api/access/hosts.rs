//! `allowed_hosts`: the defence against DNS rebinding.
//!
//! A web page can point its own domain at this machine, and is then same-origin with the API. Its
//! requests still carry that domain in the `Host` header. An IP address or `localhost` cannot be
//! rebound, so these are always allowed.
//!
//! If no names are listed, as in Go's configuration, scripts may use any name. Only browsers are
//! checked then, and only on an API without credentials.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use super::{Refusal, Reject};
use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_types::go::quote::quote;
use http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT};
use http::uri::Authority;

/// Wraps `handler` to refuse TCP requests whose host is not in `allowed`. With an empty list, only
/// the requests for which `may_be_rebound` is true are checked. `section` is the API's name in the
/// configuration.
pub fn host_layer(
    handler: Handler,
    section: &'static str,
    allowed: &[String],
    may_be_rebound: impl Fn(&Request) -> bool + Send + Sync + 'static,
    reject: Reject,
) -> Handler {
    let allowed: Vec<String> = allowed
        .iter()
        .map(|host| host.to_ascii_lowercase())
        .collect();

    Arc::new(move |request, peer| {
        if allowed.is_empty() && !may_be_rebound(&request) {
            return handler(request, peer);
        }

        let host = requested_host(&request);
        if !matches!(peer, PeerAddr::Ip(_)) || is_host_allowed(&host, &allowed) {
            return handler(request, peer);
        }

        let response = reject(Refusal::Forbidden(format!(
            "the host {} is not in allowed_hosts; use an IP address, or add the name to \
             api.{section}.allowed_hosts",
            quote(&host)
        )));
        Box::pin(async move { response })
    })
}

/// Returns whether a request has `Origin`. Browsers send it with every write, but not when a page
/// reads from its own origin.
pub fn has_origin(request: &Request) -> bool {
    request.headers().contains_key(ORIGIN)
}

/// Returns whether a request has a browser's user agent or headers. PowerShell has such an agent.
pub fn resembles_browser(request: &Request) -> bool {
    let headers = request.headers();
    let agent = headers.get(USER_AGENT);
    if agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/")) {
        return true;
    }

    // In Firefox and Safari a page can change the agent, but it cannot remove the language. Node.js
    // sends one too, together with a fetch mode, which browsers leave out on a rebound name.
    headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode")
}

/// Returns the host that a request names in its target or its `Host` header, in lower case.
pub fn requested_host(request: &Request) -> String {
    let in_target = request
        .uri()
        .authority()
        .map(|authority| authority.as_str().as_bytes());
    let host = in_target.or(request.headers().get(HOST).map(|host| host.as_bytes()));
    String::from_utf8_lossy(host.unwrap_or_default()).to_ascii_lowercase()
}

/// Returns whether a host is a name or an IP address, with or without a port. Servers disagree
/// about what any other text means, so a reverse proxy could take it for another host than this
/// peer does.
pub fn is_host_well_formed(host: &str) -> bool {
    let (name, port) = match host.rsplit_once(':') {
        Some(parts) if !host.ends_with(']') => parts,
        _ => (host, ""),
    };

    let bracketed = name
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let is_name_valid = match bracketed {
        Some(address) => {
            let (address, zone) = address.split_once('%').unwrap_or((address, "0"));
            address.parse::<Ipv6Addr>().is_ok() && zone.split('.').all(is_label)
        }
        None => {
            let name = name.strip_suffix('.').unwrap_or(name);
            name.split('.').all(is_label)
        }
    };

    is_name_valid && port.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether `text` can stand between the dots of a host name.
fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Checks a request's host against `allowed`. Both must be in lower case. An entry without a port
/// matches every port. An empty host is allowed, because browsers always send one.
pub fn is_host_allowed(host: &str, allowed: &[String]) -> bool {
    if host.is_empty() {
        return true;
    }
    if !is_host_well_formed(host) {
        return false;
    }
    let Ok(authority) = host.parse::<Authority>() else {
        return false;
    };

    let name = authority.host().trim_end_matches('.');
    let is_ip_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if name == "localhost" || is_ip_address {
        return true;
    }

    allowed
        .iter()
        .any(|entry| entry_matches(entry, name) || entry_matches(entry, host))
}

/// Compares `host` with an entry of `allowed_hosts`, in which a leading `*` matches any prefix.
fn entry_matches(entry: &str, host: &str) -> bool {
    match entry.strip_prefix('*') {
        Some(suffix) => host.ends_with(suffix),
        None => host == entry,
    }
}

#[cfg(test)]
mod tests {
    use cluster_config::hosts::check_allowed_hosts;

    use super::*;

    #[test]
    fn listed_names_and_addresses_are_allowed() {
        let allowed = ["a.example", "*.b.example", "c.example:8443"].map(String::from);
        check_allowed_hosts("restapi", &allowed).unwrap();
        for host in [
            "a.example:9094",
            "a.example.",
            "x.b.example",
            "c.example:8443",
            "localhost:1",
            "[::1]:9",
            "10.0.0.1",
        ] {
            assert!(is_host_allowed(host, &allowed), "{host}");
        }
        for host in [
            "xa.example",
            "a.example.evil.test",
            "xb.example",
            "c.example",
            "localhost.evil.test",
            "a b",
        ] {
            assert!(!is_host_allowed(host, &allowed), "{host}");
        }
    }

    #[test]
    fn only_names_and_addresses_are_well_formed() {
        for host in [
            "a",
            "A_b.example.:80",
            "10.0.0.1:1",
            "[::1]",
            "[::1]:9",
            "[fe80::1%25eth0]:9",
        ] {
            assert!(is_host_well_formed(host), "{host}");
        }
        for host in [
            "", "a]", "[a", "[a]", "[a]:1", "a:1]", "a:b", "a:1:2", "[::1]a", ".a", "a..", "a,b",
            "a@b", "\u{e9}",
        ] {
            assert!(!is_host_well_formed(host), "{host}");
        }
    }

    #[test]
    fn invalid_allowed_hosts_are_named_in_the_error() {
        for host in ["https://a.example", "*", "", "a.*.example", "a.example/"] {
            let refusal = check_allowed_hosts("restapi", &[host.to_owned()]).unwrap_err();
            assert!(refusal.to_string().contains(&quote(host)), "{refusal}");
        }
    }
}
