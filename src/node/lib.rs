//! The embedded IPFS node: a small IPFS daemon that implements Kubo's RPC API and HTTP gateway.
//!
//! The rest of the program treats the node like any Kubo daemon. The cluster peer's connector and
//! proxy call it through a Unix socket. Only the stored blocks are also offered directly, so that a
//! download is not copied and hashed twice.
//!
//! ```text
//!   rpc ─────┬─▶ content, ipld::read ─▶ content::source ─┬─▶ blockstore
//!   gateway ─┘                                           ├─▶ network::fetch ─▶ swarm (Bitswap, DHTs), HTTP
//!                                                        └─▶ names ─▶ swarm, DNS
//! ```
//!
//! # Map
//!
//! - `rpc` dispatches Kubo's `/api/v0` endpoints from one table.
//! - `gateway` serves files, blocks and CARs over read-only HTTP.
//! - `content` pins, edits and repairs what the crate `blockstore` stores.
//! - `network` has the swarm, and fetches and announces blocks.
//! - `names` manages keys, publishes and resolves IPNS records, and resolves domains.
//! - `cluster` tells which blocks belong to the pinset, for the cluster-only gateway and
//!   `/routing/v1`.
//!
//! # Invariants
//!
//! - Acknowledged writes are durable: a block is on disk before `block/put` responds, and a pin
//!   before `pin/add` does.
//! - Garbage collection never removes a block that is pinned, being added, or being pinned (see
//!   `blockstore::lease`).
//! - Blocks and IPNS records from the network, and blocks from the disk, are verified before they
//!   are used.
//! - Request bodies and responses are streamed, and the DAG traversals of a request have memory
//!   limits (see `ipld::read`). A garbage collection keeps its marks on disk.
//! - No CID or block causes a panic. At the storage limit, new blocks are rejected with an error
//!   that starts like Kubo's.

mod cluster;
mod content;
pub mod error;
mod gateway;
mod names;
mod network;
mod rpc;
#[cfg(test)]
mod testing;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use base::task::{GRACE, Tasks};
use blockstore::blocks::Coverage;
use blockstore::{Pin, PinKind, Repo, RepoArgs, upkeep};
use bytes::Bytes;
use cluster_config::{Blockstore, Config, Embedded, Env, Identity, NodeNetwork};
use cluster_http::conn::{self, ConnOptions};
use cluster_http::listen::Listener;
use cluster_types::{Block, Cid, Multiaddr};
use futures::future::BoxFuture;
use ipld::read::{BlockSource, NewBlockSource, NewFilter};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::cluster::{Cluster, Content};
pub use self::cluster::{ClusterView, Member};
pub use self::content::collection_gate::CollectionCheck;
use self::content::collection_gate::CollectionGate;
use self::content::denylist::{Denylist, ServedBlocks};
pub use self::content::denylist::{check_denylists, denylists_in, unread_denylists};
use self::content::heal;
use self::content::mfs::Mfs;
pub use self::content::monitor::{StoreMonitor, StoreStatus, rebuild_index};
use self::content::source::{Source, StoredBlocks};
pub use self::error::Error;
use self::names::dnslink::DnsLinks;
pub use self::names::ipns::adopt_record;
pub use self::names::keystore;
pub use self::names::published::CurrentVersions;
use self::names::published::PublishedHosts;
use self::names::{Names, Replicas};
pub use self::network::connectivity::{
    ConnectivityMonitor, ConnectivityStatus, DhtState, Sighting, Visitor, VisitorError,
};
use self::network::fetch::{Fetcher, Searcher};
pub use self::network::fetch::{Holders, router_lists};
use self::network::peer_lists::PeerLists;
pub use self::network::peer_lists::adopt_peering;
use self::network::peering::Peering;
use self::network::swarm::{Swarm, SwarmArgs};
pub use self::network::swarm_key;
use self::network::{connectivity, listen, provide_strategy, swarm_options};
pub use self::rpc::PeerKeys;
pub use self::rpc::rpc_signatures;
use self::rpc::{Access, ImportSettings};

