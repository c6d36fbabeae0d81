//! Tests the `config` commands on a configuration directory without a peer.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use cluster_compat::config::{Config, Consensus, Engine, Env};
use serde_json::{Value, json};

use super::set::{Report, change};
use super::{Context, HIDDEN, normalize};
use crate::cli::table::{Parsed, Run};

struct Peer {
    context: Context,
    _directory: tempfile::TempDir,
}

/// Parses a command line. A trailing space gives an empty argument.
fn parse(line: &str) -> Run {
    let app = crate::cli::service::app(Path::new("/x"));
    let args = line.split(' ').map(Into::into).collect();
    match app.parse(normalize(&app, args), &|_| None) {
        Parsed::Run(run) => run,
        Parsed::Done(done) => panic!("{line}: {done:?}"),
    }
}

impl Peer {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let context = Context {
            folder: directory.path().to_owned(),
            env: Env::default(),
        };
        let config = Config::defaults(Consensus::Crdt, Engine::Pebble, directory.path());
        config.save(&context.service_json()).unwrap();
        Self {
            context,
            _directory: directory,
        }
    }

    fn text(&self) -> String {
        fs::read_to_string(self.context.service_json()).unwrap()
    }

    fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut file = serde_json::from_str(&self.text()).unwrap();
        change(&mut file);
        fs::write(self.context.service_json(), format!("{file:#}")).unwrap();
    }

    fn config(&self) -> Config {
        Config::parse(&self.text(), &self.context.folder, &self.context.env).unwrap()
    }

    fn get(&self, key: &str) -> Value {
        super::get::select(self.config(), Some(key), &self.context.env)
            .unwrap()
            .value
    }

    fn set(&self, pairs: &str) -> Result<Report, String> {
        change(&self.context, &parse(&format!("config set {pairs}")))
    }
}

#[test]
fn kubo_spellings_and_negative_numbers_are_accepted() {
    for (line, command, args) in [
        ("config show", "get", &[][..]),
        ("-c config config a.b", "get", &["a.b"]),
        ("config --json a.b -1", "set", &["a.b", "-1"]),
        ("config a.b --bool true", "set", &["a.b", "true"]),
        ("config set a.b -- -x", "set", &["a.b", "-x"]),
    ] {
        let run = parse(line);
        assert_eq!(run.path, ["config", command]);
        assert_eq!(run.args, args);
    }
}

