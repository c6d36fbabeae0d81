//! Checks that every option that the embedded node or the IPFS proxy declares as handled has an
//! effect.
//!
//! A probe sends one request with the option and without it, from the same state. The response or
//! the resulting state must differ. The probes are in `fixtures/kubo/option-probes.txt`, which
//! describes their syntax.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

use cluster_compat::rpc::commands::{
    ADD, PIN_ADD, PIN_LS, PIN_RM, PIN_UPDATE, PIN_VERIFY, REPO_GC, REPO_STAT,
};
use cluster_compat::rpc::signature::{Signature, Treatment};
use cluster_compat::testing::kubo::{FakeKubo, Rule};
use http_body_util::BodyExt as _;
use regex::Regex;
use serde_json::{Value, json};
use test_support::{Peer, cid};

use crate::drivers::local_node::{LocalNode, within};
use crate::proxy::cluster::{command, use_embedded_node};

/// A response is read up to this size if it is a stream without an end.
const MAX_POLLED_BYTES: usize = 1000;

static CID: LazyLock<Regex> = LazyLock::new(|| Regex::new("(Qm|baf)[a-zA-Z0-9]{20,}").unwrap());

/// One line of the table of probes.
struct Probe<'a> {
    /// The requests that prepare the probed one.
    before: Vec<&'a str>,
    request: &'a str,
    options: Vec<&'a str>,
    /// Selects the parts of the response that are compared, if others vary by themselves or if both
    /// requests fail.
    filter: Option<Regex>,
}

impl<'a> Probe<'a> {
    fn parse(line: &'a str) -> Self {
        let (line, filter) = line
            .split_once(" ~ ")
            .map_or((line, None), |(line, filter)| (line, Some(filter)));
        let (requests, options) = line
            .split_once(" : ")
            .unwrap_or_else(|| panic!("no options in {line}"));
        let mut before: Vec<&str> = requests.split("; ").collect();
        let request = before.pop().unwrap();
        let filter = filter.map(|text| Regex::new(text).unwrap());
        Self {
            before,
            request,
            options: options.split(' ').collect(),
            filter,
        }
    }

    fn command(&self) -> &'a str {
        self.request.split(['?', ' ']).next().unwrap()
    }
}

/// What a client can see of a request's effect.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// Whether the request failed. A probe with a filter ignores that.
    has_failed: bool,
    response: String,
    state: String,
}

/// A peer with an embedded node, and the state in which each probe starts.
struct Server {
    peer: Peer,
    /// Sends requests to the server under test.
    client: reqwest::Client,
    node: reqwest::Client,
    placeholders: Vec<(&'static str, String)>,
    initial_state: String,
}

impl Server {
    async fn start(socket: &str, mode: &str) -> Self {
        let mut peer = Peer::init(&FakeKubo::start_distinct().await.unwrap(), |config| {
            use_embedded_node(config);
            config["ipfs_connector"]["embedded"]["delegated_routers"] = json!([]);
            config["api"]["ipfsproxy"]["mode"] = mode.into();
        });
        peer.start().await;
        let client = peer.client(socket);
        let node = peer.client("node-socket");
        let placeholders = vec![("$ABSENT", cid(1).to_string())];
        let mut server = Self {
            peer,
            client,
            node,
            placeholders,
            initial_state: String::new(),
        };
        for (name, request) in [
            ("$TREE", "add?pin=false <@tree"),
            ("$FILE", "add?pin=false <file"),
        ] {
            let added = server.send(&server.node, request, b"").await.1;
            server.placeholders.push((name, last_cid(&added)));
        }
        server.reset().await;
        server.initial_state = server.state().await;
        server
    }

    /// Sends a request of the table. Returns the status, and the body followed by the trailers.
    async fn send(
        &self,
        client: &reqwest::Client,
        request: &str,
        previous: &[u8],
    ) -> (u16, Vec<u8>) {
        let mut text = request.replace("$LAST", &last_cid(previous));
        for (name, value) in &self.placeholders {
            text = text.replace(name, value);
        }
        let (target, upload) = text
            .split_once(" <")
            .map_or((&*text, None), |(a, b)| (a, Some(b)));
        let mut request = client.post(format!("http://peer/api/v0/{target}"));
        if let Some(upload) = upload {
            request = request.header("Content-Type", "multipart/form-data; boundary=limit");
            request = request.body(multipart(upload, previous));
        }
        let response = within(target, request.send()).await.unwrap();
        let (head, mut frames) = http::Response::from(response).into_parts();
        let mut body = Vec::new();
        while let Some(frame) = within(target, frames.frame()).await {
            match frame.unwrap().into_data() {
                Ok(data) => body.extend(data),
                Err(trailers) => body.extend(format!("{:?}", trailers.trailers_ref()).bytes()),
            }
            if target.contains("&poll") && body.len() > MAX_POLLED_BYTES {
                break;
            }
        }
        (head.status.as_u16(), body)
    }

