//! Partial updates of a pin's options (`PATCH /pins/{cid}`).

use std::collections::BTreeMap;

use super::options::{expiry, parse_int, parse_origin};
use super::{Multiaddr, OptionsError, PinOptions, multiaddr_text};
use crate::go::query::Query;
use crate::go::time::Time;

/// Prefix of the query parameters that set a metadata entry.
const META_PREFIX: &str = "meta-";

/// The query parameter that removes a metadata entry. It may be repeated.
pub(super) const REMOVE_META: &str = "remove-meta";

/// The query parameters of an edit, apart from those for metadata.
pub(super) const PARAMETERS: [&str; 7] = [
    "name",
    "replication",
    "replication-min",
    "replication-max",
    "expire-at",
    "expire-in",
    "origins",
];

/// A partial update of a pin's options. Fields that are `None` leave the option unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PinEdit {
    /// The new name of the pin.
    pub name: Option<String>,
    /// The new minimum number of replicas. -1 means every peer, and 0 means the cluster's default.
    pub replication_factor_min: Option<i64>,
    /// The new maximum number of replicas. -1 means every peer, and 0 means the cluster's default.
    pub replication_factor_max: Option<i64>,
    /// The new expiry time. The zero time means that the pin never expires.
    pub expire_at: Option<Time>,
    /// Metadata changes: `Some` sets a key and `None` removes it. Other keys are unchanged.
    pub metadata: BTreeMap<String, Option<String>>,
    /// The new addresses of peers that provide the content.
    pub origins: Option<Vec<Multiaddr>>,
}

impl PinEdit {
    /// Returns the expiry time and the replication factors that the edit asks for. They are zero if
    /// it does not.
    pub fn requested(&self) -> (Time, (i64, i64)) {
        let factors = (
            self.replication_factor_min.unwrap_or(0),
            self.replication_factor_max.unwrap_or(0),
        );
        (self.expire_at.unwrap_or(Time::ZERO), factors)
    }

    /// Parses an edit from a query. An empty value clears the name, expiry or origins. Unknown
    /// parameters are an error.
    pub fn from_query(query: &Query) -> Result<Self, OptionsError> {
        if let Some((key, _)) = query.iter().find(|(key, _)| !is_known(key)) {
            return Err(OptionsError::NotEditable(key.to_owned()));
        }

        let mut edit = Self {
            name: query.contains("name").then(|| query.get("name").to_owned()),
            replication_factor_min: factor(query, "replication-min")?,
            replication_factor_max: factor(query, "replication-max")?,
            metadata: metadata_changes(query),
            ..Self::default()
        };

        if query.contains("expire-at") || query.contains("expire-in") {
            edit.expire_at = Some(expiry(query)?);
        }
        if query.contains("origins") {
            let texts = query.get("origins").split(',');
            let origins = texts.filter(|origin| !origin.is_empty()).map(parse_origin);
            edit.origins = Some(origins.collect::<Result<_, _>>()?);
        }
        Ok(edit)
    }

    /// Encodes the edit as a query that [`PinEdit::from_query`] accepts.
    pub fn to_query(&self) -> Query {
        let mut query = Query::default();
        if let Some(name) = &self.name {
            query.set("name", name);
        }
        if let Some(factor) = self.replication_factor_min {
            query.set("replication-min", factor.to_string());
        }
        if let Some(factor) = self.replication_factor_max {
            query.set("replication-max", factor.to_string());
        }

        if let Some(expire_at) = self.expire_at {
            let text = if expire_at.is_zero() {
                String::new()
            } else {
                expire_at.to_string()
            };
            query.set("expire-at", text);
        }

        for (key, value) in &self.metadata {
            match value {
                Some(value) => query.set(format!("{META_PREFIX}{key}"), value),
                None => query.add(REMOVE_META, key),
            }
        }

        if let Some(origins) = &self.origins {
            let texts: Vec<_> = origins.iter().map(multiaddr_text).collect();
            query.set("origins", texts.join(","));
        }
        query
    }

    /// Returns whether the edit changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the edit to a pin's options.
    pub fn apply(&self, options: &mut PinOptions) {
        if let Some(name) = &self.name {
            options.name.clone_from(name);
        }
        options.replication_factor_min = self
            .replication_factor_min
            .unwrap_or(options.replication_factor_min);
        options.replication_factor_max = self
            .replication_factor_max
            .unwrap_or(options.replication_factor_max);
        options.expire_at = self.expire_at.unwrap_or(options.expire_at);
        if self.origins.is_some() {
            options.origins.clone_from(&self.origins);
        }

        for (key, value) in &self.metadata {
            if let Some(value) = value {
                let metadata = options.metadata.get_or_insert_default();
                metadata.insert(key.clone(), value.clone());
            } else if let Some(metadata) = &mut options.metadata {
                metadata.remove(key);
            }
        }
    }
}

