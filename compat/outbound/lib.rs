//! Builds the HTTP clients for outside URLs, and decides which requests use a forward proxy.
//!
//! The proxy comes from environment variables. As in Go's `net/http`, a request for this machine
//! never goes to the proxy, which could not deliver it and must not see its credentials. A request
//! whose proxy is invalid fails, and is never sent directly.

use std::net::{IpAddr, ToSocketAddrs as _};

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, ClientBuilder, Proxy, Url};

/// Returns a builder whose client follows the proxy variables of this process, also in redirects.
pub fn client_builder() -> ClientBuilder {
    let rules = ProxyRules::from_env(&|name| std::env::var(name).ok());

    let mut builder = Client::builder();
    let invalid: Vec<InvalidProxy> = rules.proxies().filter_map(Result::err).collect();
    if !invalid.is_empty() {
        builder = builder.dns_resolver(RefusingResolver(invalid));
    }

    builder.proxy(Proxy::custom(move |url| {
        let target = url.as_str().parse().ok()?;
        Some(match rules.proxy_for(&target)? {
            Ok(proxy) => proxy.to_owned(),
            Err(invalid) => format!("http://{}", invalid.placeholder_host()),
        })
    }))
}

/// A proxy setting that cannot be used. Its value is left out, because it may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid proxy address in {variable}; write it as http://HOST:PORT or socks5://HOST:PORT, and \
     percent-encode a user name and password"
)]
pub struct InvalidProxy {
    variable: &'static str,
}

impl InvalidProxy {
    /// Returns the host name that stands for this proxy in [`RefusingResolver`].
    fn placeholder_host(self) -> String {
        format!("{}.invalid", self.variable.to_lowercase())
    }
}

/// Fails the requests for invalid proxies. reqwest's choice of a proxy cannot return an error, so
/// such a request gets a placeholder, whose lookup does.
struct RefusingResolver(Vec<InvalidProxy>);

impl Resolve for RefusingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let host = name.as_str().to_owned();
        let mut proxies = self.0.iter().copied();
        let invalid = proxies.find(|proxy| proxy.placeholder_host() == host);

        Box::pin(async move {
            if let Some(invalid) = invalid {
                return Err(invalid.into());
            }

            let lookup = tokio::task::spawn_blocking(move || (host, 0).to_socket_addrs());
            let addrs: Addrs = Box::new(lookup.await??);
            Ok(addrs)
        })
    }
}

/// Returns the value of `variable` as a URL that reqwest will use. It would silently ignore some
/// others.
pub fn parse_proxy(variable: &'static str, value: &str) -> Result<String, InvalidProxy> {
    let invalid = InvalidProxy { variable };

    // As in Go, a SOCKS 5 proxy resolves the names. Desktops write `socks://` for such a proxy.
    let text = match value.split_once("://") {
        Some(("socks" | "socks5", rest)) => format!("socks5h://{rest}"),
        Some(_) => value.to_owned(),
        None => format!("http://{value}"),
    };
    let url = Url::parse(&text).map_err(|_| invalid)?;

    let is_supported = Matcher::builder().all(url.as_str()).build_strict().is_ok();
    if !is_supported || !url.has_host() {
        return Err(invalid);
    }
    Ok(url.into())
}

/// The URL in a proxy variable, if the variable is set.
type Setting = Option<Result<String, InvalidProxy>>;

/// The values of the proxy variables. They may contain passwords.
#[derive(Clone)]
pub struct ProxyRules {
    http: Setting,
    https: Setting,
    all: Setting,
    no_proxy: String,
}

impl ProxyRules {
    /// Reads the variables. Each name is tried in upper case, and then in lower case.
    pub fn from_env(env: &dyn Fn(&str) -> Option<String>) -> Self {
        let variable = |name: &str| {
            let values = [env(name), env(&name.to_lowercase())];
            values.into_iter().flatten().find(|text| !text.is_empty())
        };

        let proxy = |name: &'static str| variable(name).map(|value| parse_proxy(name, &value));

        // A CGI program gets the `Proxy` header of its client in `HTTP_PROXY`.
        let is_cgi = env("REQUEST_METHOD").is_some();
        Self {
            http: proxy("HTTP_PROXY").filter(|_| !is_cgi),
            https: proxy("HTTPS_PROXY"),
            all: proxy("ALL_PROXY"),
            no_proxy: variable("NO_PROXY").unwrap_or_default(),
        }
    }

    /// Returns every proxy that is set.
    pub fn proxies(&self) -> impl Iterator<Item = Result<&str, InvalidProxy>> {
        [&self.http, &self.https, &self.all]
            .into_iter()
            .filter_map(url_of)
    }

    /// Returns the proxy for a URL. Beyond Go's rules, this follows curl in two points: `ALL_PROXY`
    /// applies, and `.example.org` in `NO_PROXY` also excludes `example.org`.
    pub fn proxy_for(&self, target: &Uri) -> Option<Result<&str, InvalidProxy>> {
        if self.is_exempt(target) || is_listed(target, &self.no_proxy) {
            return None;
        }
        self.of_scheme(target).or(url_of(&self.all))
    }

