//! Selects the HTTP proxy for a remote daemon from environment variables, by the rules of Go's
//! `net/http`.

use cluster_http::dial::Endpoint;
use cluster_outbound::ProxyRules;
use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// `HTTP_PROXY` applies to the daemon, but names no proxy that this client can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid proxy address in HTTP_PROXY; write it as http://HOST:PORT, or add the IPFS daemon's \
     host to NO_PROXY"
)]
pub struct UnusableProxy;

/// The proxy through which the daemon is reached, if there is one.
pub(super) type ProxyChoice = Option<Result<HttpProxy, UnusableProxy>>;

/// A forward proxy, which receives requests with absolute URLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HttpProxy {
    pub(super) endpoint: Endpoint,
    /// The `Proxy-Authorization` header, if the proxy's URL contains credentials.
    pub(super) authorization: Option<HeaderValue>,
}

impl HttpProxy {
    /// Returns the proxy in `HTTP_PROXY`, unless `NO_PROXY` excludes the daemon. A daemon on a
    /// loopback address or a Unix socket is always contacted directly.
    pub(super) fn of(daemon: &Endpoint, env: impl Fn(&str) -> Option<String>) -> ProxyChoice {
        if matches!(daemon, Endpoint::Unix(_)) {
            return None;
        }

        let target: Uri = format!("http://{}/", daemon.authority()).parse().ok()?;
        let rules = ProxyRules::from_env(&env);
        let Ok(proxy) = rules.go_proxy_for(&target)? else {
            return Some(Err(UnusableProxy));
        };

        let found = Matcher::builder()
            .http(proxy)
            .build_lossy()
            .intercept(&target);
        let parsed = found.as_ref().and_then(Self::from_intercept);
        Some(parsed.ok_or(UnusableProxy))
    }

    fn from_intercept(found: &Intercept) -> Option<Self> {
        let uri = found.uri();
        if uri.scheme_str() != Some("http") {
            return None;
        }

        Some(Self {
            endpoint: Endpoint::of_authority(uri.authority()?),
            authorization: found.basic_auth().cloned(),
        })
    }
}

/// Reads an environment variable of this process.
pub(super) fn process(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn daemon(host: &str) -> Endpoint {
        match host.parse() {
            Ok(ip) => Endpoint::Ip(ip, 5001),
            Err(_) => Endpoint::Name(host.into(), 5001, None),
        }
    }

    #[test]
    fn no_proxy_matching_follows_go() {
        for (host, list, expected) in [
            ("localhost", "", true),
            ("127.0.0.1", "", true),
            ("::1", "", true),
            ("kubo", "", false),
            ("kubo", "*", true),
            ("kubo", "other, KUBO", true),
            ("kubo", "kubo:5001", true),
            ("kubo", "kubo:80", false),
            ("a.example.org", "example.org", true),
            ("a.example.org", ".example.org", true),
            ("example.org", ".example.org", false),
            ("example.org", "*.example.org", false),
            ("badexample.org", "example.org", false),
            ("10.1.2.3", "10.0.0.0/8", true),
            ("11.1.2.3", "10.0.0.0/8", false),
            ("10.1.2.3", "10.1.2.3", true),
            ("fd00::1", "[fd00::1]:5001", true),
            ("fd00::1", "fd00::/16", true),
            ("10.1.2.3", "0.0.0.0/0", true),
        ] {
            let env = |name: &str| match name {
                "HTTP_PROXY" => Some("http://proxy:3128".to_owned()),
                "NO_PROXY" => Some(list.to_owned()),
                _ => None,
            };
            assert_eq!(
                HttpProxy::of(&daemon(host), env).is_none(),
                expected,
                "{host} in {list:?}"
            );
        }
    }

    #[test]
    fn proxy_is_read_from_environment() {
        let env = |name: &str| match name {
            "HTTP_PROXY" => Some("http://us%40er:pass@proxy:3128/".to_owned()),
            "no_proxy" => Some("inside".to_owned()),
            _ => None,
        };
        let proxy = HttpProxy::of(&daemon("kubo"), env).unwrap().unwrap();
        assert_eq!(proxy.endpoint, Endpoint::Name("proxy".into(), 3128, None));
        assert_eq!(proxy.authorization.unwrap(), "Basic dXNAZXI6cGFzcw==");
        assert_eq!(HttpProxy::of(&daemon("inside"), env), None);
        assert_eq!(HttpProxy::of(&Endpoint::Unix("/x".into()), env), None);
        assert_eq!(HttpProxy::of(&daemon("kubo"), |_| None), None);
        let with = |proxy: &str| {
            HttpProxy::of(&daemon("kubo"), |name| {
                (name == "http_proxy").then(|| proxy.to_owned())
            })
        };
        assert_eq!(
            with("proxy:8080").unwrap().unwrap().endpoint,
            Endpoint::Name("proxy".into(), 8080, None)
        );
        for unusable in ["socks5://proxy:1080", "http://proxy:port"] {
            assert_eq!(with(unusable), Some(Err(UnusableProxy)));
        }
    }
}
