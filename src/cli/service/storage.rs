//! The storage limit of the embedded IPFS node, as `up --storage` sets it and as `up` prints it.

use std::path::Path;

use cluster_compat::config::{Config, display_source, with_storage_limit, write_private};
use cluster_compat::go::size;

use crate::daemon::service_json::read_to_rewrite;

/// The environment variable that overrides the saved limit.
pub(super) const LIMIT_VARIABLE: &str = "CLUSTER_EMBEDDED_STORAGEMAXBYTES";

/// The value of `--storage`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum StorageLimit {
    Bytes(u64),
    /// A percentage of the size of the file system that holds the node's directory.
    Percent(f64),
}

impl StorageLimit {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let limit = match text.trim().strip_suffix('%') {
            Some(number) => number
                .trim()
                .parse()
                .ok()
                .filter(|share| *share > 0.0 && *share <= 100.0)
                .map(Self::Percent),
            // A bare number is refused, because `80` is more likely a share or gigabytes than 80
            // bytes.
            None if !text.trim().ends_with(char::is_alphabetic) => None,
            None => size::parse_bytes(text)
                .filter(|bytes| *bytes > 0)
                .map(Self::Bytes),
        };

        limit.ok_or_else(|| {
            format!(
                "--storage {text:?} is not a valid limit; give a size above zero with a unit, \
                 such as 500GB or 2TiB, or a share of the disk up to 100%, such as 80%"
            )
        })
    }

    /// Returns the limit in bytes for the node of `config`. Performs blocking I/O.
    pub(super) fn to_bytes(self, config: &Config) -> Result<u64, String> {
        let percent = match self {
            Self::Bytes(bytes) => return Ok(bytes),
            Self::Percent(percent) => percent,
        };

        let directory = config.embedded.path(&config.folder);
        // A directory that does not exist yet will be on the file system of its closest existing
        // ancestor.
        let existing = directory
            .ancestors()
            .find(|path| path.exists())
            .unwrap_or(Path::new("."));
        let failed = |cause: &dyn std::fmt::Display| {
            format!(
                "cannot compute {percent}% of the disk of {}: {cause}; give --storage a size \
                 such as 500GB",
                existing.display()
            )
        };

        let stat = rustix::fs::statvfs(existing).map_err(|cause| failed(&cause))?;
        let disk_bytes = stat.f_blocks.saturating_mul(stat.f_frsize);
        match (disk_bytes as f64 * percent / 100.0) as u64 {
            0 => Err(failed(&"the result is 0 bytes")),
            bytes => Ok(bytes),
        }
    }
}

/// Changes the limit in `config` and in its file at `path`, and leaves the rest of the file as it
/// is. Returns a sentence for the user if the limit has changed.
pub(super) fn change(
    config: &mut Config,
    path: &Path,
    bytes: u64,
) -> Result<Option<String>, String> {
    let before = std::mem::replace(&mut config.embedded.storage_max_bytes, bytes);
    if before == bytes {
        return Ok(None);
    }

    let text = read_to_rewrite(path).map_err(|cause| cause.to_string())?;
    let text = with_storage_limit(&text, bytes).ok_or_else(|| {
        format!(
            "--storage cannot change the limit, because the configuration comes from {}; change \
             ipfs_connector.embedded.storage_max_bytes there, or set {LIMIT_VARIABLE}",
            display_source(config.source.as_deref().unwrap_or("another file"))
        )
    })?;
    write_private(path, &text).map_err(|cause| cause.to_string())?;

    let before = size::bytes(before);
    let after = size::bytes(bytes);
    Ok(Some(format!(
        "Changed the storage limit in {} from {before} to {after}.\n",
        path.display()
    )))
}

/// States the node's storage limit, and whether it collects garbage automatically.
pub(super) fn describe(config: &Config) -> String {
    let own = config.embedded.storage_max_bytes;
    let further = &config.blockstore.directories;
    let total = size::bytes(
        further
            .iter()
            .map(|directory| directory.max_bytes)
            .fold(own, u64::saturating_add),
    );

    let limit = match further.len() {
        0 => format!("{total} (--storage changes it)"),
        n => format!(
            "{total} in {} directories (--storage changes the first one's {})",
            n + 1,
            size::bytes(own)
        ),
    };

    let garbage = if config.blockstore.auto_gc {
        "Garbage is collected automatically."
    } else {
        "Garbage is collected only by `ipfs-cluster-ctl ipfs gc`."
    };
    format!("The storage limit is {limit}. {garbage}")
}

#[cfg(test)]
mod tests {
    use cluster_compat::config::{BlockDirectory, Consensus, Engine};

    use super::*;

    #[test]
    fn limit_is_a_size_with_a_unit_or_a_share() {
        for (text, expected) in [
            ("500GB", StorageLimit::Bytes(500_000_000_000)),
            ("2 TiB", StorageLimit::Bytes(2 << 40)),
            ("80%", StorageLimit::Percent(80.0)),
            ("0.5%", StorageLimit::Percent(0.5)),
        ] {
            assert_eq!(StorageLimit::parse(text), Ok(expected));
        }
        for text in [
            "",
            "80",
            "0GB",
            "-1GB",
            "GB",
            "5 parsecs",
            "0%",
            "101%",
            "NaN%",
            "%",
            "99999999EB",
        ] {
            assert!(
                StorageLimit::parse(text)
                    .unwrap_err()
                    .contains(&format!("{text:?}")),
                "{text}"
            );
        }
    }

    #[test]
    fn printed_limit_includes_the_further_directories() {
        let mut config = Config::defaults(Consensus::Crdt, Engine::Pebble, Path::new("/x"));
        config.blockstore.directories = vec![BlockDirectory {
            path: "a".into(),
            max_bytes: 30_000_000_000,
        }];
        assert!(describe(&config).starts_with("The storage limit is 40 GB in 2 directories"));
    }
}
