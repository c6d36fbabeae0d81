//! Tests folders through ctl, the shell and the REST API.

use std::fs;
use std::process::Command;

use cluster_compat::testing::kubo::FakeKubo;
use futures::future::join_all;
use serde_json::json;
use test_support::kubo::{self, Kubo};
use test_support::{Members, Peer, SECRET, eventually, tolerate_stalls};

use super::publish::{assert_refused, ctl, run};
use crate::node::cluster::{call_node, connect_node, start_with};

/// Starts a peer with an embedded node.
pub(super) async fn start_peer() -> Peer {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["ipfs_connector"]["embedded"] = json!({
            "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
            "bootstrap": [],
            "mdns": false,
        });
    });
    peer.start().await;
    peer
}

fn write(peer: &Peer, path: &str, text: &str) {
    let path = peer.path(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Stores a file that has its own name as its content, and returns the folder's CID.
fn put(peer: &Peer, name: &str, target: &str) -> String {
    write(peer, name, name);
    run(peer, &format!("put -Q {name} {target}"))
}

/// Returns the last field of each line that a command prints.
fn names(peer: &Peer, args: &str) -> Vec<String> {
    let listed = run(peer, args);
    let last_fields = listed.lines().filter_map(|line| line.rsplit(" | ").next());
    let mut names: Vec<String> = last_fields.map(str::to_owned).collect();
    names.sort();
    names
}

fn shell(peer: &Peer, script: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-repl"))
        .arg("--host")
        .arg(format!("/unix{}", peer.path("rest").display()))
        .args(["-c", script])
        .current_dir(peer.path(""))
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn commands_behave_as_those_of_a_file_system() {
    let peer = start_peer().await;
    put(&peer, "a.txt", "papers/2027/");
    put(&peer, "b.txt", "papers/2027/renamed.txt");
    write(&peer, "local/deep/c.txt", "c");
    run(&peer, "put -r local papers");
    run(&peer, "put -r local/. papers/flat");
    run(&peer, "mkdir papers/old");
    run(&peer, "mv papers/2027/a.txt papers/old");
    run(&peer, "cp -r papers/old papers/copy");
    run(&peer, "rm -r papers/local");
    run(&peer, "mv papers/2027/renamed.txt other/");

    let expected = [
        "2027",
        "copy",
        "copy/a.txt",
        "flat",
        "flat/deep",
        "flat/deep/c.txt",
        "old",
        "old/a.txt",
    ];
    assert_eq!(names(&peer, "ls -r papers"), expected);
    assert_eq!(run(&peer, "cat other/renamed.txt"), "b.txt");
    assert_eq!(names(&peer, "ls"), ["other", "papers"]);

    run(&peer, "add -r --wait local");
    let hits = ["local/deep/c.txt", "papers/flat/deep/c.txt"];
    let finds_both = async || names(&peer, "find --inside C.TXT") == hits;
    eventually("both are found", finds_both).await.unwrap();
    assert_eq!(
        names(&peer, "find --in papers/old *.txt"),
        ["papers/old/a.txt"]
    );
}

#[tokio::test]
async fn bad_input_changes_nothing() {
    let peer = start_peer().await;
    put(&peer, "a.txt", "papers/dir/");
    let before = put(&peer, "dir", "papers/file");
    write(&peer, "stored/x", "x");
    run(&peer, "add -r --name stored --wait stored");

    let overlong = format!("mkdir papers/{}", "n".repeat(256));
    for (line, reason) in [
        ("put dir papers/", "cannot be overwritten with a file"),
        ("put a.txt papers/../x", ".."),
        ("put a.txt papers/file/", "not a directory"),
        ("put dir a.txt", "the last argument is the target"),
        ("put a.txt stored/", "publish stored --cid"),
        ("mv papers/dir papers/dir/inner", "into itself"),
        ("mv papers/file papers/absent papers/dir", "does not exist"),
        ("cp papers/dir papers/copy", "cp -r"),
        ("mkdir papers/dir", "exists already"),
        ("rm papers/dir", "rm -r"),
        ("rm papers", "rm -r papers"),
        ("pin rm papers/file", "papers/file"),
        ("cat --at soon papers/file", "soon"),
        (&overlong, "the limit is 255"),
    ] {
        assert_refused(&peer, line, reason);
    }

    let mkdir = json!({"op": "mkdir", "path": "d", "may_exist": true});
    let request = peer.client("rest").post("http://peer/names/papers/changes");
    let too_many = json!(vec![mkdir; 100_001]).to_string();
    let reply = request.body(too_many).send().await.unwrap();
    assert_eq!(reply.status(), 400);

    let folder = peer.rest("GET", "/names/papers").await.documents();
    assert_eq!(folder[0]["latest"]["cid"], before);
}

#[tokio::test]
async fn pin_with_the_name_of_a_path_wins_in_rm() {
    let peer = start_peer().await;
    put(&peer, "a.txt", "papers/");
    write(&peer, "other", "other");
    let cid = run(&peer, "add -Q --wait --name papers/a.txt other");

    run(&peer, "rm papers/a.txt");

    assert!(!run(&peer, "pin ls").contains(&cid));
    assert_eq!(run(&peer, "cat papers/a.txt"), "a.txt");
}

#[tokio::test]
async fn history_survives_thinning_collection_and_an_archive() {
    let peer = start_peer().await;
    put(&peer, "log.txt", "papers/");
    put(&peer, "gone.txt", "papers/");
    run(&peer, "rm papers/gone.txt");
    for n in 1..30 {
        write(&peer, "log.txt", &format!("entry {n}"));
        run(&peer, "put log.txt papers/");
    }
    let is_thinned = async || !run(&peer, "names ls papers").contains("Version 2 |");
    eventually("version 2 goes", is_thinned).await.unwrap();
    run(&peer, "gc");

    assert!(run(&peer, "versions papers/gone.txt").contains("| removed |"));
    assert_eq!(run(&peer, "versions papers/log.txt").lines().count(), 30);
    assert_eq!(run(&peer, "cat --at 4 papers/log.txt"), "entry 1");
    assert_eq!(names(&peer, "ls"), ["papers"]);

    let listed = run(&peer, "versions papers/log.txt");
    let last_time = listed.split(" | ").nth(1).unwrap();
    let at_last_time = format!("cat --at {last_time} papers/log.txt");
    assert_eq!(run(&peer, &at_last_time), "entry 29");

    let archive = peer.path("archive").display().to_string();
    run(&peer, &format!("archive create {archive}"));
    let restored = start_peer().await;
    run(&restored, &format!("archive restore {archive}"));

    run(&restored, "cp --at 2 papers/gone.txt papers/");
    assert_eq!(run(&restored, "cat papers/gone.txt"), "gone.txt");
    assert_eq!(run(&restored, "cat papers/log.txt"), "entry 29");
}

#[tokio::test]
async fn directory_is_read_as_it_was_before_a_script_overwrote_it() {
    let peer = start_peer().await;
    for n in 0..30 {
        write(&peer, &format!("work/{n}"), "good");
    }
    run(&peer, "put -r work papers/");
    write(&peer, "bad", "bad");
    for n in 0..30 {
        run(&peer, &format!("put bad papers/work/{n}"));
    }
    let is_thinned = async || !run(&peer, "names ls papers").contains("Version 1 |");
    eventually("version 1 goes", is_thinned).await.unwrap();
    run(&peer, "gc");

    run(&peer, "get --at 1 papers/work earlier");
    run(&peer, "cp -r --at 1 papers/work papers/earlier");
    run(&peer, "gc");

    for n in 0..30 {
        let saved = fs::read_to_string(peer.path(&format!("earlier/{n}"))).unwrap();
        assert_eq!(saved, "good");
    }
    assert_eq!(run(&peer, "cat papers/earlier/7"), "good");
}

#[tokio::test]
async fn version_from_an_old_run_stays_although_the_folder_has_moved_on() {
    let peer = start_peer().await;
    write(&peer, "will.txt", "my will");
    let archived = run(&peer, "put -Q --keep 1 will.txt papers/");
    run(&peer, "archive create offsite");
    run(&peer, "rm papers/will.txt");
    let is_thinned = async || !run(&peer, "names ls papers").contains("Version 1 |");
    eventually("version 1 goes", is_thinned).await.unwrap();

    let restored = ctl(&peer, "archive restore offsite papers");
    assert!(String::from_utf8_lossy(&restored.stderr).contains(&archived));
    assert!(names(&peer, "ls papers").is_empty());

    // The folder releases the version again within minutes. Removing it does that at once.
    run(&peer, "names rm papers");
    run(&peer, "gc");
    assert_eq!(run(&peer, &format!("cat {archived}/will.txt")), "my will");
}

#[tokio::test]
async fn removed_folder_is_restored_by_its_name() {
    let peer = start_peer().await;
    for name in ["a.txt", "b.txt", "c.txt"] {
        put(&peer, name, "papers/");
    }
    run(&peer, "names rm papers");

    run(&peer, "pin restore papers");

    assert_eq!(names(&peer, "ls"), ["papers"]);
    assert_eq!(run(&peer, "cat --at 1 papers/a.txt"), "a.txt");
    put(&peer, "d.txt", "papers/");
    assert_eq!(names(&peer, "ls papers").len(), 4);
    assert_refused(&peer, "pin restore papers", "nor the name of a removed pin");
}

#[tokio::test]
async fn restored_folder_has_the_files_of_its_thinned_versions() {
    let peer = start_peer().await;
    for name in ["log.txt", "contract.txt", "secret.txt"] {
        put(&peer, name, "papers/");
    }
    run(&peer, "rm papers/contract.txt papers/secret.txt");
    for n in 0..30 {
        write(&peer, "log.txt", &format!("entry {n}"));
        run(&peer, "put log.txt papers/");
    }
    let is_thinned = async || !run(&peer, "names ls papers").contains("Version 3 |");
    eventually("version 3 goes", is_thinned).await.unwrap();

    run(&peer, "names rm papers");
    run(&peer, "pin restore papers");
    run(&peer, "gc");
    assert_eq!(run(&peer, "cat --at 3 papers/secret.txt"), "secret.txt");

    run(&peer, "rm --all-versions papers/secret.txt");
    assert_eq!(run(&peer, "pin removed"), "");
    run(&peer, "names rm papers");
    run(&peer, "pin restore --since 1h");
    run(&peer, "gc");

    assert_eq!(run(&peer, "cat --at 3 papers/contract.txt"), "contract.txt");
    assert!(!ctl(&peer, "cat --at 3 papers/secret.txt").status.success());
}

#[tokio::test]
async fn search_lists_a_repeated_directory_without_hits_once() {
    let peer = start_peer().await;
    put(&peer, "wanted.txt", "papers/");
    put(&peer, "leaf", "maze/0/");
    for level in 1..=40 {
        run(&peer, &format!("mkdir maze/{level}"));
        for copy in ["a", "b"] {
            run(
                &peer,
                &format!("cp -r maze/{} maze/{level}/{copy}", level - 1),
            );
        }
    }

    assert_eq!(names(&peer, "find --inside wanted"), ["papers/wanted.txt"]);
}

#[tokio::test]
async fn removal_from_all_versions_frees_the_content() {
    let peer = start_peer().await;
    put(&peer, "kept.txt", "papers/");
    put(&peer, "secret.txt", "papers/");
    put(&peer, "later.txt", "papers/");
    let listed = run(&peer, "ls papers/secret.txt");
    let cid = listed.split(' ').next().unwrap();

    run(&peer, "rm --all-versions papers/secret.txt");

    assert_eq!(names(&peer, "ls papers"), ["kept.txt", "later.txt"]);
    assert!(!ctl(&peer, "cat --at 2 papers/secret.txt").status.success());
    let is_deleted = async || {
        run(&peer, "gc");
        let stat = format!("http://node/api/v0/block/stat?arg={cid}&offline=true");
        let reply = peer.client("node-socket").post(stat).send().await.unwrap();
        reply.status() == 500
    };
    eventually("the block goes", is_deleted).await.unwrap();
}

#[tokio::test]
async fn shell_resolves_paths_from_its_directory() {
    let peer = start_peer().await;
    put(&peer, "a.txt", "papers/2027/");
    write(&peer, "b.txt", "b");

    let script = "cd papers/2027; put b.txt; mkdir ../old; mv a.txt ../old; cp b.txt c.txt; \
                  rm b.txt; cd ..; pwd; find --inside c.txt";
    let printed = shell(&peer, script);

    assert!(printed.contains("/papers\n"), "{printed}");
    assert!(printed.contains("papers/2027/c.txt"), "{printed}");
    let expected = ["2027", "2027/c.txt", "old", "old/a.txt"];
    assert_eq!(names(&peer, "ls -r papers"), expected);
}

/// Puts files through all members at once, and returns their names.
async fn put_concurrently(members: &Members) -> Vec<String> {
    let put = async |n: usize| {
        let name = format!("file-{n:02}");
        let body = format!(
            "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n\
             {name}\r\n--b--\r\n"
        );
        let peer = &members.peers[n % members.peers.len()];
        let request = peer
            .client("rest")
            .post("http://peer/names/papers/changes?to=/");
        let request = request.header("Content-Type", "multipart/form-data; boundary=b");
        let reply = request.body(body).send().await.unwrap();
        assert_eq!(reply.status(), 200, "{}", reply.text().await.unwrap());
        name
    };
    join_all((0..24).map(put)).await
}

async fn wait_for_files(members: &Members, expected: &[String]) {
    for peer in &members.peers {
        let has_all = async || {
            ctl(peer, "ls papers").status.success() && names(peer, "ls papers") == expected
        };
        let waited = eventually("every member shows all files", has_all).await;
        waited.unwrap_or_else(|missing| panic!("{missing}\n{}", members.logs()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_members_that_were_apart_are_merged() {
    let mut members = start_with(|_, _| ()).await;
    let mut expected = put_concurrently(&members).await;
    wait_for_files(&members, &expected).await;

    // A change that is undone leads to a CID that every member has already.
    for peer in &members.peers {
        for _ in 0..3 {
            run(peer, "mv papers/file-01 papers/moved");
            assert_eq!(run(peer, "cat papers/moved"), "file-01");
            run(peer, "mv papers/moved papers/file-01");
            assert_eq!(run(peer, "cat papers/file-01"), "file-01");
        }
    }
    let is_replicated = async || {
        let unfinished = run(&members.peers[0], "status --filter queued,pinning,error");
        unfinished.is_empty()
    };
    eventually("all have it", is_replicated).await.unwrap();

    members.peers[2].stop().await;
    put(&members.peers[0], "left", "papers/");
    run(&members.peers[1], "rm papers/file-00");
    members.peers[0].stop().await;
    members.peers[1].kill();

    members.peers[2].start().await;
    put(&members.peers[2], "right", "papers/");
    for at in [0, 1] {
        members.peers[at].start().await;
        connect_node(&members, at, 2).await;
    }
    connect_node(&members, 0, 1).await;

    expected.remove(0);
    expected.extend(["left", "right"].map(str::to_owned));
    wait_for_files(&members, &expected).await;

    let root = put(&members.peers[1], "last", "papers/");
    for at in 0..members.peers.len() {
        let walk = format!("dag/stat?arg={root}&offline=true&progress=false");
        let has_blocks = async || call_node(&members, at, &walk).await.0 == 200;
        eventually("each disk has it", has_blocks).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rebalance_does_not_separate_the_versions_of_a_folder() {
    let members = start_with(|_, _| ()).await;
    let peer = &members.peers[0];
    let here = format!("--replication 1 --allocations {}", peer.id());
    for n in 0..9 {
        write(peer, "file", &n.to_string().repeat(10_000));
        run(peer, &format!("put {here} file papers/"));
    }

    assert!(!run(peer, "rebalance --dry-run").contains("Qm"));
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_members_change_one_folder_at_once() {
    let mut members = Members::init(3, |_, daemon| {
        Peer::init_raft(daemon, SECRET, |config| {
            config["ipfs_connector"]["embedded"] = json!({
                "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
                "bootstrap": [],
                "mdns": false,
            });
            tolerate_stalls(config);
        })
    })
    .await;
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    for (at, other) in [(0, 1), (0, 2), (1, 2)] {
        connect_node(&members, at, other).await;
    }

    let expected = put_concurrently(&members).await;
    wait_for_files(&members, &expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn folder_beside_kubo_has_the_cid_of_its_mfs() {
    let Some(program) = kubo::program() else {
        return;
    };
    let kubo = Kubo::start(&program, "127.0.0.1", |_| ()).await;
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(kubo.rpc.addr());
    });
    peer.start().await;

    let files = async |command: &str, paths: &[&str]| {
        let args: Vec<_> = paths.iter().map(|path| ("arg", *path)).collect();
        let endpoint = format!("files/{command}");
        kubo.rpc.call_raw(&endpoint, &args).await.unwrap();
    };
    let compare = async |printed: String| {
        let stat = kubo.rpc.call("files/stat", &[("arg", "/p")]).await;
        assert!(printed.ends_with(stat["Hash"].as_str().unwrap()), "{stat}");
    };

    write(&peer, "a.txt", "a");
    let file = format!("/ipfs/{}", run(&peer, "add -Q a.txt"));
    files("mkdir", &["/p"]).await;
    files("cp", &[&file, "/p/a.txt"]).await;
    compare(run(&peer, "put a.txt p/")).await;

    files("mkdir", &["/p/old"]).await;
    files("mv", &["/p/a.txt", "/p/old/b.txt"]).await;
    compare(run(&peer, "mv p/a.txt p/old/b.txt")).await;

    // The directory is sharded from about its 930th entry on.
    let long_names: Vec<String> = (0..1000).map(|n| format!("p/{n:0>250}")).collect();
    for batch in long_names.chunks(500) {
        for name in batch {
            files("mkdir", &[&format!("/{name}")]).await;
        }
        compare(run(&peer, &format!("mkdir {}", batch.join(" ")))).await;
    }

    files("cp", &[&file, "/p/a.txt"]).await;
    compare(run(&peer, "put a.txt p/")).await;
    files("rm", &["/p/a.txt"]).await;
    compare(run(&peer, "rm p/a.txt")).await;
}
