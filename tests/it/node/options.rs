//! Tests that the embedded node honours or refuses Kubo's options, and reports UnixFS metadata as
//! Kubo does.

use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::{Value, json};
use test_support::kubo::{self, Rpc};

use crate::drivers::local_node::{LocalNode, within};

const EMPTY: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
const EMPTY_V1: &str = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354";
const STRANGER: &str = "12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3";

/// Sends a request that is written as `COMMAND NAME=VALUE …`.
async fn request(rpc: &Rpc, line: &str) -> Result<Vec<u8>, String> {
    let mut words = line.split(' ');
    let command = words.next().unwrap();
    let args: Vec<(&str, &str)> = words.map(|word| word.split_once('=').unwrap()).collect();
    within(line, rpc.call_raw(command, &args)).await
}

async fn json_of(rpc: &Rpc, line: &str) -> Value {
    serde_json::from_slice(&request(rpc, line).await.expect(line)).unwrap()
}

/// Stores a dag-pb node with the given UnixFS message and links, and returns its CID.
async fn put(rpc: &Rpc, unixfs: &[u8], links: &[(&str, &str)]) -> String {
    let links: Vec<Value> = links
        .iter()
        .map(|(name, cid)| json!({"Hash": {"/": cid}, "Name": name, "Tsize": 4}))
        .collect();
    let node = json!({"Data": {"/": {"bytes": STANDARD_NO_PAD.encode(unixfs)}}, "Links": links});
    let rows = rpc
        .send(
            "dag/put",
            &[("store-codec", "dag-pb")],
            vec![node.to_string().into_bytes()],
        )
        .await;
    rows[0]["Cid"]["/"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_options_are_refused_by_name_before_any_effect() {
    let node = LocalNode::start().await;
    put(&node.rpc, &[8, 1], &[]).await;
    let pins = json_of(&node.rpc, "pin/ls").await;
    for (line, name) in [
        (format!("pin/add arg={EMPTY_V1} encoding=xml"), "encoding"),
        (format!("pin/add arg={EMPTY_V1} enc=text"), "encoding"),
        (
            format!("pin/add arg={EMPTY_V1} fast-provide-dag=true fast-provide-wait=true"),
            "fast-provide-wait",
        ),
        ("version encoding=yaml".into(), "invalid encoding: yaml"),
        ("swarm/peers streams=true".into(), "streams"),
        (format!("routing/provide arg={EMPTY} r=true"), "recursive"),
        (
            format!("name/publish arg={EMPTY} allow-offline=true v1compat=false"),
            "v1compat",
        ),
        (
            format!("name/publish arg={EMPTY} allow-delegated=true"),
            "allow-delegated",
        ),
        (
            format!("name/publish arg={EMPTY} allow-offline=true sequence=-1"),
            "sequence",
        ),
        (format!("ping arg={STRANGER} offline=true"), "offline"),
        ("name/resolve dht-timeout=-1s".into(), "dht-timeout"),
        ("repo/verify heal-timeout=soon".into(), "heal-timeout"),
    ] {
        let refusal = request(&node.rpc, &line).await.expect_err(&line);
        assert!(refusal.contains(name), "{line}: {refusal}");
    }
    assert_eq!(json_of(&node.rpc, "pin/ls").await, pins);
    for line in [
        "swarm/peers streams=false stream-channels=true encoding=json".into(),
        "files/mkdir arg=/a flush=false encoding=text".into(),
        format!("block/get arg={EMPTY} encoding=text"),
        format!("pin/add arg={EMPTY} fast-provide-root=true fast-provide-wait=true"),
    ] {
        request(&node.rpc, &line).await.expect(&line);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn options_for_encodings_names_and_offline_use_are_honoured() {
    let node = LocalNode::start().await;
    let rpc = &node.rpc;
    put(rpc, &[8, 1], &[]).await;
    let publish =
        format!("name/publish arg={EMPTY} offline=true allow-offline=true ipns-base=b58mh");
    let own = node.node.peer().to_base58();
    assert_eq!(json_of(rpc, &publish).await["Name"], own);
    let outer = json_of(rpc, "key/gen arg=outer").await["Id"]
        .as_str()
        .unwrap()
        .to_owned();
    json_of(
        rpc,
        &format!("name/publish arg=/ipns/{own} key=outer offline=true"),
    )
    .await;
    let in_base16 = format!(
        "f{}",
        hex::encode(EMPTY_V1.parse::<cid::Cid>().unwrap().to_bytes())
    );
    for (args, path) in [
        (format!("arg={EMPTY}"), format!("/ipfs/{EMPTY}")),
        (
            format!("arg={EMPTY} cid-base=base32"),
            format!("/ipfs/{EMPTY_V1}"),
        ),
        (
            format!("arg=/ipfs/{in_base16}"),
            format!("/ipfs/{in_base16}"),
        ),
        (
            format!("arg=/ipns/{outer} offline=true"),
            format!("/ipfs/{EMPTY}"),
        ),
        (
            format!("arg=/ipns/{outer} local=true recursive=false"),
            format!("/ipns/{own}"),
        ),
    ] {
        assert_eq!(
            json_of(rpc, &format!("resolve {args}")).await["Path"],
            path,
            "{args}"
        );
    }
    let upgraded = json_of(
        rpc,
        &format!("block/stat arg={EMPTY} upgrade-cidv0-in-output=true"),
    )
    .await;
    assert_eq!(upgraded["Key"], EMPTY_V1);
    assert_eq!(
        json_of(rpc, "id peerid-base=base36").await["ID"],
        json_of(rpc, "key/ls").await["Keys"][0]["Id"]
    );
    assert_eq!(
        json_of(rpc, &format!("id arg={STRANGER} offline=true")).await["ID"],
        STRANGER
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn modes_and_times_are_reported_as_by_kubo() {
    let node = LocalNode::start().await;
    let rpc = &node.rpc;
    // A file with the mode 4755 and the time 100.75 s, and a directory with the mode 0700.
    let file = put(
        rpc,
        b"\x08\x02\x18\x00\x38\xed\x13\x42\x07\x08\x64\x15\x80\x17\xb4\x2c",
        &[],
    )
    .await;
    let directory = put(rpc, b"\x08\x01\x38\xc0\x03", &[]).await;
    let root = put(rpc, &[8, 1], &[("d", &directory), ("f", &file)]).await;
    let links = &json_of(rpc, &format!("ls arg={root}")).await["Objects"][0]["Links"];
    assert_eq!(
        [&links[0]["Mode"], &links[1]["Mode"]],
        [0o20_000_000_700_u32, 0o40_000_755]
    );
    let stat = json_of(rpc, &format!("files/stat arg=/ipfs/{file}")).await;
    assert_eq!(
        json!([stat["Mode"], stat["Mtime"], stat["MtimeNsecs"]]),
        json!(["40000755", 100, 750_000_000])
    );
    assert_eq!(
        json_of(rpc, &format!("files/stat arg=/ipfs/{directory}")).await["Mode"],
        "20000000700"
    );
    let exact = request(rpc, &format!("get arg={file}")).await.unwrap();
    assert!(exact[512..].starts_with(b"16 mtime=100.75\n"));
    let rounded = request(rpc, &format!("get arg={file} archive=true"))
        .await
        .unwrap();
    assert_eq!(
        (&rounded[100..107], &rounded[136..147]),
        (&b"0004755"[..], &b"00000000145"[..])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn default_values_that_the_ipfs_command_sends_are_accepted() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let node = LocalNode::start().await;
    put(&node.rpc, &[8, 1], &[]).await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("file"), "{}").unwrap();
    // These commands have options with default values.
    let lines = format!(
        "block put file; dag put file; dag get {EMPTY}; files write -e /a file; files stat /a; files stat --hash /a; \
         files stat --size /a; files rm /a; id; key gen a; key ls; ls {EMPTY}; name publish --allow-offline {EMPTY}; \
         name resolve --offline; pin add {EMPTY}; pin ls; pin rm {EMPTY}; refs {EMPTY}; repo verify; resolve {EMPTY}; \
         refs local; stats bw"
    );
    for line in lines.split("; ") {
        let mut command = tokio::process::Command::new(&program);
        command
            .args(["--api", &node.rpc.addr()])
            .args(line.split(' '))
            .stdin(Stdio::null());
        command
            .current_dir(dir.path())
            .env("IPFS_PATH", dir.path())
            .env("IPFS_TELEMETRY", "off");
        let output = within(line, command.kill_on_drop(true).output())
            .await
            .unwrap();
        assert!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    node.stop().await;
}
