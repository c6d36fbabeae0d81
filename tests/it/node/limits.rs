//! Tests crafted content: a request uses bounded memory, errors state the exceeded limit, and
//! archives cannot escape their root.

use std::process::{Child, Command, Stdio};

use cid::Cid;
use multihash_codetable::{Code, MultihashDigest as _};
use serde_json::Value;
use test_support::kubo::Rpc;
use test_support::{ON_LOOPBACK, eventually};

use crate::drivers::local_node::{LocalNode, within};

const DAG_PB: u64 = 0x70;
const DAG_CBOR: u64 = 0x71;

fn varint(number: usize) -> Vec<u8> {
    unsigned_varint::encode::usize(number, &mut unsigned_varint::encode::usize_buffer()).to_vec()
}

fn number_field(field: u8, number: usize) -> Vec<u8> {
    [vec![field << 3], varint(number)].concat()
}

fn bytes_field(field: u8, bytes: &[u8]) -> Vec<u8> {
    [&[field << 3 | 2], &varint(bytes.len())[..], bytes].concat()
}

/// A builder for crafted DAGs that no importer would produce.
#[derive(Default)]
struct Dag {
    blocks: Vec<(Cid, Vec<u8>)>,
}

impl Dag {
    fn block(&mut self, codec: u64, data: Vec<u8>) -> Cid {
        let cid = Cid::new_v1(codec, Code::Sha2_256.digest(&data));
        self.blocks.push((cid, data));
        cid
    }

    fn node(&mut self, message: &[Vec<u8>], links: &[(impl AsRef<str>, Cid)]) -> Cid {
        let mut data = Vec::new();
        for (name, cid) in links {
            let link = [
                bytes_field(1, &cid.to_bytes()),
                bytes_field(2, name.as_ref().as_bytes()),
            ]
            .concat();
            data.extend(bytes_field(2, &link));
        }
        data.extend(bytes_field(1, &message.concat()));
        self.block(DAG_PB, data)
    }

    fn directory(&mut self, links: &[(impl AsRef<str>, Cid)]) -> Cid {
        self.node(&[number_field(1, 1)], links)
    }

    /// Adds a directory that links to the same node under `n_names` names.
    fn repeating(&mut self, cid: Cid, n_names: usize) -> Cid {
        self.directory(
            &(0..n_names)
                .map(|n| (format!("{n:05}"), cid))
                .collect::<Vec<_>>(),
        )
    }

    /// Adds a node of a HAMT-sharded directory.
    fn shard(&mut self, links: &[(impl AsRef<str>, Cid)]) -> Cid {
        self.node(
            &[
                number_field(1, 5),
                number_field(5, 0x22),
                number_field(6, 256),
            ],
            links,
        )
    }

    /// Adds a UnixFS file node whose children are declared with the given sizes.
    fn file(&mut self, content: &[u8], parts: &[(Cid, usize)]) -> Cid {
        let size = content.len() + parts.iter().map(|(_, size)| size).sum::<usize>();
        let mut message = vec![
            number_field(1, 2),
            bytes_field(2, content),
            number_field(3, size),
        ];
        message.extend(parts.iter().map(|(_, size)| number_field(4, *size)));
        self.node(
            &message,
            &parts.iter().map(|(cid, _)| ("", *cid)).collect::<Vec<_>>(),
        )
    }

    fn text(&mut self, content: &str) -> Cid {
        self.file(content.as_bytes(), &[])
    }

    fn symlink(&mut self, target: &str) -> Cid {
        self.node(
            &[number_field(1, 4), bytes_field(2, target.as_bytes())],
            &[] as &[(&str, Cid)],
        )
    }

    async fn store(self, rpc: &Rpc) {
        let header = b"\xa2\x65roots\x80\x67version\x01";
        let mut car = [&varint(header.len())[..], header].concat();
        for (cid, data) in self.blocks {
            let section = [cid.to_bytes(), data].concat();
            car.extend([varint(section.len()), section].concat());
        }
        rpc.send("dag/import", &[("pin-roots", "false")], vec![car])
            .await;
    }
}

/// An embedded node in its own process, so that its memory can be measured.
struct NodeProcess {
    process: Child,
    client: reqwest::Client,
    rpc: Rpc,
    gateway: String,
    _dir: tempfile::TempDir,
}

