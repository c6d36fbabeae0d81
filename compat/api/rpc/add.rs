//! The front end of Kubo's `add`, shared by the IPFS proxy, the REST API and the embedded node.
//!
//! ```text
//! options + ImportDefaults ─► AddRequest ─► importer ─► ImportEvent ─► Output ─► AddEvent
//! ```
//!
//! Some options have no effect here, as in Kubo's daemon, because the client acts on them:
//! `recursive`, `hidden`, `ignore`, `ignore-rules-path`, `stdin-name`, `dereference-*`, `quiet` and
//! `quieter`. The `fast-provide-*` options concern the announcement of content and are left to the
//! caller.

mod defaults;
mod output;
#[cfg(test)]
mod tests;

use cluster_types::go::query::{Query, parse_switch};
use cluster_types::rpc::{Failure, MAX_PIN_NAME_BYTES};
use cluster_types::{AddParams, DirectoryLimits, FileMetadata, Format, ImportOptions, Layout};

pub use self::defaults::{DefaultsError, ImportDefaults};
pub use self::output::{AddEvent, Output};
use super::call::{self, Call, parse_int};
use super::commands::ADD;
use crate::{Error, Result};

/// Maximum size of an inlined block in Kubo.
const KUBO_MAX_INLINE: i64 = 128;
/// Maximum size of an inlined block here, which is the digest capacity of
/// [`Cid`](cluster_types::Cid).
const MAX_INLINE: i64 = 64;
/// Upper bound of `max-file-links`, which keeps a DAG node below the block size that other IPFS
/// nodes accept.
const MAX_FILE_LINKS: usize = 16_384;

/// The options of Kubo's `add` that the REST API accepts in addition to those of [`AddParams`].
pub const REST_OPTIONS: [&str; 13] = [
    "inline",
    "inline-limit",
    "max-file-links",
    "max-directory-links",
    "max-hamt-fanout",
    "empty-dirs",
    "preserve-mode",
    "preserve-mtime",
    "mode",
    "mtime",
    "mtime-nsecs",
    "only-hash",
    "trickle",
];

/// A validated `add` request.
#[derive(Debug, Clone)]
pub struct AddRequest {
    /// The parameters of the import. Their pin name is `pin-name`, unless the base parameters had
    /// one.
    pub params: AddParams,
    /// The other options of the import.
    pub import: ImportOptions,
    /// The value of `pin-name`.
    pub pin_name: Option<String>,
    /// The value of `to-files`: the MFS path at which the caller must link the roots.
    pub to_files: Option<String>,
    /// Converts the events and errors of the import.
    pub output: Output,
}

impl AddRequest {
    /// Reads the options of a call to [`ADD`]. `base` supplies what only a cluster has: the pin
    /// options, `shard`, `local`, `format`, `stream_channels`, `no_pin` and a trickle layout.
    pub fn parse(call: &Call, defaults: &ImportDefaults, base: AddParams) -> Result<Self, Failure> {
        let mut given = Given(Vec::new());
        for option in ADD.options {
            let name = option.names[0];
            if call.has(name) {
                given.0.push((name, call.text(name).to_owned()));
            }
        }

        let (params, mut import) = given
            .resolve(defaults, base)
            .map_err(|cause| Failure::new(cause.message))?;
        import.unique_names = true;

        let output = Output {
            encoder: call.encoder()?,
            is_silent: given.flag("silent"),
            wraps: params.wrap_with_directory,
            hash: params.hash.to_lowercase(),
        };

        let owned = |name: &str| given.text(name).map(str::to_owned);
        Ok(Self {
            params,
            import,
            pin_name: owned("pin-name"),
            to_files: owned("to-files"),
            output,
        })
    }
}

/// Reads the [`REST_OPTIONS`] of `POST /add`, and adjusts `params` to them. `mode` is a file mode
/// only if it starts with a digit, because it also names the pin mode.
pub fn rest_options(query: &Query, params: &mut AddParams) -> Result<ImportOptions> {
    for name in ["to-files", "cid-base"] {
        if !query.get(name).is_empty() {
            return Err(Error::bad_request(format!(
                "{name} is not supported by the REST API; use the IPFS proxy"
            )));
        }
    }

    let mut kubo_query = Query::parse("");
    for name in REST_OPTIONS.into_iter().filter(|name| query.contains(name)) {
        let value = query.get(name);
        let is_pin_mode =
            name == "mode" && !value.starts_with(|first: char| first.is_ascii_digit());
        if !is_pin_mode {
            kubo_query.set(name, value);
        }
    }
    let given = Given(call::options(&ADD, &kubo_query).map_err(Error::bad_request)?);

    if given.flag("trickle") {
        params.layout = Layout::Trickle;
    }
    let asks_for_raw_leaves = params.raw_leaves && !query.get("raw-leaves").is_empty();
    given.import_options(&ImportDefaults::default(), params, asks_for_raw_leaves)
}

