//! Starts the three HTTP APIs in two steps.
//!
//! The sockets are bound early, so that a port in use stops the start before the peer joins its
//! cluster. They are served once the cluster exists.

use std::sync::Arc;

use base::task::Tasks;
use cluster_compat::api::ClusterApi;
use cluster_compat::config::{Config, HttpApi, Section};
use cluster_compat::http::conn::Layer;
use cluster_compat::http::listen::Listener;
use cluster_compat::pinsvc::PinSvc;
use cluster_compat::proxy::{self, Proxy};
use cluster_compat::rest::Rest;
use cluster_compat::types::Multiaddr;
use net::Network;
use requests::Cluster;

use super::exposure::other_servers;
use super::tunnel::Tunnel;
use super::{Error, RunArgs};

/// The listeners and libp2p tunnels of the APIs. An API that is not configured has none.
pub(super) struct ApiSockets {
    rest: Vec<Listener>,
    rest_tunnels: Vec<Tunnel>,
    remote: Vec<Listener>,
    pinsvc: Vec<Listener>,
    pinsvc_tunnel: Option<Tunnel>,
    proxy: Vec<Listener>,
}

/// The addresses on which a peer listens. Unlike those in its configuration, none has port 0.
pub(super) struct BoundAddresses {
    pub(super) swarm: Vec<Multiaddr>,
    pub(super) rest: Vec<Multiaddr>,
    pub(super) proxy: Vec<Multiaddr>,
    pub(super) pinsvc: Vec<Multiaddr>,
}

impl ApiSockets {
    /// Binds the configured addresses. `tasks` runs the swarms of APIs that have their own.
    pub(super) async fn bind(
        config: &Config,
        network: &Network,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        let rest_addrs = config
            .restapi
            .present
            .then_some(&config.restapi.http_listen_multiaddress);
        let mut rest = bind(rest_addrs, "creating REST API component").await?;
        let rest_tunnels = Tunnel::for_rest(config, network, tasks).await;
        let rest_tunnels = rest_tunnels.map_err(Error::step("creating REST API component"))?;

        let remote_addrs = Some(&config.remote.listen_multiaddress);
        let remote = bind(remote_addrs, "creating REST API component").await?;

        let pinsvc_addrs = config
            .pinsvcapi
            .present
            .then_some(&config.pinsvcapi.http_listen_multiaddress);
        let mut pinsvc = bind(pinsvc_addrs, "creating Pinning Service API component").await?;
        let pinsvc_tunnel = tunnel(
            &config.pinsvcapi,
            "creating Pinning Service API component",
            tasks,
        )
        .await?;

        let proxy_addrs = config
            .ipfsproxy
            .present
            .then_some(&config.ipfsproxy.listen_multiaddress);
        let mut proxy = bind(proxy_addrs, "creating IPFS Proxy component").await?;

        if config.local.group_only {
            for listener in rest.iter_mut().chain(&mut pinsvc).chain(&mut proxy) {
                listener.restrict_to_local_users();
            }
        }

        Ok(Self {
            rest,
            rest_tunnels,
            remote,
            pinsvc,
            pinsvc_tunnel,
            proxy,
        })
    }

    pub(super) fn addresses(&self, network: &Network) -> BoundAddresses {
        let of = |listeners: &[Listener]| listeners.iter().map(Listener::local_addr).collect();
        BoundAddresses {
            swarm: network.listen_addrs(),
            rest: of(&self.rest),
            proxy: of(&self.proxy),
            pinsvc: of(&self.pinsvc),
        }
    }

    /// Starts a server for each configured API, as tasks of `apis`.
    pub(super) fn serve(
        self,
        args: &RunArgs,
        cluster: &Cluster,
        layer: Layer,
        daemon_rules: &proxy::Daemon,
        apis: &Tasks,
    ) -> Result<(), Error> {
        let RunArgs { config, folder, .. } = args;
        let api: Arc<dyn ClusterApi> = Arc::new(cluster.clone());
        let others = other_servers(config);

        if config.restapi.present {
            let rest = Rest::beside(others, &config.restapi, folder, Arc::clone(&api));
            let rest = rest
                .map_err(Error::step("creating REST API component"))?
                .layered(layer);
            for tunnel in self.rest_tunnels {
                apis.spawn(
                    "rest api over libp2p",
                    tunnel.serve(rest.server().clone(), apis.token()),
                );
            }
            apis.spawn("rest api", rest.serve(self.rest, apis.token()));
        }

        if !self.remote.is_empty() {
            let remote = Rest::beside(others, &remote_settings(config), folder, Arc::clone(&api));
            let remote = remote
                .map_err(Error::step("creating REST API component"))?
                .layered(layer);
            apis.spawn("remote rest api", remote.serve(self.remote, apis.token()));
        }

        if config.pinsvcapi.present {
            let pinsvc = PinSvc::new(&config.pinsvcapi, folder, Arc::clone(&api));
            let pinsvc = pinsvc
                .map_err(Error::step("creating Pinning Service API component"))?
                .layered(layer);
            if let Some(tunnel) = self.pinsvc_tunnel {
                apis.spawn(
                    "pinning service api over libp2p",
                    tunnel.serve(pinsvc.server().clone(), apis.token()),
                );
            }
            apis.spawn(
                "pinning service api",
                pinsvc.serve(self.pinsvc, apis.token()),
            );
        }

        if config.ipfsproxy.present {
            if config.ipfsproxy.is_kubo_mode() {
                cluster.replicate_mfs();
            }
            let proxy = Proxy::with_daemon(&config.ipfsproxy, folder, api, daemon_rules);
            let proxy = proxy
                .map_err(Error::step("creating IPFS Proxy component"))?
                .layered(layer);
            apis.spawn_until_stopped(
                "asking the daemon for its access rules",
                proxy.clone().learn_daemon_rules(),
            );
            apis.spawn("ipfs proxy", proxy.serve(self.proxy, apis.token()));
        }

        Ok(())
    }
}

/// Returns the settings of the REST API on the addresses of `api.remote`.
fn remote_settings(config: &Config) -> HttpApi {
    let mut settings = HttpApi {
        http_listen_multiaddress: config.remote.listen_multiaddress.clone(),
        require_token: true,
        // The host check stops DNS rebinding, which gains nothing without credentials.
        allowed_hosts: Vec::new(),
        ..config.restapi.value.clone()
    };

    let remote = &config.remote;
    if !remote.ssl_cert_file.is_empty() {
        settings.ssl_cert_file.clone_from(&remote.ssl_cert_file);
        settings.ssl_key_file.clone_from(&remote.ssl_key_file);
    }
    settings
}

pub(super) async fn bind(
    addrs: Option<&Vec<Multiaddr>>,
    step: &'static str,
) -> Result<Vec<Listener>, Error> {
    let mut listeners = Vec::new();
    for addr in addrs.into_iter().flatten() {
        listeners.push(Listener::bind(addr).await.map_err(Error::step(step))?);
    }
    Ok(listeners)
}

/// Starts a dedicated libp2p host for an API if the API's configuration section asks for one.
async fn tunnel(
    section: &Section<HttpApi>,
    step: &'static str,
    tasks: &Tasks,
) -> Result<Option<Tunnel>, Error> {
    let listen = if section.present {
        section.libp2p_listen_multiaddress.clone()
    } else {
        Vec::new()
    };
    Tunnel::open(section, listen, tasks)
        .await
        .map_err(Error::step(step))
}