#[test]
fn value_gets_the_type_of_its_key() {
    let peer = Peer::new();
    for (key, text, expected) in [
        ("cluster.peername", "123", json!("123")),
        ("cluster.replication_factor_min", "-1", json!(-1)),
        ("cluster.repair.grace_period", "1h", json!("1h0m0s")),
        ("cluster.repair.max_bytes_per_second", "2kB", json!(2000)),
        ("observations.metrics.enable_stats", "true", json!(true)),
        ("api.restapi.allowed_hosts", "a,b", json!(["a", "b"])),
        ("api.restapi.allowed_hosts", r#"["c"]"#, json!(["c"])),
        ("informer.tags.tags", "a:b", json!({"a": "b"})),
    ] {
        peer.set(&format!("{key} {text}")).unwrap();
        assert_eq!(peer.get(key), expected);
    }
}

#[test]
fn entry_of_a_map_leaves_the_other_entries() {
    let peer = Peer::new();
    let hosts = "ipfs_connector.names.hosts";

    peer.set(&format!("{hosts}.a.org a {hosts}.b.org b"))
        .unwrap();
    assert_eq!(peer.get(hosts), json!({"a.org": "a", "b.org": "b"}));
    peer.set(&format!("{hosts}.a.org ")).unwrap();
    assert_eq!(peer.get(hosts), json!({"b.org": "b"}));
}

#[test]
fn refused_change_writes_nothing_and_says_why() {
    let peer = Peer::new();
    let before = peer.text();

    for (pairs, expected) in [
        ("cluster.peername", "a value after each key"),
        ("clutser.peer-name a", "did you mean cluster.peername?"),
        ("replication 2", "cluster.replication_factor_max"),
        ("Datastore.StorageMax 1GB", "storage_max_bytes"),
        ("cluster 1", "is a section"),
        ("cluster.peername a cluster.peername b", "twice"),
        (
            "cluster.peername a cluster.follower_mode yes",
            "true or false",
        ),
        ("cluster.replication_factor_min 2", "in one command"),
        ("cluster.replication_factor_min 0", "would use -1"),
        ("consensus.crdt.rebroadcast_interval soon", "a duration"),
        ("consensus.raft.commit_retries 2", "does not use"),
        (
            "--force consensus.raft.commit_retries 2",
            "Nothing was saved",
        ),
        (
            "api.restapi.http_listen_multiaddress /ip4/0.0.0.0/tcp/1",
            "api.remote",
        ),
        (
            "api.ipfsproxy.listen_multiaddress /ip6/::/tcp/1",
            "require_token",
        ),
        ("cluster.secret ", "--force"),
    ] {
        let error = peer.set(pairs).unwrap_err();
        assert!(error.contains(expected), "{pairs}: {error}");
        assert_eq!(peer.text(), before);
    }
}

#[test]
fn last_password_of_a_reachable_api_is_removed_only_by_force() {
    let peer = Peer::new();
    let user = "api.restapi.basic_auth_credentials.ann";
    peer.set(&format!(
        "{user} a api.restapi.http_listen_multiaddress /ip4/0.0.0.0/tcp/1"
    ))
    .unwrap();

    peer.set(&format!("{user} ")).unwrap_err();
    peer.set(&format!("--force {user} ")).unwrap();
    peer.set("cluster.peername unrelated").unwrap();
}

#[test]
fn api_behind_a_reverse_proxy_is_opened_only_by_force() {
    for api in ["restapi", "pinsvcapi", "ipfsproxy"] {
        let peer = Peer::new();
        let key = format!("api.{api}.require_token");
        peer.set(&format!("{key} true api.{api}.allowed_hosts a.example"))
            .unwrap();

        let error = peer.set(&format!("{key} false")).unwrap_err();
        assert!(error.contains("reverse proxy"), "{error}");
        peer.set(&format!("--force {key} false")).unwrap();
    }
}

#[test]
fn last_credential_of_any_api_is_removed_only_by_force() {
    for api in ["restapi", "pinsvcapi", "ipfsproxy"] {
        let peer = Peer::new();
        let user = format!("api.{api}.basic_auth_credentials.ann");
        peer.set(&format!("{user} a")).unwrap();

        let error = peer.set(&format!("{user} ")).unwrap_err();
        assert!(error.contains("would need no credentials"), "{error}");
        peer.set(&format!("--force {user} ")).unwrap();
    }
}

#[test]
fn public_host_name_needs_credentials() {
    let peer = Peer::new();
    let key = "api.restapi.allowed_hosts";

    let narrowed = peer.set(&format!("{key} a.example")).unwrap();
    assert!(narrowed.notes[0].starts_with("Warning: if a reverse proxy serves a.example"));
    peer.set(&format!("{key} localhost,nas.local")).unwrap();

    for hosts in ["b.example", ""] {
        let error = peer.set(&format!("{key} {hosts}")).unwrap_err();
        assert!(error.contains("without credentials"), "{error}");
    }
    peer.set(&format!("{key} b.example api.restapi.require_token true"))
        .unwrap();
}

#[test]
fn change_that_stops_the_peer_needs_force() {
    for (pairs, expected) in [
        (
            "api.remote.listen_multiaddress /ip4/0.0.0.0/tcp/9094",
            "both listen on port 9094",
        ),
        (
            "api.remote.listen_multiaddress /ip4/127.0.0.1/udp/1",
            "127.0.0.1:1",
        ),
        (
            "ipfs_connector.embedded.gateway_listen_multiaddress /ip4/127.0.0.1/tcp/9095",
            "port 9095",
        ),
        (
            "ipfs_connector.embedded.gateway_listen_multiaddress /ip4/127.0.0.1/tcp/4001",
            "port 4001",
        ),
        ("ipfs_connector.network.private true", "swarm.key"),
        (
            "ipfs_connector.network.denylists absent ipfs_connector.network.private true",
            "swarm.key",
        ),
        (
            "api.ipfsproxy.ssl_cert_file a.pem api.ipfsproxy.ssl_key_file b.pem",
            "a.pem",
        ),
        ("api.restapi.http_log_file absent/log", "absent/log"),
    ] {
        let peer = Peer::new();
        peer.set("--force ipfs_connector.embedded.mdns false")
            .unwrap();

        let error = peer.set(pairs).unwrap_err();
        assert!(error.contains(expected), "{pairs}: {error}");

        peer.set(&format!("--force {pairs}")).unwrap();
        let later = peer.set("cluster.peername unrelated").unwrap();
        assert!(later.notes[0].contains("will not start"), "{later:?}");
    }
}

#[test]
fn denylist_may_be_set_before_it_is_created() {
    let peer = Peer::new();
    peer.set("--force ipfs_connector.embedded.mdns false")
        .unwrap();

    let report = peer.set("ipfs_connector.network.denylists later").unwrap();
    assert!(report.saved[0].contains("later"), "{report:?}");
    assert!(
        report.notes[0].contains("will not start until"),
        "{report:?}"
    );

    fs::create_dir(peer.context.folder.join("later")).unwrap();
    let report = peer.set("cluster.peername unrelated").unwrap();
    assert!(!report.notes[0].contains("Warning"), "{report:?}");
}

#[test]
fn password_in_a_url_is_printed_only_for_its_own_key() {
    let peer = Peer::new();
    let key = "ipfs_connector.embedded.delegated_routers";
    let url = "https://ann:s3cret@router.example/a@b";

    let report = peer.set(&format!("--force {key} {url}")).unwrap();
    let shown = format!("{report:?} {}", peer.get("ipfs_connector"));
    assert!(shown.contains("@router.example/a@b") && !shown.contains("s3cret"));
    assert_eq!(peer.get(key), json!([url]));
}

#[test]
fn gateway_of_a_private_peer_is_opened_only_by_force() {
    let peer = Peer::new();
    let key = "ipfs_connector.embedded.gateway_listen_multiaddress";
    peer.set(&format!("--force {key} /ip4/127.0.0.1/tcp/1"))
        .unwrap();
    peer.set(&format!("{key} /ip4/0.0.0.0/tcp/1")).unwrap();

    node::swarm_key::save(&peer.context.folder, &[1; 32]).unwrap();
    let error = peer.set(&format!("{key} /ip6/::/tcp/1")).unwrap_err();
    assert!(error.contains("private cluster"), "{error}");
    peer.set(&format!("--force {key} /ip6/::/tcp/1")).unwrap();
}

#[test]
fn other_text_mode_and_owner_stay() {
    let peer = Peer::new();
    let path = peer.context.service_json();
    peer.edit(|file| file["_comment"] = "mine".into());
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    // Only root can give a file away.
    let _ = chown(&path, Some(1234), Some(5678));
    let access = || {
        path.metadata()
            .map(|file| (file.mode(), file.uid(), file.gid()))
            .unwrap()
    };
    let old_access = access();
    let expected = peer
        .text()
        .replace("enable_stats\": false", "enable_stats\": true");

    peer.set("observations.metrics.enable_stats true").unwrap();
    assert_eq!(peer.text(), expected);
    assert_eq!(access(), old_access);
    assert_eq!(fs::read_dir(&peer.context.folder).unwrap().count(), 1);
}

#[test]
fn new_section_changes_no_other_setting() {
    let peer = Peer::new();
    peer.edit(|file| {
        file["observations"] = Value::Null;
        file["cluster"]["resource_manager"] = Value::Null;
    });
    let before = peer.config().settings();

    peer.set(
        "observations.metrics.enable_stats true cluster.resource_manager.memory_limit_bytes 1GB",
    )
    .unwrap();
    let mut changed = peer.config().settings();
    changed.retain(|setting| !before.contains(setting));
    assert_eq!(changed.len(), 2);
}

#[test]
fn invalid_value_in_the_file_can_be_fixed() {
    let peer = Peer::new();
    peer.edit(|file| file["cluster"]["dial_peer_timeout"] = "soon".into());

    peer.set("cluster.dial_peer_timeout 5s").unwrap();
    assert_eq!(peer.get("cluster.dial_peer_timeout"), "5s");
}

#[test]
fn environment_is_named_but_never_saved() {
    let mut peer = Peer::new();
    let variables = ["CLUSTER_PEERNAME", "CLUSTER_NAMES_IPNSTTL"];
    peer.context.env = variables
        .into_iter()
        .map(|name| (name.to_owned(), "47s".to_owned()))
        .collect();

    let report = peer
        .set("cluster.peername a ipfs_connector.names.hosts.a.org a")
        .unwrap();
    assert!(report.notes[0].contains("CLUSTER_PEERNAME overrides"));
    assert!(!peer.text().contains("47s"));
    assert_eq!(peer.get("cluster.peername"), "47s");
}

#[test]
fn secret_is_printed_only_for_its_own_key() {
    let peer = Peer::new();
    let key = "api.restapi.basic_auth_credentials.ann";

    let report = peer.set(&format!("{key} s3cret")).unwrap();
    assert!(!format!("{report:?} {}", peer.get("api")).contains("s3cret"));
    assert_eq!(peer.get("cluster")["secret"], HIDDEN);
    assert_eq!(peer.get(key), "s3cret");
}

#[test]
fn remote_configuration_is_refused_with_the_variable_to_set() {
    let peer = Peer::new();
    peer.edit(|file| *file = json!({"source": "http://ann:s3cret@localhost/a"}));

    let error = peer.set("cluster.peername a").unwrap_err();
    assert!(error.contains("http://localhost/a") && error.contains("CLUSTER_PEERNAME"));
}