/// File name of the RPC's Unix socket in the configuration directory.
const SOCKET: &str = "node-socket";
/// File name of the node's libp2p identity in the node's directory.
pub const IDENTITY: &str = "identity.json";
/// File in the node's directory that exists while `ipfs-cluster-service adopt` has not finished.
pub const UNFINISHED_ADOPTION: &str = "adoption-unfinished";
/// Block of the empty UnixFS directory, which every new Kubo repository stores and pins.
pub const EMPTY_DIRECTORY: &[u8] = blockstore::gc::EMPTY_DIRECTORY;
/// Maximum size of a request line and headers. The limit is high because RPC arguments are sent in
/// the query string.
const MAX_HEADER_BYTES: usize = 1 << 20;
/// How long the start waits for the block index. A longer scan continues in the background.
const INDEX_START_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// Arguments of [`Node::start`].
pub struct NodeArgs {
    /// The `ipfs_connector.embedded` section of the configuration.
    pub config: Embedded,
    /// The configuration directory, which contains the RPC socket and, by default, the node's own
    /// directory.
    pub folder: PathBuf,
    /// Key pair to use instead of the identity stored in the node's directory.
    pub keypair: Option<Keypair>,
    /// Whether the node runs without a cluster peer. Only then may RPC clients shut it down.
    pub is_alone: bool,
}

/// The sections of the configuration that the node uses besides `ipfs_connector.embedded`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NodeOptions {
    /// The `ipfs_connector.blockstore` section.
    pub blockstore: Blockstore,
    /// The `ipfs_connector.network` section.
    pub network: NodeNetwork,
    /// The `ipfs_connector.import` section.
    pub import: cluster_config::Import,
    /// `ipfs_connector.names.hosts`: the published name that each host stands for.
    pub published_hosts: BTreeMap<String, String>,
    /// `ipfs_connector.names.listen_multiaddress`: the listeners that serve only these hosts.
    pub site_listeners: Vec<Multiaddr>,
    /// `ipfs_connector.names.list_directories`: whether those listeners list directories.
    pub sites_list_directories: bool,
    /// `ipfs_connector.names.serve_hidden_files`: whether sites serve such files.
    pub sites_serve_hidden_files: bool,
    /// `cluster.memory_limit`, from which the budgets of the gateway and the RPC follow. 0 selects
    /// the default budget of the gateway.
    pub memory_limit: u64,
    /// Whether garbage is collected only with the consent of [`Node::set_collection_gate`].
    pub has_collection_check: bool,
    /// The IPFS nodes whose connections are refused.
    pub gate: net::Gate,
}

impl From<&Config> for NodeOptions {
    fn from(config: &Config) -> Self {
        Self {
            blockstore: config.blockstore.value.clone(),
            network: config.network.value.clone(),
            import: config.import.value.clone(),
            published_hosts: config.names.hosts.clone(),
            site_listeners: config.names.listen_multiaddress.clone(),
            sites_list_directories: config.names.list_directories,
            sites_serve_hidden_files: config.names.serve_hidden_files,
            memory_limit: config.cluster.memory_limit,
            has_collection_check: false,
            gate: net::Gate::default(),
        }
    }
}

/// Fails if a node cannot start with a configuration, or with the files that it names. Changes
/// nothing. Performs blocking I/O.
pub fn check_settings(config: &Config) -> Result<(), Error> {
    let dir = &config.folder;
    let network = &config.network;

    ImportSettings::new(&config.import)?;
    config.embedded.router_urls().map_err(Error::start)?;
    swarm_key::read(&[&config.embedded.path(dir), dir], network.private)?;
    if !network.denylists.is_empty() {
        Denylist::load(dir, &network.denylists)?;
    }

    if let Some((chain, key)) = network.tls_paths(dir) {
        swarm_options::check_secure_listener(&config.embedded)?;
        cluster_http::tls::Server::load(&chain, &key)
            .map_err(|cause| Error::Start(format!("network.ssl_cert_file: {cause}")))?;
    }
    Ok(())
}

