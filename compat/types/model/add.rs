//! Parameters and output of adding files to the cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::options::parse_int;
use super::{Cid, OptionsError, PeerId, PinMode, PinOptions, as_text};
use crate::go::query::Query;

/// Default shard size in bytes for a sharded add. Go clients send this value explicitly.
pub const DEFAULT_SHARD_SIZE: u64 = 100 * 1024 * 1024;

/// Default chunker: fixed chunks of 256 KiB.
const DEFAULT_CHUNKER: &str = "size-262144";

/// Default hash function for new blocks.
const DEFAULT_HASH: &str = "sha2-256";

/// The DAG layout of an imported file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Layout {
    /// A balanced tree, which is Kubo's default.
    #[default]
    Balanced,
    /// The trickle layout, optimised for sequential reading.
    Trickle,
}

/// The format of an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// Files and directories, to be imported as UnixFS.
    #[default]
    UnixFs,
    /// A CAR archive of existing blocks.
    Car,
}

/// Parameters of an add request. Go: `AddParams` in `api/add.go`.
#[derive(Debug, Clone)]
pub struct AddParams {
    /// Options for the pin of the resulting root CID.
    pub options: PinOptions,
    /// Whether to write the blocks only to the contacted peer's IPFS daemon.
    pub local: bool,
    /// Whether the client traverses directories. The server ignores this field.
    pub recursive: bool,
    /// Whether the client includes hidden files. The server ignores this field.
    pub hidden: bool,
    /// Whether to wrap all entries in one unnamed directory.
    pub wrap_with_directory: bool,
    /// Whether to split the DAG into shards that are allocated separately.
    pub shard: bool,
    /// Whether to stream the output (the default) instead of sending one list at the end.
    pub stream_channels: bool,
    /// Whether to store the blocks without pinning them.
    pub no_pin: bool,
    /// Whether the upload holds files or a CAR archive.
    pub format: Format,
    /// The DAG layout of each file.
    pub layout: Layout,
    /// The chunking algorithm: `size-262144`, `rabin-…` or `buzhash`.
    pub chunker: String,
    /// Whether to store leaf nodes as raw blocks.
    pub raw_leaves: bool,
    /// Whether to emit progress events with byte counts.
    pub progress: bool,
    /// The CID version of new blocks: 0 or 1.
    pub cid_version: i64,
    /// Name of the hash function.
    pub hash: String,
    /// Whether the daemon should reference the source files instead of copying their data (Kubo's
    /// filestore).
    pub no_copy: bool,
}

impl Default for AddParams {
    fn default() -> Self {
        Self {
            options: PinOptions {
                shard_size: DEFAULT_SHARD_SIZE,
                metadata: Some(BTreeMap::new()),
                ..PinOptions::default()
            },
            local: false,
            recursive: false,
            hidden: false,
            wrap_with_directory: false,
            shard: false,
            stream_channels: true,
            no_pin: false,
            format: Format::UnixFs,
            layout: Layout::Balanced,
            chunker: DEFAULT_CHUNKER.into(),
            raw_leaves: false,
            progress: false,
            cid_version: 0,
            hash: DEFAULT_HASH.into(),
            no_copy: false,
        }
    }
}

impl AddParams {
    /// Parses query parameters. They are checked in Go's order, so the first error has the same
    /// message as in Go (`AddParamsFromQuery` in `api/add.go`).
    pub fn from_query(query: &Query) -> Result<Self, OptionsError> {
        let mut options = PinOptions::from_query(query)?;
        // `pin-update` and `mode` do not apply to an add. They are parsed only so that invalid
        // values fail as in Go.
        options.pin_update = None;
        options.mode = PinMode::Recursive;
        let mut params = Self {
            options,
            ..Self::default()
        };

        params.layout = match query.get("layout") {
            "" | "balanced" => Layout::Balanced,
            "trickle" => Layout::Trickle,
            _ => return Err(OptionsError::UnknownChoice("layout")),
        };
        for (name, value) in [("chunker", &mut params.chunker), ("hash", &mut params.hash)] {
            if !query.get(name).is_empty() {
                *value = query.get(name).to_string();
            }
        }
        params.format = match query.get("format") {
            "" | "unixfs" => Format::UnixFs,
            "car" => Format::Car,
            _ => return Err(OptionsError::UnknownChoice("format")),
        };

        params.local = parse_bool(query, "local", false)?;
        params.recursive = parse_bool(query, "recursive", false)?;
        params.hidden = parse_bool(query, "hidden", false)?;
        params.wrap_with_directory = parse_bool(query, "wrap-with-directory", false)?;
        params.shard = parse_bool(query, "shard", false)?;
        params.progress = parse_bool(query, "progress", false)?;

        params.cid_version = parse_int("cid-version", query.get("cid-version"))?.unwrap_or(0);
        // As in Kubo, a non-default hash function implies CIDv1.
        let is_version_1 =
            params.cid_version > 0 || !params.hash.eq_ignore_ascii_case(DEFAULT_HASH);
        params.raw_leaves = parse_bool(query, "raw-leaves", is_version_1)?;

        params.stream_channels = parse_bool(query, "stream-channels", true)?;
        params.no_copy = parse_bool(query, "nocopy", false)?;
        params.no_pin = parse_bool(query, "no-pin", false)?;

        // As in Go, an explicit `shard-size=0` is kept, although no block fits into such a shard.
        if params.shard && query.get("shard-size").is_empty() {
            params.options.shard_size = DEFAULT_SHARD_SIZE;
        }
        Ok(params)
    }

