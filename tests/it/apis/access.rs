//! Tests access control on peer processes: credentials, scopes, tokens, browsers and the pin size
//! limit.

mod browsers;
mod credentials;
mod daemons;
mod fairness;
mod limits;
mod links;
mod memory;
mod owners;
mod replication;
mod revocation;
mod scopes;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::{Peer, Reply, SECRET, eventually, with_file};

/// The `Authorization` header for `admin:secret`, the credentials that [`require_credentials`]
/// configures.
const ADMIN: &str = "Basic YWRtaW46c2VjcmV0";

/// Initialises a peer that requires credentials on all three APIs (sockets `rest`, `proxy` and
/// `pinsvc`).
fn protected_peer(daemon: &FakeKubo, change: impl FnOnce(&mut Value)) -> Peer {
    let peer = Peer::init_member(daemon, SECRET, change);
    require_credentials(&peer);
    peer
}

fn require_credentials(peer: &Peer) {
    peer.reconfigure(|config| {
        let api = &mut config["api"];
        api["pinsvcapi"] =
            json!({ "http_listen_multiaddress": format!("/unix{}", peer.path("pinsvc").display()) });
        for section in ["restapi", "ipfsproxy", "pinsvcapi"] {
            api[section]["basic_auth_credentials"] = json!({ "admin": "secret" });
        }
    });
}

/// Configures the embedded IPFS node instead of an external daemon.
fn embed(config: &mut Value) {
    config["ipfs_connector"]["embedded"] = json!({
        "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
        "gateway_listen_multiaddress": [],
        "bootstrap": [],
        "mdns": false,
    });
}

/// Starts a peer, and waits until it can allocate pins to itself.
async fn start(peer: &mut Peer) {
    peer.start().await;
    for name in ["freespace", "tag:group"] {
        let request = format!("GET /monitor/metrics/{name}");
        let has_metric = async || {
            call(peer, "rest", &request, ADMIN)
                .await
                .text()
                .contains(&peer.id())
        };
        eventually("the peer has its own metrics", has_metric)
            .await
            .unwrap();
    }
}

/// Builds a request from a line such as `GET /id` for one of the peer's sockets. An empty
/// `authorization` is omitted.
fn request(peer: &Peer, socket: &str, line: &str, authorization: &str) -> reqwest::RequestBuilder {
    let (method, target) = line.split_once(' ').unwrap();
    let request = peer
        .client(socket)
        .request(method.parse().unwrap(), format!("http://peer{target}"));
    if authorization.is_empty() {
        request
    } else {
        request.header("Authorization", authorization)
    }
}

async fn reply(request: reqwest::RequestBuilder) -> Reply {
    let response = request.send().await.unwrap();
    Reply {
        status: response.status().as_u16(),
        body: response.bytes().await.unwrap(),
    }
}

async fn call(peer: &Peer, socket: &str, line: &str, authorization: &str) -> Reply {
    reply(request(peer, socket, line, authorization)).await
}

async fn upload(
    peer: &Peer,
    socket: &str,
    target: &str,
    authorization: &str,
    content: &[u8],
) -> Reply {
    reply(with_file(
        request(peer, socket, &format!("POST {target}"), authorization),
        content,
    ))
    .await
}

/// Creates a token, and returns its `Authorization` header.
async fn bearer(peer: &Peer, query: &str) -> String {
    let created = call(peer, "rest", &format!("POST /tokens?{query}"), ADMIN).await;
    assert_eq!(created.status, 200, "{}", created.text());
    format!(
        "Bearer {}",
        created.documents()[0]["token"].as_str().unwrap()
    )
}

/// Returns the peer's pinset.
async fn pins(peer: &Peer) -> Vec<Value> {
    call(peer, "rest", "GET /allocations", ADMIN)
        .await
        .documents()
}
