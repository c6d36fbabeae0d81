//! One of the two compared clusters. The baseline's `init` writes the configuration of both.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

use cluster_compat::testing::wait::LIMIT;
use cluster_types::{REVIEW_KEY, REVIEW_SUCCESSOR};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use test_support::kubo::Kubo;
use test_support::{Members, Peer, SECRET, eventually_within, set_member};

use super::comparison::{keyed, mask, parse};
use super::content::{self, UPLOADS};
use super::state::{Holders, Pinset, State, allocated_to};
use super::steps::{Api, Body, Request, Step, Vocabulary};
use super::untidy::{self, Blocks};
use super::{Baseline, Consensus, Layout, Setup, swap};
use crate::drivers::multipart;

const N_DAEMONS: usize = 2;

/// How long the daemons get to follow the pinset. A side that is not done by then is compared as
/// it is.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// These headers follow from the clock and from the length of the body.
const IGNORED_HEADERS: [&str; 3] = ["date", "content-length", "transfer-encoding"];

/// The start of the inline CIDs with which Rust peers mark a lower Go cluster.
const MARKER_PREFIX: &str = "bafkq";

/// The start of the CIDs of shards, and of the temporary pins that outlast some uploads.
const DAG_CBOR_PREFIX: &str = "bafyrei";

pub(super) struct Programs {
    pub(super) kubo: PathBuf,
    /// The `ipfs-cluster-service` of each side. Its other programs are in the same directory.
    pub(super) baseline: OsString,
    pub(super) tested: OsString,
}

/// The keys of the first side, which the later ones copy so that IDs and their order are equal.
#[derive(Default)]
pub(super) struct Identities {
    daemons: BTreeMap<usize, Value>,
    peers: BTreeMap<usize, Vec<u8>>,
}

pub(super) struct Side {
    baseline: Baseline,
    /// The service whose ctl and shell the steps run.
    program: PathBuf,
    /// The directory of the uploads, in which the programs run.
    files: tempfile::TempDir,
    cids: Vec<String>,
    /// Every CID that the pinset has had. The lock is never held across an await.
    once_pinned: Mutex<BTreeSet<String>>,
    kubo: PathBuf,
    daemons: Vec<Kubo>,
    /// The blocks that exist of an untidy cluster's half-available pin.
    pub(super) half_available: BTreeSet<String>,
    /// The cluster that uses the daemons.
    pub(super) lower: Members,
    /// The peer above that cluster, if the layout is a stack.
    upper: Option<Members>,
}

/// What starting one cluster needs.
struct Plan<'a> {
    init_program: &'a OsStr,
    program: &'a OsStr,
    consensus: Consensus,
    /// The address of each peer's daemon.
    daemons: Vec<String>,
    /// The index of the first peer among the [`Identities`].
    first_identity: usize,
}

