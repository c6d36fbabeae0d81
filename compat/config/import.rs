//! The `ipfs_connector.import` section: how the embedded node splits and hashes added files. The
//! keys are those of Kubo's `Import` section.

use serde_json::{Value, json};

use super::Error;
use super::declare::{IfSet, section};
use super::section::Component;

section! {
    /// The defaults with which the embedded IPFS node adds files. A key that is not set has the
    /// value of the profile, or else Kubo's default.
    #[non_exhaustive]
    Import, ImportTable = "import.jsonConfig" {
        /// A profile of Kubo: `unixfs-v1-2025`, `unixfs-v0-2015` or `legacy-cid-v0`.
        pub profile: Option<String> = None => "Profile" IfSet omit_empty;
        /// The CID version, 0 or 1.
        pub cid_version: Option<i64> = None => "CidVersion" IfSet omit_empty;
        /// Whether the chunks of a file are raw blocks.
        pub raw_leaves: Option<bool> = None => "RawLeaves" IfSet omit_empty;
        /// The chunker, such as `size-1048576`.
        pub chunker: Option<String> = None => "Chunker" IfSet omit_empty;
        /// The hash function, such as `sha2-256`.
        pub hash_function: Option<String> = None => "HashFunction" IfSet omit_empty;
        /// Maximum number of links in a DAG node of a file.
        pub file_max_links: Option<i64> = None => "FileMaxLinks" IfSet omit_empty;
        /// Maximum number of entries in a directory that is not a HAMT. 0 means no limit.
        pub directory_max_links: Option<i64> = None => "DirectoryMaxLinks" IfSet omit_empty;
        /// The fanout of a HAMT.
        pub hamt_max_fanout: Option<i64> = None => "HAMTMaxFanout" IfSet omit_empty;
        /// The size above which a directory becomes a HAMT, such as `256KiB`.
        pub hamt_size_threshold: Option<String> = None => "HAMTSizeThreshold" IfSet omit_empty;
        /// How that size is measured: `links`, `block` or `disabled`.
        pub hamt_size_estimation: Option<String> = None => "HAMTSizeEstimation" IfSet omit_empty;
        /// The layout of a file's DAG: `balanced` or `trickle`.
        pub dag_layout: Option<String> = None => "DAGLayout" IfSet omit_empty;
    }
}

impl Import {
    /// Returns each setting with its key here, its key in Kubo's `Import` section, and its value,
    /// which is null if it is not set.
    pub fn settings(&self) -> [(&'static str, &'static str, Value); 10] {
        [
            ("cid_version", "CidVersion", json!(self.cid_version)),
            ("raw_leaves", "UnixFSRawLeaves", json!(self.raw_leaves)),
            ("chunker", "UnixFSChunker", json!(self.chunker)),
            ("hash_function", "HashFunction", json!(self.hash_function)),
            (
                "file_max_links",
                "UnixFSFileMaxLinks",
                json!(self.file_max_links),
            ),
            (
                "directory_max_links",
                "UnixFSDirectoryMaxLinks",
                json!(self.directory_max_links),
            ),
            (
                "hamt_max_fanout",
                "UnixFSHAMTDirectoryMaxFanout",
                json!(self.hamt_max_fanout),
            ),
            (
                "hamt_size_threshold",
                "UnixFSHAMTDirectorySizeThreshold",
                json!(self.hamt_size_threshold),
            ),
            (
                "hamt_size_estimation",
                "UnixFSHAMTDirectorySizeEstimation",
                json!(self.hamt_size_estimation),
            ),
            ("dag_layout", "UnixFSDAGLayout", json!(self.dag_layout)),
        ]
    }

    /// Returns the profile and the settings as Kubo's `Import` section.
    pub fn to_kubo_section(&self) -> Result<Value, Error> {
        let mut section = match self.profile.as_deref() {
            None | Some("") => json!({}),
            Some("unixfs-v0-2015" | "legacy-cid-v0") => profile(0, "size-262144", 174, "links"),
            Some("unixfs-v1-2025") => profile(1, "size-1048576", 1024, "block"),
            Some(other) => {
                let rule = "is neither unixfs-v1-2025 nor unixfs-v0-2015";
                return Err(Error::entry("import.profile", other, rule));
            }
        };

        for (_, key, value) in self.settings() {
            if !value.is_null() {
                section[key] = value;
            }
        }
        Ok(section)
    }
}

/// Returns the `Import` section of one of Kubo's profiles, given the values in which they differ.
fn profile(cid_version: u8, chunker: &str, file_max_links: u32, size_estimation: &str) -> Value {
    json!({
        "CidVersion": cid_version,
        "HashFunction": "sha2-256",
        "UnixFSChunker": chunker,
        "UnixFSDAGLayout": "balanced",
        "UnixFSDirectoryMaxLinks": 0,
        "UnixFSFileMaxLinks": file_max_links,
        "UnixFSHAMTDirectoryMaxFanout": 256,
        "UnixFSHAMTDirectorySizeEstimation": size_estimation,
        "UnixFSHAMTDirectorySizeThreshold": "256KiB",
        "UnixFSRawLeaves": cid_version == 1,
    })
}

impl Component for Import {
    fn key(&self) -> &'static str {
        "import"
    }

    fn mismatch(&self, error: Error) -> Error {
        Error::within("ipfs_connector.import", error)
    }

    fn validate(&self) -> Result<(), Error> {
        self.to_kubo_section().map(drop)
    }
}
