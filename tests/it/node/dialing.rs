//! Tests the embedded node's secure WebSockets and address filters, and that members send each
//! other no provider records.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use cluster_compat::types::PeerId;
use serde_json::{Value, json};
use test_support::{Members, eventually, free_port, service};

use crate::drivers::local_node::LocalNode;
use crate::node::cluster::{add, call_node, content, start_with, statuses};

pub(crate) fn tls_fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("fixtures/tls")
        .join(name)
}

/// Makes a member's node listen on a secure WebSocket, with the files `NAME.crt` and `NAME.key`.
pub(crate) fn listen_securely(config: &mut Value, port: u16, name: &Path) {
    let listen = [
        "/ip4/127.0.0.1/tcp/0".to_owned(),
        format!("/ip4/127.0.0.1/tcp/{port}/tls/ws"),
    ];
    config["ipfs_connector"]["embedded"]["swarm_listen_multiaddress"] = json!(listen);
    config["ipfs_connector"]["network"] = json!({
        "ssl_cert_file": name.with_extension("crt"),
        "ssl_key_file": name.with_extension("key"),
        "append_announce_multiaddress": [format!("/dns4/localhost/tcp/{port}/tls/ws")],
    });
}

pub(crate) async fn node_id(members: &Members, at: usize) -> Value {
    serde_json::from_slice(&call_node(members, at, "id").await.1).unwrap()
}

/// Returns a command that runs an isolated node without a cluster peer.
fn lone_node(dir: &Path, variables: &[(&str, &str)]) -> tokio::process::Command {
    let mut command = tokio::process::Command::from(service(dir, &["node"]));
    command.stdin(Stdio::null()).kill_on_drop(true).envs([
        ("CLUSTER_EMBEDDED_BOOTSTRAP", ""),
        ("CLUSTER_EMBEDDED_MDNS", "false"),
        (
            "CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS",
            "/ip4/127.0.0.1/tcp/0",
        ),
        ("CLUSTER_EMBEDDED_GATEWAYLISTENMULTIADDRESS", ""),
    ]);
    command.envs(variables.iter().copied());
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn secure_websocket_uses_a_renewed_certificate_and_is_verified_with_the_system_roots() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let name = dir.path().join("site");
    let install = |fixture: &str, extension: &str| {
        std::fs::copy(
            tls_fixture(fixture).with_extension(extension),
            name.with_extension(extension),
        )
        .unwrap();
    };
    install("rsa", "crt");
    install("rsa", "key");
    let members = start_with(|at, config| {
        if at == 0 {
            listen_securely(config, port, &name);
        }
    })
    .await;
    let id = node_id(&members, 0).await;
    let addr = format!(
        "/dns4/localhost/tcp/{port}/tls/ws/p2p/{}",
        id["ID"].as_str().unwrap()
    );
    assert!(
        id["Addresses"].as_array().unwrap().contains(&json!(addr)),
        "{id}"
    );

    // The client trusts only the certificate that is installed later.
    let trusted = tls_fixture("p256.crt");
    let mut command = lone_node(dir.path(), &[("SSL_CERT_FILE", trusted.to_str().unwrap())]);
    let _client = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let rpc = reqwest::Client::builder()
        .unix_socket(dir.path().join("node-socket"))
        .build()
        .unwrap();
    let connect = async || {
        let response = rpc
            .post(format!("http://node/api/v0/swarm/connect?arg={addr}"))
            .send()
            .await
            .ok()?;
        response.text().await.ok()
    };
    let is_refused = async || {
        connect()
            .await
            .is_some_and(|text| text.contains("certificate"))
    };
    eventually("the unknown certificate is refused", is_refused)
        .await
        .unwrap();

    install("p256", "crt");
    let is_kept = async || {
        !members.peers[0]
            .logged("the previous certificate stays in use")
            .is_empty()
    };
    eventually("a certificate without its key is not used", is_kept)
        .await
        .unwrap();
    install("p256", "key");
    let is_connected = async || connect().await.is_some_and(|text| text.contains("success"));
    eventually("the new certificate is accepted", is_connected)
        .await
        .unwrap();
}

