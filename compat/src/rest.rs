//! The REST API server (port 9094) with the web UI. Its routes are in [`cluster_rest`].

use std::path::Path;
use std::sync::Arc;

use cluster_api::ClusterApi;
pub use cluster_api::server::Error;
use cluster_api::server::Server;
use cluster_config::HttpApi;
use cluster_http::conn::Layer;
pub use cluster_rest::OtherServers;
#[doc(hidden)]
pub use cluster_rest::shares;

use crate::server::server_methods;

/// The REST API server.
#[derive(Clone)]
pub struct Rest(Server);

impl Rest {
    /// Creates a server on top of `api`. Relative paths in `config` are resolved against
    /// `base_dir`.
    pub fn new(config: &HttpApi, base_dir: &Path, api: Arc<dyn ClusterApi>) -> Result<Self, Error> {
        Self::beside(OtherServers::default(), config, base_dir, api)
    }

    /// Like [`Self::new`], for a peer that has other servers too.
    pub fn beside(
        others: OtherServers,
        config: &HttpApi,
        base_dir: &Path,
        api: Arc<dyn ClusterApi>,
    ) -> Result<Self, Error> {
        let front: Option<Layer> = config.ui.then_some(ui::layer);
        cluster_rest::server(config, base_dir, api, front, others).map(Self)
    }
}

server_methods!(Rest, cluster_rest::permissions);
