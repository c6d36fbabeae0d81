//! Replays the recordings of basic authentication, tokens and CORS, and tests stalled TLS
//! handshakes.

use std::io;
use std::path::Path;
use std::time::Duration;

use cluster_compat::http::tls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

/// Number of clients that connect but never complete the TLS handshake.
const N_STALLED_CLIENTS: usize = 1000;
/// Timeout of one HTTP exchange while the stalled clients are connected.
const TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn basic_auth_matches_recording() {
    replay("security/basic-auth").await;
}

#[tokio::test]
async fn token_auth_matches_recording() {
    replay("security/tokens").await;
}

#[tokio::test]
async fn default_cors_matches_recording() {
    replay("security/cors-default").await;
}

/// Go treats all origins alike, so its responses to a stranger are right for a page of this machine.
#[tokio::test]
async fn loopback_origin_gets_what_go_gives_to_every_origin() {
    let mut servers = start_servers("security/cors-default").await;
    let mut recording = Recording::load(&servers.path).unwrap();

    recording
        .steps
        .retain(|step| matches!(step.method.as_str(), "GET" | "OPTIONS"));
    for step in &mut recording.steps {
        step.ours = None;
        for (name, value) in &mut step.headers {
            if name == "Origin" && !value.is_empty() {
                *value = "http://localhost:3000".to_owned();
            }
        }
    }

    let dir = tempfile::tempdir().unwrap();
    servers.path = dir.path().join("recording.json");
    recording.save(&servers.path).unwrap();
    servers.replay().await;
}

#[tokio::test]
async fn configured_cors_matches_recording() {
    replay("security/cors-configured").await;
}

/// Requests `GET /version` over TLS with basic authentication.
async fn version(addr: std::net::SocketAddr) -> io::Result<String> {
    let client = tls::Client::unchecking().map_err(io::Error::other)?;
    let mut stream = client
        .connect("localhost", TcpStream::connect(addr).await?)
        .await?;
    let request = "GET /version HTTP/1.1\r\nHost: x\r\nAuthorization: Basic dXNlcjpzZWNyZXQ=\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_tls_handshakes_time_out_without_blocking_clients() {
    crate::allow_open_files();
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/tls");
    let mut config = Config::defaults(Consensus::Crdt, Engine::Lmdb, &dir);
    let section = &mut config.restapi.value;
    section.ssl_cert_file = "rsa.crt".into();
    section.ssl_key_file = "rsa.key".into();
    section.basic_auth_credentials = Some([("user".into(), "secret".into())].into());
    let api: Arc<dyn ClusterApi> = Arc::new(FakeCluster::new());
    let rest = Rest::new(section, &dir, api).unwrap();
    let (listener, addr) = listen().await;
    let mut serving = JoinSet::new();
    serving.spawn(rest.serve(vec![listener], CancellationToken::new()));
    let mut silent = Vec::new();
    for n in 0..N_STALLED_CLIENTS {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        // Each client sends one of three things: nothing, part of a TLS record header, or a header
        // with one byte of its record.
        stream
            .write_all(&b"\x16\x03\x01\x01\x00\x01"[..n % 3 * 3])
            .await
            .unwrap();
        silent.push(stream);
    }
    let response = tokio::time::timeout(TIMEOUT, version(addr))
        .await
        .expect("a response before the timeout")
        .unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    for mut stream in silent {
        let mut byte = [0];
        let ended = tokio::time::timeout(TIMEOUT, stream.read(&mut byte))
            .await
            .expect("the server closes the connection");
        assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
    }
}
