//! DNSLink: resolves domains to content paths. See <https://dnslink.org>. Go: boxo
//! `namesys/dns_resolver.go`, also for the error messages.
//!
//! Domains listed in the configuration are resolved without DNS. DNS responses are cached for their
//! TTL. Failed lookups are cached for [`NEGATIVE_TTL`], because the gateway looks up the `Host` of
//! every request.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_types::go::quote::quote;
use hickory_resolver::proto::rr::RData;
use ipld::read::path::parse;
use parking_lot::Mutex;

use super::published::PublishedHosts;
use super::resolvers::Resolvers;
use crate::error::Error;

/// Timeout of one DNS query.
const DNS_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter DNS timeout for checking whether a request's `Host` has a DNSLink record. Go has none,
/// but then a gateway without DNS would stall on every request.
const HOST_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a failed DNSLink lookup is cached.
const NEGATIVE_TTL: Duration = Duration::from_secs(30);
/// Maximum number of cached domains. The cache must be bounded, because clients choose the domains.
const MAX_CACHED: usize = 1024;
/// Maximum length of a domain name in text form.
const MAX_DOMAIN_BYTES: usize = 253;
/// Maximum length of one label of a domain name.
const MAX_LABEL_BYTES: usize = 63;

/// The path to which an IPNS name or a domain resolves.
#[derive(Debug, Clone)]
pub(crate) struct Resolution {
    pub(crate) path: String,
    /// How long the resolved path may be cached.
    pub(crate) max_age: Duration,
}

/// Caching DNSLink resolver. Clones share the cache.
#[derive(Clone)]
pub(crate) struct DnsLinks {
    configured: Arc<BTreeMap<String, String>>,
    published: PublishedHosts,
    resolvers: Arc<Resolvers>,
    /// Whether a resolver service may be asked about the `Host` of a visitor.
    reveals_hosts: bool,
    /// Cached lookup results by domain. The lock is never held across an await.
    cache: Arc<Mutex<HashMap<String, CacheEntry>>>,
}

struct CacheEntry {
    link: Result<Resolution, Error>,
    expires_at: Instant,
}

impl DnsLinks {
    /// Creates a resolver. `configured` maps domains to paths and takes precedence over DNS.
    pub(crate) fn new(configured: &BTreeMap<String, String>) -> Self {
        let configured = configured
            .iter()
            .map(|(domain, path)| (normalize(domain), path.clone()));
        let configured = Arc::new(configured.collect());
        Self {
            configured,
            published: PublishedHosts::default(),
            resolvers: Arc::default(),
            reveals_hosts: false,
            cache: Arc::default(),
        }
    }

    /// Adds the hosts of published names, which take precedence over all other domains.
    pub(crate) fn with_published(self, published: PublishedHosts) -> Self {
        Self { published, ..self }
    }

    pub(crate) fn with_resolvers(self, resolvers: Resolvers, reveals_hosts: bool) -> Self {
        Self {
            resolvers: Arc::new(resolvers),
            reveals_hosts,
            ..self
        }
    }

    pub(crate) fn resolvers(&self) -> &Resolvers {
        &self.resolvers
    }

    pub(crate) fn published(&self) -> &PublishedHosts {
        &self.published
    }

    /// Returns whether a domain stands for a published name.
    pub(crate) fn is_published(&self, domain: &str) -> bool {
        self.published.name_of(domain).is_some()
    }

    /// Resolves a domain to a content path.
    pub(crate) async fn resolve(&self, domain: &str) -> Result<Resolution, Error> {
        if let Some(name) = self.published.name_of(domain) {
            let cid = self.published.current(name).await?;
            return Ok(Resolution {
                path: format!("/ipfs/{cid}"),
                max_age: Duration::ZERO,
            });
        }

        let domain = normalize(domain);
        if let Some(path) = self.configured.get(&domain) {
            // A configured path may change at the next restart, so clients must not cache it.
            return Ok(Resolution {
                path: path.clone(),
                max_age: Duration::ZERO,
            });
        }

        if let Some(cached) = self.cached(&domain) {
            return cached;
        }

        let link = query_dns(&self.resolvers, &domain).await;
        self.cache_result(domain, link.clone());
        link
    }

    /// Removes the cached result for a domain.
    pub(crate) fn forget(&self, domain: &str) {
        self.cache.lock().remove(&normalize(domain));
    }

    /// Returns whether a domain has a DNSLink, either configured or in DNS.
    pub(crate) async fn has(&self, domain: &str) -> bool {
        let domain = normalize(domain);
        if self.configured.contains_key(&domain) || self.is_published(&domain) {
            return true;
        }
        let is_withheld = !self.reveals_hosts && self.resolvers.service_for(&domain).is_some();
        if is_withheld || !may_be_public(&domain) {
            return false;
        }

        match tokio::time::timeout(HOST_CHECK_TIMEOUT, self.resolve(&domain)).await {
            Ok(link) => link.is_ok(),
            Err(_) => {
                let message = format!("DNS did not answer for {domain} in time");
                self.cache_result(domain, Err(Error::message(message)));
                false
            }
        }
    }

    fn cached(&self, domain: &str) -> Option<Result<Resolution, Error>> {
        let cache = self.cache.lock();
        let entry = cache.get(domain)?;
        let remaining = entry
            .expires_at
            .checked_duration_since(Instant::now())
            .filter(|remaining| !remaining.is_zero())?;

        Some(entry.link.clone().map(|link| Resolution {
            max_age: remaining,
            ..link
        }))
    }

