//! Tests how the embedded node finds providers through delegated routers, and fetches from them
//! over HTTP and Bitswap.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::task::Tasks;
use cluster_compat::config::Embedded;
use cluster_compat::types::{Cid, PeerId};
use futures::future::join_all;
use multihash_codetable::{Code, MultihashDigest as _};
use serde_json::{Value, json};
use test_support::eventually;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::drivers::local_node::{LocalNode, within};

/// The status line with any further headers, and the body.
type Response = (String, Vec<u8>);

/// An HTTP server that responds to each path as a function says, and counts its requests.
struct Server {
    port: u16,
    n_requests: Arc<AtomicUsize>,
    tasks: Tasks,
}

impl Server {
    async fn start<F>(respond: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Self {
            port,
            n_requests: Arc::default(),
            tasks: Tasks::new(),
        };
        let tasks = server.tasks.clone();
        let n_requests = Arc::clone(&server.n_requests);
        let respond = Arc::new(respond);
        server.tasks.spawn_until_stopped("server", async move {
            while let Ok((socket, _)) = listener.accept().await {
                n_requests.fetch_add(1, Ordering::Relaxed);
                let respond = Arc::clone(&respond);
                tasks.spawn_until_stopped("request", async move {
                    // The node closes a connection if another provider was faster.
                    let _ = serve(socket, &*respond).await;
                });
            }
        });
        server
    }

    /// Starts a router that names providers at `addrs` for `cid`, and none for other blocks.
    async fn router(cid: &str, addrs: &[String]) -> Self {
        let record = |addr: &String| {
            let (addr, id) = addr.split_once("/p2p/").unwrap_or((addr, ""));
            let id = if id.is_empty() {
                PeerId::random().to_string()
            } else {
                id.to_owned()
            };
            format!("{}\n", json!({"Schema": "peer", "ID": id, "Addrs": [addr]}))
        };
        let records = addrs.iter().map(record).collect::<String>();
        let known = format!("/routing/v1/providers/{cid}?");
        Self::start(move |path| {
            std::future::ready(if path.starts_with(&known) {
                ("200 OK".to_owned(), records.clone().into_bytes())
            } else {
                ("404 Not Found".to_owned(), Vec::new())
            })
        })
        .await
    }

    /// Starts a gateway that serves the blocks of `source`, after `change` has edited each
    /// response. `change` also gets the number of earlier requests.
    async fn gateway(source: &LocalNode, change: fn(usize, &mut Response)) -> Self {
        let port = source.gateway_port();
        let n_requests = AtomicUsize::new(0);
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        Self::start(move |path| {
            let request = client.get(format!("http://127.0.0.1:{port}{path}")).send();
            let n_earlier = n_requests.fetch_add(1, Ordering::Relaxed);
            async move {
                let mut response = (
                    "200 OK".to_owned(),
                    request.await.unwrap().bytes().await.unwrap().to_vec(),
                );
                change(n_earlier, &mut response);
                response
            }
        })
        .await
    }

