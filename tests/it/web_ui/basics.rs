//! Tests the web UI in Chromium, against three peers with embedded nodes and against an in-memory
//! fake cluster. `BLESS=1` regenerates the screenshots in the manual.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_compat::api::ClusterApi;
use cluster_compat::client::{Options, RestClient};
use cluster_compat::config::HttpApi;
use cluster_compat::http::conn::{Handler, Layer};
use cluster_compat::http::listen::Listener;
use cluster_compat::rest::Rest;
use cluster_compat::testing::cluster::{FakeCluster, PEER};
use cluster_compat::types::{Multiaddr, Pin, PinOptions, TrackerStatus};
use futures::StreamExt as _;
use ipfs_cluster::daemon::demo::Demo;
use serde_json::json;
use test_support::{cid, eventually};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::apis::content::{ctl_at, stdout};
use crate::drivers::browser::Browser;

/// A pin name that would create an image element if the UI failed to escape it.
const MARKUP: &str = "<img src=x onerror=\"document.title='taken'\">\n&amp;";

const NOTES: &str = "Harbour archive, spring edition\n\n- 214 new photos of the old shipyard\n\
                     - Both lectures now have subtitles\n- The map shows the eastern pier\n";

pub(crate) fn url(addr: &Multiaddr) -> String {
    format!(
        "http://127.0.0.1:{}",
        addr.to_string().rsplit('/').next().unwrap()
    )
}

/// Creates sample files with realistic names in `dir`.
fn files(dir: &Path) -> Vec<PathBuf> {
    let file = |(name, n_bytes): (&str, usize)| {
        let path = dir.join(name);
        std::fs::write(
            &path,
            name.as_bytes()
                .iter()
                .copied()
                .cycle()
                .take(n_bytes)
                .collect::<Vec<_>>(),
        )
        .unwrap();
        path
    };
    let mut paths = [
        ("annual report.pdf", 70_000),
        ("map of the archive.svg", 40_000),
        ("lecture 1.webm", 300_000),
        ("lecture 2.webm", 26_000),
        ("photos of the harbour.zip", 15_000),
    ]
    .map(file)
    .to_vec();
    let notes = dir.join("release notes.txt");
    std::fs::write(&notes, NOTES).unwrap();
    paths.push(notes);
    paths
}

/// Saves a screenshot for the manual if `BLESS` is set.
fn save_screenshot(browser: &mut Browser, name: &str) {
    if std::env::var_os("BLESS").is_some() {
        // Notifications and the focus ring are removed from the screenshot.
        browser.eval(
            "document.getElementById('notes').replaceChildren(); document.activeElement?.blur()",
        );
        browser.screenshot(
            &Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("docs/pictures")
                .join(name),
        );
    }
}

/// Asserts that the page needs no horizontal scrolling.
pub(crate) fn check_width(browser: &mut Browser, page: &str) {
    let is_within = "document.documentElement.scrollWidth <= innerWidth";
    assert_eq!(
        browser.eval(is_within),
        true,
        "{page} is wider than the screen"
    );
}

/// Asserts that every control has an accessible name for screen readers.
pub(crate) fn check_accessible_names(browser: &mut Browser, page: &str) {
    let tree = browser.call("Accessibility.getFullAXTree", json!({}));
    let wanted = [
        "button",
        "link",
        "textbox",
        "searchbox",
        "combobox",
        "checkbox",
        "table",
        "columnheader",
        "rowheader",
    ];
    for node in tree["nodes"].as_array().unwrap() {
        let role = node["role"]["value"].as_str().unwrap_or_default();
        if node["ignored"] == false && wanted.contains(&role) {
            let name = node["name"]["value"].as_str().unwrap_or_default();
            assert!(
                !name.trim().is_empty(),
                "{page}: a {role} has no name: {node}"
            );
        }
    }
}

