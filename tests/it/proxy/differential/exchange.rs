//! Commands of Kubo's RPC API, and the parts of their responses that are compared.

use std::fmt;
use std::time::Duration;

use http_body_util::BodyExt as _;
use serde_json::Value;
use test_support::Peer;
use test_support::kubo::Kubo;

use crate::drivers::multipart::{self, DIRECTORY, Part, SYMLINK, escape};

const COMPARED_HEADERS: [&str; 3] = ["content-type", "x-chunked-output", "x-stream-output"];

/// The commands that take their arguments from standard input too.
pub(super) const READ_STDIN: [&str; 9] = [
    "block/get",
    "block/stat",
    "cat",
    "dag/export",
    "dag/get",
    "ls",
    "pin/add",
    "pin/rm",
    "refs",
];

/// Number of bytes of a body that a report shows.
const N_SHOWN_BYTES: usize = 1200;

pub(super) struct Command {
    pub(super) path: &'static str,
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) parts: Vec<Part>,
    /// Whether an argument of `pin/ls` is below more than one recursive pin.
    pub(super) has_several_ancestors: bool,
}

impl Command {
    pub(super) fn new(path: &'static str) -> Self {
        Self {
            path,
            query: Vec::new(),
            parts: Vec::new(),
            has_several_ancestors: false,
        }
    }

    pub(super) fn set(&mut self, name: &'static str, value: impl ToString) {
        self.query.push((name, value.to_string()));
    }

    pub(super) fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.set(name, value);
        self
    }

    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.query
            .iter()
            .find(|(key, _)| *key == name)
            .map(|(_, value)| value.as_str())
    }

    /// Moves the arguments into the body, where Kubo's command line puts the lines of standard
    /// input.
    pub(super) fn pipe_arguments(&mut self) {
        let args = self.query.extract_if(.., |(name, _)| *name == "arg");
        let lines = Vec::from_iter(args.map(|(_, arg)| arg + "\n"));
        self.parts.push(Part::unnamed(lines.concat().into()));
    }

    fn target(&self) -> String {
        let query = Vec::from_iter(
            self.query
                .iter()
                .map(|(name, value)| format!("{name}={}", escape(value))),
        );
        format!("{}?{}", self.path, query.join("&"))
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.target())?;
        for Part {
            path,
            content_type,
            metadata,
            content,
        } in &self.parts
        {
            match *content_type {
                DIRECTORY => write!(f, " [{path}/{metadata}]")?,
                SYMLINK => write!(f, " [{path}{metadata} symlink]")?,
                _ if READ_STDIN.contains(&self.path) => {
                    write!(f, " < {:?}", String::from_utf8_lossy(content))?;
                }
                _ => write!(f, " [{path}{metadata} {} bytes]", content.len())?,
            }
        }
        Ok(())
    }
}

#[derive(Default, PartialEq)]
pub(super) struct Output {
    pub(super) status: u16,
    headers: Vec<String>,
    pub(super) body: Vec<u8>,
    pub(super) trailer_error: Option<String>,
    /// Why the response is missing or incomplete.
    pub(super) broken: Option<String>,
}

impl Output {
    pub(super) fn is_ok(&self) -> bool {
        self.status == 200 && self.trailer_error.is_none() && self.broken.is_none()
    }

    /// Returns the JSON values at the start of the body.
    pub(super) fn values(&self) -> Vec<Value> {
        serde_json::Deserializer::from_slice(&self.body)
            .into_iter()
            .map_while(Result::ok)
            .collect()
    }

    /// Shows Kubo's output and the proxy's. Long bodies are shown from shortly before their first
    /// difference.
    pub(super) fn contrast(&self, proxy: &Self) -> String {
        let n_equal = self
            .body
            .iter()
            .zip(&proxy.body)
            .take_while(|(a, b)| a == b)
            .count();
        let from = n_equal.saturating_sub(N_SHOWN_BYTES / 3);
        format!(
            "--- Kubo\n{}\n--- proxy\n{}",
            self.show(from),
            proxy.show(from)
        )
    }

    fn show(&self, from: usize) -> String {
        let Self {
            status,
            headers,
            body,
            trailer_error,
            broken,
        } = self;
        let to = body.len().min(from + N_SHOWN_BYTES);
        let text = String::from_utf8_lossy(&body[from..to])
            .replace(|c: char| c.is_control() && c != '\n', ".");
        let trailer = trailer_error
            .as_ref()
            .map(|error| format!("\ntrailer: {error}"))
            .unwrap_or_default();
        let broken = broken
            .as_ref()
            .map(|cause| format!("\nbroken off: {cause}"))
            .unwrap_or_default();
        format!(
            "{status} {headers:?}, bytes {from}..{to} of {}\n{}{trailer}{broken}",
            body.len(),
            text.trim_end()
        )
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.show(0))
    }
}

/// A server of Kubo's RPC API.
#[derive(Clone)]
pub(super) struct Endpoint {
    client: reqwest::Client,
    host: String,
}

impl Endpoint {
    pub(super) fn of_daemon(daemon: &Kubo) -> Self {
        let client = reqwest::Client::builder()
            .tls_certs_only([])
            .no_proxy()
            .build()
            .unwrap();
        Self {
            client,
            host: daemon.rpc.addr().replace("/ip4/", "").replace("/tcp/", ":"),
        }
    }

    pub(super) fn of_proxy(peer: &Peer) -> Self {
        Self {
            client: peer.client("proxy"),
            host: "127.0.0.1".into(),
        }
    }

    pub(super) async fn send(&self, command: &Command, timeout: Duration) -> Output {
        let mut request =
            self.client
                .post(format!("http://{}/api/v0/{}", self.host, command.target()));
        if !command.parts.is_empty() {
            request = multipart::attach(request, &command.parts);
        }
        let mut output = Output::default();
        output.broken = match tokio::time::timeout(timeout, receive(request, &mut output)).await {
            Ok(result) => result.err().map(|cause| format!("{cause:?}")),
            Err(_) => Some(format!("not complete within {timeout:?}")),
        };
        output
    }
}

async fn receive(request: reqwest::RequestBuilder, output: &mut Output) -> reqwest::Result<()> {
    let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let (head, mut body) =
        http::Response::<reqwest::Body>::from(request.send().await?).into_parts();
    output.status = head.status.as_u16();
    for name in COMPARED_HEADERS {
        output.headers.extend(
            head.headers
                .get_all(name)
                .iter()
                .map(|value| format!("{name}: {}", text(value))),
        );
    }
    while let Some(frame) = body.frame().await {
        let frame = frame?;
        if let Some(data) = frame.data_ref() {
            output.body.extend_from_slice(data);
        } else if let Some(trailers) = frame.trailers_ref() {
            output.trailer_error = trailers
                .get("x-stream-error")
                .map(text)
                .filter(|error| !error.is_empty());
        }
    }
    Ok(())
}
