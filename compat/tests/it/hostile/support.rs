//! Test helpers that serve the three HTTP APIs over one fake cluster and send raw requests to them.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::ClusterApi;
use cluster_compat::config::{self, HttpApi};
use cluster_compat::go::time::Duration as GoDuration;
use cluster_compat::pinsvc::PinSvc;
use cluster_compat::proxy::Proxy;
use cluster_compat::rest::Rest;
use cluster_compat::testing::cluster::FakeCluster;
use cluster_compat::testing::kubo::FakeKubo;
pub(crate) use cluster_compat::testing::served::listen;
use cluster_compat::types::parse_multiaddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Timeout for one request and its response, after which the test fails.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const CID: &str = "QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM";

/// The three running APIs, with their fake cluster and fake IPFS daemon. Dropping this value stops
/// them.
pub(crate) struct Apis {
    pub(crate) rest: SocketAddr,
    pub(crate) proxy: SocketAddr,
    pub(crate) pinsvc: SocketAddr,
    pub(crate) cluster: FakeCluster,
    pub(crate) kubo: FakeKubo,
    _serving: JoinSet<()>,
}

/// Connection timeouts for the APIs under test. Zero disables a timeout.
#[derive(Default, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) head: Duration,
    pub(crate) request: Duration,
    pub(crate) idle: Duration,
}

pub(crate) async fn apis() -> Apis {
    apis_with(Limits {
        head: TEST_TIMEOUT,
        request: Duration::ZERO,
        idle: TEST_TIMEOUT,
    })
    .await
}

pub(crate) async fn apis_with(limits: Limits) -> Apis {
    let cluster = FakeCluster::new();
    let kubo = FakeKubo::start().await.unwrap();
    let api: Arc<dyn ClusterApi> = Arc::new(cluster.clone());
    let mut serving = JoinSet::new();
    let go = |limit: Duration| GoDuration::from_millis(limit.as_millis() as i64);
    let timed = |mut config: HttpApi| {
        config.read_header_timeout = go(limits.head);
        config.read_timeout = go(limits.request);
        config.idle_timeout = go(limits.idle);
        config
    };
    let (listener, rest) = listen().await;
    let server = Rest::new(&timed(HttpApi::rest()), Path::new("."), Arc::clone(&api)).unwrap();
    serving.spawn(server.serve(vec![listener], CancellationToken::new()));
    let (listener, pinsvc) = listen().await;
    let server = PinSvc::new(&timed(HttpApi::pinsvc()), Path::new("."), Arc::clone(&api)).unwrap();
    serving.spawn(server.serve(vec![listener], CancellationToken::new()));
    let (listener, proxy) = listen().await;
    let config = config::Proxy {
        node_multiaddress: parse_multiaddr(kubo.multiaddr()).unwrap(),
        read_header_timeout: go(limits.head),
        read_timeout: go(limits.request),
        idle_timeout: go(limits.idle),
        ..config::Proxy::default()
    };
    let server = Proxy::new(&config, Path::new("."), api).unwrap();
    serving.spawn(server.serve(vec![listener], CancellationToken::new()));
    Apis {
        rest,
        proxy,
        pinsvc,
        cluster,
        kubo,
        _serving: serving,
    }
}

impl Apis {
    /// Returns each API's name and address, and a request line to which it responds with 200
    /// or 404.
    pub(crate) fn all(&self) -> [(&'static str, SocketAddr, String); 3] {
        [
            ("rest", self.rest, format!("GET /allocations/{CID}")),
            ("proxy", self.proxy, "POST /api/v0/version".into()),
            ("pinsvc", self.pinsvc, "GET /pins?limit=1".into()),
        ]
    }

    /// Asserts that every API still responds. `after` describes the preceding test step.
    pub(crate) async fn assert_healthy(&self, after: &str) {
        for (name, addr, line) in self.all() {
            let response = send_text(
                addr,
                &format!("{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"),
            )
            .await;
            assert!(
                response.starts_with("HTTP/1.1 200 ") || response.starts_with("HTTP/1.1 404 "),
                "{name} after {after}: {response}"
            );
        }
    }
}

/// Sends raw bytes, half-closes the connection and returns the server's output.
pub(crate) async fn exchange(addr: SocketAddr, request: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    let mut reply = Vec::new();
    let exchange = async {
        // Write errors are ignored, because a server may refuse a request before it has read all of
        // it.
        let _ = stream.write_all(request).await;
        let _ = stream.shutdown().await;
        let _ = stream.read_to_end(&mut reply).await;
    };
    tokio::time::timeout(TEST_TIMEOUT, exchange)
        .await
        .unwrap_or_else(|_| panic!("no end after {}", request.escape_ascii()));
    reply
}

/// Like `exchange`, but takes and returns text.
pub(crate) async fn send_text(addr: SocketAddr, request: &str) -> String {
    String::from_utf8_lossy(&exchange(addr, request.as_bytes()).await).into_owned()
}