impl NodeProcess {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let process = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-service"))
            .arg("--config")
            .arg(dir.path())
            .arg("node")
            .envs(ON_LOOPBACK)
            .env(
                "CLUSTER_EMBEDDED_GATEWAYLISTENMULTIADDRESS",
                "/ip4/127.0.0.1/tcp/0",
            )
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let client = reqwest::Client::builder()
            .unix_socket(dir.path().join("node-socket"))
            .build()
            .unwrap();
        let rpc = Rpc::with_client(client.clone());
        let mut node = Self {
            process,
            client,
            rpc,
            gateway: String::new(),
            _dir: dir,
        };
        let is_up = async || {
            node.client
                .post("http://node/api/v0/version")
                .send()
                .await
                .is_ok()
        };
        eventually("the node's RPC", is_up).await.unwrap();
        let address = node
            .rpc
            .call("config", &[("arg", "Addresses.Gateway")])
            .await;
        let port = address["Value"]
            .as_str()
            .unwrap()
            .rsplit('/')
            .next()
            .unwrap();
        node.gateway = format!("http://127.0.0.1:{port}");
        node
    }

    fn peak_mib(&self) -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.process.id())).unwrap();
        let line = status
            .lines()
            .find(|line| line.starts_with("VmHWM"))
            .unwrap();
        line.split_whitespace()
            .nth(1)
            .unwrap()
            .parse::<u64>()
            .unwrap()
            >> 10
    }

    /// Reads the first 100 kB of a response. A target with a leading slash goes to the gateway, any
    /// other to the RPC API.
    async fn read_start(&self, target: &str) {
        let request = if target.starts_with('/') {
            reqwest::Client::new().get(format!("{}{target}", self.gateway))
        } else {
            self.client.post(format!("http://node/api/v0/{target}"))
        };
        let mut response = request.send().await.unwrap();
        assert_eq!(response.status(), 200, "{target:.100}");
        let mut n_bytes = 0;
        while n_bytes < 100_000
            && let Some(piece) = response.chunk().await.unwrap()
        {
            n_bytes += piece.len();
        }
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn small_crafted_dags_use_bounded_memory() {
    let node = NodeProcess::start().await;
    let mut dag = Dag::default();
    let file = dag.text("x");
    let wide = dag.repeating(file, 5000);
    let long_name = dag.directory(&[("d".repeat(60_000), wide)]);
    let step = "&".repeat(15);
    let deep = (0..500).fold(wide, |below, _| dag.directory(&[(&step, below)]));
    let large = dag.text(&"x".repeat(500_000));
    let repeated = dag.file(b"", &vec![(large, 500_000); 3000]);
    let nested = (0..100).fold(file, |below, level| {
        dag.file(
            b"",
            &[
                &[(below, 1 + level * 3_500_000)][..],
                &[(large, 500_000); 7],
            ]
            .concat(),
        )
    });
    let symlink = dag.symlink(&"t".repeat(200_000));
    let symlinks = dag.repeating(symlink, 2000);
    let numbers = dag.block(
        DAG_CBOR,
        [
            &[0x9a][..],
            &1_000_000u32.to_be_bytes(),
            &vec![0; 1_000_000],
        ]
        .concat(),
    );
    dag.store(&node.rpc).await;
    let before = node.peak_mib();
    for target in [
        format!("/ipfs/{long_name}?format=tar"),
        format!("get?arg={long_name}"),
        format!("/ipfs/{deep}/{}", format!("{step}/").repeat(500)),
        format!("/ipfs/{repeated}"),
        format!("cat?arg={nested}"),
        format!("ls?arg={symlinks}"),
        format!("cat?{}", format!("arg={symlink}&").repeat(800)),
        format!("/ipfs/{numbers}?format=car"),
        format!("dag/stat?arg={numbers}"),
        format!("pin/add?arg={numbers}"),
        format!("dag/get?arg={numbers}"),
    ] {
        node.read_start(&target).await;
        let grown = node.peak_mib().saturating_sub(before);
        assert!(grown < 100, "{target:.100}: {grown} MiB");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_blocks_do_not_multiply_the_work() {
    let node = LocalNode::start().await;
    let mut dag = Dag::default();
    let file = dag.text("x");
    let empty = dag.text("");
    let leaf = dag.shard(&[("00name", file)]);
    let sharded = (0..40).fold(leaf, |below, _| dag.shard(&[("00", below), ("01", below)]));
    let hollow = (0..40).fold(empty, |below, _| dag.file(b"", &[(below, 0); 2]));
    let hollow = dag.file(b"", &[(hollow, 0), (file, 1)]);
    let doubling = (0..40).fold(file, |below, _| {
        dag.directory(&[("a", below), ("b", below)])
    });
    let size = dag
        .blocks
        .iter()
        .rev()
        .take(40)
        .rev()
        .fold(dag.blocks[0].1.len(), |size, (_, data)| {
            2 * size + data.len()
        });
    dag.store(&node.rpc).await;
    let refusal = async |endpoint, arg: &str| {
        within(endpoint, node.rpc.call_raw(endpoint, &[("arg", arg)]))
            .await
            .unwrap_err()
    };
    assert!(
        refusal("ls", &sharded.to_string())
            .await
            .contains("occurs twice")
    );
    node.rpc
        .call(
            "files/cp",
            &[("arg", &format!("/ipfs/{sharded}")), ("arg", "/sharded")],
        )
        .await;
    assert!(
        refusal("files/ls", "/sharded")
            .await
            .contains("occurs twice")
    );
    assert!(
        refusal("files/mkdir", "/sharded/new")
            .await
            .contains("occurs twice")
    );
    assert!(
        refusal("cat", &hollow.to_string())
            .await
            .contains("limit of 8192 consecutive blocks")
    );
    let args = [
        ("arg", &*format!("/ipfs/{doubling}")),
        ("with-local", "true"),
    ];
    assert_eq!(
        within("files/stat", node.rpc.call("files/stat", &args)).await["SizeLocal"],
        size
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streamed_listing_is_one_sorted_json_document() {
    let node = LocalNode::start().await;
    let mut dag = Dag::default();
    let symlink = dag.symlink(&"t".repeat(1_000_000));
    let root = dag
        .directory(&["f", "e", "d", "c", "b", "a"].map(|name| (name, symlink)))
        .to_string();
    dag.store(&node.rpc).await;
    let listing = node
        .rpc
        .call("ls", &[("arg", &root), ("arg", "bafkqaaa")])
        .await;
    let links = listing["Objects"][0]["Links"].as_array().unwrap();
    assert_eq!(
        links
            .iter()
            .map(|link| link["Name"].as_str().unwrap())
            .collect::<String>(),
        "abcdef"
    );
    assert_eq!(listing["Objects"][1]["Links"], Value::Array(Vec::new()));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_input_is_rejected_with_its_limit() {
    let node = LocalNode::start().await;
    let mut dag = Dag::default();
    let rules = dag.text(&format!("/:a /{} 302\n", ":a".repeat(3000)));
    let site = dag.directory(&[("_redirects", rules)]);
    let deep_file = (0..200).fold(rules, |below, _| dag.file(b"", &[(below, 1)]));
    dag.store(&node.rpc).await;
    let host = format!("{site}.ipfs.localhost");
    let long = format!("z{}", "2".repeat(50_000));
    for (target, host, status, expected) in [
        (
            format!("/{}", "x".repeat(8000)),
            &*host,
            500,
            "limit of 32768 bytes",
        ),
        (format!("/ipfs/{long}"), "127.0.0.1", 414, "limit is 8192"),
        (
            format!("/ipfs/{}", &long[..8000]),
            "127.0.0.1",
            400,
            "limit is 1024",
        ),
        (
            format!("/ipfs/{site}?{long}"),
            "127.0.0.1",
            414,
            "limit is 16384",
        ),
        (
            format!("/ipfs/{site}{}", "/a".repeat(3000)),
            "127.0.0.1",
            400,
            "limit is 1024 segments",
        ),
        (format!("/ipfs/{site}"), &long[..5000], 400, "limit is 512"),
        (
            format!("/ipfs/{site}"),
            "localhost:@example.com",
            400,
            "not a host name",
        ),
        (format!("/ipfs/{deep_file}"), "127.0.0.1", 500, "128 levels"),
    ] {
        let response = node.get(&target, &[("x-forwarded-host", host)]).await;
        assert_eq!(response.status(), status, "{expected}");
        assert!(
            response.text().await.unwrap().contains(expected),
            "{expected}"
        );
    }
    let address = format!("/p2p/{long}");
    let site = site.to_string();
    for (endpoint, args, expected) in [
        ("cat", &[("arg", &*long)][..], "limit is 8192"),
        (
            "files/mkdir",
            &[("arg", &*"/a".repeat(3000)), ("parents", "true")],
            "limit is 1024 segments",
        ),
        (
            "refs",
            &[("arg", &*site), ("format", &*long)],
            "limit is 4096",
        ),
        ("id", &[("arg", &*long)], "limit is 1024"),
        ("routing/findprovs", &[("arg", &*long)], "limit is 1024"),
        ("swarm/connect", &[("arg", &*address)], "limit is 4096"),
    ] {
        let refusal = node.rpc.call_raw(endpoint, args).await.unwrap_err();
        assert!(refusal.contains(expected), "{endpoint}: {refusal:.200}");
    }
    let document = format!(r#"{{"/":"{long}"}}"#).into_bytes();
    assert!(
        node.rpc
            .try_send("dag/put", &[], vec![document])
            .await
            .unwrap_err()
            .contains("limit is 1024")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_archive_writes_outside_of_its_root() {
    let node = LocalNode::start().await;
    let mut dag = Dag::default();
    let payload = dag.text("PAYLOAD");
    let outside = dag.symlink("/tmp");
    let inner = dag.directory(&[("x", payload)]);
    let with_link = dag.directory(&[("x", outside)]);
    // Build a file that is longer than its declared size. If the excess bytes reached a tar
    // archive, they would be read as the next entry's header.
    let overlong = dag.text(&format!("{}PAYLOAD", "x".repeat(512)));
    let overlong = dag.file(b"", &[(overlong, 1)]);
    let trees: [&[(&str, Cid)]; 8] = [
        &[("..\0", inner)],
        &[("..\\..\\x", payload)],
        &[("a", outside), ("a/x", payload)],
        &[("a", outside), ("a", inner)],
        &[("a", outside), ("a", payload)],
        &[("A", outside), ("a", inner)],
        &[("a", with_link), ("a", inner)],
        &[("a", overlong)],
    ];
    let roots = trees.map(|links| dag.directory(links));
    let harmless = dag.directory(&[("a", outside), ("b", inner)]);
    dag.store(&node.rpc).await;
    let has_payload = async |root: Cid| {
        // Use the RPC API, which ends a failed response cleanly, so that the test receives all
        // archive bytes written before the failure.
        let archive = node
            .rpc
            .call_raw("get", &[("arg", &root.to_string())])
            .await
            .unwrap_or_default();
        archive.windows(7).any(|bytes| bytes == b"PAYLOAD")
    };
    for (root, links) in roots.into_iter().zip(trees) {
        assert!(!has_payload(root).await, "{links:?}");
    }
    assert!(has_payload(harmless).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_paths_are_escaped_in_headers() {
    let node = LocalNode::start().await;
    let mut dag = Dag::default();
    let file = dag.text("x");
    let directory = dag.directory(&[("x", file)]);
    let root = dag.directory(&[("example.com", file), ("\\\"\r\nX: y", directory)]);
    dag.store(&node.rpc).await;
    let host = format!("{root}.ipfs.localhost");
    let headers = [("host", &*host), ("accept", "application/vnd.ipld.raw")];
    assert_eq!(
        node.get("//example.com", &headers).await.headers()["content-location"],
        "/example.com?format=raw"
    );
    let name = "%5C%22%0D%0AX:%20y";
    assert_eq!(
        node.get(&format!("/{name}"), &headers[..1]).await.headers()["location"],
        format!("/{name}/")
    );
    let car = node
        .get(&format!("/{name}?format=car"), &headers[..1])
        .await;
    let expected =
        format!("attachment; filename=\"{root}_{name}.car\"; filename*=UTF-8''{root}_{name}.car");
    assert_eq!(car.headers()["content-disposition"], expected);
    node.stop().await;
}
