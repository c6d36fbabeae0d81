//! The `ipfs_connector.names` section: the host names and IPNS keys under which a peer offers
//! published names, and the sources that it follows.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::go::path::from_uri;
use cluster_types::go::size::parse_bytes;
use cluster_types::go::time::Duration;
use cluster_types::{Multiaddr, check_published_name, parse_peer_id};

use super::declare::{AddrList, NonZeroBytes, Plain, WithDays, section};
use super::section::{Component, require};
use super::{Embedded, Error};

/// Maximum length of a domain name and of one of its labels. See RFC 1035, section 2.3.4.
const MAX_HOST_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;
/// Maximum TTL of an IPNS record, which is half of the record's lifetime.
const MAX_IPNS_TTL: Duration = Duration::from_hours(24);

section! {
    /// How this peer offers the current versions of published names.
    #[non_exhaustive]
    Names, NamesTable = "names.jsonConfig" {
        /// Host names, each with the published name that the embedded node's gateway serves there.
        /// Default empty.
        pub hosts: BTreeMap<String, String> = BTreeMap::new() => "Hosts" Plain unless_default;
        /// Addresses at which the embedded node serves these hosts and nothing else. Default empty.
        pub listen_multiaddress: Vec<Multiaddr> = Vec::new()
            => "ListenMultiaddress" AddrList("error parsing names.listen_multiaddress") unless_default;
        /// Whether these addresses list a directory that has no `index.html`. Default false.
        pub list_directories: bool = false => "ListDirectories" Plain omit_empty;
        /// Whether sites serve hidden files other than those in `.well-known`. Default false.
        pub serve_hidden_files: bool = false => "ServeHiddenFiles" Plain omit_empty;
        /// Published names, each with the key in the IPFS daemon's keystore whose IPNS record
        /// follows it. Default empty.
        pub ipns_keys: BTreeMap<String, String> = BTreeMap::new() => "IPNSKeys" Plain unless_default;
        /// How long resolvers may cache these records. Default 1 minute, at most 24 hours.
        pub ipns_ttl: Duration = Duration::from_secs(60) => "IPNSTTL" WithDays;
        /// Published names, each with the `/ipns/` path from which this peer takes its versions.
        /// Default empty.
        pub follow: BTreeMap<String, String> = BTreeMap::new() => "Follow" Plain unless_default;
        /// How often the sources are checked. Default 1 hour, at least 1 second.
        pub follow_interval: Duration = Duration::from_hours(1) => "FollowInterval" WithDays unless_default;
        /// Maximum size of one version of a followed name, in bytes. Default 1 GB.
        pub follow_max_size: u64 = 1_000_000_000 => "FollowMaxSize" NonZeroBytes unless_default;
        /// Followed names, each with a size that replaces `follow_max_size`. Default empty.
        pub follow_max_sizes: BTreeMap<String, String> = BTreeMap::new() => "FollowMaxSizes" Plain unless_default;
    }
}

impl Names {
    /// Returns the size limit for one version of a followed name, in bytes.
    pub fn follow_limit(&self, name: &str) -> u64 {
        let own = self.follow_max_sizes.get(name);
        own.and_then(|text| parse_bytes(text))
            .unwrap_or(self.follow_max_size)
    }

    /// Fails if a host serves a followed name, which a private peer must not allow: the source
    /// could link to private content whose CID it knows.
    #[doc(hidden)]
    pub fn check_followed_are_not_served(&self) -> Result<(), Error> {
        let mut hosts = self.hosts.iter();
        match hosts.find(|(_, name)| self.follow.contains_key(*name)) {
            Some((host, name)) => Err(Error::FollowedAndServed {
                name: name.clone(),
                host: host.clone(),
            }),
            None => Ok(()),
        }
    }

    fn validate_follow(&self) -> Result<(), Error> {
        for (name, source) in &self.follow {
            check_published_name(name).map_err(|cause| Error::within("names.follow", cause))?;
            if !is_ipns_path(&source_path(source)) {
                let rule = "is not a path such as /ipns/docs.example.org or /ipns/k51...";
                let cause = Error::InvalidValue("the source", format!("{source:?}"), rule);
                return Err(Error::within("names.follow", cause));
            }
        }

        for (name, size) in &self.follow_max_sizes {
            if parse_bytes(size).is_none_or(|n_bytes| n_bytes == 0) {
                let rule = format!("of {name:?} is not a size such as 5GB");
                return Err(Error::entry("names.follow_max_sizes", size, &rule));
            }
        }

        if self.follow_interval < Duration::from_secs(1) {
            let value = self.follow_interval.to_string();
            return Err(Error::InvalidValue(
                "names.follow_interval",
                value,
                "is below 1s",
            ));
        }
        Ok(())
    }