    /// Returns the proxy that Go would use for a URL. Go: `golang.org/x/net/http/httpproxy`.
    pub fn go_proxy_for(&self, target: &Uri) -> Option<Result<&str, InvalidProxy>> {
        self.of_scheme(target).filter(|_| !self.is_exempt(target))
    }

    fn of_scheme(&self, target: &Uri) -> Option<Result<&str, InvalidProxy>> {
        if is_https(target) {
            url_of(&self.https)
        } else {
            url_of(&self.http)
        }
    }

    fn is_exempt(&self, target: &Uri) -> bool {
        let host = target.host().unwrap_or_default();
        let host = host.trim_matches(['[', ']']).trim_end_matches('.');
        if is_this_machine(host) {
            return true;
        }

        let default_port = if is_https(target) { 443 } else { 80 };
        let port = target.port_u16().unwrap_or(default_port);
        self.no_proxy
            .split(',')
            .filter_map(|entry| to_curl_syntax(entry, host, port))
            .any(|entry| entry == "*" || is_listed(target, entry))
    }
}

impl std::fmt::Debug for ProxyRules {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ProxyRules").finish_non_exhaustive()
    }
}

fn url_of(setting: &Setting) -> Option<Result<&str, InvalidProxy>> {
    let parsed = setting.as_ref()?;
    Some(parsed.as_deref().map_err(|invalid| *invalid))
}

fn is_https(target: &Uri) -> bool {
    target.scheme_str() == Some("https")
}

/// Subdomains of `localhost` count too, because a local gateway redirects to them.
fn is_this_machine(host: &str) -> bool {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return ip.to_canonical().is_loopback();
    }

    let domain = host.rsplit('.').next().unwrap_or(host);
    domain.eq_ignore_ascii_case("localhost")
}

/// Returns whether a `NO_PROXY` list in curl's syntax covers a URL.
fn is_listed(target: &Uri, list: &str) -> bool {
    let matcher = Matcher::builder().all("proxy").no(list).build_lossy();
    matcher.intercept(target).is_none()
}

/// Translates a `NO_PROXY` entry from Go's syntax to curl's, which the matcher implements. Returns
/// `None` if Go would not apply the entry to this host: an entry may name another port, and
/// `.example.org` and `*.example.org` match subdomains only.
fn to_curl_syntax<'a>(entry: &'a str, host: &str, port: u16) -> Option<&'a str> {
    let entry = entry.trim();
    let name = match entry.rsplit_once(':') {
        Some((name, digits)) if !name.contains(':') || name.ends_with(']') => {
            let is_other_port = digits.parse().is_ok_and(|its_port: u16| its_port != port);
            if is_other_port {
                return None;
            }
            name
        }
        _ => entry,
    };

    let name = name.trim_matches(['[', ']']);
    let name = if name == "*" {
        name
    } else {
        name.trim_start_matches('*')
    };

    let is_domain = name
        .strip_prefix('.')
        .is_some_and(|domain| domain.eq_ignore_ascii_case(host));
    (!is_domain).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy_for(url: &str, variables: &[(&str, &str)]) -> Option<String> {
        let rules = ProxyRules::from_env(&|wanted| {
            let (_, value) = variables.iter().find(|(name, _)| *name == wanted)?;
            Some((*value).to_owned())
        });
        let proxy = rules.proxy_for(&url.parse().unwrap())?;
        Some(proxy.unwrap().to_owned())
    }

    #[test]
    fn this_machine_and_listed_hosts_are_asked_directly() {
        for (url, list, is_direct) in [
            ("http://127.0.0.2:8080", "", true),
            ("https://[::1]", "", true),
            ("http://[::ffff:127.0.0.1]", "", true),
            ("http://LocalHost.", "", true),
            ("http://bafy.ipfs.localhost:8080", "", true),
            ("http://localhost.example.org", "", false),
            ("http://10.0.0.1", "", false),
            ("http://10.0.0.1", "*", true),
            ("https://example.org", "example.org:443", true),
            ("http://example.org", "example.org:443", false),
            ("http://example.org", ".example.org", true),
            ("http://a.example.org", "*.example.org", true),
        ] {
            let proxy = proxy_for(url, &[("all_proxy", "proxy:3128"), ("no_proxy", list)]);
            assert_eq!(proxy.is_none(), is_direct, "{url} with {list:?}");
        }
    }

    #[test]
    fn variable_of_the_scheme_comes_first() {
        let variables = [("https_proxy", "secure"), ("ALL_PROXY", "any")];

        assert_eq!(
            proxy_for("https://a.test", &variables).unwrap(),
            "http://secure/"
        );
        assert_eq!(
            proxy_for("http://a.test", &variables).unwrap(),
            "http://any/"
        );
        assert_eq!(proxy_for("http://a.test", &variables[..1]), None);
    }
}