/// State of the node that all RPC and gateway requests share.
struct Core {
    config: Embedded,
    network: NodeNetwork,
    has_swarm_key: bool,
    import: ImportSettings,
    peer_keys: PeerKeys,
    member_blocks: OnceLock<NewBlockSource>,
    /// Serves the links of the cluster peer on the gateway.
    shared_links: OnceLock<conn::Handler>,
    denylist: Option<Arc<Denylist>>,
    gateway_budget: gateway::Budget,
    sites_list_directories: bool,
    sites_serve_hidden_files: bool,
    /// Charges the bodies of RPC requests, if there is a `memory_limit`.
    rpc_admission: Option<Arc<cluster_http::admission::Admission>>,
    repo: Repo,
    collection_gate: CollectionGate,
    /// Lets requested collections wait for each other without a thread.
    collection_turn: Arc<Semaphore>,
    swarm: Swarm,
    fetcher: Arc<Fetcher>,
    cluster: Cluster,
    content: Content,
    keypair: Keypair,
    files: Mfs,
    names: Names,
    peer_lists: Arc<PeerLists>,
    peering: Peering,
    tasks: Tasks,
    /// Cancelled when an RPC client asks the node to shut down, or its peer begins to stop.
    stop_requested: CancellationToken,
    is_alone: bool,
}

impl Core {
    /// Returns a block source for one request. An offline source does not ask other IPFS nodes.
    fn source(&self, is_offline: bool) -> Source {
        self.source_with((!is_offline).then(|| self.fetcher.session()), is_offline)
    }

    /// Like [`Self::source`] for a request that only passes content on. It works even if the node
    /// is full.
    fn reading_source(&self, is_offline: bool) -> Source {
        self.source_with(
            (!is_offline).then(|| self.fetcher.session().for_reading()),
            is_offline,
        )
    }

    /// Returns a block source for a gateway request. If the node has no connected peers, the source
    /// resolves IPNS names from local records.
    fn gateway_source(&self, is_offline: bool) -> Source {
        let session = (!is_offline).then(|| self.fetcher.session().for_gateway());
        self.source_with(session, is_offline || self.swarm.connections().is_empty())
    }

    fn source_with(
        &self,
        session: Option<network::fetch::Session>,
        has_offline_names: bool,
    ) -> Source {
        Source::new(
            self.repo.clone(),
            session,
            Some((self.names.clone(), has_offline_names)),
        )
    }

    /// Returns the addresses at which other IPFS nodes can reach this node.
    fn addrs(&self) -> Vec<Multiaddr> {
        self.swarm.addrs()
    }

    /// Returns the libp2p protocols that the node supports.
    fn protocols(&self) -> Vec<String> {
        self.swarm.protocols()
    }

    /// Queues the roots of local DAGs for announcement to the DHTs.
    fn provide(&self, cids: &[Cid]) {
        self.swarm.provide(cids);
    }

    /// Notifies Bitswap that blocks were stored, so that it sends them to the peers that are
    /// waiting for them.
    fn stored(&self, cids: &[Cid]) {
        self.swarm.stored(cids);
    }

    fn request_stop(&self) -> Result<(), Error> {
        if !self.is_alone {
            return Err(Error::message(
                "this node stops with the cluster peer it belongs to",
            ));
        }

        self.stop_requested.cancel();
        Ok(())
    }
}

/// A running embedded IPFS node.
pub struct Node {
    core: Arc<Core>,
    socket: Multiaddr,
    apis: Vec<Multiaddr>,
    gateways: Vec<Multiaddr>,
    serving: Tasks,
    store: StoreMonitor,
    connectivity: ConnectivityMonitor,
}