#[tokio::test]
async fn unusable_certificate_settings_stop_the_start() {
    let path = |name: &str| tls_fixture(name).to_str().unwrap().to_owned();
    let secure = "/ip4/127.0.0.1/tcp/0/tls/ws";
    let plain = "/ip4/127.0.0.1/tcp/0/ws";
    for (listen, chain, key, expected) in [
        (
            secure,
            String::new(),
            String::new(),
            "needs ssl_cert_file and ssl_key_file",
        ),
        (plain, path("p256.crt"), path("p256.key"), "nothing uses it"),
        (secure, path("absent.crt"), path("p256.key"), "cannot read"),
        (
            secure,
            path("p256.key"),
            path("p256.key"),
            "p256.key is not a certificate chain",
        ),
        (
            secure,
            path("rsa.crt"),
            path("rsa-encrypted.key"),
            "not an unencrypted private key",
        ),
        (
            secure,
            path("rsa.crt"),
            path("p256.key"),
            "cannot be used with the certificate",
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let variables = [
            ("CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS", listen),
            ("CLUSTER_NETWORK_SSLCERTFILE", &chain),
            ("CLUSTER_NETWORK_SSLKEYFILE", &key),
        ];
        let output = crate::drivers::local_node::within(
            expected,
            lone_node(dir.path(), &variables).output(),
        )
        .await
        .unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(
            !output.status.success() && text.contains(expected),
            "{expected}: {text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn filtered_range_is_not_dialled_except_at_a_bootstrap_address() {
    let mut members = start_with(|_, _| ()).await;
    let first = node_id(&members, 0).await;
    members.peers[2].stop().await;
    members.peers[2].reconfigure(|config| {
        config["ipfs_connector"]["network"] = json!({"address_filters": ["server"]});
        config["ipfs_connector"]["embedded"]["bootstrap"] = first["Addresses"].clone();
    });
    members.peers[2].start().await;
    let has_dialled = async || {
        let peers = call_node(&members, 2, "swarm/peers").await.1;
        let addr = first["Addresses"][0]
            .as_str()
            .unwrap()
            .split("/p2p/")
            .next()
            .unwrap();
        String::from_utf8_lossy(&peers).contains(&format!("\"{addr}\""))
    };
    eventually("the bootstrap node is connected", has_dialled)
        .await
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    let stranger = PeerId::random();
    for host in ["/ip4/127.0.0.1", "/dns4/localhost", "/ip6/::ffff:127.0.0.1"] {
        for transport in ["", "/ws"] {
            let connect = format!("swarm/connect?arg={host}/tcp/{port}{transport}/p2p/{stranger}");
            let (status, text) = call_node(&members, 2, &connect).await;
            let text = String::from_utf8_lossy(&text);
            assert!(
                status == 500 && text.contains("address_filters"),
                "{connect}: {text}"
            );
        }
    }
    assert_eq!(
        listener.accept().unwrap_err().kind(),
        std::io::ErrorKind::WouldBlock
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn members_get_no_provider_records_and_strangers_still_find_the_content() {
    let mut members = start_with(|_, _| ()).await;
    let holder = members.peers[0].id();
    let only_there =
        format!("local=true&replication-min=1&replication-max=1&user-allocations={holder}");
    let cid = add(
        &members.peers[0],
        &format!("{only_there}&chunker=size-1000"),
        &content(200_000),
    )
    .await;
    eventually("it is pinned", async || {
        statuses(&members, &cid)
            .await
            .contains(&"pinned".to_owned())
    })
    .await
    .unwrap();
    let is_announced = async || {
        let stat: Value =
            serde_json::from_slice(&call_node(&members, 0, "provide/stat?lan=true").await.1)
                .unwrap();
        stat["Sweep"]["operations"]["past"]["keys_provided"]
            .as_u64()
            .unwrap_or_else(|| panic!("{stat}"))
            > 200
    };
    eventually("the announcements are over", is_announced)
        .await
        .unwrap();

    let provider = node_id(&members, 0).await;
    let other = node_id(&members, 1).await;
    let provider = provider["ID"].as_str().unwrap();
    let names_provider = |text: &[u8]| {
        let events = serde_json::Deserializer::from_slice(text)
            .into_iter::<Value>()
            .map(Result::unwrap);
        events
            .into_iter()
            .any(|event| event["Type"] == 4 && event["Responses"][0]["ID"] == provider)
    };
    let stranger = LocalNode::start().await;
    stranger
        .rpc
        .call(
            "swarm/connect",
            &[("arg", other["Addresses"][0].as_str().unwrap())],
        )
        .await;
    let finds = async || {
        stranger
            .rpc
            .call_raw("routing/findprovs", &[("arg", &cid)])
            .await
            .is_ok_and(|text| names_provider(&text))
    };
    eventually("a stranger finds the holder", finds)
        .await
        .unwrap();
    stranger.node.stop().await;

    // Without the holder, only a stored record could name it.
    members.peers[0].kill();
    assert!(!names_provider(
        &call_node(&members, 1, &format!("routing/findprovs?arg={cid}"))
            .await
            .1
    ));
}