/// Opens "Connections" on the Peers page, and asserts that only this requests the connection graph.
fn check_graph_is_fetched_on_demand(browser: &mut Browser) {
    let n_requests = |browser: &Browser| {
        let urls = browser.requests.iter();
        urls.filter(|url| url.ends_with("/health/graph")).count()
    };
    assert_eq!(n_requests(browser), 0);

    browser.eval(
        "[...document.querySelectorAll('summary')]\
         .find((one) => one.innerText === 'Connections').click()",
    );
    browser.wait("document.querySelector('svg.graph line')");
    assert_eq!(n_requests(browser), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn user_can_view_peers_upload_search_and_unpin() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 3).await.unwrap();
    let peer = &demo.peers()[0];
    let client = RestClient::new(Options {
        hosts: vec![peer.rest.clone()],
        ..Options::default()
    })
    .await
    .unwrap();
    let see_each_other = async || {
        let free = client
            .metrics("freespace")
            .await
            .unwrap()
            .unwrap_or_default();
        let tags = client
            .metrics("tag:group")
            .await
            .unwrap()
            .unwrap_or_default();
        free.len() == 3
            && tags.len() == 3
            && client
                .metrics("ping")
                .await
                .unwrap()
                .unwrap_or_default()
                .len()
                == 3
    };
    eventually("three members", see_each_other).await.unwrap();

    browser.set_screen(1280, 800, false);
    browser.open(&url(&peer.rest));
    browser.wait("location.pathname === '/ui/'");
    browser.wait("location.hash === '#/files'");
    browser.go("#/peers");
    browser.wait_for("ipfs-cluster-service invite");
    browser.wait("[...document.querySelectorAll('tbody tr')].filter((row) => row.innerText.includes('online')).length === 3");
    browser.wait("document.body.dataset.live === 'true'");

    browser.go("#/add");
    browser.wait_for("Drop files or folders here");
    check_accessible_names(&mut browser, "add");
    browser.choose(
        "input[type=file]:not([webkitdirectory])",
        &files(dir.path()),
    );
    browser.wait_for("6 uploaded.");
    let first = client
        .allocation(cid_of(&mut browser, "annual report.pdf"))
        .await
        .unwrap();
    assert_eq!(
        first.allocations.as_deref(),
        Some(&[][..]),
        "the pin is allocated to all peers"
    );

    // A peer that is still fetching a file would stay allocated when the replication factor is
    // lowered below.
    for pin in client.allocations("all").collect::<Vec<_>>().await {
        let cid = pin.unwrap().cid;
        let is_pinned_everywhere = async || {
            let statuses = ClusterApi::status(&client, cid, false)
                .await
                .unwrap()
                .peer_map;
            statuses
                .iter()
                .filter(|(_, info)| info.status == TrackerStatus::PINNED)
                .count()
                == 3
        };
        eventually("every peer has the file", is_pinned_everywhere)
            .await
            .unwrap();
    }
    let lecture = cid_of(&mut browser, "lecture 1.webm");
    let options = PinOptions {
        name: "lecture 1.webm".into(),
        replication_factor_min: 1,
        replication_factor_max: 2,
        ..PinOptions::default()
    };
    assert_eq!(
        client
            .pin(lecture, &options)
            .await
            .unwrap()
            .allocations
            .map(|peers| peers.len()),
        Some(2)
    );

    // A pin name that looks like markup must be shown as text.
    let options = PinOptions {
        name: MARKUP.into(),
        ..PinOptions::default()
    };
    let raw = cid(1);
    client.pin(raw, &options).await.unwrap();
    browser.go("#/files");
    browser.wait_for("onerror=");
    browser.go("#/pins");
    browser.wait_for("onerror=");
    assert_eq!(
        browser.eval("document.querySelectorAll('main img').length"),
        0
    );
    client.unpin(raw).await.unwrap();
    browser.wait("!document.body.innerText.includes('onerror=')");
    browser.wait("document.querySelectorAll('tbody tr').length === 6 && document.body.innerText.match(/[23] copies/g)?.length === 6");
    check_accessible_names(&mut browser, "pins");

    browser.fill("input[type=search]", "LECTURE");
    browser.wait("document.querySelectorAll('tbody tr').length === 2");
    browser.eval(
        "document.querySelector('select[name=order]').value = 'name'; \
                  document.querySelector('select[name=order]').dispatchEvent(new Event('change'))",
    );
    browser.wait("document.querySelector('tbody th').innerText === 'lecture 1.webm'");

    browser.eval("document.querySelector('tbody a').click()");
    browser.wait("document.getElementById('panel-title').innerText === 'lecture 1.webm' && document.querySelectorAll('.panel tbody tr').length === 3");
    check_accessible_names(&mut browser, "pin");
    browser.wait("document.querySelector('.panel a[target]')");
    let file = browser
        .eval("[...document.querySelectorAll('a')].find((one) => one.innerText === 'Open').href");
    let served = reqwest::get(file.as_str().unwrap()).await.unwrap();
    assert_eq!(served.bytes().await.unwrap().len(), 300_000);

    // The UI must ask for confirmation before it unpins.
    browser.press("Remove");
    browser.wait("document.getElementById('question').open");
    browser.press("Cancel");
    assert_eq!(client.allocations("all").count().await, 6);
    browser.press("Remove");
    browser.wait("document.getElementById('question').open");
    browser.eval("document.getElementById('question-yes').click()");
    browser
        .wait("location.hash === '#/files' && document.querySelectorAll('tbody tr').length === 5");
    assert_eq!(client.allocations("all").count().await, 5);

    save_pictures_of_files(&mut browser, &peer.rest, dir.path());

    browser.go("#/peers");
    browser.wait("document.querySelectorAll('tbody tr').length === 3");
    check_graph_is_fetched_on_demand(&mut browser);
    check_accessible_names(&mut browser, "peers");
    save_screenshot(&mut browser, "peers.png");
    for (width, is_dark) in [(360, true), (2560, false)] {
        browser.set_screen(width, 800, is_dark);
        for page in [
            "overview", "peers", "files", "shared", "trash", "people", "errors", "replicas",
            "pins", "add", "activity",
        ] {
            browser.go(&format!("#/{page}"));
            let title = page.replace("replicas", "copies");
            browser.wait(&format!(
                "document.querySelector('h1').innerText.toLowerCase() === '{title}'"
            ));
            check_width(&mut browser, page);
        }
    }
    browser.wait_for("was removed");

    assert_eq!(browser.errors, Vec::<String>::new());
    let here = url(&peer.rest);
    let elsewhere: Vec<_> = browser
        .requests
        .iter()
        .filter(|url| !url.starts_with(&here) && *url != "about:blank")
        .filter(|url| !url.starts_with("data:") && !url.starts_with("blob:"))
        .collect();
    assert!(elsewhere.is_empty(), "{elsewhere:?}");
    drop(browser);
    demo.stop().await;
}

