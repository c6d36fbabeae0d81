//! A fake Kubo daemon that serves the RPC API on a real socket.
//!
//! By default the fake responds like Kubo 0.42.0, using an in-memory table of pins, blocks and
//! paths. A matching [`Rule`] overrides the default and can send any bytes, such as a recorded
//! response, an error trailer or a truncated response. Every request is logged; see
//! [`FakeKubo::saw`].
//!
//! [`Faults`] make the default responses stall or fail for particular CIDs.

mod faults;
mod state;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::parse_multiaddr;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::faults::Faults;
use self::state::{Action, State};
use crate::listen::Listener;

/// Peer id that the fake daemon reports.
pub const PEER_ID: &str = "12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3";

/// Headers of a chunked response, as recorded from Kubo 0.42.0, without `Date`.
const CHUNKED_HEADERS: &str = "Access-Control-Allow-Headers: X-Stream-Output, X-Chunked-Output, X-Content-Length\r\n\
                    Access-Control-Expose-Headers: X-Stream-Output, X-Chunked-Output, X-Content-Length\r\n\
                    Content-Type: application/json\r\nServer: kubo/0.42.0\r\nTrailer: X-Stream-Error\r\n\
                    Vary: Origin\r\n";

/// Timeout of [`FakeKubo::wait_for`].
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of request bytes that are buffered. The connection is closed if the limit is
/// exceeded.
const MAX_REQUEST_BYTES: usize = 64 << 20;

/// One step of a scripted response.
#[derive(Debug, Clone)]
pub enum Part {
    /// Makes the fake daemon send these raw HTTP bytes.
    Bytes(Vec<u8>),
    /// Makes the fake daemon pause its response for this duration.
    Pause(Duration),
    /// Makes the fake daemon stall its response until the client disconnects.
    Hang,
}

/// A scripted response to matching requests. The connection is closed after the last part of the
/// response.
#[derive(Debug, Clone)]
pub struct Rule {
    /// Substrings that must occur, in this order, in the request line `METHOD TARGET`.
    matches: Vec<String>,
    /// Number of requests that the rule may still match; `None` means unlimited.
    times: Option<usize>,
    send: Vec<Part>,
}

impl Rule {
    /// Creates a rule for requests whose `METHOD TARGET` contains `pattern`. In the pattern, `.*`
    /// matches any text.
    pub fn new(pattern: &str, send: Vec<Part>) -> Self {
        let matches = pattern.split(".*").map(str::to_owned).collect();
        Self {
            matches,
            times: None,
            send,
        }
    }

    /// Creates a rule that responds with `status` and a JSON body that has a `Content-Length`.
    pub fn reply(pattern: &str, status: &str, body: &str) -> Self {
        let head =
            format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\nConnection: close\r\n");
        let reply = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        Self::new(pattern, vec![Part::Bytes(reply.into_bytes())])
    }

    /// Creates a rule that responds with status 200 and a chunked body. If `late` is set, its text
    /// is sent in the `X-Stream-Error` trailer.
    pub fn stream(pattern: &str, chunks: &[&str], late: Option<&str>) -> Self {
        let mut reply = format!(
            "HTTP/1.1 200 OK\r\n{CHUNKED_HEADERS}X-Chunked-Output: 1\r\nTransfer-Encoding: chunked\r\n\r\n"
        );
        for chunk in chunks {
            reply.push_str(&format!("{:x}\r\n{chunk}\r\n", chunk.len()));
        }
        reply.push_str("0\r\n");
        if let Some(late) = late {
            reply.push_str(&format!("X-Stream-Error: {late}\r\n"));
        }
        reply.push_str("\r\n");
        Self::new(pattern, vec![Part::Bytes(reply.into_bytes())])
    }

    /// Creates a rule that replays one recorded exchange from `fixtures/kubo`. The format is
    /// `{"request", "status", "headers", "chunks" | "body"}`.
    pub fn recorded(exchange: &Value) -> Option<Self> {
        let headers: Option<Vec<&str>> = exchange["headers"]
            .as_array()?
            .iter()
            .map(Value::as_str)
            .collect();
        let mut reply = format!(
            "HTTP/1.1 {}\r\n{}\r\n\r\n",
            exchange["status"].as_str()?,
            headers?.join("\r\n")
        );
        if let Some(body) = exchange["body"].as_str() {
            reply.push_str(body);
        } else {
            for chunk in exchange["chunks"].as_array()? {
                let chunk = chunk.as_str()?;
                reply.push_str(&format!("{:x}\r\n{chunk}\r\n", chunk.len()));
            }
            reply.push_str("0\r\n\r\n");
        }
        Some(Self::new(
            exchange["request"].as_str()?,
            vec![Part::Bytes(reply.into_bytes())],
        ))
    }

