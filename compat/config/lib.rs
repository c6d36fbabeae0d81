//! `service.json`, `identity.json` and the peerstore file.
//!
//! ```text
//!   file ─ json::parse ─ Document ─┬─ table ─ section   (one per component)
//!                                  │            │ ▲
//!   source URL ─ fetch ────────────┘            ▼ │
//!                                   environment ─ table
//! ```
//!
//! Loading has these steps: read the file, or fetch the URL in its `source`; apply each component's
//! keys to its defaults; validate; apply the environment variables to every component, even absent
//! ones; validate again. Errors use the Go implementation's messages, which name the invalid key.
//!
//! - [`Config::load`] writes nothing. Only [`Config::save`] writes `service.json`, and only `init`
//!   calls it.
//! - An absent section has its defaults and is marked as absent ([`Section::present`]). During
//!   loading, environment variables never make a section present.
//! - Relative paths start at the configuration directory, except `raft.data_folder`.

mod allocator;
mod api;
mod authorizations;
mod blockstore;
mod cluster;
mod crdt;
mod datastore;
mod declare;
mod disk;
mod edit;
mod embedded;
mod engines;
mod error;
mod file;
pub mod flat;
mod gateways;
pub mod hosts;
mod identity;
mod import;
mod informer;
mod ipfs;
mod json;
mod limits;
mod local;
mod log;
mod monitor;
mod names;
mod network;
mod observe;
pub mod peerstore;
pub mod pem;
mod provide;
mod proxy;
mod raft;
mod remote;
mod section;
mod settings;
mod source;
mod source_cache;
mod tracker;
mod undo;
mod unknown;
mod value;
mod verify;
mod writes;

#[cfg(test)]
mod manual;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

pub use cluster_types::go::system::go_error;

pub use self::allocator::Balanced;
pub use self::api::HttpApi;
pub use self::authorizations::Authorizations;
pub use self::blockstore::{BlockDirectory, Blockstore};
pub use self::cluster::{
    Cluster, ConnectionManager, Pubsub, Repair, ResourceManager, parse_secret,
};
pub use self::crdt::{Batching, Compaction, Crdt};
pub use self::datastore::{Badger, Badger3, Datastore, Leveldb, Lmdb, Pebble};
use self::declare::TableMapping as _;
pub use self::disk::{make_folder, read_text, write_private};
pub use self::edit::{with_connector_value, with_storage_limit, with_value};
pub use self::embedded::Embedded;
pub use self::error::Error;
use self::file::{Document, SECTIONS};
pub use self::gateways::{PublicGateway, PublicGateways};
pub use self::identity::Identity;
pub use self::import::Import;
pub use self::informer::{Disk, DiskMetric, PinQueue, Tags};
pub use self::ipfs::{ApiAuth, IpfsHttp};
use self::json::{Json, Writer};
pub use self::limits::{Limits, TokenLimits};
pub use self::local::LocalApi;
pub use self::log::Log;
pub use self::monitor::Pubsubmon;
pub use self::names::{Names, is_domain, source_path};
pub use self::network::NodeNetwork;
pub use self::observe::{Metrics, Tracing};
pub use self::provide::{ProvideStrategy, StrategyError};
pub use self::proxy::Proxy;
pub use self::raft::Raft;
pub use self::remote::RemoteApi;
use self::section::DynComponent;
pub use self::section::{Env, Section};
pub use self::settings::{Setting, SettingKind};
pub use self::source::display_source;
pub use self::tracker::Stateless;
pub use self::undo::Undo;
use self::unknown::Shape;
pub use self::unknown::suggest_key;
pub use self::verify::Verify;
pub use self::writes::Writes;

/// The consensus mode of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consensus {
    /// CRDT consensus: the pinset is an eventually consistent replicated set.
    Crdt,
    /// Raft consensus: changes to the pinset go through a replicated log.
    Raft,
}

/// The datastore section to write into a new configuration. Data is stored in LMDB regardless of
/// this choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    /// Selects the `datastore.badger` section (Badger 1) for a new configuration file.
    Badger,
    /// Selects the `datastore.badger3` section (Badger 3) for a new configuration file.
    Badger3,
    /// Selects the `datastore.leveldb` section for a new configuration file.
    Leveldb,
    /// Selects the `datastore.lmdb` section for a new configuration file.
    Lmdb,
    /// Selects the `datastore.pebble` section for a new configuration file.
    Pebble,
}

