//! Tests that running requests end when their token is revoked or expires.

use std::sync::Arc;

use bytes::Bytes;
use cluster_compat::http::conn::{self, ConnOptions, Handler, Request, boxed};
use cluster_compat::http::listen::Listener;
use cluster_compat::http::respond::{self, Body, BodyError};
use cluster_compat::testing::wait::within;
use cluster_compat::types::parse_multiaddr;
use futures::{StreamExt as _, stream};
use http::StatusCode;
use http_body_util::BodyExt as _;
use test_support::{Members, cid};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;

/// Announces a request body, and asks the server to confirm that a handler waits for it.
const HELD_BODY: &str = "Content-Type: multipart/form-data; boundary=b\r\nTransfer-Encoding: chunked\r\n\
                         Expect: 100-continue\r\n";

/// Sends a request head, and returns the connection after the first response head, which must have
/// `status`.
async fn open(
    peer: &Peer,
    socket: &str,
    line: &str,
    token: &str,
    headers: &str,
    status: u16,
) -> UnixStream {
    let mut stream = UnixStream::connect(peer.path(socket)).await.unwrap();
    let head = format!("{line} HTTP/1.1\r\nHost: peer\r\nAuthorization: {token}\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    expect_status(&mut stream, status).await;
    stream
}

async fn expect_status(stream: &mut UnixStream, status: u16) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(within("the response head", stream.read_u8()).await.unwrap());
    }
    let head = String::from_utf8_lossy(&head);
    assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
}