/// Saves the manual's pictures of the file browser if `BLESS` is set.
fn save_pictures_of_files(browser: &mut Browser, rest: &Multiaddr, dir: &Path) {
    if std::env::var_os("BLESS").is_none() {
        return;
    }

    let ctl = |args: &[&str]| stdout(ctl_at(&rest.to_string(), dir, args));
    for n in 1..=15 {
        std::fs::write(dir.join("sea.svg"), seascape(n)).unwrap();
        ctl(&["put", "sea.svg", &format!("harbour/pier {n}.svg")]);
    }
    std::fs::write(dir.join("draft.txt"), "Harbour archive").unwrap();
    for source in ["draft.txt", "release notes.txt"] {
        ctl(&["put", source, "papers/notes.txt"]);
    }

    browser.press("Dismiss");
    browser.wait_for("papers");
    browser.press_labelled("Details papers");
    browser.wait("/Version 1[^]*3 copies/.test(document.querySelector('.panel').innerText)");
    browser.wait("!document.querySelector('.copies .badge')");
    save_screenshot(browser, "files.png");

    browser.press("harbour");
    browser.wait("document.querySelectorAll('.frame img').length === 15");
    save_screenshot(browser, "photos.png");
}

/// Draws a sun above the sea, in colours that depend on `n`.
fn seascape(n: u32) -> String {
    let sky = n * 37 % 80 + 170 * (n % 2);
    let sun = 8 + n * 11 % 26;
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 40 30">
        <path d="M0 0h40v30H0z" fill="hsl({sky} 65% 80%)"/>
        <circle cx="{sun}" cy="14" r="5" fill="hsl(42 95% 65%)"/>
        <path d="M0 18q10-3 20 0t20 0v12H0z" fill="hsl(200 55% 40%)"/></svg>"#
    )
}

/// Returns the CID that the UI shows next to a file name.
fn cid_of(browser: &mut Browser, name: &str) -> cluster_compat::types::Cid {
    let find = format!(
        "[...document.querySelectorAll('li')].find((row) => row.innerText.includes({}))",
        json!(name)
    );
    let text = browser.eval(&format!("{find}.querySelector('a').title"));
    text.as_str().unwrap().parse().unwrap()
}

/// Serves a fake cluster's REST API. Returns its URL and the server task.
pub(crate) async fn served(fake: &FakeCluster, config: HttpApi) -> (String, JoinSet<()>) {
    served_behind(fake, config, |handler| handler).await
}

