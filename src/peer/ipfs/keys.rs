//! The IPNS keys of a daemon.

use serde::Deserialize;

/// The response of `key/list`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Keys {
    pub keys: Vec<Key>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Key {
    pub name: String,
    pub id: String,
}
