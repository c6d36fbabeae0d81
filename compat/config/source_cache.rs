//! A cache of the last configuration fetched from `source`, so that a peer can start while that URL
//! is unavailable.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_types::go::time::Time;
use serde::{Deserialize, Serialize};

use super::{Config, Env, Error, Lmdb, disk, source};

/// Name of the cache file. It is in the database directory, because other tools expect a fixed set
/// of files next to `service.json`.
const FILE: &str = "template.json";

/// Timeout for fetching the remote configuration if a cached copy exists.
const FETCH_TIMEOUT_WITH_CACHE: Duration = Duration::from_secs(15);

#[derive(Serialize, Deserialize)]
struct CachedConfig {
    source: String,
    fetched_at: Time,
    text: String,
}

impl CachedConfig {
    fn path(config_dir: &Path) -> PathBuf {
        Lmdb::default().path(config_dir).join(FILE)
    }

    /// Reads the cached configuration, if it is valid and was fetched from `source`.
    fn read(config_dir: &Path, source: &str) -> Option<Self> {
        let text = std::fs::read_to_string(Self::path(config_dir)).ok()?;
        let cached: Self = serde_json::from_str(&text).ok()?;
        (cached.source == source).then_some(cached)
    }

    fn write(config_dir: &Path, source: &str, text: &str) {
        let cached = Self {
            source: source.to_owned(),
            fetched_at: Time::now().truncate_to_secs(),
            text: text.to_owned(),
        };

        let path = Self::path(config_dir);
        let write = || -> Result<(), Box<dyn std::error::Error>> {
            disk::make_folder(path.parent().unwrap_or(config_dir))?;
            Ok(disk::write_private(
                &path,
                &serde_json::to_string(&cached)?,
            )?)
        };
        if let Err(cause) = write() {
            let shown = super::display_source(source);
            tracing::warn!(
                target: "config",
                "keeping a copy of the configuration from {shown}: {cause}"
            );
        }
    }
}

impl Config {
    /// Like [`Config::load`], for a peer that is starting. A configuration fetched from `source` is
    /// cached on disk, and the cached copy is used if the URL is unreachable or returns an invalid
    /// configuration.
    pub async fn load_to_run(path: &Path, env: &Env) -> Result<Self, Error> {
        let config_dir = path.parent().unwrap_or(Path::new("."));
        let (text, name) = Self::read_file(path)?;
        let url = super::source_of(&text, &name)?;
        if url.is_empty() {
            return Self::load(path, env).await;
        }

        let cached = CachedConfig::read(config_dir, &url);
        let fetched = if cached.is_some() {
            tokio::time::timeout(FETCH_TIMEOUT_WITH_CACHE, source::fetch(&url))
                .await
                .unwrap_or_else(|_| Err(Error::Fetch(url.clone())))
        } else {
            source::fetch(&url).await
        };
        let parsed = match fetched {
            Ok(text) => Self::parse_remote(&text, &url, config_dir, env)
                .await
                .map(|config| (config, text)),
            Err(cause) => Err(cause),
        };

        match (parsed, cached) {
            (Ok((config, text)), cached) => {
                if cached.is_none_or(|cached| cached.text != text) {
                    CachedConfig::write(config_dir, &url, &text);
                }
                Ok(config)
            }
            (Err(cause), Some(cached)) => {
                tracing::warn!(
                    target: "config",
                    "{cause}: going on with the configuration that {} gave at {}",
                    super::display_source(&url),
                    cached.fetched_at
                );
                Self::parse_remote(&cached.text, &url, config_dir, env).await
            }
            (Err(cause), None) => Err(cause),
        }
    }
}
