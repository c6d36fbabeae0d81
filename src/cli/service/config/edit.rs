//! Sets keys in the text of `service.json`, so that no other setting changes.

use std::path::Path;

use cluster_compat::config::{Config, Env, Error, Setting, with_value};
use serde_json::Value;

use super::keys::{Target, below, lookup};
use super::values;

/// The text of a configuration that is being changed. It need not be valid between two changes.
pub(super) struct Draft<'a> {
    pub(super) text: String,
    /// The configuration directory.
    pub(super) folder: &'a Path,
}

impl Draft<'_> {
    pub(super) fn json(&self) -> Result<Value, String> {
        serde_json::from_str(&self.text)
            .map_err(|cause| format!("service.json is not JSON: {cause}; repair it in an editor"))
    }

    /// Loads the text as a starting peer would.
    pub(super) fn load(&self, env: &Env) -> Result<Config, Error> {
        // The loader logs its errors, which would be misleading for an unfinished draft.
        let silent = tracing::subscriber::NoSubscriber::new();
        tracing::subscriber::with_default(silent, || Config::parse(&self.text, self.folder, env))
    }

    /// Adds the missing objects on the way to a setting.
    ///
    /// In some objects, a missing key is an error or does not mean its default. Those are filled
    /// with the `current` values.
    pub(super) fn add_parents(
        &mut self,
        setting: &Setting,
        current: &[Setting],
    ) -> Result<(), String> {
        let key = setting.key();
        for (end, _) in key.match_indices('.') {
            let parent = &key[..end];
            if end < setting.section.len() || lookup(&self.json()?, parent).is_some() {
                continue;
            }

            self.put(parent, &serde_json::json!({}))?;
            let loaded = self.load(&Env::default());
            if loaded.is_ok_and(|config| config.settings() == current) {
                continue;
            }

            // Each new key becomes the first of its object.
            for sibling in current.iter().rev() {
                if below(parent, &sibling.key()).is_some() {
                    self.put(&sibling.key(), &sibling.value)?;
                }
            }
        }
        Ok(())
    }

    /// Sets a key or an entry of a map. An empty value removes the entry.
    pub(super) fn set(&mut self, target: &Target<'_>, value: &Value) -> Result<(), String> {
        let key = target.setting.key();
        let Some(entry) = target.entry else {
            return self.put(&key, value);
        };

        let file = self.json()?;
        let saved = lookup(&file, &key).and_then(Value::as_object);
        let mut entries = saved.cloned().unwrap_or_default();
        let is_removal = value.is_null() || value == "";
        if !is_removal {
            entries.insert(entry.to_owned(), value.clone());
        } else if entries.remove(entry).is_none() {
            return Err(format!(
                "an empty value removes an entry, but {key} has no {entry:?}"
            ));
        }
        self.put(&key, &values::map_value(entries))
    }

    fn put(&mut self, key: &str, value: &Value) -> Result<(), String> {
        let path: Vec<&str> = key.split('.').collect();
        self.text = with_value(&self.text, &path, &value.to_string())
            .ok_or("service.json does not consist of sections; repair it in an editor")?;
        Ok(())
    }
}