    async fn text(&self, client: &reqwest::Client, request: &str) -> String {
        let (status, body) = self.send(client, request, b"").await;
        let text = String::from_utf8(body).unwrap();
        assert_eq!(status, 200, "{request}: {text}\n{}", self.peer.log());
        text
    }

    async fn pins(&self) -> String {
        let recursive = self
            .text(&self.client, "pin/ls?stream=true&names=true&type=recursive")
            .await;
        recursive
            + &self
                .text(&self.client, "pin/ls?stream=true&names=true&type=direct")
                .await
    }

    /// Returns the pins and the root of MFS.
    async fn state(&self) -> String {
        self.pins().await + &self.text(&self.node, "files/stat?arg=/").await
    }

    /// Makes `$TREE` the only pin. MFS keeps the blocks of `$TREE` and `$FILE` in `/kept`, and has
    /// the tree as `/t`.
    async fn reset(&self) {
        let pins = self.pins().await;
        if !self.initial_state.starts_with(&format!("{pins}{{\"Hash\"")) {
            for pin in CID.find_iter(&pins) {
                self.text(&self.client, &format!("pin/rm?arg={}", pin.as_str()))
                    .await;
            }
            self.text(&self.client, "pin/add?arg=$TREE&name=tree").await;
        }
        if self.initial_state.is_empty() {
            self.text(
                &self.node,
                "files/cp?arg=/ipfs/$TREE&arg=/kept/tree&parents=true",
            )
            .await;
            self.text(&self.node, "files/cp?arg=/ipfs/$FILE&arg=/kept/file")
                .await;
        }
        if self.state().await != self.initial_state {
            self.text(&self.node, "files/rm?arg=/t&force=true").await;
            self.text(&self.node, "files/cp?arg=/ipfs/$TREE&arg=/t")
                .await;
        }
    }

    /// Runs a probe with `option` added to its request, and then restores the initial state.
    async fn run(&self, probe: &Probe<'_>, option: &str) -> Outcome {
        let mut previous = Vec::new();
        for request in &probe.before {
            previous = self.send(&self.client, request, &previous).await.1;
        }
        let (target, upload) = probe
            .request
            .split_at(probe.request.find(" <").unwrap_or(probe.request.len()));
        let separator = if target.contains('?') { '&' } else { '?' };
        let request = format!("{target}{separator}{option}{upload}");
        let (status, body) = self.send(&self.client, &request, &previous).await;
        let mut response = String::from_utf8_lossy(&body).into_owned();
        if let Some(filter) = &probe.filter {
            response = filter
                .find_iter(&response)
                .map(|found| found.as_str())
                .collect::<Vec<_>>()
                .join(" ");
        }
        let state = self.state().await;
        if state != self.initial_state {
            self.reset().await;
        }
        Outcome {
            has_failed: status != 200 && probe.filter.is_none(),
            response,
            state,
        }
    }

    /// Runs the probes of the given commands. `name` is the server's name in the table.
    async fn check(&self, name: &str, signatures: &[&Signature]) {
        let mut unprobed = BTreeSet::new();
        for signature in signatures {
            let handled = signature
                .options
                .iter()
                .filter(|option| option.treatment == Treatment::Handled);
            unprobed.extend(handled.map(|option| (signature.path, option.names[0])));
        }
        let table = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/kubo/option-probes.txt");
        let table = std::fs::read_to_string(table).unwrap();
        let mut failures = Vec::new();
        for line in table
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            if let Some((servers, exception)) = line
                .strip_prefix("except ")
                .and_then(|rest| rest.split_once(' '))
            {
                let probe = Probe::parse(exception);
                for option in probe
                    .options
                    .iter()
                    .filter(|_| servers.split(',').any(|server| server == name))
                {
                    assert!(
                        unprobed.remove(&(probe.command(), option)),
                        "needless exception: {line}"
                    );
                }
                continue;
            }
            let mut probe = Probe::parse(line);
            let command = probe.command();
            probe
                .options
                .retain(|option| unprobed.remove(&(command, option.split('=').next().unwrap())));
            if probe.options.is_empty() {
                continue;
            }
            let plain = self.run(&probe, "").await;
            for option in &probe.options {
                let option = if option.contains('=') {
                    (*option).to_owned()
                } else {
                    format!("{option}=true")
                };
                let changed = self.run(&probe, &option).await;
                if changed == plain {
                    failures.push(format!("{line}\n  {option} has no effect: {plain:?}"));
                } else if changed.has_failed && plain.has_failed
                    || changed.response.contains("could not convert")
                {
                    failures.push(format!("{line}\n  {option} is not exercised: {changed:?}"));
                }
            }
            // A difference proves nothing if the outcome varies without the option too.
            let repeated = self.run(&probe, "").await;
            if repeated != plain {
                failures.push(format!(
                    "{line}\n  the outcome varies: {plain:?}\n  {repeated:?}"
                ));
            }
        }
        assert!(failures.is_empty(), "\n{}", failures.join("\n\n"));
        assert!(
            unprobed.is_empty(),
            "add probes for these options, or declare another treatment: {unprobed:?}"
        );
    }
}

