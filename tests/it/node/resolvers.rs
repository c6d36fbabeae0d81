//! Tests DNSLink lookups at a DNS-over-HTTPS service.

use std::sync::Arc;

use base::task::Tasks;
use cluster_compat::http::conn::{self, ConnOptions, Handler, Request};
use cluster_compat::http::listen::Listener;
use cluster_compat::http::respond::{Body, Response};
use futures::FutureExt as _;
use hickory_proto::op::Message;
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::{RData, Record};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::kubo::Rpc;
use test_support::{Members, Peer, SECRET, free_port};

const TARGET: &str = "/ipfs/bafkqabtimvwgy3yk";

/// A service that links every domain to [`TARGET`].
struct Service {
    url: String,
    asked: Arc<Mutex<Vec<String>>>,
    tasks: Tasks,
}

impl Service {
    async fn start() -> Self {
        let port = free_port();
        let addr = format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap();
        let listener = Listener::bind(&addr).await.unwrap();

        let asked = Arc::new(Mutex::new(Vec::new()));
        let names = Arc::clone(&asked);
        let handler: Handler =
            Arc::new(move |request, _| answer(request, Arc::clone(&names)).boxed());

        let tasks = Tasks::new();
        let served = conn::serve(listener, handler, ConnOptions::default(), tasks.token());
        tasks.spawn("resolver", served);
        Self {
            url: format!("http://127.0.0.1:{port}/dns-query"),
            asked,
            tasks,
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn answer(request: Request, asked: Arc<Mutex<Vec<String>>>) -> Response {
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let mut message = Message::from_vec(&body).unwrap().into_response();
    let name = message.queries[0].name().clone();
    asked.lock().push(name.to_string());

    let text = TXT::try_from(format!("dnslink={TARGET}")).unwrap();
    message.add_answer(Record::from_rdata(name, 60, RData::TXT(text)));
    Response::new(Body::whole(message.to_vec().unwrap()))
}

/// Prepares a peer whose node uses the service for `.eth`, and returns it with its gateway's port.
async fn prepare(service: &Service, mut network: Value) -> (Members, u16) {
    let port = free_port();
    network["dns_resolvers"] = json!({ "eth.": service.url });
    let connector = json!({
        "network": network,
        "embedded": {
            "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
            "gateway_listen_multiaddress": format!("/ip4/127.0.0.1/tcp/{port}"),
            "bootstrap": [],
            "mdns": false,
        },
    });

    let members = Members::init(1, |_, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            config["ipfs_connector"] = connector.clone();
        })
    });
    (members.await, port)
}

fn node_of(members: &Members) -> Rpc {
    Rpc::with_client(members.peers[0].client("node-socket"))
}

async fn visit(port: u16, host: &str) -> String {
    let request = reqwest::Client::new().get(format!("http://127.0.0.1:{port}/"));
    let response = request.header("Host", host).send().await.unwrap();
    response.text().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn service_resolves_its_suffix_for_the_rpc_and_the_gateway() {
    let service = Service::start().await;
    let (mut members, port) = prepare(&service, json!({})).await;
    members.start().await;

    let args = [("arg", "/ipns/Site.eth")];
    assert_eq!(
        node_of(&members).call("name/resolve", &args).await["Path"],
        TARGET
    );
    assert_eq!(visit(port, "other.eth").await, "hello\n");
    assert_eq!(
        *service.asked.lock(),
        ["_dnslink.site.eth.", "_dnslink.other.eth."]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_only_gateway_does_not_ask_about_a_visitor() {
    let service = Service::start().await;
    let (mut members, port) = prepare(&service, json!({ "cluster_only_gateway": true })).await;
    members.start().await;

    visit(port, "visitor.eth").await;
    assert!(service.asked.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn private_node_has_no_service() {
    let service = Service::start().await;
    let (mut members, _) = prepare(&service, json!({})).await;
    let key = format!("/key/swarm/psk/1.0.0/\n/base16/\n{SECRET}\n");
    std::fs::write(members.peers[0].path("swarm.key"), key).unwrap();
    members.start().await;

    let args = [("arg", "DNS.Resolvers")];
    assert_eq!(
        node_of(&members).call("config", &args).await["Value"],
        json!({})
    );
}
