//! Helpers that start a proxy with a fake cluster and a fake daemon, and send requests to the
//! proxy.

use cluster_compat::config;
use cluster_compat::http::conn::{self, ConnOptions, Handler};
use cluster_compat::http::listen::Listener;
use cluster_compat::testing::golden::{self, Answer};
use cluster_compat::testing::kubo::FakeKubo;
pub(crate) use cluster_compat::testing::kubo::header_rules;
pub(crate) use cluster_compat::testing::served::{LIMIT, Served};
use cluster_compat::types::{Multiaddr, Pin, PinMode, PinOptions, parse_cid, parse_multiaddr};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) const ALPHA: &str = "QmV4STRyo1dygxGhZcr877TQ1M9AZuXhfm6HrXjxW1TYNP";
pub(crate) const BRAVO: &str = "QmZsrhtGAKaHJFJBdgxxyiPgZKjrWtdwCBLx4UjnztDF9Z";
pub(crate) const ABSENT: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
pub(crate) const VARY: &str =
    "Origin, Access-Control-Request-Method, Access-Control-Request-Headers";

pub(crate) async fn serve(daemon: Multiaddr) -> Served {
    Served::proxy(&config::Proxy {
        node_multiaddress: daemon,
        ..config::Proxy::default()
    })
    .await
}

/// Starts a fake daemon that responds to CORS preflights and `version` with Kubo's headers.
pub(crate) async fn kubo() -> FakeKubo {
    let kubo = FakeKubo::start().await.unwrap();
    kubo.set_rules(header_rules());
    kubo
}

pub(crate) async fn with_kubo() -> (Served, FakeKubo) {
    let kubo = kubo().await;
    let server = serve(parse_multiaddr(kubo.multiaddr()).unwrap()).await;
    (server, kubo)
}

/// Starts an HTTP server with a custom handler in place of the daemon.
pub(crate) async fn daemon(handler: Handler) -> (Multiaddr, JoinSet<()>) {
    let listener = Listener::bind(&parse_multiaddr("/ip4/127.0.0.1/tcp/0").unwrap())
        .await
        .unwrap();
    let addr = listener.local_addr();
    let mut serving = JoinSet::new();
    serving.spawn(conn::serve(
        listener,
        handler,
        ConnOptions::default(),
        CancellationToken::new(),
    ));
    (addr, serving)
}

/// Sends one request with verbatim headers, adding `Host`, `Connection: close` and the body length.
pub(crate) async fn send(
    server: &Served,
    method: &str,
    target: &str,
    headers: &str,
    body: &[u8],
) -> Answer {
    let length = if body.is_empty() {
        String::new()
    } else {
        format!("Content-Length: {}\r\n", body.len())
    };
    let head = format!(
        "{method} {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}{length}\r\n"
    );
    let request = [head.as_bytes(), body].concat();
    let reply = tokio::time::timeout(LIMIT, golden::send(server.addr, &request)).await;
    let reply = reply
        .unwrap_or_else(|_| panic!("{method} {target}: no response"))
        .unwrap();
    golden::parse(&reply, method)
        .unwrap_or_else(|| panic!("{target}: {}", String::from_utf8_lossy(&reply)))
}

pub(crate) async fn post(server: &Served, target: &str) -> Answer {
    send(server, "POST", target, "", b"").await
}

pub(crate) fn text(response: &Answer) -> &str {
    response.body.text()
}

pub(crate) fn header<'a>(response: &'a Answer, name: &str) -> Option<&'a str> {
    response
        .headers
        .iter()
        .find(|(key, _)| key == name)
        .map(|(_, value)| value.as_str())
}

pub(crate) fn pin(cid: &str, mode: PinMode, name: &str) -> Pin {
    let options = PinOptions {
        mode,
        name: name.into(),
        ..PinOptions::default()
    };
    Pin::with_options(parse_cid(cid).unwrap(), options)
}
