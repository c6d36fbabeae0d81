//! Embedded nodes in this process, which reach each other alone.

use cluster_compat::config::Embedded;
pub(crate) use cluster_compat::testing::wait::within;
use cluster_compat::types::Multiaddr;
use node::{Node, NodeArgs};
use test_support::kubo::Rpc;

/// A node that listens on this machine alone.
pub(crate) struct Local {
    pub(crate) node: Node,
    pub(crate) rpc: Rpc,
    pub(crate) folder: tempfile::TempDir,
}

impl Local {
    pub(crate) async fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap()).await.unwrap()
    }

    /// One whose data lies in `folder`.
    pub(crate) async fn start_in(folder: tempfile::TempDir) -> Result<Self, String> {
        Self::start_as(folder, |_| ()).await
    }

    /// One that is configured otherwise.
    pub(crate) async fn start_with(change: impl FnOnce(&mut Embedded)) -> Self {
        Self::start_as(tempfile::tempdir().unwrap(), change).await.unwrap()
    }

    async fn start_as(folder: tempfile::TempDir, change: impl FnOnce(&mut Embedded)) -> Result<Self, String> {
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
        let args = NodeArgs { config, folder: folder.path().to_owned(), keypair: None, is_alone: true };
        let node = Node::start(args).await.map_err(|cause| cause.to_string())?;
        let rpc = Rpc::new(&node.apis()[0]);
        Ok(Self { node, rpc, folder })
    }

    /// Its address on TCP.
    pub(crate) fn addr(&self) -> String {
        let addrs = self.node.addrs();
        let addr = addrs.iter().find(|addr| addr.to_string().contains("/tcp/")).unwrap();
        format!("{addr}/p2p/{}", self.node.peer())
    }

    /// Connects it to another.
    pub(crate) async fn meet(&self, other: &Self) {
        self.rpc.call("swarm/connect", &[("arg", &other.addr())]).await;
    }

    /// A request to its gateway.
    pub(crate) async fn get(&self, path: &str, headers: &[(&str, &str)]) -> reqwest::Response {
        self.ask(reqwest::Method::GET, path, headers).await
    }

    /// The port of its gateway.
    pub(crate) fn gateway_port(&self) -> String {
        self.node.gateways()[0].to_string().rsplit('/').next().unwrap().to_owned()
    }

    /// The same with any method.
    pub(crate) async fn ask(
        &self,
        method: reqwest::Method,
        path: &str,
        headers: &[(&str, &str)],
    ) -> reqwest::Response {
        let client = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).build().unwrap();
        let mut request = client.request(method, format!("http://127.0.0.1:{}{path}", self.gateway_port()));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        within(path, request.send()).await.unwrap()
    }

    /// Adds files of one directory, each with its name; gives the directory's CID.
    pub(crate) async fn add_folder(&self, files: &[(&str, &[u8])]) -> String {
        for (name, bytes) in files {
            let path = format!("/made/{name}");
            let args =
                [("arg", path.as_str()), ("create", "true"), ("parents", "true"), ("truncate", "true")];
            self.rpc.send("files/write", &args, vec![bytes.to_vec()]).await;
        }
        let stat = self.rpc.call("files/stat", &[("arg", "/made")]).await;
        stat["Hash"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn stop(self) -> tempfile::TempDir {
        within("the node's end", self.node.stop()).await;
        self.folder
    }
}