    fn addr(&self) -> String {
        format!("/ip4/127.0.0.1/tcp/{}/http", self.port)
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn n_requests(&self) -> usize {
        self.n_requests.load(Ordering::Relaxed)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn serve<F: Future<Output = Response>>(
    socket: TcpStream,
    respond: impl Fn(String) -> F,
) -> std::io::Result<()> {
    let mut socket = BufReader::new(socket);
    let mut head = String::new();
    while socket.read_line(&mut head).await? > "\r\n".len() {}
    let Some(path) = head.split(' ').nth(1) else {
        return Ok(());
    };
    let (status, body) = respond(path.to_owned()).await;
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    socket.write_all(&[head.as_bytes(), &body].concat()).await
}

/// Starts a node with a file of 50 different blocks, and returns the node, the file's CID and its
/// content.
async fn source() -> (LocalNode, String, Vec<u8>) {
    let node = LocalNode::start().await;
    let content: Vec<u8> = (0..12_500_u32).flat_map(u32::to_be_bytes).collect();
    let added = node
        .rpc
        .send("add", &[("chunker", "size-1000")], vec![content.clone()])
        .await;
    (node, added[0]["Hash"].as_str().unwrap().to_owned(), content)
}

async fn node_with(routers: &[&Server]) -> LocalNode {
    LocalNode::start_with(|config| {
        config.delegated_routers = routers.iter().map(|router| router.url()).collect();
    })
    .await
}

async fn assert_pins(node: &LocalNode, cid: &str, content: &[u8]) {
    within("the pin", node.rpc.call("pin/add", &[("arg", cid)])).await;
    assert!(
        node.rpc
            .call_raw("cat", &[("arg", cid), ("offline", "true")])
            .await
            .unwrap()
            == content
    );
}

/// Runs a pin that must not end.
async fn pin_forever(node: &LocalNode, cid: &str) {
    let outcome = node.rpc.call_raw("pin/add", &[("arg", cid)]).await;
    panic!("the pin has ended: {outcome:?}");
}

/// Asserts that a pin is still waiting after the node has had time to search.
async fn assert_does_not_pin(node: &LocalNode, cid: &str) {
    let refused = node
        .rpc
        .call_raw("pin/add", &[("arg", cid), ("timeout", "3s")])
        .await
        .unwrap_err();
    assert!(refused.contains("deadline"), "{refused}");
}

#[tokio::test]
async fn content_is_pinned_over_http_despite_broken_routers_and_providers() {
    let (source, cid, content) = source().await;
    let silent = Server::start(|_| std::future::pending()).await;
    let broken = Server::start(async |_| ("200 OK".to_owned(), b"<html>".to_vec())).await;
    let throttled = Server::gateway(&source, |n_earlier, response| match n_earlier % 20 {
        7 => {
            *response = (
                "429 Too Many Requests\r\nRetry-After: 1".to_owned(),
                Vec::new(),
            );
        }
        9 => {
            *response = (
                "200 OK\r\nContent-Type: text/html".to_owned(),
                b"Back soon".to_vec(),
            );
        }
        _ => {}
    })
    .await;
    let router = Server::router(&cid, &[silent.addr(), broken.addr(), throttled.addr()]).await;
    let node = node_with(&[&silent, &broken, &router]).await;
    assert_pins(&node, &cid, &content).await;
    assert_eq!(
        node.rpc.call("swarm/peers", &[]).await["Peers"]
            .as_array()
            .map_or(0, Vec::len),
        0
    );
    let found: Value = node
        .rpc
        .call(
            "routing/findprovs",
            &[("arg", &cid), ("num-providers", "1")],
        )
        .await;
    assert_eq!(found["Responses"][0]["Addrs"], json!([silent.addr()]));
}

#[tokio::test]
async fn a_rotten_block_does_not_keep_a_provider_from_sending_others() {
    let (source, cid, _) = source().await;
    let gateway = Server::gateway(&source, |n_earlier, response| {
        response.1[0] ^= u8::from(n_earlier == 1);
    })
    .await;
    let router = Server::router(&cid, &[gateway.addr()]).await;
    let node = node_with(&[&router]).await;

    let is_asked_for_all = async || gateway.n_requests() > 50;
    tokio::select! {
        () = pin_forever(&node, &cid) => {}
        outcome = eventually("all blocks are requested", is_asked_for_all) => outcome.unwrap(),
    }
}

#[tokio::test]
async fn provider_is_not_asked_again_for_a_block_that_was_wrong() {
    let (source, cid, _) = source().await;
    let liar = Server::gateway(&source, |_, response| response.1[0] ^= 1).await;
    let router = Server::router(&cid, &[liar.addr()]).await;
    let node = node_with(&[&router]).await;
    // The second search starts after a backoff of ten seconds, and the third attempt starts a
    // search of its own.
    for n_searches in [2, 3] {
        tokio::select! {
            () = pin_forever(&node, &cid) => {}
            outcome = eventually("the node searches", async || router.n_requests() >= n_searches) => outcome.unwrap(),
        }
    }
    assert_eq!(liar.n_requests(), 1);
    assert!(
        node.rpc
            .call_raw("block/stat", &[("arg", &cid), ("offline", "true")])
            .await
            .is_err()
    );
}

#[tokio::test]
async fn interrupted_pin_continues_from_a_provider_of_its_root() {
    let (source, cid, content) = source().await;
    let gateway = Server::gateway(&source, |_, _| ()).await;
    let router = Server::router(&cid, &[gateway.addr()]).await;
    let node = node_with(&[&router]).await;
    let root = source
        .rpc
        .call_raw("block/get", &[("arg", &cid)])
        .await
        .unwrap();
    node.rpc
        .send("block/put", &[("cid-codec", "dag-pb")], vec![root])
        .await;
    assert_pins(&node, &cid, &content).await;
}

#[tokio::test]
async fn redirects_are_not_followed() {
    let (source, cid, _) = source().await;
    let target = Server::gateway(&source, |_, _| ()).await;
    let url = target.url();
    let redirect =
        move |path| std::future::ready((format!("302 Found\r\nLocation: {url}{path}"), Vec::new()));
    let redirecting = Server::start(redirect).await;
    let router = Server::router(&cid, &[redirecting.addr()]).await;
    let node = node_with(&[&router]).await;
    tokio::select! {
        () = pin_forever(&node, &cid) => {}
        outcome = eventually("the node asks the provider", async || redirecting.n_requests() > 0) => outcome.unwrap(),
    }
    assert_does_not_pin(&node, &cid).await;
    assert_eq!(target.n_requests(), 0);
}

#[tokio::test]
async fn live_provider_is_reached_behind_many_dead_ones() {
    let (source, cid, content) = source().await;
    // Nobody accepts these connections, so each dial lasts until its timeout. Four dials at a time
    // would need minutes.
    let dead = join_all((0..80).map(|_| TcpListener::bind("127.0.0.1:0"))).await;
    let port = |listener: &std::io::Result<TcpListener>| {
        listener.as_ref().unwrap().local_addr().unwrap().port()
    };
    let dead = dead
        .iter()
        .map(|listener| format!("/ip4/127.0.0.1/tcp/{}", port(listener)));
    let router = Server::router(&cid, &dead.chain([source.addr()]).collect::<Vec<String>>()).await;
    assert_pins(&node_with(&[&router]).await, &cid, &content).await;
}

#[tokio::test]
async fn http_is_not_used_if_switched_off_or_in_a_private_network() {
    let (source, cid, _) = source().await;
    let gateway = Server::gateway(&source, |_, _| ()).await;
    let router = Server::router(&cid, &[gateway.addr()]).await;
    let dir = tempfile::tempdir().unwrap();
    node::swarm_key::save(dir.path(), &[7; 32]).unwrap();
    let with_router = |config: &mut Embedded| config.delegated_routers = vec![router.url()];
    assert_does_not_pin(&LocalNode::start_as(dir, with_router).await.unwrap(), &cid).await;
    assert_eq!(router.n_requests(), 0);
    let node = LocalNode::start_with(|config| {
        with_router(config);
        config.http_retrieval = false;
    });
    assert_does_not_pin(&node.await, &cid).await;
    assert_eq!(gateway.n_requests(), 0);
}

#[tokio::test]
async fn holders_are_looked_up_once_for_a_pin() {
    let (holder, cid, content) = source().await;
    let (stranger, ..) = source().await;
    let empty_holder = LocalNode::start().await;
    let node = LocalNode::start().await;
    let root = cid.parse::<Cid>().unwrap();
    let holders = vec![empty_holder.node.peer(), holder.node.peer()];
    let asked = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&asked);
    node.node.set_holders(Box::new(move |wanted| {
        counter.fetch_add(usize::from(*wanted == root), Ordering::Relaxed);
        holders.clone()
    }));
    for other in [&stranger, &empty_holder, &holder] {
        node.connect(other).await;
    }
    assert_pins(&node, &cid, &content).await;
    // The scheduler's own tests check the order of the requests, which here would depend on the
    // machine's load.
    assert_eq!(asked.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn unavailable_content_does_not_block_other_pins() {
    let (source, cid, content) = source().await;
    let node = LocalNode::start().await;
    node.connect(&source).await;
    let absent = |n: u32| json!({"/": Cid::new_v1(0x55, Code::Sha2_256.digest(&n.to_be_bytes())).to_string()});

    // Each pin begins with 32 wants, so eight use up the budget that all share.
    let mut stuck = Vec::new();
    for first in (0..400).step_by(50) {
        let links = Value::from_iter((first..first + 50).map(absent));
        let block = links.to_string().into_bytes();
        let put = node.rpc.send("dag/put", &[], vec![block]).await;
        stuck.push(put[0]["Cid"]["/"].as_str().unwrap().to_owned());
    }
    let stuck_pins = stuck.iter().map(|root| pin_forever(&node, root));

    let other_pin = async {
        let n_wants = async || {
            node.rpc.call("bitswap/wantlist", &[]).await["Keys"]
                .as_array()
                .map_or(0, Vec::len)
        };
        eventually("the first pins use up the budget", async || {
            n_wants().await >= 256
        })
        .await
        .unwrap();
        assert_pins(&node, &cid, &content).await;
    };
    tokio::select! {
        _ = futures::future::join_all(stuck_pins) => {}
        () = other_pin => {}
    }
}

/// Starts a provider of `source`'s blocks that responds with `status` to the first `n_failures`
/// requests for `failing`.
async fn failing_gateway(
    source: &LocalNode,
    failing: &str,
    n_failures: usize,
    status: &'static str,
) -> Server {
    let port = source.gateway_port();
    let failing = failing.to_owned();
    let n_requests = AtomicUsize::new(0);
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    Server::start(move |path| {
        let fails =
            path.contains(&failing) && n_requests.fetch_add(1, Ordering::Relaxed) < n_failures;
        let request = client.get(format!("http://127.0.0.1:{port}{path}")).send();
        async move {
            if fails {
                (status.to_owned(), Vec::new())
            } else {
                (
                    "200 OK".to_owned(),
                    request.await.unwrap().bytes().await.unwrap().to_vec(),
                )
            }
        }
    })
    .await
}

#[tokio::test]
async fn failing_block_does_not_pause_its_provider() {
    let (source, cid, content) = source().await;
    let lost = Cid::new_v1(0x55, Code::Sha2_256.digest(b"lost")).to_string();
    let gateway =
        failing_gateway(&source, &lost, usize::MAX, "500 Error\r\nRetry-After: 600").await;
    let addrs = [gateway.addr()];
    let routers = (
        Server::router(&lost, &addrs).await,
        Server::router(&cid, &addrs).await,
    );
    let node = node_with(&[&routers.0, &routers.1]).await;
    assert_does_not_pin(&node, &lost).await;
    assert_eq!(gateway.n_requests(), 1, "Retry-After applies to the block");
    let args = [("arg", cid.as_str()), ("timeout", "30s")];
    assert!(node.rpc.call_raw("cat", &args).await.unwrap() == content);
}

#[tokio::test]
async fn failed_block_is_retried_without_another_search() {
    let (source, cid, content) = source().await;
    for status in ["502 Bad Gateway", "429 Too Many Requests\r\nRetry-After: 1"] {
        let gateway = failing_gateway(&source, &cid, 1, status).await;
        let router = Server::router(&cid, &[gateway.addr()]).await;
        let node = node_with(&[&router]).await;
        within("the root", node.rpc.call("block/stat", &[("arg", &cid)])).await;
        assert_eq!(
            (router.n_requests(), gateway.n_requests()),
            (1, 2),
            "{status}"
        );
        assert_pins(&node, &cid, &content).await;
    }
}
