//! The URLs that the peer logs at startup, for the user to open in a browser.

use cluster_compat::http::listen::{Endpoint, Stream, endpoint};
use cluster_compat::types::Multiaddr;
use tracing::info;

/// The label of the web UI's URLs.
pub(super) const WEB_UI: &str = "The cluster in a browser";

/// Browser URLs, each with a label.
#[derive(Default)]
pub(super) struct Addresses(Vec<(&'static str, String)>);

impl Addresses {
    /// Adds the URL of a listener. Unix sockets are skipped, because a browser cannot open them.
    pub(super) fn add(&mut self, label: &'static str, addr: &Multiaddr, has_tls: bool, path: &str) {
        if let Ok(Endpoint::Ip(ip, port)) = endpoint(addr) {
            let socket_addr = std::net::SocketAddr::new(Stream::reachable(ip), port);
            let scheme = if has_tls { "https" } else { "http" };
            self.0
                .push((label, format!("{scheme}://{socket_addr}{path}")));
        }
    }

    /// Returns the first URL of the web UI.
    pub(super) fn web_ui(&self) -> Option<&str> {
        let (_, url) = self.0.iter().find(|(label, _)| *label == WEB_UI)?;
        Some(url)
    }

    pub(super) fn log(&self) {
        for (label, url) in &self.0 {
            info!(target: "service", routine = true, "{label}: {url}");
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_compat::types::parse_multiaddr;

    use super::*;

    #[test]
    fn wildcard_listeners_get_loopback_urls() {
        let mut addresses = Addresses::default();
        addresses.add("a", &"/ip4/0.0.0.0/tcp/9094".parse().unwrap(), false, "/id");
        addresses.add("b", &"/ip6/::/tcp/1".parse().unwrap(), true, "");
        addresses.add(
            "c",
            &parse_multiaddr("/unix/run/socket").unwrap(),
            false,
            "",
        );
        let urls = [
            ("a", "http://127.0.0.1:9094/id".to_owned()),
            ("b", "https://[::1]:1".to_owned()),
        ];
        assert_eq!(addresses.0, urls);
    }
}
