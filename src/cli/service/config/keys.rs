//! Finds the setting that a key such as `cluster.peername` names.

use cluster_compat::config::{Setting, SettingKind, suggest_key};
use serde_json::Value;

/// Most keys that an error suggests.
const MAX_SUGGESTED: usize = 4;

/// Well-known keys of Kubo, each with its nearest equivalent.
const KUBO_KEYS: [(&str, &str); 4] = [
    ("Addresses.API", "api.remote.listen_multiaddress"),
    (
        "Addresses.Gateway",
        "ipfs_connector.embedded.gateway_listen_multiaddress",
    ),
    (
        "Addresses.Swarm",
        "ipfs_connector.embedded.swarm_listen_multiaddress",
    ),
    (
        "Datastore.StorageMax",
        "ipfs_connector.embedded.storage_max_bytes",
    ),
];

/// A setting, or one entry of a setting that is a map.
pub(super) struct Target<'a> {
    pub(super) setting: &'a Setting,
    /// The name of the entry. It may contain dots, as a host name does.
    pub(super) entry: Option<&'a str>,
}

impl<'a> Target<'a> {
    /// Looks `key` up. As in the file, its case does not matter.
    pub(super) fn find(settings: &'a [Setting], key: &'a str) -> Result<Self, String> {
        for setting in settings {
            let path = setting.key();
            let entry = below(&path, key).filter(|_| setting.kind == SettingKind::Map);
            if entry.is_some() || path.eq_ignore_ascii_case(key) {
                return Ok(Self { setting, entry });
            }
        }

        let example = settings
            .iter()
            .find(|setting| below(key, &setting.key()).is_some());
        if example.is_some() {
            return Err(format!(
                "{key} is a section; `config get {key}` lists its keys"
            ));
        }

        let suggestions = suggestions(settings, key);
        if suggestions.is_empty() {
            return Err(format!(
                "there is no key {key:?}; `config get` lists all keys, and `config set --help` \
                 shows how to change the common ones"
            ));
        }
        Err(format!(
            "there is no key {key:?}; did you mean {}?",
            suggestions.join(" or ")
        ))
    }

    /// Returns the value, or `None` for an entry that does not exist.
    pub(super) fn value(&self) -> Option<&'a Value> {
        match self.entry {
            Some(entry) => self.setting.value.get(entry),
            None => Some(&self.setting.value),
        }
    }
}

/// Returns the rest of `key` if it lies below the path `parent`.
pub(super) fn below<'a>(parent: &str, key: &'a str) -> Option<&'a str> {
    let (start, rest) = key.split_at_checked(parent.len())?;
    if !start.eq_ignore_ascii_case(parent) {
        return None;
    }
    rest.strip_prefix('.').filter(|rest| !rest.is_empty())
}

/// Returns what a file holds at `path`. As for the peer, `null` counts as missing.
pub(super) fn lookup<'a>(file: &'a Value, path: &str) -> Option<&'a Value> {
    let mut value = file;
    for name in path.split('.') {
        let mut entries = value.as_object()?.iter();
        (_, value) = entries.find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    }
    Some(value).filter(|value| !value.is_null())
}

/// Returns whether `section` is a component that runs only if the file has it, and the file does
/// not. The other sections apply with their defaults.
pub(super) fn is_turned_off(file: &Value, section: &str) -> bool {
    let is_optional = match section.split_once('.') {
        Some(("consensus" | "informer", _)) => true,
        Some(("datastore", name)) => name != "lmdb",
        Some(("api", name)) => matches!(name, "restapi" | "pinsvcapi" | "ipfsproxy"),
        _ => section == "ipfs_connector.embedded",
    };
    is_optional && lookup(file, section).is_none()
}

fn suggestions(settings: &[Setting], key: &str) -> Vec<String> {
    if let Some((_, ours)) = KUBO_KEYS
        .iter()
        .find(|(kubo, _)| kubo.eq_ignore_ascii_case(key))
    {
        return vec![(*ours).to_owned()];
    }

    let part = key.to_ascii_lowercase().replace('-', "_");
    let keys = settings.iter().map(Setting::key);
    let related: Vec<String> = keys
        .filter(|known| known.contains(&part) || below(known, key).is_some())
        .collect();
    if (1..=MAX_SUGGESTED).contains(&related.len()) {
        return related;
    }

    Vec::from_iter(suggest_key(key).filter(|similar| similar != key))
}
