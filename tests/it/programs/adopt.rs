//! Tests `ipfs-cluster-service adopt` on repositories that a real Kubo has made.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use serde_json::Value;
use test_support::kubo::{self, Kubo};
use test_support::{Members, Peer, eventually, service};

use crate::apis::publish::{ctl, run};
use crate::drivers::local_node::LocalNode;
use crate::proxy::cluster::add;

/// A stopped Kubo's repository, and the directory of the peer that adopts it.
struct Lab {
    program: PathBuf,
    home: tempfile::TempDir,
    peer: tempfile::TempDir,
    /// The content of each file, by its CID.
    files: BTreeMap<String, Vec<u8>>,
}

impl Lab {
    /// Makes a repository with every kind of pin, an MFS, a filestore, and keys with published
    /// names.
    fn new(algorithm: &str) -> Option<Self> {
        let home = tempfile::tempdir().unwrap();
        let peer = tempfile::tempdir().unwrap();
        let mut lab = Self {
            program: kubo::program()?,
            home,
            peer,
            files: BTreeMap::new(),
        };
        lab.ipfs(&["init", "--algorithm", algorithm]);
        let mut config: Value =
            serde_json::from_slice(&fs::read(lab.repo().join("config")).unwrap()).unwrap();
        kubo::isolate(&mut config, "127.0.0.1");
        config["Experimental"]["FilestoreEnabled"] = true.into();
        fs::write(lab.repo().join("config"), config.to_string()).unwrap();
        let named = lab.add(
            "named",
            3_000_000,
            &["--pin-name", "my site", "--chunker", "size-1024"],
        );
        let direct = lab.add("direct", 100, &["--pin=false"]);
        lab.ipfs(&[
            "pin",
            "add",
            "--recursive=false",
            "--name",
            "one block",
            &direct,
        ]);
        lab.add("photo", 300_000, &["--pin=false", "--to-files", "/photo"]);
        lab.add("outside", 600_000, &["--nocopy"]);
        lab.ipfs(&["key", "gen", "--type", "rsa", "rsa"]);
        lab.ipfs(&["key", "gen", "--type", "ed25519", "ed"]);
        for key in ["self", "rsa", "ed"] {
            for cid in [&direct, &named] {
                lab.ipfs(&["name", "publish", "--allow-offline", "--key", key, cid]);
            }
        }
        Some(lab)
    }

    fn repo(&self) -> PathBuf {
        self.home.path().join("kubo")
    }

    fn ipfs(&self, args: &[&str]) -> String {
        let mut command = Command::new(&self.program);
        let done = command
            .args(args)
            .env("IPFS_PATH", self.repo())
            .current_dir(&self.home)
            .output()
            .unwrap();
        assert!(
            done.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&done.stderr)
        );
        String::from_utf8_lossy(&done.stdout).trim().to_owned()
    }

    fn add(&mut self, name: &str, n_bytes: usize, flags: &[&str]) -> String {
        let mut chance = Chance::new(n_bytes as u64);
        let content: Vec<u8> = (0..n_bytes).map(|_| chance.below(256) as u8).collect();
        fs::write(self.home.path().join(name), &content).unwrap();
        let cid = self.ipfs(&[&["add", "-Q", name], flags].concat());
        self.files.insert(cid.clone(), content);
        cid
    }

    fn command(&self, flags: &[&str]) -> Command {
        let mut command = service(
            self.peer.path(),
            &[&["adopt", "--accept-lost-restrictions"], flags].concat(),
        );
        command
            .arg(self.repo())
            .env("XDG_CONFIG_HOME", self.home.path());
        command
    }

    fn adopt(&self, flags: &[&str]) -> (Option<i32>, String) {
        let done = self.command(flags).output().unwrap();
        (
            done.status.code(),
            String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned(),
        )
    }

    /// Checks that the adopted node has everything, and that another Kubo gets it from the old peer
    /// ID.
    async fn check(self, id: &str) {
        let exported = service(self.peer.path(), &["state", "export"])
            .output()
            .unwrap()
            .stdout;
        assert!(String::from_utf8_lossy(&exported).contains("\"my site\""));
        let node = LocalNode::start_in(self.peer).await.unwrap();
        assert_eq!(node.node.peer().to_string(), id);
        node.rpc.call_raw("repo/gc", &[]).await.unwrap();
        let pins = node.rpc.call("pin/ls", &[("names", "true")]).await;
        let has_pin = |kind: &str, name: &str| {
            pins["Keys"]
                .as_object()
                .unwrap()
                .values()
                .any(|pin| pin["Type"] == kind && pin["Name"] == name)
        };
        assert!(has_pin("recursive", "my site") && has_pin("direct", "one block"));
        assert_eq!(
            node.rpc
                .call_raw("files/read", &[("arg", "/photo")])
                .await
                .unwrap()
                .len(),
            300_000
        );

        let other = Kubo::start(&self.program, "127.0.0.1", |_| ()).await;
        other
            .rpc
            .call("swarm/connect", &[("arg", &node.addr())])
            .await;
        for (cid, content) in &self.files {
            assert!(
                other.rpc.call_raw("cat", &[("arg", cid)]).await.unwrap() == *content,
                "{cid}"
            );
        }
        for key in ["self", "rsa", "ed"] {
            let args = [
                ("arg", "/ipfs/bafkqaaa"),
                ("key", key),
                ("allow-offline", "true"),
            ];
            let name = node.rpc.call("name/publish", &args).await["Name"]
                .as_str()
                .unwrap()
                .to_owned();
            let gateway = node.node.gateways()[0].to_string();
            let port = gateway.rsplit('/').next().unwrap();
            let url = format!("http://127.0.0.1:{port}/ipns/{name}?format=ipns-record");
            let client = reqwest::Client::builder().no_proxy().build().unwrap();
            let record = client
                .get(url)
                .send()
                .await
                .unwrap()
                .bytes()
                .await
                .unwrap()
                .to_vec();
            let seen = other
                .rpc
                .send("name/inspect", &[("verify", &name)], vec![record])
                .await
                .remove(0);
            assert!(
                seen["Validation"]["Valid"] == true
                    && seen["Entry"]["Sequence"].as_u64() >= Some(2),
                "{seen}"
            );
        }
        node.node.stop().await;
    }
}

