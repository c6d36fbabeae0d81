//! The defaults of `add` that the `Import` section of Kubo's configuration sets.

use cluster_types::{AddParams, DirectoryLimits, ImportOptions, Layout, SizeEstimation};
use serde_json::Value;

/// The keys of Kubo's `Import` section that affect CIDs. A profile such as `unixfs-v1-2025` only
/// sets these keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportDefaults {
    pub(super) cid_version: Option<i64>,
    pub(super) raw_leaves: Option<bool>,
    pub(super) chunker: String,
    pub(super) hash: String,
    pub(super) max_file_links: Option<i64>,
    pub(super) directories: DirectoryLimits,
    pub(super) layout: Layout,
}

/// Why the `Import` section is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DefaultsError {
    /// The section has this value.
    #[error("Import is {0}, not an object")]
    NoObject(Value),
    /// This key has this value.
    #[error("Import.{0} has the invalid value {1}")]
    Invalid(&'static str, Value),
}

impl Default for ImportDefaults {
    fn default() -> Self {
        let AddParams {
            chunker,
            hash,
            layout,
            ..
        } = AddParams::default();
        let directories = DirectoryLimits::default();
        Self {
            cid_version: None,
            raw_leaves: None,
            chunker,
            hash,
            max_file_links: None,
            directories,
            layout,
        }
    }
}

impl ImportDefaults {
    /// Parses the value of the `Import` section. A key that is absent or null has its default, and
    /// so does the section.
    pub fn parse(section: &Value) -> Result<Self, DefaultsError> {
        if !section.is_object() && !section.is_null() {
            return Err(DefaultsError::NoObject(section.clone()));
        }

        let max_links = read(section, "UnixFSDirectoryMaxLinks", |value| {
            usize::try_from(value.as_u64()?).ok()
        })?;
        let fanout = read(section, "UnixFSHAMTDirectoryMaxFanout", |value| {
            DirectoryLimits::check_fanout(value.as_i64()?).ok()
        })?;
        let threshold = read(section, "UnixFSHAMTDirectorySizeThreshold", |value| {
            value.as_u64().or_else(|| parse_bytes(value.as_str()?))
        })?;
        let estimation = read(
            section,
            "UnixFSHAMTDirectorySizeEstimation",
            |value| match value.as_str()? {
                "links" => Some(SizeEstimation::Links),
                "block" => Some(SizeEstimation::Block),
                "disabled" => Some(SizeEstimation::Disabled),
                _ => None,
            },
        )?;
        let layout = read(section, "UnixFSDAGLayout", |value| {
            match value.as_str()? {
                "balanced" => Some(Layout::Balanced),
                "trickle" => Some(Layout::Trickle),
                _ => None,
            }
        })?;

        let standard = Self::default();
        let mut directories = standard.directories;
        directories.max_links = max_links.filter(|links| *links > 0);
        directories.hamt_fanout = fanout.unwrap_or(directories.hamt_fanout);
        directories.hamt_threshold = threshold.unwrap_or(directories.hamt_threshold);
        directories.size_estimation = estimation.unwrap_or(directories.size_estimation);

        let text = |key| read(section, key, |value| value.as_str().map(str::to_owned));
        Ok(Self {
            cid_version: read(section, "CidVersion", |value| {
                value.as_i64().filter(|n| (0..=1).contains(n))
            })?,
            raw_leaves: read(section, "UnixFSRawLeaves", Value::as_bool)?,
            chunker: text("UnixFSChunker")?.unwrap_or(standard.chunker),
            hash: text("HashFunction")?.unwrap_or(standard.hash),
            max_file_links: read(section, "UnixFSFileMaxLinks", |value| {
                value.as_i64().filter(|n| *n > 0)
            })?,
            directories,
            layout: layout.unwrap_or(standard.layout),
        })
    }

    /// Lists the keys whose values differ from Kubo's defaults, such as `Import.CidVersion`.
    pub fn changed_keys(&self) -> Vec<&'static str> {
        let standard = Self::default();
        let own = self.directories;
        let usual = standard.directories;
        let file_links = ImportOptions::default().max_file_links as i64;

        let keys = [
            ("Import.CidVersion", self.cid_version == Some(1)),
            ("Import.UnixFSRawLeaves", self.raw_leaves == Some(true)),
            ("Import.UnixFSChunker", self.chunker != standard.chunker),
            (
                "Import.HashFunction",
                !self.hash.eq_ignore_ascii_case(&standard.hash),
            ),
            (
                "Import.UnixFSFileMaxLinks",
                self.max_file_links.is_some_and(|links| links != file_links),
            ),
            (
                "Import.UnixFSDirectoryMaxLinks",
                own.max_links != usual.max_links,
            ),
            (
                "Import.UnixFSHAMTDirectoryMaxFanout",
                own.hamt_fanout != usual.hamt_fanout,
            ),
            (
                "Import.UnixFSHAMTDirectorySizeThreshold",
                own.hamt_threshold != usual.hamt_threshold,
            ),
            (
                "Import.UnixFSHAMTDirectorySizeEstimation",
                own.size_estimation != usual.size_estimation,
            ),
            ("Import.UnixFSDAGLayout", self.layout != standard.layout),
        ];

        keys.into_iter()
            .filter(|(_, is_changed)| *is_changed)
            .map(|(key, _)| key)
            .collect()
    }
}

/// Converts the value of a key, or returns `None` if the key has its default.
fn read<T>(
    section: &Value,
    key: &'static str,
    convert: impl Fn(&Value) -> Option<T>,
) -> Result<Option<T>, DefaultsError> {
    let value = &section[key];
    if value.is_null() || *value == "default" {
        return Ok(None);
    }

    convert(value)
        .map(Some)
        .ok_or_else(|| DefaultsError::Invalid(key, value.clone()))
}

/// Parses a size such as `256KiB`, `1.5 MB` or `1,024`. Go: `go-humanize`.
fn parse_bytes(text: &str) -> Option<u64> {
    cluster_types::go::size::parse_bytes(&text.replace(',', ""))
}