/// A component that ipfs-cluster-rs does not recognise. It is preserved so that saving does not
/// drop it.
#[derive(Debug, Clone, PartialEq)]
struct UnknownComponent {
    section: usize,
    name: String,
    json: String,
}

/// The complete configuration of a peer, as in `service.json`.
#[derive(Debug, Clone)]
pub struct Config {
    /// The configuration directory, which contains `service.json`. Relative paths start here.
    pub folder: PathBuf,
    /// The URL the configuration was loaded from, if the file names one.
    pub source: Option<String>,
    /// Settings of the peer itself (`cluster`).
    pub cluster: Cluster,
    /// Settings of CRDT consensus (`consensus.crdt`).
    pub crdt: Section<Crdt>,
    /// Settings of Raft consensus (`consensus.raft`).
    pub raft: Section<Raft>,
    /// Settings of the REST API (`api.restapi`).
    pub restapi: Section<HttpApi>,
    /// The users of this machine who need no credentials (`api.local`).
    pub local: Section<LocalApi>,
    /// Addresses of the REST API for other machines (`api.remote`).
    pub remote: Section<RemoteApi>,
    /// Settings of the pinning service API (`api.pinsvcapi`).
    pub pinsvcapi: Section<HttpApi>,
    /// Settings of the IPFS proxy (`api.ipfsproxy`).
    pub ipfsproxy: Section<Proxy>,
    /// Limits on the requests of scoped tokens (`api.limits`).
    pub limits: Section<Limits>,
    /// Settings of the embedded IPFS node (`ipfs_connector.embedded`).
    pub embedded: Section<Embedded>,
    /// Settings of the embedded IPFS node's block store (`ipfs_connector.blockstore`).
    pub blockstore: Section<Blockstore>,
    /// Settings of the embedded IPFS node's role in the IPFS network (`ipfs_connector.network`).
    pub network: Section<NodeNetwork>,
    /// The defaults with which the embedded IPFS node adds files (`ipfs_connector.import`).
    pub import: Section<Import>,
    /// The host names and IPNS keys of published names (`ipfs_connector.names`).
    pub names: Section<Names>,
    /// Settings of the client for an external IPFS daemon (`ipfs_connector.ipfshttp`).
    pub ipfshttp: Section<IpfsHttp>,
    /// Settings of the pin tracker (`pin_tracker.stateless`).
    pub stateless: Section<Stateless>,
    /// Settings of the periodic verification of pinned blocks (`pin_tracker.verify`).
    pub verify: Section<Verify>,
    /// Limits on the removed pins that can be restored (`pin_tracker.undo`).
    pub undo: Section<Undo>,
    /// When a write is acknowledged (`pin_tracker.writes`).
    pub writes: Section<Writes>,
    /// Settings of the peer monitor (`monitor.pubsubmon`).
    pub pubsubmon: Section<Pubsubmon>,
    /// Settings of the allocator (`allocator.balanced`).
    pub balanced: Section<Balanced>,
    /// Settings of the disk informer (`informer.disk`).
    pub disk: Section<Disk>,
    /// Settings of the tags informer (`informer.tags`).
    pub tags: Section<Tags>,
    /// Settings of the pin queue informer (`informer.pinqueue`).
    pub pinqueue: Section<PinQueue>,
    /// How much the peer logs (`observations.log`).
    pub log: Section<Log>,
    /// Settings of the Prometheus endpoint (`observations.metrics`).
    pub metrics: Section<Metrics>,
    /// Settings of tracing (`observations.tracing`).
    pub tracing: Section<Tracing>,
    /// Settings of the datastores (`datastore`).
    pub datastore: Datastore,
    unknown_components: Vec<UnknownComponent>,
}

impl Config {
    /// Loads a configuration from `path`, or from the URL in that file's `source`, and applies the
    /// environment variables. Unknown keys are logged as warnings.
    pub async fn load(path: &Path, env: &Env) -> Result<Self, Error> {
        let config_dir = path.parent().unwrap_or(Path::new("."));
        let (text, name) = Self::read_file(path)?;
        let source = source_of(&text, &name)?;
        if source.is_empty() {
            return Self::parse_named(&text, Some(&name), config_dir, env);
        }

        let fetched = source::fetch(&source).await?;
        Self::parse_remote(&fetched, &source, config_dir, env).await
    }

    /// Returns the content of a file and its name for error messages.
    fn read_file(path: &Path) -> Result<(String, String), Error> {
        let text = read_text(path).inspect_err(|reason| {
            tracing::error!(target: "config", "error reading the configuration file: {reason}");
        })?;
        Ok((text, path.display().to_string()))
    }

