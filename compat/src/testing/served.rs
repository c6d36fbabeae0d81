//! Serves one HTTP API on top of a fake cluster and sends test requests to it.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "tests call this, and a failed test may panic"
)]

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::ClusterApi;
use cluster_api::testing::cluster::FakeCluster;
use cluster_client::{Options, RestClient};
use cluster_config::{self as config, HttpApi};
use cluster_http::listen::Listener;
use cluster_types::parse_multiaddr;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::golden::{self, Answer, Step};
use crate::pinsvc::PinSvc;
use crate::proxy::Proxy;
use crate::rest::Rest;

/// Timeout of one HTTP exchange in a test.
pub const LIMIT: Duration = Duration::from_secs(20);

/// An HTTP API on an ephemeral port. Dropping the value stops the server.
pub struct Served {
    /// Listen address of the server.
    pub addr: SocketAddr,
    /// The fake cluster that backs the API.
    pub fake: FakeCluster,
    _serving: JoinSet<()>,
}

impl Served {
    /// Starts the REST API.
    pub async fn rest(config: &HttpApi) -> Self {
        Self::start(|api, listeners, stop| {
            Rest::new(config, Path::new("."), api)
                .unwrap()
                .serve(listeners, stop)
        })
        .await
    }

    /// Starts the Pinning Service API.
    pub async fn pinsvc(config: &HttpApi) -> Self {
        Self::start(|api, listeners, stop| {
            PinSvc::new(config, Path::new("."), api)
                .unwrap()
                .serve(listeners, stop)
        })
        .await
    }

    /// Starts the IPFS proxy.
    pub async fn proxy(config: &config::Proxy) -> Self {
        Self::start(|api, listeners, stop| {
            Proxy::new(config, Path::new("."), api)
                .unwrap()
                .serve(listeners, stop)
        })
        .await
    }

    async fn start<F: Future<Output = ()> + Send + 'static>(
        serve: impl FnOnce(Arc<dyn ClusterApi>, Vec<Listener>, CancellationToken) -> F,
    ) -> Self {
        let fake = FakeCluster::new();
        let (listener, addr) = listen().await;
        let mut serving = JoinSet::new();
        serving.spawn(serve(
            Arc::new(fake.clone()),
            vec![listener],
            CancellationToken::new(),
        ));
        Self {
            addr,
            fake,
            _serving: serving,
        }
    }

    /// Sends the request of a step and returns the response. Panics on an I/O error or a timeout.
    pub async fn exchange(&self, step: &Step) -> Answer {
        let what = format!("{} {}", step.method, step.target);
        match tokio::time::timeout(LIMIT, golden::exchange(self.addr, step)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => panic!("{what}: {error}"),
            Err(_) => panic!("{what}: no response within {LIMIT:?}"),
        }
    }

    /// Creates a REST client that is connected to this server.
    pub async fn client(&self) -> RestClient {
        let host = parse_multiaddr(&format!("/ip4/127.0.0.1/tcp/{}", self.addr.port())).unwrap();
        RestClient::new(Options {
            hosts: vec![host],
            ..Options::default()
        })
        .await
        .unwrap()
    }
}

/// Binds a listener to an ephemeral loopback port.
pub async fn listen() -> (Listener, SocketAddr) {
    let listener = Listener::bind(&parse_multiaddr("/ip4/127.0.0.1/tcp/0").unwrap())
        .await
        .unwrap();
    let port = listener
        .local_addr()
        .to_string()
        .rsplit('/')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    (listener, SocketAddr::from(([127, 0, 0, 1], port)))
}