    /// Encodes the parameters as a query. Like Go clients, it includes those that have their
    /// default value.
    pub fn to_query(&self) -> Query {
        let mut query = self.options.to_query();
        let layout = match self.layout {
            Layout::Balanced => "balanced",
            Layout::Trickle => "trickle",
        };
        let format = match self.format {
            Format::UnixFs => "unixfs",
            Format::Car => "car",
        };

        query.set("shard", self.shard.to_string());
        query.set("local", self.local.to_string());
        query.set("recursive", self.recursive.to_string());
        query.set("layout", layout);
        query.set("chunker", &self.chunker);
        query.set("raw-leaves", self.raw_leaves.to_string());
        query.set("hidden", self.hidden.to_string());
        query.set("wrap-with-directory", self.wrap_with_directory.to_string());
        query.set("progress", self.progress.to_string());
        query.set("cid-version", self.cid_version.to_string());
        query.set("hash", &self.hash);
        query.set("stream-channels", self.stream_channels.to_string());
        query.set("nocopy", self.no_copy.to_string());
        query.set("format", format);
        query.set("no-pin", self.no_pin.to_string());
        query
    }
}

/// Parses a boolean parameter like Go's `strconv.ParseBool`. An empty value yields `default`.
fn parse_bool(query: &Query, name: &'static str, default: bool) -> Result<bool, OptionsError> {
    match query.get(name) {
        "" => Ok(default),
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
        _ => Err(OptionsError::Invalid(name)),
    }
}

/// One output event of an add request: a finished file or directory, or a progress report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AddedOutput {
    /// Path of the file or directory.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// Root CID of the entry. `None` (JSON `null`) in progress events.
    #[serde(with = "as_text")]
    pub cid: Option<Cid>,
    /// Number of bytes of the file read so far. Set only in progress events.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_zero")]
    pub bytes: u64,
    /// Cumulative size of the entry's DAG in bytes.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_zero")]
    pub size: u64,
    /// The peers that received the blocks.
    #[serde(with = "as_text", skip_serializing_if = "Vec::is_empty")]
    pub allocations: Vec<PeerId>,
}

const fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    fn parse(raw: &str) -> Result<AddParams, OptionsError> {
        AddParams::from_query(&Query::parse(raw))
    }

    #[test]
    fn parameter_defaults_match_go() -> Result<(), OptionsError> {
        let params = parse("")?;
        assert!(params.stream_channels && !params.raw_leaves && !params.shard);
        assert_eq!(
            (params.chunker.as_str(), params.hash.as_str()),
            ("size-262144", "sha2-256")
        );
        assert_eq!(params.options.shard_size, 0);
        assert_eq!(parse("shard=t")?.options.shard_size, DEFAULT_SHARD_SIZE);
        assert_eq!(
            parse("shard=t&shard-size=")?.options.shard_size,
            DEFAULT_SHARD_SIZE
        );
        assert_eq!(parse("shard=t&shard-size=0")?.options.shard_size, 0);
        assert!(
            parse("cid-version=1")?.raw_leaves && !parse("cid-version=1&raw-leaves=F")?.raw_leaves
        );
        assert!(parse("hash=sha1")?.raw_leaves && !parse("hash=sha1&raw-leaves=F")?.raw_leaves);
        assert!(!parse("hash=SHA2-256")?.raw_leaves);
        assert!(!parse("stream-channels=0")?.stream_channels);
        let params =
            parse("mode=direct&pin-update=QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM&name=x")?;
        assert_eq!(
            (
                params.options.mode,
                params.options.pin_update,
                params.options.name.as_str()
            ),
            (PinMode::Recursive, None, "x")
        );
        let again = AddParams::from_query(&params.to_query())?;
        assert_eq!(again.to_query().encode(), params.to_query().encode());
        Ok(())
    }

    #[test]
    fn first_invalid_parameter_gets_go_message() {
        let cases = [
            ("shard=x&shard-size=x", "parameter shard_size is invalid"),
            ("layout=x&format=x", "layout parameter is invalid"),
            ("format=x&local=x", "format parameter is invalid"),
            ("local=yes", "parameter local invalid"),
            ("recursive=2", "parameter recursive invalid"),
            ("hidden=tRue", "parameter hidden invalid"),
            (
                "wrap-with-directory=x",
                "parameter wrap-with-directory invalid",
            ),
            ("shard=x", "parameter shard invalid"),
            ("progress=x", "parameter progress invalid"),
            ("cid-version=x", "parameter cid-version invalid"),
            ("raw-leaves=x", "parameter raw-leaves invalid"),
            ("stream-channels=x", "parameter stream-channels invalid"),
            ("nocopy=x", "parameter nocopy invalid"),
            ("no-pin=x", "parameter no-pin invalid"),
            (
                "pin-update=x",
                "error decoding update option parameter: invalid cid: cid too short",
            ),
        ];
        for (input, expected) in cases {
            assert_eq!(parse(input).unwrap_err().to_string(), expected, "{input}");
        }
    }

    #[test]
    fn empty_fields_of_an_output_are_left_out() {
        let mut output = AddedOutput {
            name: "f".into(),
            bytes: 5,
            ..AddedOutput::default()
        };
        assert_eq!(
            json::to_string(&output),
            r#"{"name":"f","cid":null,"bytes":5}"#
        );
        output = AddedOutput {
            name: "f".into(),
            size: 7,
            ..AddedOutput::default()
        };
        assert_eq!(
            json::to_string(&output),
            r#"{"name":"f","cid":null,"size":7}"#
        );
        assert_eq!(
            serde_json::from_str::<AddedOutput>(r#"{"name":"f","cid":null,"size":7}"#).ok(),
            Some(output)
        );
    }
}
