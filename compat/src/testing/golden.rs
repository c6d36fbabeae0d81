//! Golden tests: recorded HTTP exchanges are replayed against a server, and the responses are
//! compared.
//!
//! ```text
//!  fixtures/AREA/NAME.json ─ Recording ─ replay ─┬─ wire: sends each request to the server
//!                                                ├─ FakeKubo: plays the IPFS daemon and logs requests to it
//!                                                └─ compare: reports a Difference
//! ```
//!
//! A recording is a list of steps. Each step has a request, the response of ipfs-cluster 1.1.6 (Go)
//! and, if ipfs-cluster-rs deviates on purpose, the Rust response. Each request is sent verbatim on
//! a new connection. The comparison of responses includes their framing, chunk boundaries and
//! trailers.
//!
//! Steps keep their number from the recorded scenario, and `compat/DEVIATIONS.md` cites these
//! numbers. Running with `BLESS=1` updates the expected Rust response, but only in steps that have
//! a `ruling` (a reason for deviating).

pub mod compare;
mod ports;
pub mod record;
pub mod replay;
pub mod wire;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

pub use self::compare::{Difference, comparable, difference};
pub use self::replay::{Apis, Outcome, Replay, exchange};
pub use self::wire::{parse, send};

/// A recorded scenario, stored as one JSON file in `fixtures/`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Recording {
    /// Provenance of the recording: the server version and the scenario or command that produced
    /// it.
    #[serde(default)]
    pub recorded: String,
    /// Description of the scenario.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// Non-default `service.json` settings, keyed by paths such as `api/restapi/headers`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub configuration: BTreeMap<String, Value>,
    /// The recorded requests and responses, in order.
    pub steps: Vec<Step>,
}

impl Recording {
    /// Reads a recording from a JSON file.
    pub fn load(path: &Path) -> io::Result<Self> {
        let mut recording: Self = serde_json::from_slice(&std::fs::read(path)?)?;
        for step in &mut recording.steps {
            step.answer.fill_body();
            step.ours.iter_mut().for_each(Answer::fill_body);
        }
        Ok(recording)
    }

    /// Serialises the recording as JSON with one step per line.
    pub fn to_text(&self) -> String {
        let bare = Self {
            steps: Vec::new(),
            ..self.clone()
        };
        let head = serde_json::to_string(&bare).unwrap_or_default();
        let head = head.strip_suffix("]}").unwrap_or(&head);
        let steps: Vec<String> = self
            .steps
            .iter()
            .map(|step| serde_json::to_string(&step.compact()).unwrap_or_default())
            .collect();
        format!("{head}\n{}\n]}}\n", steps.join(",\n"))
    }

    /// Writes the recording to a JSON file.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        std::fs::write(path, self.to_text())
    }
}

/// The HTTP API of a peer to which a request is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Api {
    /// The REST API (default port 9094).
    #[default]
    Rest,
    /// The IPFS proxy (default port 9095).
    Proxy,
    /// The Pinning Service API (default port 9097).
    Pinsvc,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// One recorded request, its response, and options for comparing responses.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Step {
    /// Number of the step in the recorded scenario.
    #[serde(default)]
    pub no: usize,
    /// The API to which the request is sent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub to: Api,
    /// If not empty, the reason why the step needs a real peer and is skipped against a fake
    /// cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub whole: String,
    /// HTTP method of the request.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// Path and query string of the request.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// Request headers other than `Host`, `Connection` and the framing headers, which are added
    /// automatically.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// Value of the `Host` header; the default is `127.0.0.1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Request body that is sent with a `Content-Length`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Data>,
    /// Request body that is sent with chunked encoding, one item per chunk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunked_body: Option<Vec<Data>>,
    /// Raw bytes that are sent instead of a generated request. The response is then stored in
    /// [`Answer::bytes`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw: Option<Data>,
    /// Whether the request is retried against a real peer until the response matches, because the
    /// peer reaches the expected state asynchronously.
    #[serde(default, skip_serializing_if = "is_default")]
    pub until: bool,
    /// Whether the order of the body's lines and chunks is ignored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub any_order: bool,
    /// Whether the order of array elements in a JSON body is ignored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub any_list_order: bool,
    /// Whether the comparison of responses ignores how the body is split into HTTP chunks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub any_chunks: bool,
    /// Names of headers and trailers that are not compared.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub any_header: Vec<String>,
    /// JSON keys whose values are not compared.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mask: Vec<String>,
    /// Whether the response body is excluded from the comparison.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mask_body: bool,
    /// Short reason why the Rust response deviates from the Go response, or empty if they are the
    /// same. `compat/DEVIATIONS.md` has the details.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ruling: String,
    /// The response of the Go implementation.
    #[serde(default)]
    pub answer: Answer,
    /// The response expected from ipfs-cluster-rs, if it differs from the Go response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ours: Option<Answer>,
    /// The requests that the peer sent to its IPFS daemon during this step, with the daemon's
    /// responses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub daemon: Vec<DaemonRequest>,
}