/// Middleware that answers requests for files with pins, because the fake cluster knows nothing
/// about files.
fn files_as_pins(handler: Handler) -> Handler {
    Arc::new(move |mut request, peer| {
        let target = request.uri().to_string();
        if let Some(query) = target.strip_prefix("/files?filter=") {
            *request.uri_mut() = format!("/allocations?filter={query}").parse().unwrap();
        } else if let Some(cid) = target.strip_prefix("/files?cids=") {
            *request.uri_mut() = format!("/allocations/{cid}").parse().unwrap();
        }
        handler(request, peer)
    })
}

/// Like [`served`], with a middleware layer that can replace the API's responses.
pub(crate) async fn served_behind(
    fake: &FakeCluster,
    config: HttpApi,
    layer: Layer,
) -> (String, JoinSet<()>) {
    let listener = Listener::bind(&"/ip4/127.0.0.1/tcp/0".parse().unwrap())
        .await
        .unwrap();
    let address = url(&listener.local_addr());
    let api: Arc<dyn ClusterApi> = Arc::new(fake.clone());
    let rest = Rest::new(&config, Path::new("."), api)
        .unwrap()
        .layered(layer)
        .layered(files_as_pins);
    let mut serving = JoinSet::new();
    serving.spawn(rest.serve(vec![listener], CancellationToken::new()));
    (address, serving)
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_are_grouped_and_retried_after_sign_in() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let fake = FakeCluster::new();
    for n in 0..5 {
        fake.pin(Pin::new(cid(n))).await.unwrap();
        let mut info = fake.status(cid(n), false).await.unwrap();
        let mut short = info.peer_map.get(PEER).unwrap().clone();
        short.status = TrackerStatus::PIN_ERROR;
        short.error = match n {
            0 => "the disk is full".into(),
            n => format!("no peer has served a block for 2 min, attempt {n}, next at 14:0{n}"),
        };
        info.peer_map.insert(PEER.to_owned(), short);
        fake.insert_info(info);
    }
    let users = BTreeMap::from([("me".to_owned(), "sécret".to_owned())]);
    let config = HttpApi {
        basic_auth_credentials: Some(users),
        ..HttpApi::rest()
    };
    let (address, _serving) = served(&fake, config).await;
    browser.open(&format!("{address}/ui/#/errors"));
    browser.wait_for("Sign in");
    // `/about` cannot be answered before the sign-in. A view that appeared meanwhile would be
    // replaced when it arrives.
    browser.eval("new Promise((resolve) => setTimeout(resolve, 1000))");
    assert_eq!(
        browser.eval("document.querySelector('main h1') === null"),
        true
    );
    for (password, reason) in [
        ("wrong", "Enter your user name"),
        ("sécret", "password is wrong"),
    ] {
        browser.wait_for(reason);
        browser.fill("input[name=user]", "me");
        browser.fill("input[name=password]", password);
        browser.press("Sign in");
    }
    browser.wait_for("5 files have failed.");
    browser.wait("document.querySelectorAll('section h2').length === 2");
    assert_eq!(
        browser.eval("document.querySelector('section h2').innerText"),
        "The content was not found."
    );
    browser.wait_for("Start a node that has it, or upload it again");
    browser.eval("document.querySelector('section button').click()");
    browser.wait_for("Retrying 4 files.");
    assert_eq!(
        fake.calls()
            .iter()
            .filter(|call| *call == "recover")
            .count(),
        4
    );
    assert_eq!(
        browser.eval("Object.values(sessionStorage).join().includes('Bearer ')"),
        true
    );

    // The UI must also send the user's credentials with file uploads.
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("letter.txt");
    std::fs::write(&file, "Dear all").unwrap();
    browser.go("#/add");
    browser.wait_for("Drop files or folders here");
    browser.choose("input[type=file]:not([webkitdirectory])", &[file]);
    browser.wait_for("Uploaded.");
    assert!(
        fake.pins()
            .iter()
            .any(|pin| pin.options.name == "letter.txt")
    );

    browser.press("Sign out");
    browser.wait_after_reload("document.getElementById('login').open");
    assert_eq!(
        browser.eval("Object.values(sessionStorage).join().includes('Bearer ')"),
        false
    );
    assert_eq!(browser.errors, Vec::<String>::new());
}
