//! The `ipfs_connector.blockstore` section: the directories, garbage collection and scrubbing of
//! the embedded node's block store. The section does not select an IPFS connector, and has no
//! effect with an external daemon.

use std::collections::BTreeSet;
use std::path::{self, PathBuf};

use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{IfPresent, Plain, WithDays, section};
use super::json::{Json, Kind, Writer};
use super::section::{Component, Env, Key, require, require_not_negative};
use super::value::{Size, Value, mismatch, read_env_json};

section! {
    /// Configuration of the embedded IPFS node's block store.
    #[non_exhaustive]
    Blockstore, BlockstoreTable = "blockstore.jsonConfig" {
        /// Directories for blocks in addition to the node's own directory, one for each disk.
        /// Default empty.
        pub directories: Vec<BlockDirectory> = Vec::new() => "Directories" Plain omit_empty;
        /// Whether the node collects garbage without being asked. Default false.
        pub auto_gc: bool = false => "AutoGC" IfPresent;
        /// The share of the storage limit at which an automatic collection starts, in percent from
        /// 1 to 100. Default 90.
        pub gc_watermark: u64 = 90 => "GCWatermark" IfPresent;
        /// How long an automatic collection spares recently written blocks and recently unpinned
        /// content, unless their space is needed. Default 24 hours.
        pub gc_grace: Duration = Duration::from_hours(24) => "GCGrace" WithDays;
        /// The time in which the scrub reads all pack files once. Default 30 days. Zero disables
        /// the scrub.
        pub scrub_interval: Duration = Duration::from_hours(30 * 24) => "ScrubInterval" WithDays;
    }
}

/// A directory for blocks in addition to the node's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockDirectory {
    /// The directory. A relative path starts at the configuration directory.
    pub path: PathBuf,
    /// Maximum total size of the blocks in this directory, in bytes. Zero moves all blocks to the
    /// other directories.
    pub max_bytes: u64,
}

impl Component for Blockstore {
    fn key(&self) -> &'static str {
        "blockstore"
    }

    fn validate(&self) -> Result<(), Error> {
        let mut seen = BTreeSet::new();
        for BlockDirectory { path, .. } in &self.directories {
            require(
                !path.as_os_str().is_empty(),
                "blockstore.directories",
                "has an entry without a path",
            )?;

            let parts: Vec<_> = path
                .components()
                .filter(|part| *part != path::Component::CurDir)
                .collect();
            let rule = format!("lists {path:?} more than once");
            require(seen.insert(parts), "blockstore.directories", &rule)?;
        }

        if !(1..=100).contains(&self.gc_watermark) {
            let value = self.gc_watermark.to_string();
            let rule = "is not a percentage from 1 to 100";
            return Err(Error::InvalidValue("blockstore.gc_watermark", value, rule));
        }

        require_not_negative("blockstore.gc_grace", self.gc_grace)?;
        require_not_negative("blockstore.scrub_interval", self.scrub_interval)
    }
}

impl Value for Vec<BlockDirectory> {
    fn read(&mut self, json: &Json<'_>, _table: &str, path: &str) -> Result<(), Error> {
        *self = match &json.kind {
            Kind::Array(items) => items.iter().map(read_directory).collect::<Result<_, _>>()?,
            Kind::Null => Vec::new(),
            other => return Err(mismatch(other, path, "[]BlockDirectory")),
        };
        Ok(())
    }

    fn read_env(&mut self, name: &str, _key: &Key, env: &Env) -> Result<(), Error> {
        read_env_json(self, name, env)
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        out.open('[');
        for directory in self.iter() {
            out.item();
            out.open('{');
            out.key("path");
            out.string(&directory.path.to_string_lossy());
            out.key("max_bytes");
            Size(directory.max_bytes).write(out, display);
            out.close('}');
        }
        out.close(']');
    }

    fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }
}