    /// Parses a configuration that was fetched from the URL `source`.
    async fn parse_remote(
        text: &str,
        source: &str,
        config_dir: &Path,
        env: &Env,
    ) -> Result<Self, Error> {
        let name = display_source(source);
        let nested = source_of(text, &name)?;
        if !nested.is_empty() {
            // If this URL fails too, that is the error which the user sees.
            source::fetch(&nested).await?;
            return Err(Error::NestedSource);
        }

        let mut config = Self::parse_named(text, Some(name.as_str()), config_dir, env)?;
        config.source = Some(source.to_owned());
        Ok(config)
    }

    /// Parses a configuration and applies the environment variables. The `source` key is ignored.
    /// Relative paths start at `config_dir`.
    pub fn parse(text: &str, config_dir: &Path, env: &Env) -> Result<Self, Error> {
        Self::parse_named(text, None, config_dir, env)
    }

    /// Parses a configuration. `name` identifies it in messages. Without a name, unknown and
    /// repeated keys pass.
    fn parse_named(
        text: &str,
        name: Option<&str>,
        config_dir: &Path,
        env: &Env,
    ) -> Result<Self, Error> {
        let json = parse_json(text, name)?;
        let document = Document::new(&json).inspect_err(log_malformed)?;

        let mut config = Self::absent(config_dir);
        if let Some(cluster) = document.cluster {
            section::load(&mut config.cluster, cluster, config_dir)?;
        } else if let Some(key) = file::flat_key(&json) {
            return Err(Error::FlatLayout(key));
        } else {
            config.cluster = Cluster::undefined();
        }

        if let Some(name) = name {
            let shape = config.shape();
            unknown::check_access_keys(&json, &shape, name)?;
            unknown::warn(&json, &shape, name);
        }

        config.load_components(&document, config_dir)?;
        // The file must be valid by itself, even if a variable would correct it.
        config.validate()?;
        config.apply_env(env, false)?;

        // These rules span two sections, so they wait until both have their final values.
        config.names.check_against(&config.embedded)?;
        if config.network.private {
            config.names.check_followed_are_not_served()?;
        }

        if !config.balanced.present {
            config.balanced.value = Balanced::when_absent();
        }
        Ok(config)
    }