    /// Returns all bytes that the rule sends, ignoring pauses.
    pub fn bytes(&self) -> Vec<u8> {
        let bytes = self.send.iter().filter_map(|part| match part {
            Part::Bytes(bytes) => Some(bytes.as_slice()),
            Part::Pause(_) | Part::Hang => None,
        });
        bytes.flatten().copied().collect()
    }

    /// Limits the rule to the first `times` matching requests.
    pub fn times(mut self, times: usize) -> Self {
        self.times = Some(times);
        self
    }

    /// Parses a rule of a recorded scenario: `{"match", "times", "send": [{"text"} | {"pause"} |
    /// {"hang"}]}`.
    pub fn from_json(rule: &Value) -> Option<Self> {
        let mut send = Vec::new();
        for part in rule["send"].as_array()? {
            send.push(if let Some(text) = part["text"].as_str() {
                Part::Bytes(text.as_bytes().to_vec())
            } else if let Some(secs) = part["pause"].as_f64() {
                Part::Pause(Duration::from_secs_f64(secs))
            } else {
                part["hang"].as_f64()?;
                Part::Hang
            });
        }
        let mut parsed = Self::new(rule["match"].as_str()?, send);
        parsed.times = rule["times"]
            .as_u64()
            .and_then(|times| usize::try_from(times).ok());
        Some(parsed)
    }

    fn is_match(&self, line: &str) -> bool {
        let mut rest = line;
        self.times != Some(0)
            && self
                .matches
                .iter()
                .all(|text| match rest.find(text.as_str()) {
                    Some(at) => {
                        rest = &rest[at + text.len()..];
                        true
                    }
                    None => false,
                })
    }
}

/// Returns rules for the requests that the proxy sends only to copy Kubo's headers: CORS preflights
/// and `version`.
pub fn header_rules() -> Vec<Rule> {
    let vary = "Origin, Access-Control-Request-Method, Access-Control-Request-Headers";
    let preflight = format!("HTTP/1.1 204 No Content\r\nVary: {vary}\r\nConnection: close\r\n\r\n");
    let version = "HTTP/1.1 200 OK\r\nAccess-Control-Expose-Headers: X-Stream-Output, X-Chunked-Output, X-Content-Length\r\n\
                   Content-Type: application/json\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}";
    vec![
        Rule::new("OPTIONS ", vec![Part::Bytes(preflight.into_bytes())]),
        Rule::new(
            "POST /api/v0/version",
            vec![Part::Bytes(version.as_bytes().to_vec())],
        ),
    ]
}

/// An HTTP request that the fake daemon received.
#[derive(Debug, Clone)]
pub struct Seen {
    /// Method and target, such as `POST /api/v0/id`.
    pub line: String,
    /// The request line and headers as received, without the terminating empty line.
    pub head: String,
    /// The request body, with chunked encoding removed.
    pub body: Vec<u8>,
}

/// A fake Kubo daemon. Dropping the value stops the server.
#[derive(Debug)]
pub struct FakeKubo {
    multiaddr: String,
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    stop: CancellationToken,
    /// The fake daemon's mutable state. The lock is never held across an await.
    state: Mutex<State>,
    n_seen: watch::Sender<usize>,
}

impl FakeKubo {
    /// Starts the daemon on an ephemeral loopback port.
    pub async fn start() -> io::Result<Self> {
        Self::listen("/ip4/127.0.0.1/tcp/0").await
    }

    /// Like [`FakeKubo::start`], with an ID of its own instead of [`PEER_ID`]. A cluster counts the
    /// daemons that have the same ID as one.
    pub async fn start_distinct() -> io::Result<Self> {
        let daemon = Self::start().await?;
        daemon.shared.state.lock().id = Some(cluster_types::PeerId::random().to_string());
        Ok(daemon)
    }

    /// Starts the daemon on a Unix socket.
    pub async fn start_unix(path: &Path) -> io::Result<Self> {
        Self::listen(&format!("/unix{}", path.display())).await
    }