impl Step {
    /// Creates a step for a request without a body.
    pub fn request(method: &str, target: &str) -> Self {
        Self {
            method: method.into(),
            target: target.into(),
            ..Self::default()
        }
    }

    /// Returns the response that is expected from ipfs-cluster-rs.
    pub fn expected(&self) -> &Answer {
        self.ours.as_ref().unwrap_or(&self.answer)
    }

    /// Returns a label for failure messages, such as `7: POST /pins/…`.
    pub fn title(&self) -> String {
        match &self.raw {
            Some(raw) => {
                format!(
                    "{}: raw {:?}",
                    self.no,
                    String::from_utf8_lossy(&raw.bytes()).lines().next()
                )
            }
            None => format!("{}: {} {}", self.no, self.method, self.target),
        }
    }

    fn compact(&self) -> Self {
        let mut step = self.clone();
        step.answer.compact();
        step.ours.iter_mut().for_each(Answer::compact);
        step
    }
}

/// A byte string as it is represented in a recording.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Data {
    /// UTF-8 text, stored verbatim.
    Text(String),
    /// Binary data, stored in base64.
    Base64(String),
    /// Data that is too large for a fixture, represented by its length and hash.
    Digest {
        /// Length of the data in bytes.
        bytes: usize,
        /// SHA-256 hash of the data, in hexadecimal.
        sha256: String,
    },
    /// Pseudo-random data: the concatenated SHA-256 hashes of `seed:0`, `seed:1` and so on.
    Random {
        /// The seed from which the pseudo-random data is generated.
        seed: String,
        /// Length of the data in bytes.
        size: usize,
    },
}

impl Default for Data {
    fn default() -> Self {
        Self::Text(String::new())
    }
}

impl Data {
    /// Maximum size in bytes of a response body that is stored in full.
    const MAX_STORED_BYTES: usize = 8192;

    /// Returns the decoded bytes. A digest yields an empty vector.
    pub fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Text(text) => text.clone().into_bytes(),
            Self::Base64(text) => STANDARD.decode(text).unwrap_or_default(),
            Self::Digest { .. } => Vec::new(),
            Self::Random { seed, size } => {
                let blocks = (0_u64..).flat_map(|n| Sha256::digest(format!("{seed}:{n}")));
                blocks.take(*size).collect()
            }
        }
    }

    /// Stores bytes as text if they are valid UTF-8, and as base64 otherwise.
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        match String::from_utf8(bytes) {
            Ok(text) => Self::Text(text),
            Err(error) => Self::Base64(STANDARD.encode(error.as_bytes())),
        }
    }

    /// Returns the stored text or base64 string. Digests and pseudo-random data yield an empty
    /// string.
    pub fn text(&self) -> &str {
        match self {
            Self::Text(text) | Self::Base64(text) => text,
            Self::Digest { .. } | Self::Random { .. } => "",
        }
    }

    /// Converts the data to a [`Data::Digest`].
    pub fn digest(&self) -> Self {
        if let Self::Digest { .. } = self {
            return self.clone();
        }
        let bytes = self.bytes();
        Self::Digest {
            bytes: bytes.len(),
            sha256: hex::encode(Sha256::digest(&bytes)),
        }
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Converts the data to a digest if it is too large to be stored in a fixture.
    pub fn kept(self) -> Self {
        if self.bytes().len() > Self::MAX_STORED_BYTES {
            self.digest()
        } else {
            self
        }
    }
}

fn http_1_1() -> String {
    "HTTP/1.1".into()
}

fn is_http_1_1(version: &String) -> bool {
    version == "HTTP/1.1"
}