/// Reads until the peer closes the connection.
async fn rest_of(mut stream: UnixStream) -> String {
    let mut bytes = Vec::new();
    let _ = within("the end of the connection", stream.read_to_end(&mut bytes)).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

async fn revoke(peer: &Peer, name: &str) {
    assert_eq!(
        call(peer, "rest", &format!("DELETE /tokens/{name}"), ADMIN)
            .await
            .status,
        200
    );
}

#[tokio::test]
async fn revocation_on_another_peer_ends_held_request_bodies_on_every_api() {
    let mut members = Members::init(2, |_, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            config["api"]["ipfsproxy"]["mode"] = "kubo".into();
        })
    })
    .await;
    members.peers.iter().for_each(require_credentials);
    members.join(&[0, 1]).await;
    let peer = &members.peers[0];
    let other = &members.peers[1];
    let token = bearer(peer, "name=leaked&scope=write").await;
    let is_known = async || call(other, "rest", "GET /version", &token).await.status == 200;
    eventually("the other peer knows the token", is_known)
        .await
        .unwrap();
    let mut held = Vec::new();
    for (socket, line) in [("proxy", "POST /api/v0/pin/rm"), ("pinsvc", "POST /pins")] {
        held.push(open(peer, socket, line, &token, HELD_BODY, 100).await);
    }
    // The response to an upload begins before the body is read.
    let upload = open(peer, "rest", "POST /add", &token, HELD_BODY, 200).await;
    revoke(other, "leaked").await;
    assert!(
        !rest_of(upload).await.ends_with("\r\n\r\n"),
        "the response looks complete"
    );
    for stream in held {
        let response = rest_of(stream).await;
        assert!(
            response.starts_with("HTTP/1.1 40") && response.contains("is revoked"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn expiry_ends_a_request_and_a_token_can_revoke_itself() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| ());
    start(&mut peer).await;
    let brief = bearer(&peer, "name=brief&scope=add&expire-in=2s").await;
    // On a slow machine the token may have expired before the request starts, which gives the same
    // response.
    let body = reqwest::Body::wrap_stream(stream::pending::<std::io::Result<Bytes>>());
    let held = request(&peer, "pinsvc", "POST /pins", &brief).body(body);
    let refused = within("the refusal", reply(held)).await;
    assert!(
        refused.status == 401 && refused.text().contains("is expired"),
        "{}",
        refused.text()
    );

    let own = bearer(&peer, "name=own&scope=admin").await;
    assert_eq!(
        call(&peer, "rest", "DELETE /tokens/own", &own).await.status,
        200
    );
    assert_eq!(
        call(&peer, "rest", &format!("POST /pins/{}", cid(1)), &own)
            .await
            .status,
        401
    );
}

/// Reports that the daemon has dropped a response body.
struct Dropped(mpsc::Sender<()>);

impl Drop for Dropped {
    fn drop(&mut self) {
        let _ = self.0.try_send(());
    }
}

/// Returns a daemon whose responses never end: `cat` sends data, `log/tail` falls silent, and `p2p`
/// upgrades.
fn endless_daemon(dropped: mpsc::Sender<()>) -> Handler {
    Arc::new(move |request: Request, _| {
        let piece = || http_body_util::Full::new(Bytes::from(vec![b'x'; 16 << 10]));
        let frame =
            move || async move { Ok::<_, BodyError>(piece().frame().await.unwrap().unwrap()) };
        let body = match request.uri().path() {
            "/api/v0/cat" => {
                let guard = Dropped(dropped.clone());
                Body::frames(stream::repeat(()).then(move |()| {
                    let _ = &guard;
                    frame()
                }))
            }
            "/api/v0/log/tail" => Body::frames(stream::once(frame()).chain(stream::pending())),
            _ => Body::empty(),
        };
        boxed(async move { respond::empty(StatusCode::OK).map(|_| body) })
    })
}

#[tokio::test]
async fn revocation_aborts_silent_and_unread_responses_and_closes_upgraded_connections() {
    let (dropped, mut is_dropped) = mpsc::channel(1);
    let listener = Listener::bind(&parse_multiaddr("/ip4/127.0.0.1/tcp/0").unwrap())
        .await
        .unwrap();
    let addr = listener.local_addr().to_string();
    let mut serving = JoinSet::new();
    let endless = endless_daemon(dropped);
    // Keeps the daemon's end of the upgraded connection open.
    let upgrades = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let handler: Handler = Arc::new(move |request: Request, from| {
        if !request.headers().contains_key("upgrade") {
            return endless(request, from);
        }
        upgrades.lock().push(request);
        let mut response = respond::empty(StatusCode::SWITCHING_PROTOCOLS);
        response
            .headers_mut()
            .insert("connection", "Upgrade".parse().unwrap());
        response
            .headers_mut()
            .insert("upgrade", "echo".parse().unwrap());
        boxed(async move { response })
    });
    serving.spawn(conn::serve(
        listener,
        handler,
        ConnOptions::default(),
        CancellationToken::new(),
    ));
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["api"]["ipfsproxy"]["node_multiaddress"] = addr.into();
    });
    start(&mut peer).await;

    let token = bearer(&peer, "name=leaked&scope=admin").await;
    let cat = format!("POST /api/v0/cat?arg={}", cid(1));
    let _unread = open(&peer, "proxy", &cat, &token, "", 200).await;
    let silent = open(&peer, "proxy", "POST /api/v0/log/tail", &token, "", 200).await;
    let upgrade = "Connection: Upgrade\r\nUpgrade: echo\r\n";
    let upgraded = open(&peer, "proxy", "POST /api/v0/p2p", &token, upgrade, 101).await;
    // A reverse proxy sends the requests of different clients over one connection.
    let mut reused = open(&peer, "proxy", "POST /api/v0/id", &token, "", 200).await;
    assert!(is_dropped.try_recv().is_err());

    revoke(&peer, "leaked").await;
    within("the daemon stops sending", is_dropped.recv()).await;
    assert!(
        !rest_of(silent).await.ends_with("0\r\n\r\n"),
        "the response looks complete"
    );
    assert_eq!(rest_of(upgraded).await, "");
    let next = format!(
        "POST /api/v0/id HTTP/1.1\r\nHost: peer\r\nAuthorization: {ADMIN}\r\nContent-Length: 1\r\n\r\nx"
    );
    reused.write_all(next.as_bytes()).await.unwrap();
    expect_status(&mut reused, 200).await;
}