    /// Loads every component that `document` contains, and keeps the JSON of unknown ones.
    fn load_components(&mut self, document: &Document<'_>, config_dir: &Path) -> Result<(), Error> {
        let mut known: Vec<(usize, &'static str)> = Vec::new();
        for (section, component) in self.components_mut() {
            known.push((section, component.key()));

            let json = document.component(section, component.key());
            component.set_present(json.is_some());
            if let Some(json) = json {
                component
                    .load(json, config_dir)
                    .inspect_err(|reason| tracing::error!(target: "config", "{reason}"))?;
            }
        }

        for section in 0..SECTIONS.len() {
            for (name, json) in document.components(section) {
                if !known.contains(&(section, *name)) {
                    self.unknown_components.push(UnknownComponent {
                        section,
                        name: (*name).to_owned(),
                        json: json.raw.to_owned(),
                    });
                }
            }
        }
        Ok(())
    }

    /// Returns the configuration that `init` writes: [`Self::defaults`] with the environment
    /// variables applied.
    pub fn init(
        consensus: Consensus,
        engine: Engine,
        config_dir: &Path,
        env: &Env,
    ) -> Result<Self, Error> {
        let mut config = Self::defaults(consensus, engine, config_dir);
        config.apply_env(env, true)?;
        Ok(config)
    }

    /// Returns the default configuration with a new random secret. Of the consensus and datastore
    /// sections, only the chosen consensus and, for CRDT, the chosen datastore are present.
    pub fn defaults(consensus: Consensus, engine: Engine, config_dir: &Path) -> Self {
        let mut config = Self::absent(config_dir);
        config.cluster = Cluster::with_new_secret();

        for (_, component) in config.components_mut() {
            component.set_present(true);
        }
        config.embedded.present = false;
        config.blockstore.present = false;
        config.network.present = false;
        config.import.present = false;
        config.names.present = false;
        config.verify.present = false;
        config.undo.present = false;
        config.writes.present = false;
        config.log.present = false;
        config.limits.present = false;
        config.local.present = false;
        config.remote.present = false;

        config.raft.present = consensus == Consensus::Raft;
        config.crdt.present = consensus == Consensus::Crdt;

        let chosen = (consensus == Consensus::Crdt).then_some(engine);
        let datastore = &mut config.datastore;
        datastore.badger.present = chosen == Some(Engine::Badger);
        datastore.badger3.present = chosen == Some(Engine::Badger3);
        datastore.leveldb.present = chosen == Some(Engine::Leveldb);
        datastore.lmdb.present = chosen == Some(Engine::Lmdb);
        datastore.pebble.present = chosen == Some(Engine::Pebble);

        config
    }

    /// Applies the environment variables to the components and validates them. `only_present` skips
    /// absent components.
    pub fn apply_env(&mut self, env: &Env, only_present: bool) -> Result<(), Error> {
        let config_dir = self.folder.clone();
        for (_, component) in self.components_mut() {
            if !only_present || component.is_present() {
                component.apply_env(env, &config_dir)?;
            }
        }

        if only_present && !self.datastore.lmdb.present {
            // Data is stored in LMDB whichever datastore section the file has. So if the
            // environment changes an `lmdb` setting, the section is marked as present in order to
            // be saved.
            self.datastore.lmdb.apply_env(env, &config_dir)?;
            self.datastore.lmdb.present = self.datastore.lmdb.value != Lmdb::default();
        }

        section::apply_env(&mut self.cluster, env, &config_dir)
    }

    /// Validates every component, including absent ones.
    pub fn validate(&mut self) -> Result<(), Error> {
        section::Component::validate(&self.cluster)
            .map_err(|cause| Error::within("cluster section failed to validate", cause))?;
        for (_, component) in self.components_mut() {
            let context = format!("{} failed to validate", component.key());
            component
                .validate()
                .map_err(|cause| Error::within(&context, cause))?;
        }
        Ok(())
    }

    /// Returns the consensus whose section is present, or `None` if neither or both are.
    pub fn consensus(&self) -> Option<Consensus> {
        match (self.crdt.present, self.raft.present) {
            (true, false) => Some(Consensus::Crdt),
            (false, true) => Some(Consensus::Raft),
            _ => None,
        }
    }

    /// Returns the content of `service.json` as the Go implementation writes it, without a final
    /// line feed. Absent components are omitted, and unrecognised ones are preserved. If `source`
    /// is set, only that key is written.
    pub fn to_json(&self) -> String {
        let mut out = Writer::new("  ");
        match &self.source {
            Some(source) => {
                out.open('{');
                out.key("source");
                out.string(source);
                out.close('}');
            }
            None => self.clone().write(&mut out, false),
        }
        out.finish()
    }

    /// Returns the configuration as JSON for logging, with all components included and secrets
    /// hidden.
    pub fn to_display_json(&self) -> String {
        let mut out = Writer::new("  ");
        self.clone().write(&mut out, true);
        out.finish()
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        let unknown_components = std::mem::take(&mut self.unknown_components);
        out.open('{');
        out.key("cluster");
        section::write_table(&mut self.cluster.to_table(false), out, display);

        let mut components = self.components_mut();
        components.retain(|(_, component)| display || component.is_present());
        for at in 0..SECTIONS.len() {
            write_section(at, &components, &unknown_components, out, display);
        }
        out.close('}');
    }

    /// Validates the configuration and writes it to `path`, readable only by its owner. Creates the
    /// configuration directory if it is missing.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        tracing::info!(target: "config", routine = true, "Saving configuration");
        self.clone().validate()?;
        make_folder(&self.folder)?;
        write_private(path, &self.to_json())
    }

    /// Returns the path of the peerstore file.
    pub fn peerstore_path(&self) -> PathBuf {
        self.cluster.peerstore_path(&self.folder)
    }

    /// Returns a configuration with default values, no secret, and every section marked as absent.
    fn absent(config_dir: &Path) -> Self {
        Self {
            folder: config_dir.to_owned(),
            source: None,
            cluster: Cluster::default(),
            crdt: Section::default(),
            raft: Section::default(),
            restapi: Section {
                present: false,
                value: HttpApi::rest(),
            },
            pinsvcapi: Section {
                present: false,
                value: HttpApi::pinsvc(),
            },
            ipfsproxy: Section::default(),
            limits: Section::default(),
            local: Section::default(),
            remote: Section::default(),
            embedded: Section::default(),
            blockstore: Section::default(),
            network: Section::default(),
            import: Section::default(),
            names: Section::default(),
            ipfshttp: Section::default(),
            stateless: Section::default(),
            verify: Section::default(),
            undo: Section::default(),
            writes: Section::default(),
            pubsubmon: Section::default(),
            balanced: Section::default(),
            disk: Section::default(),
            tags: Section::default(),
            pinqueue: Section::default(),
            log: Section::default(),
            metrics: Section::default(),
            tracing: Section::default(),
            datastore: Datastore::default(),
            unknown_components: Vec::new(),
        }
    }