/// Returns whether `key` is a query parameter of an edit.
fn is_known(key: &str) -> bool {
    let is_metadata = key
        .strip_prefix(META_PREFIX)
        .is_some_and(|key| !key.is_empty());
    PARAMETERS.contains(&key) || key == REMOVE_META || is_metadata
}

/// Parses the replication factor `name`. The parameter `replication` takes precedence.
fn factor(query: &Query, name: &'static str) -> Result<Option<i64>, OptionsError> {
    let name = if query.contains("replication") {
        "replication"
    } else {
        name
    };
    if !query.contains(name) {
        return Ok(None);
    }

    match parse_int(name, query.get(name))? {
        Some(factor) => Ok(Some(factor)),
        None => Err(OptionsError::NoValue(name)),
    }
}

/// Returns the value for [`PinEdit::metadata`]. A key that is both set and removed is set.
fn metadata_changes(query: &Query) -> BTreeMap<String, Option<String>> {
    let mut changes: BTreeMap<_, _> = query
        .get_all(REMOVE_META)
        .filter(|key| !key.is_empty())
        .map(|key| (key.to_owned(), None))
        .collect();

    for (key, value) in query.iter() {
        if let Some(key) = key.strip_prefix(META_PREFIX) {
            changes.insert(key.to_owned(), Some(value.to_owned()));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<PinEdit, OptionsError> {
        PinEdit::from_query(&Query::parse(query))
    }

    #[test]
    fn omitted_options_are_unchanged() {
        let mut options = PinOptions {
            name: "docs".into(),
            replication_factor_min: 2,
            replication_factor_max: 3,
            expire_at: Time::from_unix(9_000_000_000, 0),
            metadata: Some(
                [
                    ("a".to_owned(), "1".to_owned()),
                    ("b".to_owned(), "2".to_owned()),
                ]
                .into(),
            ),
            ..PinOptions::default()
        };
        let before = options.clone();
        read("").unwrap().apply(&mut options);
        assert!(options.equals(&before) && read("").unwrap().is_empty());
        read("replication-max=5&meta-c=3&remove-meta=a&remove-meta=nosuch")
            .unwrap()
            .apply(&mut options);
        assert_eq!(
            (
                options.replication_factor_min,
                options.replication_factor_max
            ),
            (2, 5)
        );
        assert_eq!(
            options
                .metadata
                .clone()
                .unwrap()
                .into_keys()
                .collect::<String>(),
            "bc"
        );
        assert_eq!(
            (options.name.as_str(), options.expire_at),
            ("docs", before.expire_at)
        );
        read("name=&expire-at=&replication=1")
            .unwrap()
            .apply(&mut options);
        assert_eq!((options.name.as_str(), options.expire_at), ("", Time::ZERO));
        assert_eq!(
            (
                options.replication_factor_min,
                options.replication_factor_max
            ),
            (1, 1)
        );
    }

    #[test]
    fn edits_round_trip_through_query() {
        let origin = "/ip4/10.0.0.1/tcp/1/p2p/12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";
        let all = format!(
            "name=a%26b&replication-min=-1&replication-max=-1&expire-at=2100-01-01T00:00:00Z&meta-k=&remove-meta=x&remove-meta=y&origins={origin}"
        );
        for query in [
            all.as_str(),
            "",
            "name=",
            "expire-at=",
            "origins=",
            "replication-min=0",
        ] {
            let edit = read(query).unwrap();
            assert_eq!(
                PinEdit::from_query(&edit.to_query()).unwrap(),
                edit,
                "{query}"
            );
        }
    }

    #[test]
    fn invalid_edit_errors_name_the_parameter() {
        for (query, expected) in [
            ("mode=direct", r#"an edit cannot change "mode""#),
            ("meta-=1", r#"an edit cannot change "meta-""#),
            ("replication-min=two", "parameter replication-min invalid"),
            ("replication=", "parameter replication has no value"),
            ("expire-in=1ms", "expire-in duration too short"),
            (
                "origins=/ip4/1.2.3.4",
                "multiaddress does not contain peer ID",
            ),
        ] {
            let error = read(query).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{query}: {error}");
        }
    }
}