fn files_below(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| {
        if path.is_dir() {
            files_below(&path)
        } else {
            [(path.clone(), fs::read(path).unwrap())].into()
        }
    };
    fs::read_dir(dir)
        .unwrap()
        .flat_map(|file| read(file.unwrap().path()))
        .collect()
}

fn block_files(lab: &Lab) -> Vec<PathBuf> {
    let paths = files_below(&lab.repo().join("blocks")).into_keys();
    paths
        .filter(|path| path.extension().is_some_and(|end| end == "data"))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn repository_is_adopted_and_stays_unchanged() {
    let Some(lab) = Lab::new("rsa") else { return };
    let id = lab.ipfs(&["config", "Identity.PeerID"]);
    let before = files_below(&lab.repo());
    for _ in 0..2 {
        let (code, printed) = lab.adopt(&[]);
        assert_eq!(code, Some(0), "{printed}");
    }
    assert!(files_below(&lab.repo()) == before);
    lab.check(&id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_lose_nothing_while_blocks_are_deleted() {
    let Some(lab) = Lab::new("ed25519") else {
        return;
    };
    let id = lab.ipfs(&["config", "Identity.PeerID"]);
    let mut chance = Chance::new(1);
    for round in 0..20 {
        let mut command = lab.command(&["--delete-blocks"]);
        let mut child = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        // The pause chooses the moment of the kill, and any moment must do.
        tokio::time::sleep(Duration::from_millis(
            (20 * round + chance.below(40)) as u64,
        ))
        .await;
        child.kill().unwrap();
        child.wait().unwrap();
    }
    let (code, printed) = lab.adopt(&["--delete-blocks"]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(block_files(&lab).is_empty() && lab.home.path().join("outside").exists());
    lab.check(&id).await;
}

#[test]
fn unannounced_mfs_is_not_published_without_consent() {
    let Some(lab) = Lab::new("ed25519") else {
        return;
    };
    lab.ipfs(&["config", "Provide.Strategy", "pinned"]);

    let mut command = service(lab.peer.path(), &["adopt"]);
    let refused = command.arg(lab.repo()).output().unwrap();

    let printed = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success());
    assert!(printed.contains("does not announce its MFS"), "{printed}");
    assert!(!lab.peer.path().join("service.json").exists());
}

#[test]
fn existing_peer_is_switched_and_damage_is_reported_and_kept() {
    let Some(lab) = Lab::new("ed25519") else {
        return;
    };
    assert!(
        service(lab.peer.path(), &["init"])
            .output()
            .unwrap()
            .status
            .success()
    );
    let key = format!("/key/swarm/psk/1.0.0/\n/base16/\n{}\n", "ab".repeat(32));
    fs::write(lab.repo().join("swarm.key"), &key).unwrap();
    fs::create_dir_all(lab.repo().join("denylists/court")).unwrap();
    fs::write(
        lab.repo().join("denylists/court/bad.deny"),
        "/ipns/example.com\n",
    )
    .unwrap();
    lab.ipfs(&["config", "Provide.Strategy", "roots"]);
    fs::write(lab.repo().join("denylists/bad.deny"), "/ipns/example.org\n").unwrap();
    let corrupt = block_files(&lab).remove(0);
    fs::write(&corrupt, "rot").unwrap();
    fs::write(lab.repo().join("keystore/key_mjqwi"), "no key").unwrap();
    fs::remove_file(lab.home.path().join("outside")).unwrap();

    let (code, printed) = lab.adopt(&["--delete-blocks"]);
    assert_eq!(code, Some(4), "{printed}");
    for part in [
        "does not match its hash",
        "the IPNS key \"bad\"",
        "/outside: ",
        "lacks at least the block",
        "kubo-pins.json",
    ] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    assert!(printed.contains("Provide.Strategy"), "{printed}");
    assert_eq!(block_files(&lab), [corrupt]);
    let read = |name: &str| fs::read_to_string(lab.peer.path().join(name)).unwrap();
    let config: Value = serde_json::from_str(&read("service.json")).unwrap();
    assert_eq!(
        config["ipfs_connector"]["embedded"]["bootstrap"],
        serde_json::json!([])
    );
    assert_eq!(
        config["ipfs_connector"]["network"]["denylists"][0],
        "kubo-denylists"
    );
    assert_eq!(
        read("kubo-denylists/2-repository-court%2Fbad.deny"),
        "/ipns/example.com\n"
    );
    assert!(read("swarm.key") == key && !read("service.json.kubo").contains("embedded"));
}

#[test]
fn lost_restrictions_stop_the_adoption_before_anything_is_written() {
    let Some(lab) = Lab::new("ed25519") else {
        return;
    };

    let mut command = service(lab.peer.path(), &["adopt"]);
    let refused = command.arg(lab.repo()).output().unwrap();

    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{said}");
    for name in [
        "Routing.Type",
        "Provide.Enabled",
        "Swarm.RelayClient.Enabled",
    ] {
        assert!(said.contains(name), "{name}: {said}");
    }
    assert!(files_below(lab.peer.path()).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn member_keeps_the_import_profile_and_warns_until_its_pins_are_imported() {
    let Some(mut lab) = Lab::new("ed25519") else {
        return;
    };
    lab.ipfs(&["config", "profile", "apply", "unixfs-v1-2025"]);
    let cid = lab.add("large", 3_000_001, &["--pin=false"]);

    let mut members = Members::init(1, |_, daemon| {
        Peer::init(daemon, |config| {
            config["api"]["ipfsproxy"]["mode"] = "kubo".into();
        })
    })
    .await;
    let repo = lab.repo().display().to_string();
    let adopted = members.peers[0].service(&["adopt", "--accept-lost-restrictions", &repo]);
    assert!(adopted.status.success(), "{adopted:?}");
    members.start_and_wait_for_metrics(&[0]).await;
    let peer = &members.peers[0];

    assert_eq!(add(peer, "", &lab.files[&cid]).await, cid);
    let is_warned = async || {
        peer.rest("GET", "/health/summary")
            .await
            .text()
            .contains("adopted")
    };
    assert!(is_warned().await);
    let verdict = ctl(peer, &format!("peers safe-to-stop {}", peer.id()));
    assert!(
        String::from_utf8_lossy(&verdict.stdout).contains("adopted"),
        "{verdict:?}"
    );

    run(peer, "pin import kubo-pins.json");
    eventually("the warning ends", async || !is_warned().await)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn member_reports_an_adopted_pin_that_lacks_a_block() {
    let Some(mut lab) = Lab::new("ed25519") else {
        return;
    };
    let whole = block_files(&lab);
    lab.add("damaged", 5_000, &["--chunker", "size-1024"]);
    let is_new_leaf =
        |path: &PathBuf| !whole.contains(path) && fs::metadata(path).unwrap().len() > 1024;
    let leaf = block_files(&lab).into_iter().find(is_new_leaf).unwrap();
    fs::remove_file(leaf).unwrap();

    let mut members = Members::init(1, |_, daemon| Peer::init(daemon, |_| ())).await;
    let repo = lab.repo().display().to_string();
    let adopted = members.peers[0].service(&["adopt", "--accept-lost-restrictions", &repo]);
    assert_eq!(adopted.status.code(), Some(4), "{adopted:?}");
    members.start_and_wait_for_metrics(&[0]).await;

    let is_reported = async || {
        let summary = members.peers[0].rest("GET", "/health/summary").await;
        summary.text().contains("lacks blocks")
    };
    eventually("the damage is reported", is_reported)
        .await
        .unwrap();
}