impl Side {
    pub(super) async fn start(
        setup: Setup,
        programs: &Programs,
        program: &OsStr,
        identities: &mut Identities,
    ) -> Self {
        let files = tempfile::tempdir().unwrap();
        content::write_all(files.path());

        let mut daemons = Vec::new();
        let mut cids = Vec::new();
        let is_untidy = setup.layout == Layout::Untidy;
        let is_swapped = setup.layout == Layout::Swapped;
        for at in 0..N_DAEMONS + usize::from(is_untidy || is_swapped) {
            let daemon = start_daemon(&programs.kubo, at, identities).await;
            cids = store_uploads(&programs.kubo, &daemon, files.path()).await;
            daemons.push(daemon);
        }

        let baseline = programs.baseline.as_os_str();
        let program_unless = |layout| {
            if setup.layout == layout {
                baseline
            } else {
                program
            }
        };
        let is_stack = matches!(setup.layout, Layout::AboveGo | Layout::BelowGo);
        let plan = Plan {
            init_program: baseline,
            program: if is_swapped {
                baseline
            } else {
                program_unless(Layout::AboveGo)
            },
            consensus: setup.consensus,
            daemons: daemons.iter().map(|daemon| daemon.rpc.addr()).collect(),
            first_identity: 0,
        };

        let proxy_port = test_support::free_port();
        let proxy = format!("/ip4/127.0.0.1/tcp/{proxy_port}");
        let mut lower = start_cluster(&plan, identities, |at, config| {
            if is_untidy || is_swapped {
                untidy::configure(at, N_DAEMONS, config);
            }
            if setup.layout == Layout::ConnectorOnly {
                config["api"]["ipfsproxy"]["node_multiaddress"] = json!("/ip4/127.0.0.1/tcp/5001");
            }
            if is_stack || setup.has_factors {
                config["cluster"]["replication_factor_min"] = json!(1);
                config["cluster"]["replication_factor_max"] = json!(1);
            }
            if is_stack && at == 0 {
                config["api"]["ipfsproxy"]["listen_multiaddress"] = json!(proxy);
            }
        })
        .await;

        let mut half_available = BTreeSet::new();
        if is_untidy {
            untidy::force_init(&mut lower).await;
            untidy::retire_last(&mut lower).await;
            daemons.pop();
            half_available = untidy::pin_incomplete_content(&lower, &daemons).await;
        }

        if is_swapped {
            let old_pin = format!("/pins/{}?name=old&replication=-1", cids[0]);
            assert_eq!(lower.peers[0].rest("POST", &old_pin).await.status, 200);
            swap::meet_strangers(&mut lower, baseline).await;
            swap::start_program(&mut lower, program).await;
        }

        let mut upper = None;
        if is_stack {
            let plan = Plan {
                program: program_unless(Layout::BelowGo),
                daemons: vec![proxy],
                first_identity: N_DAEMONS,
                ..plan
            };
            upper = Some(start_cluster(&plan, identities, |_, _| {}).await);
        }

        Self {
            baseline: setup.baseline,
            program: program_unless(Layout::BelowGo).into(),
            files,
            cids,
            once_pinned: Mutex::default(),
            kubo: programs.kubo.clone(),
            daemons,
            half_available,
            lower,
            upper,
        }
    }

    /// Stops the daemon of a retired member, and gives the others the uploads again.
    pub(super) async fn reset_daemons(&mut self) {
        self.daemons.truncate(self.lower.peers.len());
        for daemon in &self.daemons {
            store_uploads(&self.kubo, daemon, self.files.path()).await;
        }
    }

    /// Returns the cluster that gets the steps.
    fn top(&self) -> &Members {
        self.upper.as_ref().unwrap_or(&self.lower)
    }

    pub(super) fn vocabulary(&self) -> Vocabulary {
        Vocabulary {
            cids: self.cids.clone(),
            peers: self.top().ids.clone(),
        }
    }

    /// Runs a step, and returns its masked response.
    pub(super) async fn send(&self, step: &Step) -> Value {
        let response = async {
            match &step.request {
                Request::Program(args) => self.run(step.api, args).await,
                Request::Http {
                    method,
                    target,
                    body,
                } => self.call(step.api, method, target, body).await,
            }
        };
        let response = tokio::time::timeout(LIMIT, response).await;
        response.unwrap_or_else(|_| panic!("no response to {step}\n{}", self.top().logs()))
    }

    pub(super) async fn run(&self, api: Api, args: &[String]) -> Value {
        let name = if api == Api::Shell {
            "ipfs-cluster-repl"
        } else {
            "ipfs-cluster-ctl"
        };
        let output = tokio::process::Command::new(self.program.with_file_name(name))
            .arg(format!(
                "--host=/unix{}",
                self.top().peers[0].path("rest").display()
            ))
            .args(args)
            .current_dir(self.files.path())
            .env("HOME", self.files.path())
            .env("TZ", "UTC")
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .unwrap();

        json!({
            "status": output.status.code(),
            "body": parse(&String::from_utf8_lossy(&output.stdout)),
            "stderr": mask(&String::from_utf8_lossy(&output.stderr)),
        })
    }

    async fn call(&self, api: Api, method: &str, target: &str, body: &Body) -> Value {
        let client = self.top().peers[0].client(&format!("{api:?}").to_lowercase());
        let request = client.request(method.parse().unwrap(), format!("http://127.0.0.1{target}"));
        let request = match body {
            Body::Empty => request,
            Body::Json(document) => request
                .header("content-type", "application/json")
                .body(document.to_string()),
            Body::Upload(name) => multipart::attach(request, &content::parts(name)),
        };

        let response = match request.send().await {
            Ok(response) => http::Response::<reqwest::Body>::from(response),
            Err(_) => return json!({ "status": "no response" }),
        };
        let (head, body) = response.into_parts();
        let Ok(body) = body.collect().await else {
            return json!({ "status": "incomplete response" });
        };

        json!({
            "status": head.status.as_u16(),
            "headers": to_value(&head.headers),
            "trailers": body.trailers().map_or_else(|| json!({}), to_value),
            "body": parse(&String::from_utf8_lossy(&body.to_bytes())),
        })
    }