    fn cache_result(&self, domain: String, link: Result<Resolution, Error>) {
        let now = Instant::now();
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.retain(|_, entry| entry.expires_at > now);
        }
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }

        let age = link.as_ref().map_or(NEGATIVE_TTL, |link| link.max_age);
        let expires_at = now + age;
        cache.insert(domain, CacheEntry { link, expires_at });
    }
}

fn normalize(domain: &str) -> String {
    domain.trim_end_matches('.').to_ascii_lowercase()
}

/// Returns whether a host name could be in the public DNS: it has several valid labels and is not
/// an IP address.
fn may_be_public(domain: &str) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    domain.len() <= MAX_DOMAIN_BYTES
        && domain.contains('.')
        && domain.parse::<IpAddr>().is_err()
        && domain.split('.').all(is_label)
}

/// Queries DNS for the DNSLink TXT record of a domain.
async fn query_dns(resolvers: &Resolvers, domain: &str) -> Result<Resolution, Error> {
    let fqdn = format!("{domain}.");
    let failed = |cause: &str| {
        Error::message(format!(
            "DNSLink lookup for {} failed: {}: {cause}",
            quote(&fqdn),
            Error::Unresolved
        ))
    };
    let missing =
        "DNSLink lookup could not find a TXT record (https://docs.ipfs.tech/concepts/dnslink/)";

    for query_name in [format!("_dnslink.{fqdn}"), fqdn.clone()] {
        let response = tokio::time::timeout(DNS_TIMEOUT, resolvers.txt(&query_name)).await;
        let response = response.map_err(|_| failed("the name server does not respond"))?;
        let records = response.map_err(|cause| failed(&cause.to_string()))?;

        let min_ttl = records.iter().map(|record| record.ttl).min();
        let max_age = Duration::from_secs(min_ttl.unwrap_or_default().into());

        let mut paths = records
            .iter()
            .filter_map(|record| linked_path(&record.data));
        match (paths.next(), paths.next()) {
            (Some(path), None) => return Ok(Resolution { path, max_age }),
            (Some(_), Some(_)) => {
                return Err(failed(
                    "DNSLink lookup returned more than one IPFS content path; ask domain owner \
                     to remove duplicate TXT records",
                ));
            }
            _ => {}
        }
    }

    Err(failed(missing))
}

/// Returns the content path of a TXT record. Go also accepts a bare CID in place of the path, and
/// either without `dnslink=`.
fn linked_path(record: &RData) -> Option<String> {
    let RData::TXT(text) = record else {
        return None;
    };

    let text = String::from_utf8(text.txt_data.concat()).ok()?;
    let target = text.strip_prefix("dnslink=").unwrap_or(&text);
    if let Ok(cid) = cluster_types::parse_cid(target)
        && !target.starts_with('/')
    {
        return Some(format!("/ipfs/{cid}"));
    }

    let is_content = target.starts_with("/ipfs/") || target.starts_with("/ipns/");
    (is_content && parse(target).is_ok()).then(|| target.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn configured_domains_resolve_without_dns() {
        let configured = [("Docs.example.org".to_owned(), "/ipfs/bafkqaaa".to_owned())];
        let links = DnsLinks::new(&configured.into_iter().collect());
        assert!(links.has("docs.example.org").await);
        assert_eq!(
            links.resolve("docs.EXAMPLE.org.").await.unwrap().path,
            "/ipfs/bafkqaaa"
        );
        // These hosts are rejected without a DNS query.
        for host in [
            "127.0.0.1",
            "::1",
            "",
            "machine",
            "a..b",
            "a b.example",
            &"a.".repeat(200),
        ] {
            assert!(!links.has(host).await, "{host}");
        }
    }

    #[test]
    fn records_have_the_forms_that_kubo_accepts() {
        use hickory_resolver::proto::rr::rdata::TXT;

        let path = Some("/ipfs/bafkqaaa");
        for (text, expected) in [
            ("dnslink=/ipfs/bafkqaaa", path),
            ("dnslink=bafkqaaa", path),
            ("/ipfs/bafkqaaa", path),
            ("bafkqaaa", path),
            ("dnslink=/ipns/a.example/b", Some("/ipns/a.example/b")),
            ("dnslink=/ipld/bafkqaaa", None),
            ("v=spf1 -all", None),
        ] {
            let record = RData::TXT(TXT::try_from(text.to_owned()).unwrap());
            assert_eq!(linked_path(&record).as_deref(), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn lookups_are_cached_for_their_ttl() {
        let links = DnsLinks::new(&BTreeMap::new());
        let link = |secs| {
            Ok(Resolution {
                path: "/ipfs/bafkqaaa".into(),
                max_age: Duration::from_secs(secs),
            })
        };
        links.cache_result("kept.example".into(), link(60));
        links.cache_result("over.example".into(), link(0));
        links.cache_result("none.example".into(), Err(Error::message("nothing")));
        let hit = links.resolve("kept.example").await.unwrap();
        assert!(hit.max_age > Duration::from_secs(50) && hit.max_age <= Duration::from_secs(60));
        assert!(links.cached("over.example").is_none());
        links.cache_result("forgotten.example".into(), link(60));
        links.forget("Forgotten.example");
        assert!(links.cached("forgotten.example").is_none());
        assert!(!links.has("none.example").await);
        for at in 0..2 * MAX_CACHED {
            links.cache_result(format!("{at}.example"), link(60));
        }
        assert!(links.cache.lock().len() <= MAX_CACHED);
    }
}