    async fn listen(address: &str) -> io::Result<Self> {
        let listener = bind(address).await?;
        let multiaddr = listener.local_addr().to_string();
        let state = State {
            repo_size: 20_220,
            storage_max: 10_000_000_000,
            ..State::default()
        };
        let n_seen = watch::Sender::new(0);
        let shared = Arc::new(Shared {
            stop: CancellationToken::new(),
            state: Mutex::new(state),
            n_seen,
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, Arc::clone(&shared)));
        Ok(Self {
            multiaddr,
            shared,
            tasks,
        })
    }

    /// Stops the daemon and waits until its listener and all connections are closed.
    pub async fn stop(mut self) {
        self.shared.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }

    /// Simulates an outage: closes the listener and aborts all connections, but keeps the state.
    pub async fn go_offline(&mut self) {
        self.tasks.shutdown().await;
    }

    /// Listens on the same address again after [`Self::go_offline`].
    pub async fn go_online(&mut self) -> io::Result<()> {
        self.tasks.spawn(accept(
            bind(&self.multiaddr).await?,
            Arc::clone(&self.shared),
        ));
        Ok(())
    }

    /// Returns the listen address as a multiaddress, for use in a configuration.
    pub fn multiaddr(&self) -> &str {
        &self.multiaddr
    }

    /// Returns `127.0.0.1:<port>` for use in URLs, or an empty string if the daemon listens on a
    /// Unix socket.
    pub fn authority(&self) -> String {
        match self.multiaddr.rsplit_once("/tcp/") {
            Some((_, port)) => format!("127.0.0.1:{port}"),
            None => String::new(),
        }
    }

    /// Replaces all rules. The first rule that matches a request provides the response.
    pub fn set_rules(&self, rules: Vec<Rule>) {
        self.state().rules = rules;
    }

    /// Replaces the scripted responses that come from a recording. They have priority over the
    /// rules of [`Self::set_rules`].
    pub fn set_recorded_rules(&self, rules: Vec<Rule>) {
        self.state().recorded = rules;
    }

    /// Marks a CID as pinned with the given pin type, usually `recursive` or `direct`.
    pub fn set_pinned(&self, cid: &str, kind: &'static str) {
        self.state().pins.insert(cid.to_owned(), kind);
    }

    /// Removes the pin of a CID.
    pub fn set_unpinned(&self, cid: &str) {
        self.state().pins.remove(cid);
    }

    /// Returns whether a CID is pinned with any pin type.
    pub fn is_pinned(&self, cid: &str) -> bool {
        self.state().pins.contains_key(cid)
    }