    /// Returns the tree of all valid keys, for detecting unknown ones.
    fn shape(&mut self) -> Shape {
        let mut sections: Vec<(&'static str, Vec<(&'static str, Shape)>)> =
            SECTIONS.map(|name| (name, Vec::new())).into();
        for (section, component) in self.components_mut() {
            sections[section]
                .1
                .push((component.key(), component.shape()));
        }

        let sections = sections.into_iter().map(|(name, components)| {
            if components.is_empty() {
                (name, Shape::Any)
            } else {
                (name, Shape::Components(components))
            }
        });

        let cluster = section::shape_of(&mut self.cluster.to_table(false));
        Shape::Keys(
            [("source", Shape::Any), ("cluster", cluster)]
                .into_iter()
                .chain(sections)
                .collect(),
        )
    }

    /// Returns every component with the index of its section in [`SECTIONS`].
    fn components_mut(&mut self) -> Vec<(usize, &mut dyn DynComponent)> {
        let datastore = &mut self.datastore;
        vec![
            (0, &mut self.crdt),
            (0, &mut self.raft),
            (1, &mut self.ipfsproxy),
            (1, &mut self.limits),
            (1, &mut self.local),
            (1, &mut self.pinsvcapi),
            (1, &mut self.remote),
            (1, &mut self.restapi),
            (2, &mut self.blockstore),
            (2, &mut self.embedded),
            (2, &mut self.import),
            (2, &mut self.ipfshttp),
            (2, &mut self.names),
            (2, &mut self.network),
            (4, &mut self.stateless),
            (4, &mut self.undo),
            (4, &mut self.verify),
            (4, &mut self.writes),
            (5, &mut self.pubsubmon),
            (6, &mut self.balanced),
            (7, &mut self.disk),
            (7, &mut self.pinqueue),
            (7, &mut self.tags),
            (8, &mut self.log),
            (8, &mut self.metrics),
            (8, &mut self.tracing),
            (9, &mut datastore.badger),
            (9, &mut datastore.badger3),
            (9, &mut datastore.leveldb),
            (9, &mut datastore.lmdb),
            (9, &mut datastore.pebble),
        ]
    }
}

/// Writes the components of the section with index `at` in [`SECTIONS`], sorted by name. Writes
/// nothing if the section has no component.
fn write_section(
    at: usize,
    components: &[(usize, &mut dyn DynComponent)],
    unknown_components: &[UnknownComponent],
    out: &mut Writer,
    display: bool,
) {
    let known = || components.iter().filter(move |(section, _)| *section == at);
    let unknown = || {
        unknown_components
            .iter()
            .filter(move |component| component.section == at)
    };

    let mut names: Vec<&str> = known().map(|(_, component)| component.key()).collect();
    names.extend(unknown().map(|component| component.name.as_str()));
    names.sort_unstable();
    names.dedup();
    if names.is_empty() {
        return;
    }

    out.key(SECTIONS[at]);
    out.open('{');
    for name in names {
        out.key(name);
        if let Some((_, component)) = known().find(|(_, component)| component.key() == name) {
            component.write(out, display);
            continue;
        }

        let last = unknown().rfind(|component| component.name == name);
        // This JSON was parsed when it was loaded, so parsing it again cannot fail.
        if let Some(json) = last.and_then(|component| json::parse(&component.json).ok()) {
            out.reindent(&json);
        }
    }
    out.close('}');
}

/// Parses JSON. If `name` is given, errors include it as the file name.
fn parse_json<'a>(text: &'a str, name: Option<&str>) -> Result<Json<'a>, Error> {
    let parsed = json::parse(text).map_err(|cause| match name.map(str::to_owned) {
        Some(file) => Error::SyntaxInFile { file, cause },
        None => Error::Syntax(cause),
    });
    parsed.inspect_err(log_malformed)
}

fn log_malformed(reason: &Error) {
    tracing::error!(target: "config", "error parsing JSON: {reason}");
}

fn source_of(text: &str, name: &str) -> Result<String, Error> {
    let json = parse_json(text, Some(name))?;
    Document::new(&json)
        .map(|document| document.source)
        .inspect_err(log_malformed)
}