/// Reads one entry of `directories`. The limit has no default, because a zero moves all blocks out
/// of the directory.
fn read_directory(json: &Json<'_>) -> Result<BlockDirectory, Error> {
    const KEY: &str = "blockstore.directories";
    let Kind::Object(entries) = &json.kind else {
        let rule = "is not an object with a path and max_bytes";
        return Err(Error::within(KEY, Error::invalid(json.raw, rule)));
    };

    let mut path = String::new();
    let mut max_bytes = None::<Size>;
    for (name, value) in entries {
        let key = format!("{KEY}.{name}");
        match (name.to_ascii_lowercase().as_str(), &value.kind) {
            ("path", _) => path.read(value, "", &key)?,
            ("max_bytes", Kind::Null) => {}
            ("max_bytes", Kind::String(text)) if text.is_empty() => {}
            ("max_bytes", _) => max_bytes.get_or_insert_default().read(value, "", &key)?,
            _ => {
                let reason = format!("there is no key {name:?}; the keys are path and max_bytes");
                return Err(Error::within(KEY, reason));
            }
        }
    }

    let Size(max_bytes) = max_bytes.ok_or_else(|| {
        Error::entry(
            KEY,
            &path,
            "has no max_bytes; give its limit, such as \"4TB\"",
        )
    })?;
    Ok(BlockDirectory {
        path: path.into(),
        max_bytes,
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::{Config, Consensus, Engine};
    use super::*;

    fn parse(section: &str, variables: &[(&str, &str)]) -> Result<Config, Error> {
        let mut config =
            Config::defaults(Consensus::Crdt, Engine::Pebble, Path::new("/x")).to_json();
        assert!(!config.contains("blockstore"));
        config = config.replace(
            "\"ipfshttp\":",
            &format!("\"blockstore\": {section}, \"ipfshttp\":"),
        );
        let env = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Config::parse(&config, Path::new("/x"), &env)
    }

    #[test]
    fn section_does_not_select_the_embedded_node() {
        let config = parse("{}", &[]).unwrap();
        assert!(config.blockstore.present && config.ipfshttp.present && !config.embedded.present);
        assert_eq!(config.blockstore.value, Blockstore::default());
    }

    #[test]
    fn values_survive_saving() {
        let section = r#"{"directories": [{"path": "/a", "max_bytes": "4TB"}, {"path": "b", "max_bytes": 0}],
            "auto_gc": true, "gc_watermark": 100, "gc_grace": "0s", "scrub_interval": "0s"}"#;
        let config = parse(section, &[]).unwrap();
        let limits: Vec<_> = config
            .blockstore
            .directories
            .iter()
            .map(|dir| dir.max_bytes)
            .collect();
        assert_eq!(limits, [4_000_000_000_000, 0]);
        assert_eq!(config.blockstore.scrub_interval, Duration::ZERO);
        let again = Config::parse(&config.to_json(), Path::new("/x"), &Env::default()).unwrap();
        assert_eq!(again.blockstore, config.blockstore);
    }

    #[test]
    fn environment_overrides_the_file() {
        let variables = [
            ("CLUSTER_BLOCKSTORE_AUTOGC", "false"),
            (
                "CLUSTER_BLOCKSTORE_DIRECTORIES",
                r#"[{"path": "/a", "max_bytes": 5}]"#,
            ),
        ];
        let config = parse(r#"{"auto_gc": true}"#, &variables).unwrap();
        assert!(!config.blockstore.auto_gc);
        assert_eq!(
            config.blockstore.directories,
            [BlockDirectory {
                path: "/a".into(),
                max_bytes: 5
            }]
        );
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (section, expected) in [
            (
                r#"{"directories": [{"path": "a"}]}"#,
                "\"a\" has no max_bytes",
            ),
            (
                r#"{"directories": [{"path": "a", "max_bytes": ""}]}"#,
                "\"a\" has no max_bytes",
            ),
            (
                r#"{"directories": [{"path": "a", "max_bytes": "much"}]}"#,
                "\"much\"",
            ),
            (r#"{"directories": [{"max_bytes": 1}]}"#, "without a path"),
            (
                r#"{"directories": [{"path": "a", "max": 1}]}"#,
                "no key \"max\"",
            ),
            (r#"{"directories": ["a"]}"#, "\"a\" is not an object"),
            (
                r#"{"directories": [{"path": "a", "max_bytes": 1}, {"path": "./a/", "max_bytes": 1}]}"#,
                "more than once",
            ),
            (r#"{"gc_watermark": 0}"#, "gc_watermark 0 is not"),
            (r#"{"gc_watermark": 101}"#, "gc_watermark 101 is not"),
            (r#"{"gc_grace": "-1s"}"#, "gc_grace -1s is negative"),
        ] {
            let message = parse(section, &[]).unwrap_err().to_string();
            assert!(message.contains(expected), "{section}: {message}");
        }
    }
}
