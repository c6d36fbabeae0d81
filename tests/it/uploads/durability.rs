//! The peer syncs the blocks of a Kubo that does not, before it acknowledges them.

use std::fs::{self, File};
use std::path::Path;
use std::pin::pin;
use std::process::Command;
use std::time::Duration;

use cluster_compat::testing::kubo::{FakeKubo, Rule};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Members, Peer, SECRET, cid, eventually, tolerate_stalls};
use tokio::time::timeout;

use crate::drivers::raw_http::{Body, exchange};
use crate::uploads::multipart_attacks::{form, named, part};

/// A write that does not wait for the sync takes much less than this.
const WAIT: Duration = Duration::from_millis(500);

/// A repository whose `blocks` is a named pipe. A sync has to open that, and so lasts until the test
/// has opened it too.
struct Repository(TempDir);

impl Repository {
    /// Creates the repository, and makes the daemon describe it as Kubo does.
    async fn of(daemon: &FakeKubo) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let request = client.post(format!("http://{}/api/v0/id", daemon.authority()));
        let response = request.send().await.unwrap().bytes().await.unwrap();
        let id: Value = serde_json::from_slice(&response).unwrap();
        let config = json!({ "Identity": { "PeerID": id["ID"] } });
        fs::write(directory.path().join("config"), config.to_string()).unwrap();
        make_pipe(&directory.path().join("blocks"));

        let flatfs = json!({ "type": "flatfs", "path": "blocks", "sync": false });
        let spec = json!({ "Value": { "mounts": [flatfs] } });
        let system = json!({ "environment": { "IPFS_PATH": directory.path() } });
        daemon.set_rules(vec![
            Rule::reply("config?arg=Datastore.Spec", "200 OK", &spec.to_string()),
            Rule::reply("diag/sys", "200 OK", &system.to_string()),
        ]);
        Self(directory)
    }

    /// Lets syncs end until the result is dropped.
    fn allow_syncs(&self) -> File {
        let pipe = self.0.path().join("blocks");
        File::options().read(true).write(true).open(pipe).unwrap()
    }

    /// Checks that `work` ends only after a sync.
    async fn check_wait(&self, what: &str, work: impl Future<Output = ()>) {
        let mut work = pin!(work);
        assert!(timeout(WAIT, &mut work).await.is_err(), "{what}");

        let _allowed = self.allow_syncs();
        work.await;
    }
}

fn make_pipe(path: &Path) {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
}

/// Starts peers of which the last has such a repository, and has found it.
async fn start(n_peers: usize) -> (Members, Repository) {
    let mut members = Members::init(n_peers, |_, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            tolerate_stalls(config);
            config["api"]["ipfsproxy"]["mode"] = "kubo".into();
        })
    })
    .await;

    // A peer remembers what its daemon has said at its first sync.
    let repository = Repository::of(&members.daemons[n_peers - 1]).await;
    let _allowed = repository.allow_syncs();

    let all: Vec<usize> = (0..n_peers).collect();
    members.start_and_wait_for_metrics(&all).await;
    upload(&members.peers[0], "rest", "/add").await;
    (members, repository)
}

async fn upload(peer: &Peer, api: &str, target: &str) {
    // `pin/add` reads further arguments from the body.
    let content = if target.contains("pin/add") {
        ""
    } else {
        target
    };
    let body = Body::Fixed(form(&[part(&named("report.pdf"), content.as_bytes())]));
    let content_type = "multipart/form-data; boundary=b";
    let response = exchange(&peer.path(api), target, content_type, &body).await;

    assert!(
        response.status == 200 && response.failure().is_none(),
        "{target}: {response:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_are_synced_before_any_write_is_acknowledged() {
    let (members, repository) = start(1).await;
    let fetch = format!("/api/v0/pin/add?arg={}", cid(0));
    let writes = [
        ("rest", "/add?cid-version=1"),
        ("rest", "/add?shard=true"),
        ("proxy", "/api/v0/add"),
        ("proxy", &fetch),
    ];

    for (api, target) in writes {
        let write = upload(&members.peers[0], api, target);
        repository.check_wait(target, write).await;
    }
    let _allowed = repository.allow_syncs();
}

#[tokio::test(flavor = "multi_thread")]
async fn second_machine_syncs_before_its_receipt_and_before_it_reports_a_replica() {
    let (members, repository) = start(2).await;
    for target in ["/add?cid-version=1", "/add?local=true"] {
        let write = upload(&members.peers[0], "rest", target);
        repository.check_wait(target, write).await;
    }

    let second = &members.peers[1];
    let target = format!("/pins/{}", cid(0));
    let is_pinned = async || {
        let status = second.rest("GET", &format!("{target}?local=true")).await;
        status.text().contains("\"pinned\"")
    };

    // The request itself may wait for the sync, if it pins the content in the daemon.
    let pinned = async {
        assert_eq!(second.rest("POST", &target).await.status, 200);
        eventually("the pin is stored", is_pinned).await.unwrap();
    };
    repository.check_wait("the status", pinned).await;
}
