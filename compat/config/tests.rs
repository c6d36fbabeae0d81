//! Tests of loading and saving configurations, mostly against recordings of the Go implementation.

use std::collections::BTreeMap;
use std::path::Path;

use libp2p_identity::Keypair;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::*;

#[derive(Deserialize)]
struct Refused {
    file: String,
    error: String,
}

#[derive(Deserialize)]
struct RefusedVariables {
    env: BTreeMap<String, String>,
    error: String,
}

#[derive(Deserialize)]
struct InitWithVariables {
    consensus: String,
    datastore: String,
    env: BTreeMap<String, String>,
    file: String,
}

#[derive(Deserialize)]
struct IdentityFile {
    file: String,
    error: Option<String>,
}

fn fixture_text(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../fixtures/config")
        .join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

fn fixture<T: DeserializeOwned>(name: &str) -> T {
    serde_json::from_str(&fixture_text(name)).unwrap_or_else(|e| panic!("{name}: {e}"))
}

fn env(variables: &[(&str, &str)]) -> Env {
    variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

fn engine(name: &str) -> Engine {
    match name {
        "badger" => Engine::Badger,
        "badger3" => Engine::Badger3,
        "leveldb" => Engine::Leveldb,
        "lmdb" => Engine::Lmdb,
        "pebble" => Engine::Pebble,
        other => panic!("no engine {other}"),
    }
}

fn consensus(name: &str) -> Consensus {
    if name == "raft" {
        Consensus::Raft
    } else {
        Consensus::Crdt
    }
}

/// Replaces the placeholders for the secret and the host name in a file that Go's `init` has
/// written, and turns repair on.
fn fill(text: &str, config: &Config) -> String {
    let secret = config.cluster.secret.map(hex::encode).unwrap_or_default();
    text.replace("<secret>", &secret)
        .replace("{hostname}", &gethostname::gethostname().to_string_lossy())
        .replace(
            "\"disable_repinning\": true",
            "\"disable_repinning\": false",
        )
}

/// Returns a minimal configuration file that has `sections` in addition to `cluster`.
fn with_sections(sections: &str) -> String {
    format!(r#"{{"cluster":{{"listen_multiaddress":"/ip4/127.0.0.1/tcp/1"}}{sections}}}"#)
}

fn parse(text: &str) -> Result<Config, Error> {
    Config::parse(text, Path::new("/nowhere"), &Env::default())
}

/// Returns whether two error messages both start with a known prefix after which their text may
/// differ, because the rest of Go's message comes from a third-party library.
fn may_differ(actual: &str, expected: &str) -> bool {
    let prefixes = ["MemTableSize ("];
    prefixes
        .iter()
        .any(|prefix| actual.starts_with(prefix) && expected.starts_with(prefix))
}

/// Removes the line and column from an error, because the Go implementation does not report them.
fn without_position(text: &str) -> &str {
    text.rsplit_once(" (")
        .filter(|(_, position)| position.contains("line "))
        .map_or(text, |(reason, _)| reason)
}

#[tokio::test]
async fn invalid_configs_fail_with_go_messages() {
    let cases: Vec<Refused> = fixture("refused.json");
    assert!(cases.len() > 150);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("service.json");
    let mut wrong = Vec::new();
    // Unlike Go, this implementation accepts a byte order mark, so those cases are skipped.
    for case in cases
        .into_iter()
        .filter(|case| !case.file.starts_with('\u{feff}'))
    {
        std::fs::write(&path, &case.file).unwrap();
        let expected = case
            .error
            .replace("{folder}", &dir.path().to_string_lossy());
        match Config::load(&path, &Env::default()).await {
            Ok(_) => wrong.push(format!("loads: {}\n   not: {expected}", case.file)),
            Err(actual)
                if without_position(actual.to_string().trim_end()) != expected
                    && !may_differ(&actual.to_string(), &expected) =>
            {
                wrong.push(format!(
                    "{}\n  actual: {actual}\nexpected: {expected}",
                    case.file
                ));
            }
            Err(_) => {}
        }
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            case.file,
            "a refused file was changed"
        );
    }
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong.join("\n\n")
    );
}

#[test]
fn configs_accepted_by_go_load() {
    let cases: Vec<String> = fixture("accepted.json");
    for case in cases {
        if let Err(reason) = parse(&case) {
            panic!("{reason}: {case}");
        }
    }
}

#[test]
fn invalid_env_variables_fail_with_go_messages() {
    let cases: Vec<RefusedVariables> = fixture("refused-variables.json");
    for case in cases {
        let shown = format!("{:?}", case.env);
        let variables = case.env.into_iter().collect();
        let init = Config::init(
            Consensus::Crdt,
            Engine::Pebble,
            Path::new("/nowhere"),
            &variables,
        );
        match init {
            Ok(_) => panic!("{shown} is accepted"),
            Err(reason) => assert_eq!(reason.to_string(), case.error, "{shown}"),
        }
    }
}

#[test]
fn init_output_matches_go_byte_for_byte() {
    for name in ["pebble", "badger", "badger3", "leveldb", "raft"] {
        let engine = if name == "raft" {
            Engine::Leveldb
        } else {
            engine(name)
        };
        let config = Config::init(
            consensus(name),
            engine,
            Path::new("/nowhere"),
            &Env::default(),
        )
        .unwrap();
        let expected = fill(&fixture_text(&format!("init-{name}.json")), &config);
        assert_eq!(config.to_json(), expected, "{name}");
        let again = Config::parse(&expected, Path::new("/nowhere"), &Env::default()).unwrap();
        assert_eq!(again.to_json(), expected, "{name}, loaded and saved");
    }
}

#[test]
fn file_of_go_waits_for_a_second_machine_and_keeps_its_choice_about_repair() {
    let written = fixture_text("init-pebble.json").replace("<secret>", "");
    let config = parse(&written).unwrap();
    assert!(config.writes.waits_for_second_machine());
    assert!(config.cluster.disable_repinning);

    let chosen = with_sections(r#","pin_tracker":{"writes":{"acknowledgement":"one_machine"}}"#);
    assert!(!parse(&chosen).unwrap().writes.waits_for_second_machine());
}

#[test]
fn default_lmdb_section_is_written_empty() {
    let config = Config::init(
        Consensus::Crdt,
        Engine::Lmdb,
        Path::new("/nowhere"),
        &Env::default(),
    )
    .unwrap();
    let pebble = fill(&fixture_text("init-pebble.json"), &config);
    let (before, _) = pebble.split_once("  \"datastore\"").unwrap();
    assert_eq!(
        config.to_json(),
        format!("{before}  \"datastore\": {{\n    \"lmdb\": {{}}\n  }}\n}}")
    );

    let variables = env(&[
        ("CLUSTER_LMDB_FOLDER", "db"),
        ("CLUSTER_LMDB_MAPSIZEBYTES", "16777216"),
    ]);
    let config = Config::init(
        Consensus::Crdt,
        Engine::Lmdb,
        Path::new("/nowhere"),
        &variables,
    )
    .unwrap();
    let section =
        "\"lmdb\": {\n      \"folder\": \"db\",\n      \"map_size_bytes\": 16777216\n    }";
    assert!(config.to_json().contains(section));
    assert_eq!(
        config.datastore.lmdb.path(&config.folder),
        Path::new("/nowhere/db")
    );
}

#[test]
fn lmdb_section_may_accompany_any_datastore() {
    let chosen = |datastore: &str| {
        parse(&with_sections(&format!(r#","datastore":{{{datastore}}}"#)))
            .unwrap()
            .datastore
            .chosen()
    };
    assert_eq!(
        chosen(r#""pebble":{},"lmdb":{"folder":"db"}"#).unwrap(),
        "pebble"
    );
    assert_eq!(chosen(r#""lmdb":{},"badger":null"#).unwrap(), "lmdb");
    assert_eq!(chosen(r#""lmdb":null,"leveldb":{}"#).unwrap(), "leveldb");
    for none in ["", r#""pebble":null"#, r#""rocks":{}"#] {
        let reason = chosen(none).unwrap_err().to_string();
        assert!(
            reason.starts_with("unknown datastore: the configuration has none of"),
            "{reason}"
        );
    }
    let reason = chosen(r#""pebble":{},"lmdb":{},"badger3":{}"#)
        .unwrap_err()
        .to_string();
    assert!(
        reason.contains("has the sections datastore.badger3 and datastore.pebble; leave one"),
        "{reason}"
    );
}

#[test]
fn init_writes_lmdb_env_settings_with_any_datastore() {
    let variables = env(&[("CLUSTER_LMDB_FOLDER", "/data/db")]);
    for consensus in [Consensus::Crdt, Consensus::Raft] {
        let config =
            Config::init(consensus, Engine::Pebble, Path::new("/nowhere"), &variables).unwrap();
        let again = parse(&config.to_json()).unwrap();
        assert_eq!(
            again.datastore.lmdb.path(&again.folder),
            Path::new("/data/db")
        );
        assert_eq!(again.datastore.pebble.present, consensus == Consensus::Crdt);
    }
    let variables = env(&[
        ("CLUSTER_LMDB_FOLDER", "lmdb"),
        ("CLUSTER_LMDB_MAPSIZEBYTES", "1099511627776"),
    ]);
    let config = Config::init(
        Consensus::Crdt,
        Engine::Pebble,
        Path::new("/nowhere"),
        &variables,
    )
    .unwrap();
    assert_eq!(
        config.to_json(),
        fill(&fixture_text("init-pebble.json"), &config),
        "defaults are left out"
    );
}

#[test]
fn data_path_resolves_relative_and_home_paths() {
    let temp = tempfile::tempdir().unwrap();
    let path = |dir: &str| {
        Lmdb {
            folder: dir.to_owned(),
            ..Lmdb::default()
        }
        .path(temp.path())
    };
    assert_eq!(path("a/b"), temp.path().join("a/b"));
    assert_eq!(path("/a/b"), Path::new("/a/b"));
    let home = std::env::home_dir().unwrap();
    assert_eq!(path("~/b"), home.join("b"));
    assert_eq!(path("~b"), temp.path().join("~b"));
    // An existing directory named `~` is still used, so that data stored there is not lost.
    std::fs::create_dir(temp.path().join("~")).unwrap();
    assert_eq!(path("~/b"), temp.path().join("~/b"));
}

#[tokio::test]
async fn syntax_error_reports_line_and_column() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("service.json");
    std::fs::write(
        &path,
        "{\r\n  \"cluster\": {\r\n    \"peername\": \"ü\",,\r\n  }\r\n}",
    )
    .unwrap();
    let reason = Config::load(&path, &Env::default())
        .await
        .unwrap_err()
        .to_string();
    let position = format!("({}, line 3, column 21)", path.display());
    assert!(
        reason.starts_with("invalid character ',' looking for beginning of")
            && reason.ends_with(&position)
    );
}

/// Encodes a text as various editors save it: with a byte order mark, in UTF-16, and with CRLF or
/// CR line endings.
fn as_saved(text: &str) -> Vec<Vec<u8>> {
    let marked = format!("\u{feff}{text}");
    let units = |to_bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(to_bytes).collect();
    let ends = ["\r\n", "\r"].map(|end| text.replace('\n', end).into_bytes());
    vec![
        marked.clone().into_bytes(),
        units(u16::to_le_bytes),
        units(u16::to_be_bytes),
    ]
    .into_iter()
    .chain(ends)
    .collect()
}

#[tokio::test]
async fn files_are_read_as_editors_save_them() {
    let dir = tempfile::tempdir().unwrap();
    let path_of = |name: &str| dir.path().join(name);
    let config = Config::defaults(Consensus::Crdt, Engine::Pebble, dir.path());
    let identity = Identity::generate().unwrap();
    let peers = format!(
        "# peers\n/ip4/10.0.0.1/tcp/9096/p2p/{0}\n  /dns4/b/tcp/1/p2p/{0}\n",
        identity.id
    );
    for bytes in as_saved(&config.to_json()) {
        std::fs::write(path_of("service.json"), bytes).unwrap();
        let loaded = Config::load(&path_of("service.json"), &Env::default())
            .await
            .unwrap();
        assert_eq!(loaded.to_json(), config.to_json());
    }
    for bytes in as_saved(&identity.to_json()) {
        std::fs::write(path_of("identity.json"), bytes).unwrap();
        let loaded =
            Identity::load(&path_of("identity.json"), &path_of("none"), &Env::default()).unwrap();
        assert_eq!(loaded.0.id, identity.id);
    }
    for bytes in as_saved(&peers) {
        std::fs::write(path_of("peerstore"), bytes).unwrap();
        assert_eq!(peerstore::read(&path_of("peerstore")).unwrap().len(), 2);
    }
    for (certificate, key) in as_saved(&tls("p256.crt"))
        .into_iter()
        .zip(as_saved(&tls("p256.key")))
    {
        std::fs::write(path_of("c"), certificate).unwrap();
        std::fs::write(path_of("k"), key).unwrap();
        assert!(cluster_http::tls::Server::load(&path_of("c"), &path_of("k")).is_ok());
    }
}

fn tls(name: &str) -> String {
    fixture_text(&format!("../tls/{name}"))
}

#[test]
fn mkdir_error_names_the_blocking_file() {
    let temp = tempfile::tempdir().unwrap();
    std::fs::write(temp.path().join("file"), "").unwrap();
    let reason = make_folder(&temp.path().join("file/a/b"))
        .unwrap_err()
        .to_string();
    assert_eq!(
        reason,
        format!("mkdir {}/file: a file is in the way", temp.path().display())
    );
    make_folder(&temp.path().join("a/b")).unwrap();
    make_folder(&temp.path().join("a/b")).unwrap();
}

#[test]
fn lmdb_map_size_below_minimum_is_refused() {
    let file = with_sections(r#","datastore":{"lmdb":{"map_size_bytes":16777215}}"#);
    assert_eq!(
        parse(&file).unwrap_err().to_string(),
        "lmdb.map_size_bytes is invalid"
    );
    let file = with_sections(r#","datastore":{"lmdb":{"map_size_bytes":0}}"#);
    assert_eq!(parse(&file).unwrap().datastore.lmdb.map_size_bytes, 1 << 40);
}

#[test]
fn every_variable_is_written_by_init() {
    let cases: Vec<InitWithVariables> = fixture("init-variables.json");
    for case in cases {
        let shown = format!("{:?}", case.env);
        let variables = case.env.into_iter().collect();
        let init = Config::init(
            consensus(&case.consensus),
            engine(&case.datastore),
            Path::new("/nowhere"),
            &variables,
        );
        let config = init.unwrap_or_else(|reason| panic!("{reason}: {shown}"));
        // The Go implementation ignores the environment variable for Raft's `datastore_namespace`.
        // ipfs-cluster-rs applies it, so the key is added to the expected file.
        let forgotten = "\"backups_rotate\": 5,\n";
        let remembered = "\"backups_rotate\": 5,\n      \"datastore_namespace\": \"/q\",\n";
        let expected = fill(&case.file, &config).replace(forgotten, remembered);
        assert_eq!(config.to_json(), expected, "{shown}");
    }
}

#[test]
fn env_overrides_values_but_not_section_presence() {
    let variables = env(&[
        ("CLUSTER_PEERNAME", "other"),
        ("CLUSTER_SECRET", ""),
        (
            "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS",
            "/ip4/127.0.0.1/tcp/7",
        ),
        ("CLUSTER_TAGS_TAGS", ""),
        ("CLUSTER_PEERADDRESSES", ""),
    ]);
    let mut file = with_sections(r#","informer":{"tags":{"tags":{"a":"b"}}}"#);
    file.insert_str(
        12,
        r#""secret":"1111111111111111111111111111111111111111111111111111111111111111","#,
    );
    let config = Config::parse(&file, Path::new("/nowhere"), &variables).unwrap();
    assert_eq!(config.cluster.peername, "other");
    assert_eq!(config.cluster.secret, None);
    assert!(!config.restapi.present);
    assert_eq!(
        config.restapi.http_listen_multiaddress[0].to_string(),
        "/ip4/127.0.0.1/tcp/7"
    );
    assert!(config.tags.present && config.tags.tags.is_empty());
}

#[test]
fn missing_keys_get_the_same_values_as_in_go() {
    let config = parse(&with_sections(
        r#","consensus":{"crdt":{}},"api":{"restapi":{},"ipfsproxy":null},"consensus":{"raft":{}}"#,
    ))
    .unwrap();
    assert!(!config.cluster.disable_repinning && !config.cluster.enable_relay_hop);
    assert_eq!(config.cluster.secret, None);
    assert_eq!(config.cluster.connection_manager.high_water, 400);
    assert_eq!(config.cluster.replication_factor_min, -1);
    assert!(!config.crdt.trust_all && config.crdt.trusted_peers.is_empty());
    assert!(config.raft.present && config.crdt.present && config.consensus().is_none());
    assert_eq!(config.raft.commit_retries, 0);
    assert!(config.restapi.present && !config.ipfsproxy.present);
    assert!(
        config.restapi.cors_allowed_origins.is_empty() && !config.restapi.cors_allow_credentials
    );
    assert_eq!(config.restapi.max_header_bytes, 4096);
    assert_eq!(config.balanced.allocate_by, ["freespace"]);
    assert_eq!(config.datastore.present(), None);
}

#[test]
fn web_ui_is_on_by_default_and_only_written_when_off() {
    let api =
        |ui: &str| parse(&with_sections(&format!(r#","api":{{"restapi":{{{ui}}}}}"#))).unwrap();
    assert!(api("").restapi.ui && !api("").to_json().contains("\"ui\""));
    let off = api(r#""ui":false"#);
    assert!(!off.restapi.ui && off.to_json().contains("\"ui\": false"));
    let mut config = api("").restapi.value;
    config = config
        .with_env(
            &env(&[("CLUSTER_RESTAPI_UI", "false")]),
            Path::new("/nowhere"),
        )
        .unwrap();
    assert!(!config.ui);
}

#[test]
fn explicit_false_datastore_options_are_kept() {
    let file = with_sections(
        r#","datastore":{"badger":{"badger_options":{"sync_writes":false,"truncate":false}}}"#,
    );
    let text = parse(&file).unwrap().to_json();
    assert!(text.contains("\"sync_writes\": false") && text.contains("\"truncate\": false"));
    assert!(text.contains("\"max_table_size\": 16777216"));
}

#[test]
fn unknown_components_of_known_sections_are_kept() {
    let kept = r#","api":{"grpc":{"b":[1.50,"<"],"a":{}}},"informer":{"numpin":{"metric_ttl":"1s"}},"else":{"x":1}"#;
    let text = parse(&with_sections(kept)).unwrap().to_json();
    let api = "\"api\": {\n    \"grpc\": {\n      \"b\": [\n        1.50,\n        \"\\u003c\"\n      ],\n      \"a\": {}";
    assert!(text.contains(api), "{text}");
    assert!(text.contains("\"numpin\": {\n      \"metric_ttl\": \"1s\"\n    }"));
    assert!(!text.contains("\"else\""));
}

#[test]
fn secrets_do_not_show_in_logs() {
    let variables = env(&[("CLUSTER_RESTAPI_BASICAUTHCREDENTIALS", "user:topsecret")]);
    let config = Config::init(
        Consensus::Crdt,
        Engine::Lmdb,
        Path::new("/nowhere"),
        &variables,
    )
    .unwrap();
    let text = config.to_display_json();
    let secret = config.cluster.secret.map(hex::encode).unwrap();
    assert!(!text.contains("topsecret") && !text.contains(&secret));
    assert!(
        text.contains("\"secret\": \"XXX_hidden_XXX\"")
            && text.contains("\"follower_mode\": false")
    );
}

#[test]
fn flat_layout_is_recognised() {
    let reason =
        parse(r#"{"id":"x","cluster_peers":[],"cluster_multiaddress":"/ip4/0.0.0.0/tcp/9096"}"#)
            .unwrap_err()
            .to_string();
    assert!(
        reason.starts_with("cluster section is missing, and \"cluster_peers\" belongs to"),
        "{reason}"
    );
}

#[tokio::test]
async fn missing_file_error_names_the_path() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("service.json");
    let reason = Config::load(&path, &Env::default()).await.unwrap_err();
    assert_eq!(
        reason.to_string(),
        format!("open {}: no such file or directory", path.display())
    );
}

#[test]
fn save_writes_owner_only_file_and_directory() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let base = dir.path().join("deep/er");
    let config = Config::init(Consensus::Crdt, Engine::Lmdb, &base, &Env::default()).unwrap();
    let path = base.join("service.json");
    config.save(&path).unwrap();
    assert_eq!(
        std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert_eq!(
        std::fs::metadata(&base).unwrap().permissions().mode() & 0o777,
        0o700
    );
    assert_eq!(std::fs::read_to_string(&path).unwrap(), config.to_json());
}

#[test]
fn identities_load_or_fail_as_in_go() {
    let cases: Vec<IdentityFile> = fixture("identities.json");
    assert!(cases.len() > 12);
    for case in cases {
        let shown = &case.file[..case.file.len().min(120)];
        match (Identity::parse(&case.file), case.error) {
            // An identity of any key type survives a round trip through `with_env` unchanged.
            (Ok(identity), None) => {
                let again = identity
                    .clone()
                    .with_env(&Env::default())
                    .unwrap()
                    .to_json();
                assert_eq!(again, identity.to_json());
                let typed: BTreeMap<String, serde_json::Value> =
                    serde_json::from_str(&case.file).unwrap();
                assert!(
                    typed
                        .values()
                        .any(|value| value.as_str().is_some_and(|key| again.contains(key)))
                );
            }
            (Ok(_), Some(error)) => panic!("{shown} loads, not: {error}"),
            (Err(reason), None) => panic!("{shown}: {reason}"),
            // Errors from the protobuf library differ from Go's, so only their prefix is compared.
            (Err(actual), Some(expected)) if expected.contains("ID: proto: ") => {
                assert!(
                    actual
                        .to_string()
                        .starts_with("error parsing private_key ID: "),
                    "{actual}"
                );
            }
            (Err(actual), Some(expected)) => {
                assert_eq!(without_position(&actual.to_string()), expected, "{shown}");
            }
        }
    }
}

#[test]
fn keys_of_every_type_load() {
    let secp256k1 = Keypair::from(libp2p_identity::secp256k1::Keypair::generate());
    let ecdsa = Keypair::from(libp2p_identity::ecdsa::Keypair::generate());
    for keypair in [Keypair::generate_ed25519(), secp256k1, ecdsa] {
        let identity = Identity::new(keypair).unwrap();
        let loaded = Identity::parse(&identity.to_json()).unwrap();
        assert_eq!(loaded.id, identity.id);
    }
}

#[test]
fn new_identity_is_written_in_go_format() {
    let identity = Identity::generate().unwrap();
    let text = identity.to_json();
    let start = format!(
        "{{\n    \"id\": \"{}\",\n    \"private_key\": \"CAESQ",
        identity.id
    );
    assert!(
        text.starts_with(&start) && text.ends_with("\"\n}") && text.len() == 183,
        "{text}"
    );
}

#[test]
fn identity_in_old_service_json_is_migrated() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("identity.json");
    let service = dir.path().join("service.json");
    let old = Identity::generate().unwrap();
    std::fs::write(&service, format!(r#"{{"cluster":{}}}"#, old.to_json())).unwrap();
    let (loaded, extracted) = Identity::load(&path, &service, &Env::default()).unwrap();
    assert!(extracted && loaded.id == old.id);
    let (loaded, extracted) = Identity::load(&path, &service, &Env::default()).unwrap();
    assert!(!extracted && loaded.id == old.id);

    std::fs::remove_file(&path).unwrap();
    std::fs::write(&service, r#"{"source":"http://x"}"#).unwrap();
    let reason = Identity::load(&path, &service, &Env::default())
        .unwrap_err()
        .to_string();
    let expected = "error loading identity: error decoding cluster ID: failed to parse peer ID: \
                    invalid cid: cid too short";
    assert_eq!(reason, expected);
    assert!(!path.exists());
}

#[test]
fn identity_env_override_needs_matching_id_and_key() {
    let one = Identity::generate().unwrap();
    let two = Identity::generate().unwrap();
    let id = ("CLUSTER_ID".to_owned(), two.id.to_base58());
    let reason = one
        .clone()
        .with_env(&[id.clone()].into_iter().collect())
        .unwrap_err();
    assert_eq!(
        reason.to_string(),
        "identity ID does not match the private_key"
    );
    let json: serde_json::Value = serde_json::from_str(&two.to_json()).unwrap();
    let key = (
        "CLUSTER_PRIVATEKEY".to_owned(),
        json["private_key"].as_str().unwrap().to_owned(),
    );
    assert_eq!(
        one.with_env(&[id, key].into_iter().collect()).unwrap().id,
        two.id
    );
}

#[test]
fn peerstores_skip_comments_and_bad_lines() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("peerstore");
    assert!(peerstore::read(&path).unwrap().is_empty());
    let id = Identity::generate().unwrap().id;
    let lines = [
        format!("/ip4/10.0.0.1/tcp/9096/p2p/{id}"),
        format!("/dns4/host/tcp/9096/p2p/{id}"),
    ];
    peerstore::write(&path, &lines).unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(text, format!("{}\n{}\n", lines[0], lines[1]));
    std::fs::write(
        &path,
        format!(
            "# mine\n\n{}\r\n/nonsense\n/ip4/10.0.0.2/tcp/1/ipfs/{id}",
            lines[0]
        ),
    )
    .unwrap();
    let addrs: Vec<String> = peerstore::read(&path)
        .unwrap()
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        addrs,
        [lines[0].clone(), format!("/ip4/10.0.0.2/tcp/1/p2p/{id}")]
    );
}

#[test]
#[cfg(target_os = "linux")]
fn failed_sync_leaves_old_file_intact() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("service.json");
    write_private(&path, "old").unwrap();
    // `/dev/null` accepts writes, but cannot be synced.
    std::os::unix::fs::symlink("/dev/null", dir.path().join("service.json.new")).unwrap();
    write_private(&path, "new").unwrap_err();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "old");
}

#[test]
fn full_disk_leaves_old_file_intact() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("service.json");
    write_private(&path, "old").unwrap();
    // The temporary file is a symlink to `/dev/full`, which simulates a full disk.
    std::os::unix::fs::symlink("/dev/full", dir.path().join("service.json.new")).unwrap();
    let reason = write_private(&path, "new").unwrap_err().to_string();
    assert_eq!(
        reason,
        format!("open {}: no space left on device", path.display())
    );
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "old");
    write_private(&path, "new").unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "new");
    assert_eq!(
        std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );
}
