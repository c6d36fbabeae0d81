//! A stub IPFS daemon for benchmarks. It streams its pin list from a file, so it is cheap for any
//! number of pins.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_compat::types::Cid;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Number of pins per HTTP chunk of the pin list, the same as in the embedded node.
const PINS_PER_CHUNK: usize = 256;

/// The dag-cbor codec. The stub fails to pin CIDs with this codec, which begin with `bafyr`.
pub const REFUSED_CODEC: u64 = 0x71;

/// The peer id that the stub reports.
const ID: &str = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";

/// A stub daemon that listens on a loopback port until it is dropped.
pub struct Daemon {
    multiaddr: String,
    _dir: tempfile::TempDir,
    _tasks: JoinSet<()>,
}

impl Daemon {
    /// Points the IPFS connector in a peer's configuration at this daemon.
    pub fn serve(&self, config: &mut serde_json::Value) {
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = self.multiaddr.clone().into();
    }

    /// Starts a daemon that lists `pins`. It accepts every new pin except CIDs with
    /// [`REFUSED_CODEC`].
    pub async fn start(pins: impl Iterator<Item = Cid>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let list = dir.path().join("pin-ls");
        write_list(&list, pins);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let multiaddr = format!(
            "/ip4/127.0.0.1/tcp/{}",
            listener.local_addr().unwrap().port()
        );
        let list: Arc<PathBuf> = Arc::new(list);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                let list = Arc::clone(&list);
                // Errors are ignored because a client may disconnect during a response.
                connections.spawn(async move { serve(socket, &list).await.ok() });
            }
        });
        Self {
            multiaddr,
            _dir: dir,
            _tasks: tasks,
        }
    }
}

/// Writes the body of the `pin/ls` response to a file, in chunked transfer encoding.
fn write_list(path: &Path, pins: impl Iterator<Item = Cid>) {
    let mut file = BufWriter::new(File::create(path).unwrap());
    let mut chunk = String::new();
    let mut n_lines = 0;
    for cid in pins {
        chunk += &line(&cid.to_string());
        n_lines += 1;
        if n_lines % PINS_PER_CHUNK == 0 {
            write!(file, "{:x}\r\n{chunk}\r\n", chunk.len()).unwrap();
            chunk.clear();
        }
    }
    if !chunk.is_empty() {
        write!(file, "{:x}\r\n{chunk}\r\n", chunk.len()).unwrap();
    }
    file.write_all(b"0\r\n\r\n").unwrap();
    file.flush().unwrap();
}

fn line(cid: &str) -> String {
    format!("{{\"Cid\":\"{cid}\",\"Type\":\"recursive\"}}\n")
}

async fn serve(socket: TcpStream, list: &Path) -> std::io::Result<()> {
    let mut socket = BufReader::new(socket);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if socket.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let target = head.split(' ').nth(1).unwrap_or_default();
        let (command, query) = target.split_once('?').unwrap_or((target, ""));
        let cids: Vec<&str> = query
            .split('&')
            .filter_map(|pair| pair.strip_prefix("arg="))
            .collect();
        let body = match command.trim_start_matches("/api/v0/") {
            "pin/ls" if cids.is_empty() && query.contains("type=recursive") => {
                let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";
                socket.write_all(head.as_bytes()).await?;
                let mut list =
                    BufReader::with_capacity(1 << 18, tokio::fs::File::open(list).await?);
                tokio::io::copy_buf(&mut list, &mut socket).await?;
                continue;
            }
            // A `pin/ls` for a single CID is the peer's check before pinning, so report it as not
            // pinned. The peer queries several CIDs at once only to verify existing pins.
            "pin/ls" if cids.len() == 1 => {
                refuse(&mut socket, &format!("path '{}' is not pinned", cids[0])).await?;
                continue;
            }
            "pin/add" if cids[0].starts_with("bafyr") => {
                refuse(&mut socket, "no such block").await?;
                continue;
            }
            "pin/ls" => cids.into_iter().map(line).collect(),
            "pin/add" | "pin/rm" => format!("{{\"Pins\":[\"{}\"]}}\n", cids.concat()),
            "id" => format!(
                "{{\"ID\":\"{ID}\",\"Addresses\":[\"/ip4/127.0.0.1/tcp/4001/p2p/{ID}\"]}}\n"
            ),
            "repo/stat" => "{\"RepoSize\":1000,\"StorageMax\":1000000000000}\n".to_owned(),
            _ => "{}\n".to_owned(),
        };
        reply(&mut socket, "200 OK", &body).await?;
    }
}

async fn refuse(socket: &mut BufReader<TcpStream>, message: &str) -> std::io::Result<()> {
    let body = format!("{{\"Message\":\"{message}\",\"Code\":0,\"Type\":\"error\"}}\n");
    reply(socket, "500 Internal Server Error", &body).await
}

async fn reply(socket: &mut BufReader<TcpStream>, status: &str, body: &str) -> std::io::Result<()> {
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    socket
        .write_all(&[head.as_bytes(), body.as_bytes()].concat())
        .await
}