    /// Returns every pinned CID with its pin type.
    pub fn pins(&self) -> BTreeMap<String, &'static str> {
        self.state().pins.clone()
    }

    /// Returns the stored blocks, keyed by CID.
    pub fn blocks(&self) -> BTreeMap<String, Vec<u8>> {
        self.state().blocks.clone()
    }

    /// Sets the path that the `resolve` command returns for `path`.
    pub fn set_path(&self, path: &str, resolved: &str) {
        self.state()
            .paths
            .insert(path.to_owned(), resolved.to_owned());
    }

    /// Sets the sizes that the `repo/stat` command reports.
    pub fn set_repo(&self, repo_size: u64, storage_max: u64) {
        let mut state = self.state();
        state.repo_size = repo_size;
        state.storage_max = storage_max;
    }

    /// Returns all requests received so far, in order.
    pub fn requests(&self) -> Vec<Seen> {
        self.state().seen.clone()
    }

    /// Returns the request lines (`METHOD TARGET`) that contain `text`, in order of arrival.
    pub fn saw(&self, text: &str) -> Vec<String> {
        self.state()
            .seen
            .iter()
            .map(|seen| &seen.line)
            .filter(|line| line.contains(text))
            .cloned()
            .collect()
    }

    /// Counts the requests whose request line contains `text`.
    pub fn n_requests(&self, text: &str) -> usize {
        self.state()
            .seen
            .iter()
            .filter(|seen| seen.line.contains(text))
            .count()
    }

    /// Waits until `n` request lines contain `text` and returns them. On timeout, panics with a
    /// list of all requests.
    pub async fn wait_for(&self, text: &str, n: usize) -> Vec<String> {
        let mut watch = self.shared.n_seen.subscribe();
        let wait = async {
            while self.saw(text).len() < n {
                if watch.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        if tokio::time::timeout(WAIT_TIMEOUT, wait).await.is_err() {
            panic!(
                "fewer than {n} requests with {text:?} came in {WAIT_TIMEOUT:?}: {:?}",
                self.saw("")
            );
        }
        self.saw(text)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state()
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

async fn bind(address: &str) -> io::Result<Listener> {
    let address = parse_multiaddr(address).map_err(io::Error::other)?;
    Listener::bind(&address).await.map_err(io::Error::other)
}

async fn accept(listener: Listener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = shared.stop.cancelled() => break,
            Ok((socket, _)) = listener.accept() => {
                while connections.try_join_next().is_some() {}
                let shared = Arc::clone(&shared);
                connections.spawn(async move {
                    // I/O errors are ignored, because many tests disconnect in the middle of a
                    // request.
                    let _ = serve_connection(socket, &shared).await;
                });
            }
        }
    }
    drop(listener);
    connections.shutdown().await;
}

async fn serve_connection<S>(mut socket: S, shared: &Shared) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut buffer = Vec::new();
    while let Some(seen) = read_request(&mut socket, &mut buffer).await? {
        let action = shared.state().dispatch(&seen);
        shared.n_seen.send_modify(|n| *n += 1);
        let parts = match action {
            Action::Respond(response) => {
                socket.write_all(&response).await?;
                continue;
            }
            Action::Stall(stall) => {
                stall.serve(&mut socket, shared, &seen).await?;
                continue;
            }
            Action::Script(parts) => parts,
        };
        for part in parts {
            match part {
                Part::Bytes(bytes) => socket.write_all(&bytes).await?,
                Part::Pause(pause) => tokio::time::sleep(pause).await,
                Part::Hang => while socket.read(&mut [0; 4096]).await? > 0 {},
            }
        }
        return socket.shutdown().await;
    }
    Ok(())
}

/// Reads one HTTP request. Returns `None` if the client closes the connection before the headers
/// are complete.
async fn read_request<S: AsyncRead + AsyncWrite + Unpin>(
    socket: &mut S,
    buffer: &mut Vec<u8>,
) -> io::Result<Option<Seen>> {
    let head_end = loop {
        if let Some(at) = find(buffer, b"\r\n\r\n") {
            break at;
        }
        if read_more(socket, buffer).await? == 0 {
            return Ok(None);
        }
    };
    let head = String::from_utf8_lossy(&buffer[..head_end]).into_owned();
    buffer.drain(..head_end + 4);
    let header = |name: &str| {
        head.lines().skip(1).find_map(|line| {
            let (key, value) = line.split_once(':')?;
            key.eq_ignore_ascii_case(name)
                .then(|| value.trim().to_owned())
        })
    };
    if header("expect").is_some() {
        socket.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await?;
    }
    let mut body = Vec::new();
    if header("transfer-encoding").is_some_and(|value| value == "chunked") {
        loop {
            let line = read_line(socket, buffer).await?;
            let size = usize::from_str_radix(&line, 16).map_err(|_| io::ErrorKind::InvalidData)?;
            let chunk = read_exact(socket, buffer, size).await?;
            body.extend_from_slice(&chunk);
            read_line(socket, buffer).await?;
            if size == 0 {
                break;
            }
        }
    } else if let Some(length) = header("content-length").and_then(|value| value.parse().ok()) {
        body = read_exact(socket, buffer, length).await?;
    }
    let mut words = head.split(' ');
    let line = format!(
        "{} {}",
        words.next().unwrap_or_default(),
        words.next().unwrap_or_default()
    );
    Ok(Some(Seen { line, head, body }))
}

async fn read_more<S: AsyncRead + Unpin>(
    socket: &mut S,
    buffer: &mut Vec<u8>,
) -> io::Result<usize> {
    if buffer.len() > MAX_REQUEST_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    buffer.reserve(16 * 1024);
    socket.read_buf(buffer).await
}