    /// Fails if a host also has a meaning in the embedded node's own section, because only one
    /// could apply.
    pub(super) fn check_against(&self, embedded: &Embedded) -> Result<(), Error> {
        let links = embedded.dnslinks.keys().map(|host| ("dnslinks", host));
        let gateways = embedded
            .public_gateways
            .iter()
            .filter(|(_, gateway)| gateway.is_some())
            .map(|(host, _)| ("public_gateways", host));

        for (key, host) in links.chain(gateways) {
            let domain = host.trim_end_matches('.');
            if self
                .hosts
                .keys()
                .any(|own| own.eq_ignore_ascii_case(domain))
            {
                let rule = format!("is also in embedded.{key}; remove one of the two");
                return Err(Error::entry("names.hosts", host, &rule));
            }
        }
        Ok(())
    }
}

/// Returns the `/ipns/` path of a followed source, which may also be a URI or a bare name.
pub fn source_path(source: &str) -> String {
    let path = from_uri(source);
    if path.starts_with('/') {
        path.into_owned()
    } else {
        format!("/ipns/{path}")
    }
}

/// Returns whether a text is `/ipns/` followed by a domain or a key, and optionally by a path.
fn is_ipns_path(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("/ipns/") else {
        return false;
    };

    let name = rest.split('/').next().unwrap_or_default();
    is_domain(name) || parse_peer_id(name).is_ok()
}

/// Returns whether a text is a domain of at least two labels. An IP address is not.
pub fn is_domain(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    let has_top_level_name = host
        .rsplit_once('.')
        .is_some_and(|(_, last)| !last.bytes().all(|byte| byte.is_ascii_digit()));

    host.len() <= MAX_HOST_BYTES && host.split('.').all(is_label) && has_top_level_name
}