    /// Waits until the daemons have followed the pinset, and returns the state.
    pub(super) async fn settled_state(&self) -> State {
        let mut state = State::default();
        let is_settled = async || {
            let pinset = pinset_of(&self.top().peers[0]).await;
            self.once_pinned
                .lock()
                .unwrap()
                .extend(pinset.keys().cloned());
            state = State {
                pinset,
                daemons: self.daemon_pins().await,
                is_stuck: false,
            };
            self.has_reached(&state).await
        };

        let settled = eventually_within(SETTLE_TIMEOUT, "", is_settled).await;
        state.is_stuck = settled.is_err();
        state
    }

    /// Returns whether all peers and daemons agree with the pinset of `state`, and are idle.
    async fn has_reached(&self, state: &State) -> bool {
        // A replaced pin stays until its successor is replicated. Against Go, that is a documented
        // difference, and it can outlast the timeout.
        let is_replaced = |pin: &Value| pin["metadata"][REVIEW_KEY] == REVIEW_SUCCESSOR;
        if self.baseline == Baseline::Release && state.pinset.values().any(is_replaced) {
            return false;
        }

        let lower_pins = pinset_of(&self.lower.peers[0]).await;
        let is_passed_down = match &self.upper {
            Some(upper) => {
                allocated_to(&state.pinset, &upper.ids[0]) == lower_pins.keys().collect()
            }
            None => state.pinset == lower_pins,
        };
        if !is_passed_down {
            return false;
        }

        for (at, peer) in self.lower.peers.iter().enumerate() {
            let held = state
                .daemons
                .iter()
                .filter(|(_, holders)| holders.contains_key(&at));
            let held = BTreeSet::from_iter(held.map(|(cid, _)| cid));
            if held != allocated_to(&lower_pins, &self.lower.ids[at])
                || pinset_of(peer).await != lower_pins
            {
                return false;
            }
        }

        let busy = "/pins?filter=pinning,unpinning,pin_queued,unpin_queued";
        let busy = self.top().peers[0].rest("GET", busy).await.text();
        busy.lines()
            .all(|row| row.contains(untidy::PIN_NAME) || row.contains("cluster_error"))
            && self.daemon_pins().await == state.daemons
    }

    async fn daemon_pins(&self) -> BTreeMap<String, Holders> {
        let mut pins: BTreeMap<String, Holders> = BTreeMap::new();
        for (at, daemon) in self.daemons.iter().enumerate() {
            for mode in ["direct", "recursive"] {
                let listing = daemon.rpc.call("pin/ls", &[("type", mode)]).await;
                for (cid, _) in listing["Keys"].as_object().into_iter().flatten() {
                    pins.entry(cid.clone()).or_default().insert(at, mode);
                }
            }
        }

        let once_pinned = self.once_pinned.lock().unwrap();
        let is_temporary =
            |cid: &String| cid.starts_with(DAG_CBOR_PREFIX) && !once_pinned.contains(cid);
        pins.retain(|cid, _| !cid.starts_with(MARKER_PREFIX) && !is_temporary(cid));
        pins
    }

    /// Collects garbage, and returns the blocks of each daemon. They then get the uploads again.
    pub(super) async fn collect(&self) -> Vec<Blocks> {
        let mut before = Vec::new();
        for daemon in &self.daemons {
            untidy::put(daemon, "raw", "garbage").await;
            before.push(untidy::blocks_of(daemon).await);
        }

        let peer = &self.top().peers[0];
        let report = peer.rest("POST", "/ipfs/gc").await.documents().remove(0);
        for id in &self.lower.ids {
            let row = &report["peer_map"][id];
            assert!(
                row["keys"].is_array() && row["error"].as_str().is_none_or(str::is_empty),
                "{report}"
            );
        }

        let mut blocks = Vec::new();
        for (daemon, before) in self.daemons.iter().zip(before) {
            let after = untidy::blocks_of(daemon).await;
            blocks.push(Blocks { before, after });
            store_uploads(&self.kubo, daemon, self.files.path()).await;
        }
        blocks
    }