async fn read_line<S: AsyncRead + Unpin>(
    socket: &mut S,
    buffer: &mut Vec<u8>,
) -> io::Result<String> {
    loop {
        if let Some(at) = find(buffer, b"\r\n") {
            let line = String::from_utf8_lossy(&buffer[..at]).into_owned();
            buffer.drain(..at + 2);
            return Ok(line);
        }
        if read_more(socket, buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

async fn read_exact<S: AsyncRead + Unpin>(
    socket: &mut S,
    buffer: &mut Vec<u8>,
    size: usize,
) -> io::Result<Vec<u8>> {
    while buffer.len() < size {
        if read_more(socket, buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(buffer.drain(..size).collect())
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes
        .windows(wanted.len())
        .position(|window| window == wanted)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    /// Substrings that identify recorded requests which the fake cannot reproduce, because it does
    /// not track DAG links.
    const NEEDS_A_DAG: &[&str] = &[
        "type=indirect",
        "arg=QmbSb6EFBiVTGUppGuvZhxSfTSuAcXGMZhWaMmv1CtU4qE ",
        "max-depth",
    ];

    fn exchanges(text: &str) -> Vec<Value> {
        serde_json::from_str::<Value>(text)
            .unwrap()
            .as_array()
            .unwrap()
            .clone()
    }

    /// Sends a request and reads the response until `n_bytes` have arrived or the daemon stops
    /// sending.
    async fn send_request(kubo: &FakeKubo, line: &str, n_bytes: usize) -> String {
        let mut socket = TcpStream::connect(kubo.authority()).await.unwrap();
        let request =
            format!("{line} HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut reply = Vec::new();
        while reply.len() < n_bytes {
            let read =
                tokio::time::timeout(Duration::from_secs(2), socket.read_buf(&mut reply)).await;
            if !matches!(read, Ok(Ok(1..))) {
                break;
            }
        }
        String::from_utf8_lossy(&reply).into_owned()
    }

    #[tokio::test]
    async fn pin_responses_match_the_kubo_recording() {
        let kubo = FakeKubo::start().await.unwrap();
        kubo.set_pinned(
            "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn",
            "recursive",
        );
        let mut n_compared = 0;
        for exchange in exchanges(include_str!("../../../fixtures/kubo/pins.json")) {
            let line = exchange["request"].as_str().unwrap();
            let expected = String::from_utf8(Rule::recorded(&exchange).unwrap().bytes()).unwrap();
            // Kubo's listing of all pin types includes indirect pins, which the fake does not
            // track.
            let lists_all_types = line.ends_with("pin/ls") || line.ends_with("pin/ls?stream=true");
            if lists_all_types
                || NEEDS_A_DAG
                    .iter()
                    .any(|text| format!("{line} ").contains(text))
            {
                send_request(&kubo, line, 1).await;
            } else {
                assert_eq!(
                    send_request(&kubo, line, expected.len()).await,
                    expected,
                    "{line}"
                );
                n_compared += 1;
            }
        }
        assert!(n_compared > 25, "{n_compared}");
    }

    #[tokio::test]
    async fn other_responses_match_the_kubo_recordings() {
        let kubo = FakeKubo::start().await.unwrap();
        kubo.set_repo(20_221, 10_000_000_000);
        let block = "bafkreifwvggzz2nc3ekjfch2hx2c2n34hzbhg6x5zwxxctrtycqqbniqma";
        kubo.state()
            .blocks
            .insert(block.into(), b"alpha\n".to_vec());
        let resolved = "/ipfs/QmV4STRyo1dygxGhZcr877TQ1M9AZuXhfm6HrXjxW1TYNP";
        kubo.set_path(
            "/ipfs/QmQRiXcmgocXXUZHXdndiE9LSKM45YJnCFsyjjPmg2p8MN/a.txt",
            resolved,
        );
        let files = [
            include_str!("../../../fixtures/kubo/node.json"),
            include_str!("../../../fixtures/kubo/blocks.json"),
            include_str!("../../../fixtures/kubo/repo.json"),
        ];
        for exchange in files.iter().flat_map(|text| exchanges(text)) {
            let line = exchange["request"].as_str().unwrap();
            if [
                "/id",
                "swarm/connect",
                "config/show",
                "block/put",
                "repo/gc",
            ]
            .iter()
            .any(|text| line.contains(text))
            {
                continue;
            }
            let expected = String::from_utf8(Rule::recorded(&exchange).unwrap().bytes()).unwrap();
            assert_eq!(
                send_request(&kubo, line, expected.len()).await,
                expected,
                "{line}"
            );
        }
    }
}
