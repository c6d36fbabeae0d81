//! The outer structure of `service.json`: top-level sections that contain named components.

use super::Error;
use super::json::{Json, Kind};
use super::value::mismatch;

/// The top-level sections other than `source` and `cluster`, in the order in which they are
/// written.
pub(super) const SECTIONS: [&str; 10] = [
    "consensus",
    "api",
    "ipfs_connector",
    "state",
    "pin_tracker",
    "monitor",
    "allocator",
    "informer",
    "observations",
    "datastore",
];

/// A configuration file split into its components, each still as unparsed JSON.
#[derive(Debug, Default)]
pub(super) struct Document<'a> {
    /// The URL of a remote configuration. Empty if the file contains the configuration itself.
    pub(super) source: String,
    /// The raw JSON of the file's `cluster` section.
    pub(super) cluster: Option<&'a Json<'a>>,
    sections: [Vec<(&'a str, &'a Json<'a>)>; SECTIONS.len()],
}

impl<'a> Document<'a> {
    /// Splits a file into components. Section names are case-insensitive and unknown sections are
    /// ignored. Component names are case-sensitive.
    pub(super) fn new(json: &'a Json<'a>) -> Result<Self, Error> {
        let mut document = Self::default();
        let entries = match &json.kind {
            Kind::Object(entries) => entries,
            Kind::Null => return Ok(document),
            other => {
                return Err(Error::NotAnObject(
                    other.go_type_name(),
                    "config.jsonConfig",
                ));
            }
        };

        for (name, value) in entries {
            let name = name.to_ascii_lowercase();
            if name == "source" {
                match &value.kind {
                    Kind::String(source) => document.source.clone_from(source),
                    Kind::Null => {}
                    other => return Err(mismatch(other, "jsonConfig.source", "string")),
                }
            } else if name == "cluster" {
                document.cluster = if matches!(value.kind, Kind::Null) {
                    None
                } else {
                    Some(value)
                };
            } else if let Some(at) = SECTIONS.iter().position(|section| *section == name) {
                match &value.kind {
                    Kind::Object(components) => {
                        document.sections[at]
                            .extend(components.iter().map(|(name, json)| (name.as_str(), json)));
                    }
                    Kind::Null => document.sections[at].clear(),
                    other => {
                        let path = format!("jsonConfig.{name}");
                        return Err(mismatch(other, &path, "config.jsonSection"));
                    }
                }
            }
        }

        Ok(document)
    }

    /// Returns the JSON of a component. The last duplicate wins, and `null` counts as absent.
    pub(super) fn component(&self, section: usize, name: &str) -> Option<&'a Json<'a>> {
        let found = self.sections[section]
            .iter()
            .rev()
            .find(|(key, _)| *key == name);
        found
            .map(|(_, json)| *json)
            .filter(|json| !matches!(json.kind, Kind::Null))
    }

    /// Returns all components of a section in file order, including duplicates.
    pub(super) fn components(&self, section: usize) -> &[(&'a str, &'a Json<'a>)] {
        &self.sections[section]
    }
}

/// Keys of the flat files of versions 0.0.x, which had no sections.
const FLAT_KEYS: [&str; 4] = [
    "cluster_peers",
    "cluster_multiaddress",
    "api_listen_multiaddress",
    "ipfs_api_multiaddress",
];

/// Returns a key that identifies the file as a flat file of version 0.0.x, if it has one.
pub(super) fn flat_key(json: &Json<'_>) -> Option<&'static str> {
    let Kind::Object(entries) = &json.kind else {
        return None;
    };
    FLAT_KEYS
        .into_iter()
        .find(|key| entries.iter().any(|(name, _)| name == key))
}

/// The `cluster` section of a parsed file, if it has one.
pub(super) fn cluster_section<'a>(json: &'a Json<'a>) -> Option<&'a Json<'a>> {
    Document::new(json)
        .ok()
        .and_then(|document| document.cluster)
}
