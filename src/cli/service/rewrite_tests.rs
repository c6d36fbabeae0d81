//! Checks that no command rewrites a `service.json` that is not UTF-8.

use std::fs;

use cluster_compat::config::{Config, Consensus, Engine, Env};

use super::domain::Domain;
use super::{Context, app, dispatch, init, storage};
use crate::cli::table::Parsed;

/// A directory whose `service.json` was saved in Latin-1.
struct Latin1Peer {
    context: Context,
    bytes: Vec<u8>,
    _directory: tempfile::TempDir,
}

impl Latin1Peer {
    /// Saves the JSON object `text` with a comment in its second line.
    fn new(text: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let context = Context {
            folder: directory.path().to_owned(),
            env: Env::default(),
        };

        let bytes = [&b"{\n\"_comment\": \"B\xfcro\","[..], &text.as_bytes()[1..]].concat();
        fs::write(context.service_json(), &bytes).unwrap();
        Self {
            context,
            bytes,
            _directory: directory,
        }
    }

    async fn refusal_of(&self, words: &[&str]) -> String {
        let args = words.iter().map(Into::into).collect();
        let Parsed::Run(run) = app(&self.context.folder).parse(args, &|_| None) else {
            panic!("{words:?} is no command");
        };
        dispatch(&self.context, &run).await.unwrap_err().line
    }

    #[track_caller]
    fn assert_untouched(&self, refusal: &str) {
        let reason = "service.json: line 2 is not UTF-8; save the file as UTF-8";
        assert!(refusal.ends_with(reason), "{refusal}");
        assert_eq!(fs::read(self.context.service_json()).unwrap(), self.bytes);
    }
}

fn embedded_config() -> Config {
    let mut config = Config::defaults(Consensus::Crdt, Engine::Pebble, "/nowhere".as_ref());
    init::embed(&mut config);
    config
}

#[tokio::test]
async fn config_set_refuses_a_latin1_file() {
    let peer = Latin1Peer::new(&embedded_config().to_json());

    let words = ["config", "set", "cluster.peername", "nas"];
    peer.assert_untouched(&peer.refusal_of(&words).await);
}

#[tokio::test]
async fn adopt_refuses_a_latin1_file_before_it_opens_the_repository() {
    let peer = Latin1Peer::new(&embedded_config().to_json());

    peer.assert_untouched(&peer.refusal_of(&["adopt", "/nowhere"]).await);
}

#[tokio::test]
async fn conversion_refuses_a_latin1_file() {
    let peer = Latin1Peer::new(r#"{"cluster_peers": []}"#);

    peer.assert_untouched(&peer.refusal_of(&["init", "--convert"]).await);
    assert!(!peer.context.folder.join("service.json.0.0").exists());
}

#[test]
fn storage_limit_is_not_saved_in_a_latin1_file() {
    let mut config = embedded_config();
    let peer = Latin1Peer::new(&config.to_json());

    let refusal = storage::change(&mut config, &peer.context.service_json(), 1 << 30);
    peer.assert_untouched(&refusal.unwrap_err());
}

#[test]
fn domain_is_not_saved_in_a_latin1_file() {
    let mut config = embedded_config();
    let gateway = format!("/ip4/127.0.0.1/tcp/{}", test_support::free_port());
    config.embedded.gateway_listen_multiaddress = vec![gateway.parse().unwrap()];
    let peer = Latin1Peer::new(&config.to_json());
    config.folder.clone_from(&peer.context.folder);

    let domain = Domain::parse("ipfs.example.org").unwrap();
    let refusal = domain.apply(&mut config, &peer.context.service_json(), &Env::default());
    peer.assert_untouched(&refusal.unwrap_err());
}