impl Node {
    /// Opens the repository, starts the swarm, and serves the RPC and the gateway.
    pub fn start(args: NodeArgs, options: NodeOptions) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::assemble(args, options))
    }

    async fn assemble(args: NodeArgs, options: NodeOptions) -> Result<Self, Error> {
        let NodeOptions {
            blockstore,
            network,
            import,
            published_hosts,
            site_listeners,
            sites_list_directories,
            sites_serve_hidden_files,
            memory_limit,
            has_collection_check,
            gate,
        } = options;
        let NodeArgs {
            mut config,
            folder: dir,
            keypair,
            is_alone,
        } = args;

        let import = ImportSettings::new(&import)?;

        let node_dir = config.path(&dir);
        cluster_config::make_folder(&node_dir).map_err(Error::start)?;
        check_adoption_finished(&node_dir)?;

        let keypair = match keypair {
            Some(keypair) => keypair,
            None => identity(&node_dir)?,
        };
        let secret = swarm_key::load(&[&node_dir, &dir], network.private)?;
        let denylist = Denylist::open(&dir, &network.denylists).await?;

        let scrub_interval = blockstore.scrub_interval.to_std();
        let repo_args = RepoArgs::new(&config, blockstore, &dir, keypair.public().to_peer_id());
        let repo = blocking(move || open(&repo_args)).await?;
        if network.private {
            swarm_key::mark_repository(&node_dir);
        }
        let peer_lists = Arc::new(PeerLists::open(&config.path(&dir), &config.bootstrap)?);

        let api_listeners = listen::exactly(&config.api_listen_multiaddress).await?;
        let site_listeners = listen::exactly(&site_listeners).await?;
        let gateway_listeners = listen::gateways(&config.gateway_listen_multiaddress).await?;
        let apis: Vec<_> = api_listeners.iter().map(Listener::local_addr).collect();
        let gateways: Vec<_> = gateway_listeners.iter().map(Listener::local_addr).collect();
        // The `config` RPC reports the addresses that were actually bound.
        config.api_listen_multiaddress.clone_from(&apis);
        config.gateway_listen_multiaddress.clone_from(&gateways);

        let tasks = Tasks::new();
        let collection_gate = CollectionGate::start(&repo, has_collection_check, &tasks);
        let mut options = swarm_options::load(&config, &network, &dir, &tasks).await?;
        options.gate = gate;

        let turn = net::ports::Turn::wait(&config.swarm_listen_multiaddress).await;
        config.swarm_listen_multiaddress = listen::swarm(&config.swarm_listen_multiaddress);
        let swarm_args = SwarmArgs {
            keypair: keypair.clone(),
            secret,
            listen: config.swarm_listen_multiaddress.clone(),
            options,
            peer_lists: Arc::clone(&peer_lists),
            is_alone,
            mdns: config.mdns,
            blocks: Arc::new(ServedBlocks {
                repo: repo.clone(),
                denylist: denylist.clone(),
            }),
            announced: provide_strategy::content(
                &repo,
                config.provide_strategy,
                keypair.public().to_peer_id(),
            ),
            tasks: tasks.clone(),
        };
        let swarm = Swarm::start(swarm_args).await.map_err(Error::start)?;
        drop(turn);

        let effective = Embedded {
            bootstrap: peer_lists.get().bootstrap,
            ..config.clone()
        };
        let searcher =
            Searcher::new(swarm.clone(), &effective, secret.is_some()).map_err(Error::start)?;
        let fetcher = Fetcher::start(swarm.clone(), searcher, &repo, &tasks);

        let mut resolver_urls = network.resolver_urls(&effective).map_err(Error::start)?;
        if secret.is_some() && resolver_urls.values().any(Option::is_some) {
            resolver_urls.clear();
            if !network.dns_resolvers.is_empty() {
                warn!(target: "node", "dns_resolvers is not used, because the node is private");
            }
        }
        let links = DnsLinks::new(&config.dnslinks)
            .with_published(PublishedHosts::new(&published_hosts))
            .with_resolvers(
                names::resolvers::Resolvers::new(resolver_urls),
                !network.cluster_only_gateway,
            );
        let cluster = Cluster::new(swarm.clone(), is_alone);
        let content = Content::new(cluster.clone(), repo.clone());
        let replicas = Replicas::new(
            cluster.clone(),
            network.cluster_only_gateway || network.routing_api,
        );
        let names = Names::new(
            &node_dir,
            keypair.clone(),
            repo.clone(),
            swarm.clone(),
            links,
            replicas,
            &tasks,
        );
        tasks.spawn("names", names.clone().republish(tasks.token()));
        let peering = Peering::start(swarm.clone(), &peer_lists.get().peering, tasks.clone())?;

        let core = Arc::new(Core {
            config,
            network,
            has_swarm_key: secret.is_some(),
            import,
            peer_keys: PeerKeys::generate(),
            member_blocks: OnceLock::new(),
            shared_links: OnceLock::new(),
            denylist,
            gateway_budget: gateway::Budget::new(memory_limit),
            sites_list_directories,
            sites_serve_hidden_files,
            rpc_admission: rpc::memory::admission(memory_limit),
            repo,
            collection_gate,
            collection_turn: Arc::new(Semaphore::new(1)),
            swarm,
            fetcher,
            cluster,
            content,
            keypair,
            files: Mfs::new(),
            names: names.clone(),
            peer_lists,
            peering,
            tasks: tasks.clone(),
            stop_requested: CancellationToken::new(),
            is_alone,
        });

        cluster::start(&core)?;
        let connectivity = connectivity::start(&core, &node_dir, secret.is_some(), &tasks);

        let serving = Tasks::new();
        let (socket, socket_listener) = bind_socket(&dir).await?;
        let listeners = Listeners {
            socket: socket_listener,
            apis: api_listeners,
            gateways: gateway_listeners,
            sites: site_listeners,
        };
        listeners.serve(&core, &connectivity, &serving);

        let store = start_upkeep(&core, scrub_interval);

        Ok(Self {
            core,
            socket,
            apis,
            gateways,
            serving,
            store,
            connectivity,
        })
    }

    /// Returns a handle for observing the block store.
    pub fn store(&self) -> StoreMonitor {
        self.store.clone()
    }

    /// Returns a source of the stored blocks. It fetches nothing, and does not keep the store open.
    pub fn stored_blocks(&self) -> Box<dyn BlockSource> {
        Box::new(StoredBlocks(self.core.repo.downgrade()))
    }

    /// Returns a lookup that is false only for a CID whose root block is certainly not stored. It
    /// performs blocking I/O, and does not keep the store open.
    pub fn block_index(&self) -> impl Fn(&Cid) -> bool + Send + Sync + use<> {
        let repo = self.core.repo.downgrade();
        move |cid| repo.upgrade().is_none_or(|repo| repo.may_have_root(cid))
    }

    /// Returns the keys that the cluster peer sends with its requests.
    pub fn peer_keys(&self) -> &PeerKeys {
        &self.core.peer_keys
    }

    /// Sets the function that supplies the members' blocks to a request that the cluster peer
    /// passes on. Only the first call has an effect.
    pub fn set_member_blocks(&self, blocks: NewBlockSource) {
        let _ = self.core.member_blocks.set(blocks);
    }

    /// Sets the handler to which the gateway passes the cluster peer's links. Only the first call
    /// has an effect.
    pub fn set_share_handler(&self, handler: conn::Handler) {
        let _ = self.core.shared_links.set(handler);
    }

    /// Returns whether the node is limited to a private network.
    pub fn has_swarm_key(&self) -> bool {
        self.core.has_swarm_key
    }

    /// Returns the function that applies the node's denylists to a request, if it has any.
    pub fn denylist(&self) -> Option<NewFilter> {
        let denylist = self.core.denylist.clone()?;
        Some(Box::new(move || denylist.filter()))
    }

    /// Returns a function that says which parts of the denylists are not in force. It returns
    /// nothing if all are.
    pub fn denylist_fault(&self) -> impl Fn() -> String + Send + Sync + use<> {
        let denylist = self
            .core
            .denylist
            .as_ref()
            .map(Arc::downgrade)
            .unwrap_or_default();
        move || {
            denylist
                .upgrade()
                .map(|denylist| denylist.fault())
                .unwrap_or_default()
        }
    }

    /// Returns a handle for observing the connection to the public DHT.
    pub fn connectivity(&self) -> ConnectivityMonitor {
        self.connectivity.clone()
    }

    /// Returns the address of the Unix socket through which the cluster peer calls the RPC.
    pub fn socket(&self) -> &Multiaddr {
        &self.socket
    }

    /// Returns the TCP addresses of the RPC, with the ports that were actually bound.
    pub fn apis(&self) -> &[Multiaddr] {
        &self.apis
    }

    /// Returns the addresses at which other IPFS nodes can reach this node.
    pub fn addrs(&self) -> Vec<Multiaddr> {
        self.core.addrs()
    }

    /// Returns the addresses of the HTTP gateway.
    pub fn gateways(&self) -> &[Multiaddr] {
        &self.gateways
    }

    /// Returns the peer ID of the node.
    pub fn peer(&self) -> cluster_types::PeerId {
        self.core.keypair.public().to_peer_id()
    }

    /// Sets the function that names the IPFS nodes to ask first for a DAG. Only the first call has
    /// an effect.
    pub fn set_holders(&self, holders: Holders) {
        let _ = self.core.fetcher.holders.set(holders);
    }

    /// Gives the node access to the pinset and the members. Only the first call has an effect.
    pub fn set_cluster(&self, view: ClusterView) {
        if let Some(denylist) = &self.core.denylist {
            denylist.set_members(view.trusted_nodes());
        }
        self.core.swarm.set_members(view.trusted_nodes());
        self.core.swarm.network().never_ban(view.all_nodes());
        self.core.cluster.set_view(view);
    }

    /// Sets the check that every garbage collection must pass. Until then, a node with
    /// [`NodeOptions::has_collection_check`] collects nothing. Only the first call has an effect.
    pub fn set_collection_gate(&self, check: CollectionCheck) {
        self.core.collection_gate.set_check(check);
    }

    /// Gives the node access to the versions of published names. Only the first call has an effect.
    pub fn set_versions(&self, versions: impl CurrentVersions + 'static) {
        self.core
            .names
            .links()
            .published()
            .set_versions(Box::new(versions));
    }

    /// Returns the number of stored blocks and their total size in bytes.
    pub fn stat(&self) -> (u64, u64) {
        let stat = self.core.repo.stat();
        (stat.n_objects, stat.n_bytes)
    }

    /// Makes the node fail its health check. It serves all other requests until [`Self::stop`].
    pub fn begin_shutdown(&self) {
        self.core.stop_requested.cancel();
    }

    /// Waits until an RPC client requests a shutdown.
    pub async fn asked_to_stop(&self) {
        self.core.stop_requested.cancelled().await;
    }

    /// Waits until one of the node's tasks panics, and returns the task's name.
    pub async fn panicked(&self) -> String {
        tokio::select! {
            name = self.core.tasks.panicked() => name,
            name = self.serving.panicked() => name,
        }
    }

    /// Stops the HTTP servers and then the background tasks. The repository closes when the last
    /// task ends.
    pub async fn stop(self) {
        self.serving.stop();
        self.serving.join(GRACE).await;
        self.core.tasks.stop();

        let repo = self.core.repo.clone();
        if let Err(cause) = blocking(move || Ok(repo.stop()?)).await {
            warn!(target: "node", "{cause}");
        }

        self.core.tasks.join(GRACE).await;
    }
}

