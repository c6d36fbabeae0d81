//! Tests how a bare node announces provider records in the public DHT, and how it stores them.

use std::time::Duration;

use test_support::eventually;
use tokio::time::{Instant, timeout};

use super::internet::Internet;
use super::internet::crowd::Crowd;
use super::internet::daemon::{Daemon, Program};

/// Kubo's provider needs about a minute for the announcements of the test with dead servers.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(75);

/// Returns the output of `routing findprovs`.
async fn find_providers(daemon: &Daemon, cid: &str) -> String {
    let events = daemon
        .rpc
        .call_raw("routing/findprovs", &[("arg", cid), ("num-providers", "1")])
        .await;
    String::from_utf8(events.unwrap_or_default()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn new_pins_are_announced_past_dead_servers() {
    let Some(mut internet) = Internet::on_request() else {
        return;
    };
    let Some(crowd) = Crowd::start(&mut internet, 266, 114).await else {
        return;
    };
    let node = Daemon::start_public(&internet, Program::Node, "node").await;
    node.wait_until_reachable().await;

    let mut files = Vec::new();
    for _ in 0..100 {
        files.push(node.add_random(100).await);
    }

    let added_at = Instant::now();
    for (i, file) in files.iter().enumerate() {
        let time_left = ANNOUNCE_TIMEOUT.saturating_sub(added_at.elapsed());
        let announced = timeout(time_left, crowd.wait_until_announced(&file.cid)).await;
        assert!(
            announced.is_ok(),
            "file {i} is not announced after {ANNOUNCE_TIMEOUT:?}"
        );
    }
    println!("All files are announced after {:.1?}.", added_at.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn dht_server_keeps_the_dns_address_of_a_provider() {
    const NAME: &str = "provider.example.com";

    let Some(internet) = Internet::with_kubo() else {
        return;
    };
    let server = Daemon::start_public(&internet, Program::Node, "server").await;

    let client = |name| {
        Daemon::init(&internet, Program::Kubo, name, &internet.public_host())
            .with("Routing.Type", "dhtclient")
            .with("Bootstrap", [server.address()])
    };
    let address = format!("/dns4/{NAME}/tcp/4001");
    let provider = client("provider").with("Addresses.Announce", [address.as_str()]);
    internet.set_name(NAME, &provider.host);
    let (provider, reader) = tokio::join!(provider.started(), client("reader").started());

    // The node becomes a DHT server when one of the clients has dialled it back.
    server.wait_until_reachable().await;

    let cid = provider.add_random(100).await.cid;
    let is_found = async || {
        // This fails until the server is in Kubo's routing table.
        let _ = provider
            .rpc
            .call_raw("routing/provide", &[("arg", &cid)])
            .await;
        find_providers(&reader, &cid).await.contains(&address)
    };
    eventually("a lookup returns the DNS address", is_found)
        .await
        .unwrap();
}
