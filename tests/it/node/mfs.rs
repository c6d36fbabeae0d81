//! Tests that writes to the embedded node's MFS give the CIDs of a full import, and the export and
//! import of its IPNS keys. With `KUBO_BIN`, both are also compared with Kubo.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use serde_json::Value;
use test_support::kubo::{self, Kubo, Rpc};
use test_support::service;

use crate::drivers::local_node::LocalNode;

const CHUNK: usize = 256 << 10;

async fn cid_at(rpc: &Rpc, path: &str) -> Value {
    rpc.call("files/stat", &[("arg", path)]).await["Hash"].take()
}

/// Returns the CID that `add --trickle` gives to `content`. A single raw leaf is its own root, as
/// in MFS.
async fn trickle_cid(rpc: &Rpc, content: &[u8], options: &[(&str, &str)]) -> Value {
    let is_raw = content.len() <= CHUNK && options.contains(&("raw-leaves", "true"));
    let args = [
        &[
            ("only-hash", "true"),
            ("trickle", if is_raw { "false" } else { "true" }),
        ],
        options,
    ]
    .concat();
    rpc.send("add", &args, vec![content.to_vec()]).await[0]["Hash"].take()
}

/// Writes random bytes to `/file` and to `content`.
async fn write(
    rpc: &Rpc,
    rng: &mut StdRng,
    content: &mut Vec<u8>,
    (offset, len): (usize, usize),
    options: &[(&str, &str)],
) {
    let mut data = vec![0; len];
    rng.fill_bytes(&mut data);
    content.resize(content.len().max(offset + len), 0);
    content[offset..offset + len].copy_from_slice(&data);
    let offset = offset.to_string();
    let count = len.to_string();
    data.extend(b"beyond the count");
    let args = [
        ("arg", "/file"),
        ("create", "true"),
        ("offset", &offset),
        ("count", &count),
    ];
    rpc.send("files/write", &[&args, options].concat(), vec![data])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn random_writes_give_the_cid_of_a_full_import() {
    let node = LocalNode::start().await;
    let formats: [&[(&str, &str)]; 3] = [
        &[],
        &[("cid-version", "1"), ("raw-leaves", "true")],
        &[("hash", "sha2-512"), ("raw-leaves", "false")],
    ];
    // The first version of the file is imported in another layout, or with other leaves.
    let layouts = [
        ("trickle", "true"),
        ("trickle", "false"),
        ("chunker", "size-100000"),
    ];
    for seed in 0..9 {
        let mut rng = StdRng::seed_from_u64(seed as u64);
        let format = formats[seed % 3];
        let mut content = vec![1; rng.random_range(CHUNK..6 * CHUNK)];
        let args = [&[("to-files", "/file"), layouts[seed / 3]], format].concat();
        node.rpc.send("add", &args, vec![content.clone()]).await;
        for step in 0..10 {
            let near_boundary = rng.random_range(1..6) * CHUNK + rng.random_range(0..3) - 1;
            let offset = *[
                0,
                content.len(),
                near_boundary,
                rng.random_range(0..8 * CHUNK),
            ]
            .choose(&mut rng)
            .unwrap();
            let len = *[0, 1, CHUNK - offset % CHUNK, rng.random_range(0..3 * CHUNK)]
                .choose(&mut rng)
                .unwrap();
            let mut options = format.to_vec();
            if step > 0 && offset + len > 0 && rng.random_range(0..6) == 0 {
                options.push(("truncate", "true"));
                content.clear();
            }
            write(&node.rpc, &mut rng, &mut content, (offset, len), &options).await;
            let expected = trickle_cid(&node.rpc, &content, format).await;
            assert_eq!(
                cid_at(&node.rpc, "/file").await,
                expected,
                "seed {seed}, step {step}"
            );
        }
        node.rpc
            .call_raw("files/rm", &[("arg", "/file")])
            .await
            .unwrap();
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_across_subtrees_give_the_cid_of_a_full_import() {
    let node = LocalNode::start().await;
    let mut rng = StdRng::seed_from_u64(1);
    let mut content = Vec::new();
    let subtree = 174 * CHUNK;
    for range in [
        (subtree - 3, 3),
        (subtree, 1),
        (2 * subtree - 5, CHUNK + 10),
        (subtree - 1, 2),
    ] {
        write(&node.rpc, &mut rng, &mut content, range, &[]).await;
        assert_eq!(
            cid_at(&node.rpc, "/file").await,
            trickle_cid(&node.rpc, &content, &[]).await,
            "{range:?}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sharded_directory_changes_as_in_kubo() {
    let Some(program) = kubo::program() else {
        return;
    };
    let node = LocalNode::start().await;
    let kubo = Kubo::start(&program, "127.0.0.1", |_| ()).await;
    let mut rng = StdRng::seed_from_u64(2);
    // The directory is sharded from its 254th entry on.
    let path = |n: usize| format!("/dir/{n:0>1000}");
    let mut commands = vec![("files/mkdir", vec!["/dir".to_owned()])];
    commands.extend((0..330).map(|n| ("files/mkdir", vec![path(n)])));
    for n in 0..60 {
        commands.push((
            "files/mkdir",
            vec![format!("{}/{n}", path(rng.random_range(60..330)))],
        ));
        commands.push(("files/rm", vec![path(n)]));
    }
    for (step, (endpoint, paths)) in commands.iter().enumerate() {
        let mut args: Vec<(&str, &str)> = paths.iter().map(|path| ("arg", path.as_str())).collect();
        args.extend((*endpoint == "files/rm").then_some(("recursive", "true")));
        for rpc in [&node.rpc, &kubo.rpc] {
            rpc.call_raw(endpoint, &args).await.unwrap();
        }
        if step % 10 == 0 {
            assert_eq!(
                cid_at(&node.rpc, "/").await,
                cid_at(&kubo.rpc, "/").await,
                "step {step}"
            );
        }
    }
    node.stop().await;
}

/// Runs a command in `dir`, and returns its output or its error message.
fn run(mut command: Command, dir: &Path) -> Result<String, String> {
    let output = command.current_dir(dir).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

fn key(node: &LocalNode, dir: &Path, args: &str) -> Result<String, String> {
    let args: Vec<&str> = ["key"].into_iter().chain(args.split(' ')).collect();
    run(service(node.dir.path(), &args), dir)
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_key_publishes_on_another_running_node() {
    let one = LocalNode::start().await;
    let other = LocalNode::start().await;
    let dir = tempfile::tempdir().unwrap();
    let id = one.rpc.call("key/gen", &[("arg", "site")]).await["Id"].take();
    let dir = dir.path();
    key(&one, dir, "export site").unwrap();
    assert_eq!(
        dir.join("site.key")
            .metadata()
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    assert!(
        key(&one, dir, "export site")
            .unwrap_err()
            .contains("site.key exists")
    );
    assert!(key(&one, dir, "export self").unwrap().contains("self.key"));
    assert!(
        key(&one, dir, "export none")
            .unwrap_err()
            .contains("no key is named")
    );
    key(&other, dir, "import moved site.key").unwrap();
    for name in ["moved", "self"] {
        assert!(
            key(&other, dir, &format!("import {name} site.key"))
                .unwrap_err()
                .contains("already exists")
        );
    }
    assert_eq!(
        key(&other, dir, "list").unwrap(),
        format!("{} moved\n", id.as_str().unwrap())
    );
    let args = [
        ("arg", "/ipfs/bafkqaaa"),
        ("key", "moved"),
        ("allow-offline", "true"),
    ];
    assert_eq!(other.rpc.call("name/publish", &args).await["Name"], id);
    one.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_files_equal_those_of_kubo() {
    let Some(program) = kubo::program() else {
        return;
    };
    let node = LocalNode::start().await;
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let ipfs = |args: &str| {
        let mut command = Command::new(&program);
        command
            .env("IPFS_PATH", dir.join("kubo"))
            .arg("--offline")
            .args(args.split(' '));
        run(command, dir).unwrap()
    };
    ipfs("init --profile test");
    let formats = ["libp2p-protobuf-cleartext", "pem-pkcs8-cleartext"];
    for kind in ["ed25519", "rsa"] {
        let id = ipfs(&format!("key gen --type {kind} {kind}"));
        for (from, to) in [(formats[0], formats[1]), (formats[1], formats[0])] {
            let name = format!("{kind}-{from}");
            ipfs(&format!("key export -f {from} -o from {kind}"));
            ipfs(&format!("key export -f {to} -o to {kind}"));
            key(&node, dir, &format!("import -f {from} {name} from")).unwrap();
            key(&node, dir, &format!("export {name} -f {to} -o {name}")).unwrap();
            let read = |file: &str| std::fs::read(dir.join(file)).unwrap();
            assert!(read(&name) == read("to"), "{name}");
            let args = [("arg", &*format!("rpc-{name}")), ("format", from)];
            assert_eq!(
                node.rpc.send("key/import", &args, vec![read("from")]).await[0]["Id"],
                id.trim()
            );
        }
    }
    node.stop().await;
}