/// The bound sockets of the node's HTTP servers.
struct Listeners {
    /// The Unix socket of the RPC, which needs no token.
    socket: Listener,
    apis: Vec<Listener>,
    gateways: Vec<Listener>,
    sites: Vec<Listener>,
}

impl Listeners {
    /// Starts one server in `tasks` for each socket.
    fn serve(self, core: &Arc<Core>, connectivity: &ConnectivityMonitor, tasks: &Tasks) {
        let options = ConnOptions {
            max_header_bytes: MAX_HEADER_BYTES,
            large_bodies: true,
            ..ConnOptions::default()
        };
        let spawn = |name, listener, handler| {
            tasks.spawn(name, conn::serve(listener, handler, options, tasks.token()));
        };

        let trusted = Access {
            token: String::new(),
            origins: Vec::new(),
        };
        let handler = connectivity.layer(rpc::handler(Arc::clone(core), trusted));
        spawn("node rpc", self.socket, handler);

        for listener in self.apis {
            let addr = listener.local_addr();
            info!(target: "node", routine = true, "IPFS RPC: {addr}");
            let access = Access {
                token: core.config.api_token.clone(),
                origins: origins(&addr),
            };
            spawn("node rpc", listener, rpc::handler(Arc::clone(core), access));
        }

        for listener in self.gateways {
            info!(target: "node", routine = true, "IPFS gateway: {}", listener.local_addr());
            let handler = gateway::handler(Arc::clone(core), gateway::Audience::Everything);
            spawn("node gateway", listener, with_links(core, handler));
        }

        for listener in self.sites {
            info!(target: "node", routine = true, "Published sites: {}", listener.local_addr());
            let handler = gateway::handler(Arc::clone(core), gateway::Audience::Sites);
            spawn("node sites", listener, handler);
        }
    }
}