impl Component for Names {
    fn key(&self) -> &'static str {
        "names"
    }

    fn mismatch(&self, error: Error) -> Error {
        Error::within("ipfs_connector.names", error)
    }

    fn validate(&self) -> Result<(), Error> {
        let mut hosts = BTreeSet::new();
        for (host, name) in &self.hosts {
            if !is_domain(host) {
                let rule = "is not a host name; write it as docs.example.org, without a scheme, a \
                            port or a wildcard";
                return Err(Error::entry("names.hosts", host, rule));
            }
            let is_new = hosts.insert(host.to_ascii_lowercase());
            require(is_new, "names.hosts", &format!("lists {host:?} twice"))?;
            check_published_name(name)
                .map_err(|cause| Error::within(&format!("names.hosts: {host:?}"), cause))?;
        }

        require(
            self.listen_multiaddress.is_empty() || !self.hosts.is_empty(),
            "names.listen_multiaddress",
            "is set, but names.hosts is empty, so the listener would serve nothing",
        )?;

        let mut keys = BTreeMap::new();
        for (name, key) in &self.ipns_keys {
            check_published_name(name).map_err(|cause| Error::within("names.ipns_keys", cause))?;
            if key.is_empty() {
                let cause = Error::InvalidValue("the key of", format!("{name:?}"), "is empty");
                return Err(Error::within("names.ipns_keys", cause));
            }
            if let Some(other) = keys.insert(key, name) {
                let rule =
                    format!("and {name:?} both have the key {key:?}; give each name its own key");
                return Err(Error::entry("names.ipns_keys", other, &rule));
            }
        }

        self.validate_follow()?;
        if !(Duration::from_secs(1)..=MAX_IPNS_TTL).contains(&self.ipns_ttl) {
            let rule = "is not between 1s and 24h";
            return Err(Error::InvalidValue(
                "names.ipns_ttl",
                self.ipns_ttl.to_string(),
                rule,
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::{Config, Consensus, Engine, Env, Error};
    use super::source_path;

    fn parse(sections: &str, env: &[(&str, &str)]) -> Result<Config, Error> {
        let config = Config::defaults(Consensus::Crdt, Engine::Pebble, Path::new("/x")).to_json();
        let config = config.replace("\"ipfshttp\":", &format!("{sections}, \"ipfshttp\":"));
        let env: Env = env
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Config::parse(&config, Path::new("/x"), &env)
    }

    #[test]
    fn values_come_from_the_file_and_the_environment_and_survive_saving() {
        let section =
            r#""names": {"hosts": {"Docs.example.org": "docs", "docs.localhost": "docs"}}"#;
        let config = parse(
            section,
            &[("CLUSTER_NAMES_IPNSKEYS", "docs:site,blog:self")],
        )
        .unwrap();
        assert_eq!(
            (
                config.names.hosts.len(),
                config.names.ipns_keys["docs"].as_str()
            ),
            (2, "site")
        );
        let again = Config::parse(&config.to_json(), Path::new("/x"), &Env::default()).unwrap();
        assert_eq!(again.names, config.names);
    }

    #[test]
    fn errors_name_the_invalid_value() {
        for (section, expected) in [
            (
                r#"{"hosts": {"docs": "docs.example.org"}}"#,
                "\"docs\" is not a host name",
            ),
            (
                r#"{"hosts": {"https://a.example": "docs"}}"#,
                "\"https://a.example\" is not a host name",
            ),
            (
                r#"{"hosts": {"a.example:80": "docs"}}"#,
                "\"a.example:80\" is not a host name",
            ),
            (
                r#"{"hosts": {"*.a.example": "docs"}}"#,
                "\"*.a.example\" is not a host name",
            ),
            (
                r#"{"hosts": {"10.0.0.1": "docs"}}"#,
                "\"10.0.0.1\" is not a host name",
            ),
            (
                r#"{"hosts": {"a.example": "docs", "A.example": "blog"}}"#,
                "\"a.example\" twice",
            ),
            (r#"{"hosts": {"a.example": "My Docs"}}"#, "My Docs"),
            (r#"{"hosts": ["a.example"]}"#, "ipfs_connector.names: "),
            (r#"{"ipns_keys": {"a/b": "key"}}"#, "a/b"),
            (
                r#"{"ipns_keys": {"docs": ""}}"#,
                "the key of \"docs\" is empty",
            ),
            (
                r#"{"ipns_keys": {"docs": "k", "blog": "k"}}"#,
                "both have the key \"k\"",
            ),
            (r#"{"ipns_ttl": "25h"}"#, "25h0m0s is not between"),
            (
                r#"{"follow": {"a": "https://a.example"}}"#,
                "example\" is not",
            ),
            (r#"{"follow": {"a": "/ipns/k51"}}"#, "\"/ipns/k51\" is not"),
            (r#"{"follow": {"A b": "/ipns/a.example"}}"#, "A b"),
            (r#"{"follow_max_sizes": {"a": "big"}}"#, "\"big\" of \"a\""),
            (r#"{"follow_interval": "5ms"}"#, "5ms is below"),
        ] {
            let message = parse(&format!("\"names\": {section}"), &[])
                .unwrap_err()
                .to_string();
            assert!(message.contains(expected), "{section}: {message}");
        }
    }

    #[test]
    fn interval_may_be_given_in_days() {
        let config = parse(r#""names": {"follow_interval": "1d"}"#, &[]).unwrap();
        assert_eq!(config.names.follow_interval.to_std().as_secs(), 24 * 3600);
    }

    #[test]
    fn source_may_be_a_path_a_uri_or_a_name() {
        for source in ["/ipns/a.example/b", "ipns://a.example/b", "a.example/b"] {
            assert_eq!(source_path(source), "/ipns/a.example/b");
            parse(
                &format!(r#""names": {{"follow": {{"a": "{source}"}}}}"#),
                &[],
            )
            .unwrap();
        }
    }

    #[test]
    fn name_can_have_its_own_size_limit() {
        let section = r#""names": {"follow_max_sizes": {"maps": "20GB"}}"#;
        let names = parse(section, &[]).unwrap().names.value;

        assert_eq!(names.follow_limit("maps"), 20_000_000_000);
        assert_eq!(names.follow_limit("docs"), 1_000_000_000);
    }

    #[test]
    fn private_peer_serves_no_followed_name() {
        let names =
            r#""names": {"hosts": {"a.example": "docs"}, "follow": {"docs": "/ipns/b.example"}}"#;
        parse(names, &[]).unwrap();

        let refusal = parse(names, &[("CLUSTER_NETWORK_PRIVATE", "true")])
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("cannot follow \"docs\""), "{refusal}");
    }

    #[test]
    fn host_with_two_meanings_is_rejected() {
        let embedded = r#""embedded": {"dnslinks": {"a.example": "/ipfs/bafkqaaa"}}"#;
        let in_file = parse(
            &format!(r#"{embedded}, "names": {{"hosts": {{"A.example": "docs"}}}}"#),
            &[],
        );
        let in_environment = parse(embedded, &[("CLUSTER_NAMES_HOSTS", "a.example:docs")]);
        for result in [in_file, in_environment] {
            assert!(
                result
                    .unwrap_err()
                    .to_string()
                    .contains("\"a.example\" is also in embedded.dnslinks")
            );
        }
    }
}