/// A complete HTTP response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Answer {
    /// Protocol version, such as `HTTP/1.1`.
    #[serde(default = "http_1_1", skip_serializing_if = "is_http_1_1")]
    pub version: String,
    /// HTTP status code.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: u16,
    /// Reason phrase of the status line.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Response headers, in the order received.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// How the body is delimited: `none`, `content-length`, `chunked` or `until-close`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub framing: String,
    /// The chunks of a chunked body, with their boundaries as received.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chunks: Vec<Data>,
    /// The complete body. Fixture files omit this field if they contain `chunks`.
    #[serde(default, skip_serializing_if = "Data::is_empty")]
    pub body: Data,
    /// HTTP trailers of a chunked response.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trailers: Vec<(String, String)>,
    /// All bytes received in response to a raw request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<Data>,
    /// Whether the server closed the connection after a raw request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed: Option<bool>,
    /// If there was no response, the reason: for example, the connection was `refused` or `closed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_reply: Option<String>,
}

impl Answer {
    fn fill_body(&mut self) {
        if !self.chunks.is_empty() && self.body.is_empty() {
            self.body = Data::from_bytes(self.chunks.iter().flat_map(Data::bytes).collect());
        }
    }

    /// Prepares the response for storage in a fixture: removes redundant data and the headers that
    /// are never compared, and replaces a large body with its hash.
    fn compact(&mut self) {
        self.body = std::mem::take(&mut self.body).kept();
        if let Data::Digest { .. } = self.body {
            self.chunks.clear();
        }
        if !self.chunks.is_empty() {
            self.body = Data::default();
        }
        self.headers
            .retain(|(name, _)| !compare::is_uncompared(name));
    }
}

/// A recorded request from a peer to its IPFS daemon, with the daemon's response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct DaemonRequest {
    /// Method and target of the request, such as `POST /api/v0/id`.
    pub request: String,
    /// Request headers other than `Host` and `Content-Length`.
    #[serde(default)]
    pub sent: Vec<String>,
    /// Body of the request that the peer sent to its IPFS daemon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_sent: Option<Data>,
    /// Status code and reason phrase of the response, such as `200 OK`.
    pub status: String,
    /// Headers of the IPFS daemon's response.
    pub headers: Vec<String>,
    /// Chunks of the response body, if the response is chunked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chunks: Vec<Data>,
    /// Response body, if the response is not chunked.
    #[serde(default, skip_serializing_if = "Data::is_empty")]
    pub body: Data,
    /// HTTP trailers of the response.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trailers: Vec<String>,
}

impl DaemonRequest {
    /// Encodes the daemon's response as raw HTTP.
    pub fn reply(&self) -> Vec<u8> {
        let mut reply = format!(
            "HTTP/1.1 {}\r\n{}\r\n\r\n",
            self.status,
            self.headers.join("\r\n")
        )
        .into_bytes();
        let is_chunked = self
            .headers
            .iter()
            .any(|line| line.eq_ignore_ascii_case("transfer-encoding: chunked"));
        if !is_chunked {
            reply.extend(self.body.bytes());
            return reply;
        }
        for chunk in &self.chunks {
            let chunk = chunk.bytes();
            reply.extend(format!("{:x}\r\n", chunk.len()).into_bytes());
            reply.extend(chunk);
            reply.extend(b"\r\n");
        }
        let trailers: String = self
            .trailers
            .iter()
            .map(|line| format!("{line}\r\n"))
            .collect();
        reply.extend(format!("0\r\n{trailers}\r\n").into_bytes());
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recording_round_trips_through_text() {
        let text = "{\"recorded\":\"x\",\"steps\":[\n\
                    {\"no\":3,\"method\":\"GET\",\"target\":\"/id\",\"answer\":{\"status\":200,\"chunks\":[{\"text\":\"a\"}]}},\n\
                    {\"no\":4,\"to\":\"proxy\",\"raw\":{\"random\":{\"seed\":\"s\",\"size\":40}},\"answer\":{\"closed\":true}}\n\
                    ]}\n";
        let recording: Recording = serde_json::from_str(text).unwrap();
        assert_eq!(recording.to_text(), text);
        let random = recording.steps[1].raw.as_ref().unwrap().bytes();
        assert_eq!(
            (random.len(), &random[..32]),
            (40, &Sha256::digest("s:0")[..])
        );
    }

    #[test]
    fn long_bodies_become_digests() {
        let kept = Data::Text("a".repeat(Data::MAX_STORED_BYTES + 1)).kept();
        assert!(matches!(kept, Data::Digest { bytes: 8193, .. }), "{kept:?}");
        assert_eq!(Data::Text("a".into()).kept(), Data::Text("a".into()));
    }
}