/// Passes the cluster peer's links to it, and all other requests to the `gateway`.
fn with_links(core: &Arc<Core>, gateway: conn::Handler) -> conn::Handler {
    let core = Arc::clone(core);
    Arc::new(move |request: conn::Request, peer| {
        let is_link = cluster_types::is_share_path(request.uri().path());
        let links = core.shared_links.get().filter(|_| is_link);
        links.unwrap_or(&gateway)(request, peer)
    })
}

/// Starts the tasks that repair lost blocks, reload the denylists and maintain the block store.
/// Returns the handle that observes them.
fn start_upkeep(core: &Arc<Core>, scrub_interval: std::time::Duration) -> StoreMonitor {
    let store = StoreMonitor {
        repo: core.repo.downgrade(),
        damage: Arc::default(),
    };
    core.tasks.spawn_until_stopped(
        "node repair",
        heal::run(Arc::clone(core), Arc::clone(&store.damage)),
    );

    if let Some(denylist) = &core.denylist {
        denylist.watch(&core.tasks);
    }
    upkeep::start(&core.repo, scrub_interval, &core.tasks);
    store
}

/// Fails if `ipfs-cluster-service adopt` was interrupted in the node's directory.
fn check_adoption_finished(node_dir: &Path) -> Result<(), Error> {
    let marker = node_dir.join(UNFINISHED_ADOPTION);
    if marker.exists() {
        return Err(Error::Start(format!(
            "the adoption of a Kubo repository is unfinished; repeat `ipfs-cluster-service \
             adopt`. To give it up, and to lose the blocks that --delete-blocks has moved, \
             delete {}",
            marker.display()
        )));
    }
    Ok(())
}

