//! Tests the web UI against peer processes: a three-peer cluster in which a peer is killed, a
//! follower, and a peer with a large pinset.

use std::io::Write as _;
use std::time::Instant;

use cluster_compat::go::json;
use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::Pin;
use serde_json::{Value, json};
use test_support::{Peer, cid, eventually, free_port};

use crate::drivers::browser::Browser;
use crate::node::cluster as node_cluster;
use crate::web_ui::files::check_view;

/// Number of pins in the large pinset.
const N_PINS: usize = 50_000;

/// Maximum size of the page's JavaScript heap, in bytes.
const MAX_HEAP: f64 = 100e6;

/// The id of a peer outside the cluster. Pins allocated to this id cause no work for the peer under
/// test.
const FOREIGN_PEER_ID: &str = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";

/// Adds a TCP listener for the browser to the REST API, alongside its Unix socket.
pub(crate) fn listen_on(config: &mut Value, port: u16) {
    let listener = &mut config["api"]["restapi"]["http_listen_multiaddress"];
    *listener = json!([listener.take(), format!("/ip4/127.0.0.1/tcp/{port}")]);
}

pub(crate) fn address(port: u16) -> String {
    format!("http://127.0.0.1:{port}/ui/")
}

/// Imports `n_pins` numbered pins with `state import`.
fn import(peer: &Peer, n_pins: usize) {
    let path = peer.path("pins.json");
    let mut file = std::io::BufWriter::new(std::fs::File::create(&path).unwrap());
    for n in 0..n_pins {
        let mut pin = Pin::new(cid(n));
        pin.options.name = format!("pin {n}");
        pin.options.replication_factor_min = 1;
        pin.options.replication_factor_max = 1;
        pin.allocations = Some(vec![FOREIGN_PEER_ID.parse().unwrap()]);
        writeln!(file, "{}", json::to_string(&pin)).unwrap();
    }
    file.flush().unwrap();
    let imported = peer.service(&["state", "import", "-f", path.to_str().unwrap()]);
    assert!(
        imported.status.success(),
        "{}",
        String::from_utf8_lossy(&imported.stderr)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_pin_and_unpin_work_while_a_peer_is_down() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let port = free_port();
    let mut members = node_cluster::start_with(|at, config| {
        config["cluster"]["peername"] = ["attic", "cellar", "garden"][at].into();
        if at == 0 {
            listen_on(config, port);
            let gateway = json!(["/ip4/127.0.0.1/tcp/0"]);
            config["ipfs_connector"]["embedded"]["gateway_listen_multiaddress"] = gateway;
        }
    })
    .await;
    browser.open(&format!("{}#/peers", address(port)));
    let states = "[...document.querySelectorAll('tbody tr')].map((row) => row.innerText.match(/online|offline/)?.[0]).sort().join()";
    browser.wait(&format!("{states} === 'online,online,online'"));

    browser.wait("document.body.dataset.live === 'true'");
    members.peers[2].kill();
    browser.wait(&format!("{states} === 'offline,online,online'"));
    browser.wait("[...document.querySelectorAll('tbody tr')].some((row) => /garden[^]*offline[^]*last seen/.test(row.innerText))");

    // Drag a file and a directory onto the upload page. The upload must continue while the user
    // visits another page.
    let dir = tempfile::tempdir().unwrap();
    let photos = dir.path().join("photos");
    std::fs::create_dir_all(photos.join("café")).unwrap();
    std::fs::write(photos.join("café/menu #1.txt"), "soup").unwrap();
    std::fs::write(photos.join("list.txt"), "one").unwrap();
    let alone = dir.path().join("alone.bin");
    std::fs::write(&alone, vec![7; 3 << 20]).unwrap();
    browser.go("#/add");
    let begun = "document.querySelector('.card progress:not([hidden]), .card ul li')";
    browser.drop_on(".drop", &[alone, photos], begun);
    browser.go("#/activity");
    browser.wait_for("photos");
    browser.wait_for("garden is offline");
    browser.go("#/add");
    browser.wait_for("2 uploaded.");
    eventually("the pins arrive", async || {
        members.peers[1].pins().await.len() == 2
    })
    .await
    .unwrap();
    let pins = members.peers[1].pins().await;
    let root = pins
        .iter()
        .find(|(_, name)| *name == "photos")
        .expect("the directory is pinned under its name")
        .0;
    assert!(
        pins.values().any(|name| name == "alone.bin") && pins.len() == 2,
        "{pins:?}"
    );

    browser.go("#/files");
    browser.wait_for("2 of 3 copies");
    browser.wait("document.getElementById('health').innerText === 'Degraded'");
    browser.wait("document.getElementById('problem').innerText.includes('garden is offline')");
    check_view(&mut browser, "degraded");
    browser.press("Machines");
    browser.wait_for("garden is offline. 2 files have too few copies");

    // The gateway that the UI links to serves the directory's files under their original paths.
    browser.go(&format!("#/pin/{root}"));
    browser.wait("document.querySelector('.panel a[target]')");
    let file = browser
        .eval("[...document.querySelectorAll('a')].find((one) => one.innerText === 'Open').href");
    let menu = reqwest::get(format!(
        "{}/caf%C3%A9/menu%20%231.txt",
        file.as_str().unwrap()
    ))
    .await
    .unwrap();
    assert_eq!(menu.text().await.unwrap(), "soup");

    // The UI rejects input that is not a CID or a path, and pins valid input.
    browser.go("#/add");
    browser.fill("input[name=path]", "photo.jpg");
    browser.press("Pin");
    browser.wait_for("“photo.jpg” is neither a CID nor a path");
    browser.eval("document.querySelector('input[name=path]').value = ''");
    browser.fill("input[name=path]", &format!("ipfs://{root}/list.txt"));
    browser.press("Pin");
    browser.wait_for("The peers are fetching");
    eventually("the pin arrives", async || {
        members.peers[1].pins().await.len() == 3
    })
    .await
    .unwrap();

    browser.go(&format!("#/pin/{root}"));
    browser.wait("document.querySelector('.panel [title=Remove]').click() === undefined");
    browser.wait("document.getElementById('question').open");
    browser.eval("document.getElementById('question-yes').click()");
    browser
        .wait("location.hash === '#/files' && document.querySelectorAll('tbody tr').length === 2");

    // The UI recovers without a reload when a peer returns, including the peer that serves the UI.
    members.peers[2].start().await;
    browser.go("#/peers");
    browser.wait(&format!("{states} === 'online,online,online'"));
    members.peers[0].kill();
    browser.wait_for("The peer does not respond. The data shown is from");
    members.peers[0].start().await;
    browser.wait("!document.body.innerText.includes('The peer does not respond')");
    assert_eq!(browser.errors, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_ui_is_read_only() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let port = free_port();
    let mut peer = Peer::init(&daemon, |config| {
        config["cluster"]["follower_mode"] = true.into();
        listen_on(config, port);
    });
    import(&peer, 3);
    peer.start().await;
    browser.open(&format!("{}#/files", address(port)));
    browser.wait("document.querySelectorAll('tbody tr').length === 3");
    browser.go(&format!("#/pin/{}", cid(1)));
    browser.wait("document.getElementById('panel-title').innerText === 'pin 1'");
    assert_eq!(
        browser.eval("document.querySelector('[title=Remove], [title=Rename]')"),
        Value::Null
    );
    browser.go("#/add");
    browser.wait_for("This peer follows a cluster");
    assert_eq!(
        browser.eval("document.querySelectorAll('main input, main button').length"),
        0
    );
    assert_eq!(browser.errors, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn large_pinset_is_paged_and_searched_on_the_server() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let port = free_port();
    let mut peer = Peer::init(&daemon, |config| listen_on(config, port));
    let began = Instant::now();
    import(&peer, N_PINS);
    let imported = began.elapsed();
    peer.start().await;
    // Load another page first, so that the timings exclude the browser's start-up.
    browser.open(&format!("{}#/add", address(port)));
    browser.wait_for("Drop files or folders here");

    let mut times = Vec::new();
    let mut until = |browser: &mut Browser, what: &str, began: Instant, holds: &str| {
        browser.wait(holds);
        times.push(format!("{what} {:.2?}", began.elapsed()));
    };
    browser.go("#/files");
    browser.wait_for("More than 2,000 items.");
    browser.go("#/add");
    browser.requests.clear();

    let began = Instant::now();
    browser.go("#/pins");
    until(
        &mut browser,
        "open",
        began,
        "document.querySelectorAll('tbody tr').length === 50",
    );
    browser.wait_for("50,000 pins");
    let first = browser.eval("document.querySelector('tbody th').innerText");
    for (what, place) in [
        ("Next", "51 to 100"),
        ("Next", "101 to 150"),
        ("Previous", "51 to 100"),
        ("Previous", "1 to 50"),
    ] {
        let began = Instant::now();
        browser.press(what);
        until(
            &mut browser,
            what,
            began,
            &format!("document.querySelector('nav.actions').innerText.includes('{place}')"),
        );
    }
    assert_eq!(
        browser.eval("document.querySelector('tbody th').innerText"),
        first
    );
    let began = Instant::now();
    browser.fill("input[type=search]", "IN 49999");
    until(
        &mut browser,
        "search",
        began,
        "document.querySelector('tbody th').innerText === 'pin 49999'",
    );
    assert_eq!(
        browser.eval("document.querySelectorAll('tbody tr').length"),
        1
    );
    let heap = browser.heap();
    eprintln!(
        "{N_PINS} pins, imported in {imported:.1?}: {}; {:.1} MB",
        times.join(", "),
        heap / 1e6
    );
    assert!(heap < MAX_HEAP, "{heap}");
    let n_pages = browser
        .requests
        .iter()
        .filter(|url| url.contains("/files?filter="))
        .count();
    assert!(
        browser
            .requests
            .iter()
            .all(|url| !url.contains("/files?filter=") || url.contains("limit=50"))
    );
    assert!(n_pages >= 6, "{n_pages}");
    assert_eq!(browser.errors, Vec::<String>::new());
}
