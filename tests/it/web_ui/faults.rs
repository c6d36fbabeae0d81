//! Tests the web UI against an in-memory cluster with thousands of errors, unusual names and
//! malformed responses, and tests keyboard-only use.

use std::sync::Arc;
use std::time::Instant;

use cluster_compat::config::HttpApi;
use cluster_compat::http::conn::Handler;
use cluster_compat::http::respond;
use cluster_compat::testing::cluster::{FakeCluster, PEER};
use cluster_compat::types::{GlobalPinInfo, Pin, TrackerStatus};
use cluster_types::headers::ONE_MACHINE;
use http::{HeaderValue, Method, StatusCode};
use test_support::cid;

use crate::drivers::browser::Browser;
use crate::web_ui::basics::{check_accessible_names, check_width, served, served_behind};

const N_ERRORS: usize = 10_000;

/// Pin names that are hard to display: markup, right-to-left text, control characters and combining
/// characters.
const NAMES: [&str; 7] = [
    "<script>document.title = 'taken'</script>",
    "قائمة الملفات 2026.pdf",
    "שלום",
    "invoice\u{202e}gpj.exe",
    "two\nlines\tand a tab",
    "&lt;b&gt; \u{0}\u{7}\u{1b}[31m",
    "👩‍👩‍👧 e\u{301}\u{301}\u{301}",
];