/// The options of a request under their canonical names. Their values have been checked against
/// their types.
struct Given(Vec<(&'static str, String)>);

impl Given {
    fn text(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns the value of an option, or `default` if it is absent or empty.
    fn text_or(&self, name: &str, default: &str) -> String {
        let value = self.text(name).filter(|value| !value.is_empty());
        value.unwrap_or(default).to_owned()
    }

    fn optional_flag(&self, name: &str) -> Option<bool> {
        self.text(name).and_then(parse_switch)
    }

    fn flag(&self, name: &str) -> bool {
        self.optional_flag(name) == Some(true)
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.text(name).and_then(parse_int)
    }

    /// Combines the options with the configured defaults. Errors have Kubo's texts.
    fn resolve(
        &self,
        defaults: &ImportDefaults,
        mut params: AddParams,
    ) -> Result<(AddParams, ImportOptions)> {
        for name in ["nocopy", "fscache"] {
            if self.flag(name) {
                return Err(Error::bad_request(format!(
                    "{name} is not supported, because there is no filestore; add the files \
                     without it"
                )));
            }
        }

        params.chunker = self.text_or("chunker", &defaults.chunker);
        params.hash = self.text_or("hash", &defaults.hash);
        params.wrap_with_directory = self.flag("wrap-with-directory");
        params.progress = self.flag("progress");
        params.no_copy = false;
        let trickle = self.optional_flag("trickle");
        if trickle.unwrap_or(defaults.layout == Layout::Trickle) {
            params.layout = Layout::Trickle;
        }

        let is_sha256 = params.hash.eq_ignore_ascii_case("sha2-256");
        let version = match self.number("cid-version").or(defaults.cid_version) {
            Some(..=0) | None if is_sha256 => Ok(0),
            Some(0) => Err(Error::bad_request("CIDv0 only supports sha2-256")),
            Some(-1 | 1) | None => Ok(1),
            Some(other) => Err(Error::bad_request(format!("unknown CID version: {other}"))),
        };
        let raw_leaves = self.optional_flag("raw-leaves").or(defaults.raw_leaves);
        params.raw_leaves = raw_leaves.unwrap_or(version == Ok(1));

        let mut import = self.import_options(defaults, &mut params, raw_leaves == Some(true))?;
        import.full_progress_paths = params.progress && !params.wrap_with_directory;
        if import.only_hash {
            // With `only-hash`, Kubo does not apply the link limit or the request's fanout to a
            // root directory.
            let mut limits = defaults.directories;
            limits.max_links = None;
            import.root_directory = Some(limits);
        }

        let pins = self.flag("pin") && !import.only_hash;
        params.no_pin |= !pins;
        self.apply_pin_name(&mut params)?;
        self.check_combinations(pins)?;

        // Kubo reports an invalid version only if the other options are valid.
        params.cid_version = version?;
        Ok((params, import))
    }

    /// Names the pin after `pin-name`, unless it already has a name.
    fn apply_pin_name(&self, params: &mut AddParams) -> Result<()> {
        let Some(name) = self.text("pin-name") else {
            return Ok(());
        };
        if name.len() > MAX_PIN_NAME_BYTES {
            return Err(Error::bad_request(format!(
                "pin name is {} bytes (max {MAX_PIN_NAME_BYTES} bytes)",
                name.len()
            )));
        }

        if params.options.name.is_empty() {
            params.options.name = name.to_owned();
        }
        Ok(())
    }

    /// Refuses options that exclude each other, in the order in which Kubo checks them.
    fn check_combinations(&self, pins: bool) -> Result<()> {
        let has_to_files = self.text("to-files").is_some();
        if has_to_files && self.flag("only-hash") {
            return Err(Error::bad_request(
                "only-hash and to-files options are not compatible",
            ));
        }
        if !pins && self.text("pin-name").is_some() {
            return Err(Error::bad_request("pin-name option requires pin to be set"));
        }
        if has_to_files && self.flag("wrap-with-directory") {
            return Err(Error::bad_request(
                "wrap-with-directory and to-files options are not compatible",
            ));
        }
        Ok(())
    }

    /// Reads the options that [`AddParams`] lacks. Metadata turns raw leaves off, and is refused if
    /// the user has asked for them.
    fn import_options(
        &self,
        defaults: &ImportDefaults,
        params: &mut AddParams,
        asks_for_raw_leaves: bool,
    ) -> Result<ImportOptions> {
        let mut import = ImportOptions::default();
        import.inline_limit = self.inline_limit()?;
        import.directories = defaults.directories;
        import.empty_dirs = self.flag("empty-dirs");
        import.preserve_mode = self.flag("preserve-mode");
        import.preserve_mtime = self.flag("preserve-mtime");
        import.only_hash = self.flag("only-hash");

        let is_set = |name: &str| self.number(name).is_some_and(|number| number != 0);
        let preserves_metadata = import.preserve_mode || import.preserve_mtime;
        if preserves_metadata || is_set("mode") || is_set("mtime") {
            if asks_for_raw_leaves {
                return Err(Error::bad_request(
                    "raw-leaves can't be used with UnixFS metadata like mode or modification time",
                ));
            }
            params.raw_leaves = false;
        }
        import.metadata = self.metadata()?;

        let positive = |number: i64| usize::try_from(number).ok().filter(|number| *number > 0);
        let max_file_links = self.number("max-file-links").or(defaults.max_file_links);
        if let Some(links) = max_file_links.and_then(positive) {
            if !(2..=MAX_FILE_LINKS).contains(&links) {
                return Err(Error::bad_request(format!(
                    "max-file-links is {links}, not 2 to {MAX_FILE_LINKS}"
                )));
            }
            import.max_file_links = links;
        }
        if let Some(links) = self.number("max-directory-links") {
            import.directories.max_links = positive(links);
        }
        if let Some(fanout) = self.number("max-hamt-fanout") {
            import.directories.hamt_fanout =
                DirectoryLimits::check_fanout(fanout).map_err(Error::bad_request)?;
        }

        if params.format == Format::Car
            && let Some(name) = self.first_unixfs_option()
        {
            return Err(Error::bad_request(format!(
                "{name} cannot be used with format=car, because a CAR file has finished blocks"
            )));
        }
        Ok(import)
    }

    /// Returns the first option in use that changes how UnixFS blocks are built.
    fn first_unixfs_option(&self) -> Option<&'static str> {
        let switches = ["inline", "preserve-mode", "preserve-mtime"];
        if let Some(name) = switches.into_iter().find(|name| self.flag(name)) {
            return Some(name);
        }

        let numbers = [
            "max-file-links",
            "max-directory-links",
            "max-hamt-fanout",
            "mode",
            "mtime",
        ];
        numbers.into_iter().find(|name| self.text(name).is_some())
    }

    fn inline_limit(&self) -> Result<Option<usize>> {
        if !self.flag("inline") {
            return Ok(None);
        }

        match self.number("inline-limit") {
            Some(limit) if limit > KUBO_MAX_INLINE => Err(Error::bad_request(format!(
                "inline-limit {limit} exceeds maximum allowed size of {KUBO_MAX_INLINE} bytes"
            ))),
            Some(limit) if limit > MAX_INLINE => Err(Error::bad_request(format!(
                "inline-limit {limit} is not supported; use at most {MAX_INLINE} bytes"
            ))),
            limit => Ok(limit.and_then(|limit| usize::try_from(limit).ok())),
        }
    }

    fn metadata(&self) -> Result<FileMetadata> {
        let unsigned = |name: &str| {
            self.number(name)
                .and_then(|number| u32::try_from(number).ok())
                .unwrap_or(0)
        };

        let mtime = match (self.number("mtime").unwrap_or(0), unsigned("mtime-nsecs")) {
            (0, 0) => None,
            (0, _) => {
                return Err(Error::bad_request(
                    r#"option "mtime-nsecs" requires "mtime" to be provided as well"#,
                ));
            }
            (_, 1_000_000_000..) => {
                return Err(Error::bad_request(
                    "mtime nanoseconds must be in range [1, 999999999]",
                ));
            }
            time => Some(time),
        };

        Ok(FileMetadata {
            mode: unsigned("mode"),
            mtime,
        })
    }
}