/// Opens the repository. Like Kubo, it stores and pins the empty directory in a new repository.
fn open(args: &RepoArgs) -> Result<Repo, Error> {
    let repo = Repo::open(args)?;
    repo.blocks()
        .health
        .wait_for_within(Coverage::Complete, INDEX_START_TIMEOUT);

    if repo.is_new() {
        let block = empty_directory_block();
        let pin = Pin {
            kind: PinKind::Recursive,
            name: String::new(),
        };

        // A node without free space must still start, so that space can be freed.
        if let Err(cause) = repo
            .put(std::slice::from_ref(&block))
            .and_then(|()| repo.pins().set(block.cid, pin))
        {
            warn!(target: "node", "the empty directory is not stored: {cause}");
        }
    }

    Ok(repo)
}

/// Returns the block of the empty directory, with its CIDv0.
fn empty_directory_block() -> Block {
    Block {
        cid: blockstore::gc::empty_directory(),
        data: Bytes::from_static(EMPTY_DIRECTORY),
        is_spare: false,
    }
}

/// Loads the key pair from the node's directory, generating it on first use.
fn identity(dir: &Path) -> Result<Keypair, Error> {
    let path = dir.join(IDENTITY);
    let failed = |cause: cluster_config::Error| Error::Start(cause.to_string());

    if !path.exists() {
        Identity::generate()
            .and_then(|identity| identity.save(&path))
            .map_err(failed)?;
    }

    // Environment variables are ignored, because they override the cluster peer's identity and not
    // the node's.
    let (identity, _) = Identity::load(&path, &path, &Env::default()).map_err(failed)?;
    Ok(identity.keypair)
}

/// Returns the address of the RPC socket in a configuration directory, or `None` if the path is not
/// valid UTF-8.
pub fn socket_address(dir: &Path) -> Option<Multiaddr> {
    let path = dir.join(SOCKET);
    // The multiaddress encoding adds its own leading slash to the path.
    path.to_str()
        .map(|text| Multiaddr::from(Protocol::Unix(text.trim_start_matches('/').into())))
}

/// Binds the RPC socket and restricts it to this user.
async fn bind_socket(dir: &Path) -> Result<(Multiaddr, Listener), Error> {
    let path = dir.join(SOCKET);
    let addr = socket_address(dir)
        .ok_or_else(|| Error::Start(format!("{} is not UTF-8", path.display())))?;
    let listener = Listener::bind(&addr).await.map_err(Error::start)?;

    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))
        .map_err(|cause| Error::Start(format!("{}: {cause}", path.display())))?;
    Ok((addr, listener))
}

/// Returns the web origins that may call the RPC at `addr`: loopback hosts on its port. Go: Kubo
/// `core/corehttp/commands.go`.
fn origins(addr: &Multiaddr) -> Vec<String> {
    let port = net::ports::port(addr).unwrap_or_default();
    ["localhost", "127.0.0.1", "[::1]"]
        .into_iter()
        .flat_map(|host| {
            [
                format!("http://{host}:{port}"),
                format!("https://{host}:{port}"),
            ]
        })
        .collect()
}

/// Runs a job on Tokio's blocking thread pool.
async fn blocking<R: Send + 'static>(
    job: impl FnOnce() -> Result<R, Error> + Send + 'static,
) -> Result<R, Error> {
    base::task::spawn_blocking(job)
        .await
        .map_err(|_| Error::Stopped)?
}