fn last_cid(response: &[u8]) -> String {
    let text = String::from_utf8_lossy(&response[..response.len().min(1 << 16)]);
    CID.find_iter(&text)
        .last()
        .map_or_else(String::new, |found| found.as_str().to_owned())
}

/// Encodes the upload that a request of the table names after `<`.
fn multipart(upload: &str, previous: &[u8]) -> Vec<u8> {
    const FILE: &str = "application/octet-stream";
    const DIRECTORY: &str = "application/x-directory";
    let content = match upload {
        "@big" => vec![b'x'; (2 << 20) + 1],
        "@previous" => previous.to_vec(),
        text => text
            .strip_prefix("0x")
            .map_or_else(|| text.into(), |digits| hex::decode(digits).unwrap()),
    };
    let parts: &[(&str, &str, &[u8])] = match upload {
        "@tree" => &[
            ("d", DIRECTORY, b""),
            ("d%2Fa", FILE, b"the content of two files"),
            ("d%2Fb", FILE, b"the content of two files"),
            ("d%2Fempty", DIRECTORY, b""),
            ("d%2Fsub", DIRECTORY, b""),
            ("d%2Fsub%2Fc", FILE, b"c"),
        ],
        _ => &[("f", FILE, &content)],
    };
    let mut body = Vec::new();
    for (name, kind, content) in parts {
        let headers = format!(
            "--limit\r\nContent-Disposition: form-data; name=\"file?mode=0750&mtime=1000\"; filename=\"{name}\"\r\n\
             Content-Type: {kind}\r\n\r\n"
        );
        body.extend_from_slice(&[headers.as_bytes(), content, b"\r\n"].concat());
    }
    body.extend_from_slice(b"--limit--\r\n");
    body
}

#[tokio::test(flavor = "multi_thread")]
async fn options_of_the_embedded_node_have_an_effect() {
    let mut server = Server::start("node-socket", "").await;
    let other = LocalNode::start().await;
    server
        .text(&server.node, &format!("swarm/connect?arg={}", other.addr()))
        .await;
    let own: Value = serde_json::from_str(&server.text(&server.node, "id").await).unwrap();
    server
        .placeholders
        .push(("$SELF", own["ID"].as_str().unwrap().to_owned()));
    server
        .placeholders
        .push(("$PEER", other.node.peer().to_string()));
    server.placeholders.push(("$ADDR", other.addr()));
    server
        .check("node", &Vec::from_iter(node::rpc_signatures()))
        .await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn options_of_the_proxy_have_an_effect_in_the_default_mode() {
    let intercepted = [
        &ADD,
        &PIN_ADD,
        &PIN_LS,
        &PIN_RM,
        &PIN_UPDATE,
        &REPO_GC,
        &REPO_STAT,
    ];
    Server::start("proxy", "")
        .await
        .check("default", &intercepted)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn options_of_the_proxy_have_an_effect_in_kubo_mode() {
    let intercepted = [
        &ADD,
        &PIN_ADD,
        &PIN_LS,
        &PIN_RM,
        &PIN_UPDATE,
        &PIN_VERIFY,
        &REPO_GC,
        &REPO_STAT,
    ];
    Server::start("proxy", "kubo")
        .await
        .check("kubo", &intercepted)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_announces_a_dag_before_it_responds_if_asked_to() {
    for mode in ["", "kubo"] {
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let mut peer = Peer::init(&daemon, |config| {
            config["api"]["ipfsproxy"]["mode"] = mode.into();
        });
        peer.start().await;
        daemon.set_rules(vec![
            Rule::reply("block/stat", "200 OK", "{\"Size\":1}"),
            Rule::reply("routing/provide", "200 OK", "{}"),
        ]);
        let requests = [
            (format!("pin/add?arg={}", cid(1)), None),
            (format!("pin/update?arg={}&arg={}", cid(1), cid(2)), None),
            ("add?pin=true".to_owned(), Some(&b"file"[..])),
        ];
        for (request, file) in requests {
            let request = format!("{request}&fast-provide-dag=true&fast-provide-wait=true");
            let response = command(&peer, "proxy", &request, file).await;
            let announcement = format!(
                "routing/provide?arg={}&recursive=true",
                last_cid(&response.body)
            );
            assert_eq!(
                daemon.n_requests(&announcement),
                1,
                "{mode:?} {request}: {response:?}"
            );
        }
    }
}