/// Builds a pin and its status for the fake cluster's only peer.
fn info(n: usize, name: &str, status: TrackerStatus, error: String) -> (Pin, GlobalPinInfo) {
    let mut pin = Pin::new(cid(n));
    pin.options.name = name.into();
    let mut info = GlobalPinInfo {
        cid: Some(pin.cid),
        name: name.into(),
        ..GlobalPinInfo::default()
    };
    let short = cluster_compat::types::PinInfoShort {
        peername: "peer0".into(),
        ipfs_peer_id: None,
        ipfs_peer_addresses: vec![],
        status,
        timestamp: pin.timestamp,
        error,
        attempt_count: 1,
        priority_pin: false,
        retained: None,
    };
    info.peer_map.insert(PEER.to_owned(), short);
    (pin, info)
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_errors_are_counted_grouped_and_retried() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let fake = FakeCluster::new();
    for n in 0..N_ERRORS {
        let error = match n % 100 {
            // Every hundredth pin has a distinct error cause.
            0 => format!("block {n} is damaged"),
            _ => format!("{} was not found, attempt {n}, next at 14:05", cid(n)),
        };
        let (pin, info) = info(n, &format!("file {n}"), TrackerStatus::PIN_ERROR, error);
        fake.insert_pin(pin);
        fake.insert_info(info);
    }
    let (address, _serving) = served(&fake, HttpApi::rest()).await;
    let began = Instant::now();
    browser.open(&format!("{address}/ui/#/errors"));
    browser.wait_for("10,000 files have failed.");
    eprintln!(
        "{N_ERRORS} errors are shown after {:.1?}, {:.1} MB",
        began.elapsed(),
        browser.heap() / 1e6
    );
    assert_eq!(
        browser.eval("document.querySelector('section h2').innerText"),
        "… was not found"
    );
    browser.wait_for("9,900 files on peer0");
    browser.wait_for("and 51 other causes");
    check_width(&mut browser, "errors");
    browser.press("Try everything again");
    browser.wait_for("Retrying ");
    assert!(fake.calls().contains(&"recover_all".to_owned()));

    browser.go("#/pins");
    browser.wait("document.querySelector('select[name=state]')");
    browser.eval(
        "document.querySelector('select[name=state]').selectedIndex = 1; \
         document.querySelector('select[name=state]').dispatchEvent(new Event('change'))",
    );
    browser.wait_for("10,000 or more pins");
    browser.press("Next");
    browser.wait_for("51 to 100");
    assert_eq!(browser.errors, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_names_and_errors_render_safely_on_a_small_screen() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let fake = FakeCluster::new();
    let long = ["x".repeat(5000), "word ".repeat(1000)];
    let names: Vec<&str> = NAMES
        .into_iter()
        .chain(long.iter().map(String::as_str))
        .collect();
    for (n, name) in names.iter().enumerate() {
        let (pin, info) = info(
            n,
            name,
            TrackerStatus::PIN_ERROR,
            format!("{name}: no such thing"),
        );
        fake.insert_pin(pin);
        fake.insert_info(info);
    }
    let mut member = cluster_compat::api::ClusterApi::id(&fake).await.unwrap();
    member.id = Some(
        "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M"
            .parse()
            .unwrap(),
    );
    member.peername = format!("{}{}", NAMES[0], long[0]);
    member.error = long[0].clone();
    fake.insert_member(member);
    let (address, _serving) = served(&fake, HttpApi::rest()).await;
    browser.set_screen(360, 740, true);
    browser.open(&format!("{address}/ui/#/files"));
    browser.wait(&format!(
        "document.querySelectorAll('tbody tr').length === {}",
        names.len()
    ));
    for name in NAMES {
        let shown = serde_json::json!(name.replace('\u{202e}', r"\u{202e}"));
        let has_name = format!(
            "[...document.querySelectorAll('tbody .name')].some((one) => one.textContent === {shown})"
        );
        assert_eq!(browser.eval(&has_name), true, "{name:?}");
    }
    for page in [
        "files",
        "pins",
        "peers",
        "errors",
        "add",
        "activity",
        &format!("pin/{}", cid(7)),
    ] {
        browser.go(&format!("#/{page}"));
        browser.wait("document.querySelector('h1') && !document.querySelector('main').innerText.includes('Asking the peers')");
        browser.wait("!/Looking|…$/.test(document.querySelector('.status')?.innerText ?? '')");
        check_width(&mut browser, page);
        check_accessible_names(&mut browser, page);
        assert_eq!(
            browser.eval("document.querySelectorAll('main script, main img, main b').length"),
            0
        );
    }
    assert!(
        browser
            .eval("document.title")
            .as_str()
            .unwrap()
            .ends_with("IPFS Cluster")
    );
    assert_eq!(browser.errors, Vec::<String>::new());
}

/// Middleware that replaces every API response with malformed data, but still serves the UI's own
/// files.
fn garble(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        let text = match request.uri().path() {
            path if path.starts_with("/ui/") => return handler(request, peer),
            "/about" => "{\"gateways\":7}",
            "/peers" => "{\"id\":\"x\",\"addresses\":3}\nnull\n[1]\n",
            "/allocations" => "{\"cid\":\"Qm",
            "/health/graph" => "\"\"",
            "/pins" => "{\"cid\":5,\"peer_map\":{\"a\":null}}\n",
            _ => "<html>\u{0}502 Bad Gateway</html>",
        };
        Box::pin(async move { respond::document(StatusCode::OK, text) })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_responses_are_reported_and_the_ui_keeps_working() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let (address, _serving) = served_behind(&FakeCluster::new(), HttpApi::rest(), garble).await;
    browser.open(&format!("{address}/ui/"));
    for page in [
        "peers",
        "files",
        "pins",
        "trash",
        "errors",
        "overview",
        &format!("pin/{}", cid(1)),
        "add",
    ] {
        browser.wait("document.querySelector('h1')");
        browser.eval("document.getElementById('notes').replaceChildren()");
        browser.go(&format!("#/{page}"));
        if page != "add" {
            browser.wait_for("The response of the peer is not valid");
        }
    }
    browser.wait_for("Drop files or folders here");
    browser.wait_for("The peer does not respond.");
    assert_eq!(browser.errors, Vec::<String>::new());
}

/// Middleware that says of every write that only one machine has it.
fn on_one_machine(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        let is_write = request.method() != Method::GET;
        let handled = handler(request, peer);
        Box::pin(async move {
            let mut response = handled.await;
            if is_write {
                let value = HeaderValue::from_static("true");
                response.headers_mut().insert(ONE_MACHINE, value);
            }
            response
        })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn write_that_only_one_machine_has_gets_a_warning() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("report.txt");
    std::fs::write(&file, "report").unwrap();
    let fake = FakeCluster::new();
    let (address, _serving) = served_behind(&fake, HttpApi::rest(), on_one_machine).await;

    browser.open(&format!("{address}/ui/#/files"));
    browser.wait("document.querySelector('input[type=file]')");
    browser.choose("input[type=file]:not([webkitdirectory])", &[file]);
    browser.wait_for("Only one machine has it so far.");

    let pin = format!("/pins/{}", cid(1));
    browser.eval(&format!(
        "import('./api.js').then((api) => api.request('POST', '{pin}')).then(() => true)"
    ));
    browser.wait_for("Only one machine has this change so far.");
}

#[tokio::test(flavor = "multi_thread")]
async fn search_and_unpin_work_with_the_keyboard_only() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let fake = FakeCluster::new();
    for (n, name) in ["harbour", "lighthouse", "lantern"].into_iter().enumerate() {
        let mut pin = Pin::new(cid(n));
        pin.options.name = name.into();
        fake.insert_pin(pin);
    }
    let (address, _serving) = served(&fake, HttpApi::rest()).await;
    browser.open(&format!("{address}/ui/#/peers"));
    browser.wait_for("peer0");
    browser.tab_to("Skip to content");
    browser.tab_to("Files");
    browser.key("Enter");
    browser.wait("document.querySelectorAll('tbody tr').length === 3");
    browser.tab_to("Search");
    browser.call("Input.insertText", serde_json::json!({ "text": "light" }));
    browser.key("Enter");
    browser.wait("document.querySelectorAll('tbody tr').length === 1");
    browser.tab_to("lighthouse");
    browser.key("Enter");
    browser.wait("document.getElementById('viewer-title').innerText === 'lighthouse'");
    browser.tab_to("Remove");
    browser.key("Enter");
    browser.wait("document.getElementById('question').open");
    browser.key("Escape");
    browser.wait("!document.getElementById('question').open");
    assert_eq!(
        browser.eval("document.activeElement.innerText"),
        "Remove",
        "the focus is where it was"
    );
    // The button ignores keys until the dialog's close event has arrived.
    browser.wait("!document.activeElement.hasAttribute('aria-busy')");
    assert_eq!(fake.pins().len(), 3);
    browser.key("Enter");
    browser.wait("document.getElementById('question').open");
    browser.tab_to("Remove");
    browser.key("Enter");
    browser.wait_for("Removed “lighthouse”.");
    assert_eq!(fake.pins().len(), 2);
    assert_eq!(browser.errors, Vec::<String>::new());
}

/// Shortens the deadlines, and leaves every request without a response once `isSilent` is set.
const SILENCE: &str = "{
    const { fetch, setTimeout } = window;
    window.setTimeout = (run, ms) => setTimeout(run, ms >= 20000 ? ms / 10 : ms);
    window.fetch = (url, options) => !window.isSilent ? fetch(url, options)
        : new Promise((_, fail) => {
            options.signal?.addEventListener('abort', () => fail(options.signal.reason));
        });
}";

#[tokio::test(flavor = "multi_thread")]
async fn silent_peer_is_shown_as_neither_healthy_nor_live() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let fake = FakeCluster::new();
    let summary = serde_json::json!({ "state": "healthy" });
    fake.set_health_summary(serde_json::from_value(summary).unwrap());
    let (address, _serving) = served(&fake, HttpApi::rest()).await;

    let script = serde_json::json!({ "source": SILENCE });
    browser.call("Page.addScriptToEvaluateOnNewDocument", script);
    browser.open(&format!("{address}/ui/"));
    browser.wait_for("Healthy");
    browser.wait("document.body.dataset.live === 'true'");

    browser.eval("window.isSilent = true");
    browser.wait_for("Health unknown");
    browser.wait_for("The peer does not respond.");
}
