//! Runs embedded IPFS nodes inside the test process, isolated from the public network.

use cluster_compat::config::Embedded;
pub(crate) use cluster_compat::testing::wait::within;
use cluster_compat::types::Multiaddr;
use node::{Node, NodeArgs, NodeOptions};
use test_support::kubo::Rpc;

/// An embedded node that listens on loopback only.
pub(crate) struct LocalNode {
    pub(crate) node: Node,
    pub(crate) rpc: Rpc,
    pub(crate) dir: tempfile::TempDir,
}

impl LocalNode {
    pub(crate) async fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap()).await.unwrap()
    }

    /// Starts a node that keeps its data in `dir`.
    pub(crate) async fn start_in(dir: tempfile::TempDir) -> Result<Self, String> {
        Self::start_as(dir, |_| ()).await
    }

    /// Starts a node after `change` has edited its configuration.
    pub(crate) async fn start_with(change: impl FnOnce(&mut Embedded)) -> Self {
        Self::start_as(tempfile::tempdir().unwrap(), change)
            .await
            .unwrap()
    }

    /// Starts a node that keeps its data in `dir`, after `change` has edited its configuration.
    pub(crate) async fn start_as(
        dir: tempfile::TempDir,
        change: impl FnOnce(&mut Embedded),
    ) -> Result<Self, String> {
        let addr = |text: &str| text.parse::<Multiaddr>().unwrap();
        let mut config = Embedded {
            swarm_listen_multiaddress: vec![
                addr("/ip4/127.0.0.1/tcp/0"),
                addr("/ip4/127.0.0.1/udp/0/quic-v1"),
            ],
            bootstrap: Vec::new(),
            api_listen_multiaddress: vec![addr("/ip4/127.0.0.1/tcp/0")],
            gateway_listen_multiaddress: vec![addr("/ip4/127.0.0.1/tcp/0")],
            mdns: false,
            ..Embedded::default()
        };
        change(&mut config);
        let args = NodeArgs {
            config,
            folder: dir.path().to_owned(),
            keypair: None,
            is_alone: true,
        };
        let node = Node::start(args, NodeOptions::default())
            .await
            .map_err(|cause| cause.to_string())?;
        let rpc = Rpc::new(&node.apis()[0]);
        Ok(Self { node, rpc, dir })
    }

    /// Returns the node's TCP swarm address, including its peer id.
    pub(crate) fn addr(&self) -> String {
        let addrs = self.node.addrs();
        let addr = addrs
            .iter()
            .find(|addr| addr.to_string().contains("/tcp/"))
            .unwrap();
        format!("{addr}/p2p/{}", self.node.peer())
    }

    /// Connects this node to `other`.
    pub(crate) async fn connect(&self, other: &Self) {
        self.rpc
            .call("swarm/connect", &[("arg", &other.addr())])
            .await;
    }

    /// Sends a `GET` request to the node's gateway.
    pub(crate) async fn get(&self, path: &str, headers: &[(&str, &str)]) -> reqwest::Response {
        self.request(reqwest::Method::GET, path, headers).await
    }

    /// Returns the port of the node's gateway.
    pub(crate) fn gateway_port(&self) -> String {
        self.node.gateways()[0]
            .to_string()
            .rsplit('/')
            .next()
            .unwrap()
            .to_owned()
    }

    /// Sends a request with any method to the node's gateway, without following redirects.
    pub(crate) async fn request(
        &self,
        method: reqwest::Method,
        path: &str,
        headers: &[(&str, &str)],
    ) -> reqwest::Response {
        let client = reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .unwrap();
        let mut request = client.request(
            method,
            format!("http://127.0.0.1:{}{path}", self.gateway_port()),
        );
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        within(path, request.send()).await.unwrap()
    }

    /// Adds a directory of files, given as paths with their content, and returns the directory's
    /// CID.
    pub(crate) async fn add_directory(&self, files: &[(&str, &[u8])]) -> String {
        for (name, bytes) in files {
            let path = format!("/made/{name}");
            let args = [
                ("arg", path.as_str()),
                ("create", "true"),
                ("parents", "true"),
                ("truncate", "true"),
            ];
            self.rpc
                .send("files/write", &args, vec![bytes.to_vec()])
                .await;
        }
        let stat = self.rpc.call("files/stat", &[("arg", "/made")]).await;
        stat["Hash"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn stop(self) -> tempfile::TempDir {
        within("the node stops", self.node.stop()).await;
        self.dir
    }
}