    /// Unpins CIDs on every level, whether or not they are pinned.
    pub(super) async fn remove(&self, cids: &BTreeSet<String>) {
        for cluster in self.upper.iter().chain([&self.lower]) {
            for cid in cids {
                cluster.peers[0]
                    .rest("DELETE", &format!("/pins/{cid}"))
                    .await;
            }
        }

        let remaining = pinset_of(&self.lower.peers[0]).await;
        for cid in cids.iter().filter(|cid| !remaining.contains_key(*cid)) {
            for daemon in &self.daemons {
                let _ = daemon.rpc.call_raw("pin/rm", &[("arg", cid)]).await;
            }
        }
    }
}

fn to_value(headers: &http::HeaderMap) -> Value {
    let mut values: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (name, value) in headers {
        if !IGNORED_HEADERS.contains(&name.as_str()) {
            let value = mask(&String::from_utf8_lossy(value.as_bytes()));
            values.entry(name.as_str()).or_default().push(value);
        }
    }
    keyed(json!(values))
}

async fn pinset_of(peer: &Peer) -> Pinset {
    let text = mask(&peer.rest("GET", "/allocations?filter=all").await.text());
    let mut pins = Pinset::new();
    for line in text.lines() {
        let pin = keyed(serde_json::from_str(line).unwrap());
        pins.insert(pin["cid"].as_str().unwrap().to_owned(), pin);
    }

    pins.retain(|cid, pin| !cid.starts_with(MARKER_PREFIX) && pin["name"] != untidy::PIN_NAME);
    pins
}

async fn start_daemon(program: &Path, at: usize, identities: &mut Identities) -> Kubo {
    let daemon = Kubo::start(program, "127.0.0.1", |config| {
        let identity = identities
            .daemons
            .entry(at)
            .or_insert_with(|| config["Identity"].clone());
        config["Identity"] = identity.clone();
        // Unequal free space makes the allocations predictable.
        config["Datastore"]["StorageMax"] = json!(format!("{}GB", 10 * (at + 1)));
    })
    .await;
    daemon.unpin_all().await;
    daemon
}

/// Gives a daemon the blocks of all uploads, so that no pin waits. Returns their CIDs.
async fn store_uploads(program: &Path, daemon: &Kubo, files: &Path) -> Vec<String> {
    let mut cids = Vec::new();
    for upload in UPLOADS {
        let output = tokio::process::Command::new(program)
            .args([
                "--api",
                &daemon.rpc.addr(),
                "add",
                "-rQ",
                "--pin=false",
                upload,
            ])
            .env("IPFS_PATH", files)
            .current_dir(files)
            .output()
            .await
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        cids.push(String::from_utf8(output.stdout).unwrap().trim().to_owned());
    }
    cids
}

async fn start_cluster(
    plan: &Plan<'_>,
    identities: &mut Identities,
    change: impl Fn(usize, &mut Value),
) -> Members {
    let mut members = Members::init(plan.daemons.len(), |_, unused_daemon| {
        let program = plan.init_program.to_owned();
        match plan.consensus {
            Consensus::Crdt => Peer::init_program(program, unused_daemon, |_| {}),
            Consensus::Raft => Peer::init_raft_program(program, unused_daemon, SECRET, |_| {}),
        }
    })
    .await;

    for (at, peer) in members.peers.iter_mut().enumerate() {
        let number = plan.first_identity + at;
        let path = peer.path("identity.json");
        let identity = identities
            .peers
            .entry(number)
            .or_insert_with(|| std::fs::read(&path).unwrap());
        std::fs::write(&path, identity).unwrap();
        members.ids[at] = peer.id();

        let pinsvc = format!("/unix{}", peer.path("pinsvc").display());
        peer.set_program(plan.program.to_owned());
        peer.reconfigure(|config| {
            set_member(config, SECRET);
            config["cluster"]["peername"] = json!(format!("peer{number}"));
            config["cluster"]["monitor_ping_interval"] = json!("15s");
            config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": pinsvc });
            config["api"]["ipfsproxy"]["node_multiaddress"] = json!(plan.daemons[at]);
            config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(plan.daemons[at]);
            change(at, config);
        });
    }

    // Go peers learn only the address of the peer that they join.
    if members.peers.len() > N_DAEMONS {
        members.exchange_addresses();
    }
    members
        .start_and_wait_for_metrics(&Vec::from_iter(0..plan.daemons.len()))
        .await;
    members.wait_until_connected().await;
    members
}
