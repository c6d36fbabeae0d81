//! Tests the actions of the web UI in Chromium. Each action has its own function, and they share a
//! browser and a cluster, because starting those takes most of the time.

use std::path::Path;
use std::sync::Arc;

use cluster_compat::config::HttpApi;
use cluster_compat::http::conn::Handler;
use cluster_compat::http::respond;
use cluster_compat::testing::cluster::FakeCluster;
use cluster_compat::types::Pin;
use http::StatusCode;
use serde_json::{Value, json};
use test_support::{cid, free_port};

use crate::drivers::browser::Browser;
use crate::node::cluster as node_cluster;
use crate::web_ui::basics::{check_accessible_names, served, served_behind};
use crate::web_ui::peers::{address, listen_on};
use crate::web_ui::session::confirm;

/// Presses a button, fills in the dialog that it opens, confirms it, and waits until it has closed.
fn submit(browser: &mut Browser, button: &str, fields: &[(&str, &str)]) {
    browser.press(button);
    confirm(browser, fields);
    browser.wait("!document.getElementById('question').open");
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_and_peers_can_be_managed() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let port = free_port();
    let mut members = node_cluster::start_with(|at, config| {
        config["cluster"]["peername"] = ["attic", "cellar", "garden"][at].into();
        if at == 0 {
            listen_on(config, port);
        }
    })
    .await;
    browser.open(&format!("{}#/overview", address(port)));
    browser.wait("document.querySelectorAll('tbody .badge.good').length === 3");
    // The CID contains its content, so no peer has to fetch it.
    let pin = "fetch('../pins/bafkqabdsnuqgc?name=draft&meta-owner=ann&replication=1', { method: 'POST' }).then((r) => r.status)";
    assert_eq!(browser.eval(pin), 200);

    search_by_cid_prefix(&mut browser);
    correct_refused_edit(&mut browser);
    edit_pin(&mut browser);
    move_replica(&mut browser);
    decline_to_overwrite_pin(&mut browser);
    set_copies_of_selection(&mut browser);
    unpin_selection(&mut browser);
    start_and_end_maintenance(&mut browser);
    drain_and_undrain(&mut browser, "Drain");
    drain_and_undrain(&mut browser, "Replace");
    members.peers[2].kill();
    remove_offline_peer(&mut browser);
    reload_activity(&mut browser);
    assert_eq!(browser.errors, Vec::<String>::new());
}

fn search_by_cid_prefix(browser: &mut Browser) {
    browser.go("#/pins?text=bafkqabd");
    browser.press("draft");
}

fn correct_refused_edit(browser: &mut Browser) {
    browser.press("Edit");
    confirm(browser, &[("name", "second draft"), ("expire-in", "30x")]);
    browser.wait("document.getElementById('question-error').textContent.includes('30x')");
    assert_eq!(
        browser.eval("document.getElementById('question').open"),
        true
    );
    confirm(browser, &[("expire-in", "30d")]);
    browser.wait_for("Saved.");
    browser.wait("document.getElementById('panel-title').innerText === 'second draft'");
    assert!(
        browser
            .requests
            .iter()
            .any(|url| url.contains("expire-in=2592000s"))
    );
}

fn edit_pin(browser: &mut Browser) {
    submit(
        browser,
        "Edit",
        &[("name", "final"), ("added", "year=2026")],
    );
    browser.wait("document.getElementById('panel-title').innerText === 'final'");
    browser.wait("/owner\\s+ann\\s+year\\s+2026/.test(document.querySelector('.panel').innerText)");
}

fn move_replica(browser: &mut Browser) {
    submit(browser, "Move a copy", &[]);
    browser.wait_for("The move has started.");
    browser.go("#/replicas");
    browser.wait_for("0 left, 1 done");
}

fn decline_to_overwrite_pin(browser: &mut Browser) {
    browser.go("#/add");
    browser.eval("document.querySelector('input[name=path]').value = 'bafkqabdsnuqgc'");
    browser.press("Pin");
    browser.wait_for("Replace the existing pin?");
    browser.press("Cancel");
    browser.wait_for("The existing pin was not changed.");
}

fn set_copies_of_selection(browser: &mut Browser) {
    browser.go("#/pins");
    browser.wait("document.querySelector('tbody input').click() === undefined");
    submit(
        browser,
        "Set copies",
        &[("replication-min", "1"), ("replication-max", "2")],
    );
    browser.wait_for("Changed 1 file.");
    let is_sent = |url: &String| url.ends_with("?replication-min=1&replication-max=2");
    assert!(browser.requests.iter().any(is_sent));
}

fn unpin_selection(browser: &mut Browser) {
    browser.wait("!document.querySelector('tbody input').checked");
    browser.eval("document.querySelector('tbody input').click()");
    submit(browser, "Remove selected", &[]);
    browser.wait_for("Nothing is pinned.");
}

fn start_and_end_maintenance(browser: &mut Browser) {
    browser.go("#/overview");
    browser.press("garden");
    browser.press("Start maintenance");
    browser.wait_for("In maintenance");
    browser.press("End maintenance");
    browser.wait("!document.body.innerText.includes('In maintenance')");
}

fn drain_and_undrain(browser: &mut Browser, button: &str) {
    submit(browser, button, &[]);
    browser.wait("document.querySelector('progress[aria-label=Drain]')");
    browser.press("Undrain");
    browser.wait("!document.querySelector('progress')");
}

fn remove_offline_peer(browser: &mut Browser) {
    browser.wait("document.getElementById('health').innerText === 'Degraded'");
    browser.wait("document.querySelector('.facts').innerText.includes('offline')");
    // The peer refuses the removal until the member's last ping has expired.
    let is_missing = "fetch('../peers/missing').then((r) => r.text()).then((text) => \
                      text.includes('garden') || new Promise((done) => setTimeout(done, 200, false)))";
    assert!((0..600).any(|_| browser.eval(is_missing) == true));
    submit(browser, "Remove", &[]);
    browser.wait_for("The peer was removed.");
}

fn reload_activity(browser: &mut Browser) {
    browser.go("#/activity");
    browser.wait_for("was removed");
    browser.call("Page.reload", json!({}));
    browser.wait_after_reload("document.body.innerText.includes('was removed')");
}

/// Middleware that reports an unbalanced cluster with a running move, an unavailable pin, an orphan
/// and a pin that was made outside the cluster.
fn unbalanced(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        let text = match request.uri().path() {
            "/health/audit" => {
                r#"{"cid":"a","name":"lost","held":0,"missing":1,"surplus":0,"peers":[]}"#
            }
            "/peers/rebalance" => r#"{"cid":"b","name":"large","from":"x","to":"y","bytes":2048}"#,
            "/moves" => r#"[{"peer":"x","left":1,"done":0,"failed":0,"cancelled":0}]"#,
            "/ipfs/orphans" => concat!(
                r#"{"cid":"c","peer":"x","from_cluster":true}"#,
                "\n",
                r#"{"cid":"d","peer":"x","from_cluster":false}"#
            ),
            _ => return handler(request, peer),
        };
        Box::pin(async move { respond::document(StatusCode::OK, text) })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn rebalance_is_previewed_and_orphans_are_removed() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let (address, _serving) = served_behind(&FakeCluster::new(), HttpApi::rest(), unbalanced).await;
    browser.open(&format!("{address}/ui/#/replicas"));
    browser.wait_for("0 of 1");
    browser.press("Preview rebalance");
    browser.wait_for("2.0 kB");
    assert!(
        !browser
            .requests
            .iter()
            .any(|url| url.ends_with("/peers/rebalance"))
    );
    submit(&mut browser, "Start rebalance", &[]);
    browser.wait_for("The rebalance has started.");
    assert!(
        browser
            .requests
            .iter()
            .any(|url| url.ends_with("/peers/rebalance"))
    );
    submit(&mut browser, "Cancel moves", &[]);
    browser.wait_for("The moves were cancelled.");
    browser.eval("document.querySelector('main details').open = true");
    browser.press("Find orphans");
    browser.wait_for("left by the cluster");
    assert_eq!(
        browser.eval("document.body.innerText.includes('pinned outside the cluster')"),
        false
    );
    browser.eval("document.querySelector('input[name=all-orphans]').click()");
    browser.wait_for("pinned outside the cluster");
    submit(&mut browser, "Remove orphans", &[]);
    browser.wait_for("The orphans were removed.");
    assert_eq!(browser.errors, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_are_listed_and_their_metadata_is_hidden() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let fake = FakeCluster::new();
    let mut pin = Pin::new(cid(1));
    pin.options.name = "handbook".into();
    pin.options.set_factors((2, 3));
    let metadata = [
        ("owner", "ann"),
        ("pinned-for:user", r#"{"min":1,"max":1}"#),
        (
            "pinned-for:token/ci",
            r#"{"min":2,"max":3,"name":"<b>site</b>","expires":4102444800}"#,
        ),
        ("pinned-review", "expiry"),
    ];
    pin.options.metadata = Some(
        metadata
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
    );
    fake.insert_pin(pin);
    let (address, _serving) = served(&fake, HttpApi::rest()).await;
    browser.open(&format!("{address}/ui/#/pin/{}", cid(1)));
    browser.wait_for("Needed by");
    let claims =
        browser.eval("[...document.querySelectorAll('.claims li')].map((one) => one.textContent)");
    let [users, token] = [0, 1].map(|n| claims[n].as_str().unwrap());
    assert!(
        users.contains("You as handbook") && users.contains("1 copy; no expiry"),
        "{users}"
    );
    assert!(
        token.contains(r#""ci" as <b>site</b>"#) && token.contains("2 to 3 copies; expires"),
        "{token}"
    );
    assert!(!browser.text().contains("pinned-"));

    // The form starts from the users' claim, and not from the options of the whole pin.
    browser.press("Edit");
    browser.wait_for("the most copies and the latest expiry");
    let inputs = "[...document.querySelectorAll('#question input:not([type=checkbox])')].map((one) => one.value)";
    assert_eq!(
        browser.eval(inputs),
        json!(["handbook", "1", "1", "", "ann", ""])
    );
    confirm(&mut browser, &[("added", "pinned-for:user=true")]);
    browser.wait_for("is reserved for the cluster");
    browser.press("Cancel");
    assert!(
        !browser
            .requests
            .iter()
            .any(|url| url.contains("pinned-for"))
    );

    browser.press("Remove");
    browser.wait_for(r#"It is needed by the token "ci"."#);
    browser.press("Cancel");
    browser.go("#/pins");
    browser.wait("document.querySelector('tbody input').click() === undefined");
    browser.press("Remove selected");
    browser.wait_for(r#"It is needed by the token "ci"."#);
    assert_eq!(fake.pins().len(), 1);
    assert_eq!(browser.errors, Vec::<String>::new());
}

/// Middleware that reports 1,000 removed pins, every kind of result of a restore, and a deletion
/// that is incomplete.
fn with_removed_pins(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        let pin = |name: &str| json!({ "cid": name, "name": name });
        let item = |n: u32| {
            json!({
                "id": format!("id{n}"), "kind": "pin", "path": format!("old{n}"), "cid": "old",
                "removed_at": "2026-01-01T00:00:00Z",
            })
        };
        let lines = match request.uri().path() {
            "/trash" => (0..1000).map(item).collect(),
            "/removed/restore" => vec![
                json!({ "pin": pin("intact"), "content": "present", "was_expired": true }),
                json!({ "pin": pin("collected"), "content": "missing" }),
                json!({ "pin": pin("unchecked"), "content": "unknown" }),
                json!({ "pin": pin("refused"), "content": "unknown", "error": "not enough peers" }),
            ],
            "/trash/restore" => {
                vec![json!([{ "id": "id0", "path": "old0", "content": "missing" }])]
            }
            "/trash/delete" => vec![json!({
                "n_deleted": 1, "ended_links": [], "errors": [],
                "still_needed_by": ["the folder papers"], "unreached": ["attic: offline"],
            })],
            path if path.starts_with("/removed/") => {
                vec![json!({ "pin": pin("new"), "content": "present" })]
            }
            _ => return handler(request, peer),
        };
        let text = lines
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join("\n");
        Box::pin(async move { respond::document(StatusCode::OK, text) })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn trash_reports_what_a_restore_and_a_deletion_have_done() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let fake = FakeCluster::new();
    fake.insert_pin(Pin::new(cid(1)));
    let (address, _serving) = served_behind(&fake, HttpApi::rest(), with_removed_pins).await;
    browser.open(&format!("{address}/ui/#/pin/{}", cid(1)));
    submit(&mut browser, "Remove", &[]);
    browser.press("Undo");
    browser.wait_for("Restored.");
    assert!(
        browser
            .requests
            .iter()
            .any(|url| url.ends_with(&format!("/removed/{}/restore?if-present=true", cid(1))))
    );

    browser.press("Trash");
    browser.wait_for("Only the 300 most recent removals are shown.");
    assert_eq!(
        browser.eval("document.querySelectorAll('tbody tr').length"),
        300
    );
    browser.press("Restore");
    browser.wait_for("stay incomplete unless another IPFS node provides the content");

    browser.eval("document.querySelector('main > div > details').open = true");
    submit(&mut browser, "Restore the last day", &[]);
    browser.wait_for("Restored 3 files. The content of 1 is still there.");
    assert!(
        browser
            .requests
            .iter()
            .any(|url| url.ends_with("/removed/restore?since=24h&if-present=true"))
    );
    let groups = "[...document.querySelectorAll('.results section')]\
                  .map((one) => [...one.querySelectorAll('h2, a, .reason')].map((part) => part.textContent))";
    let expected = json!([
        ["Not restored (1)", "refused", "not enough peers"],
        ["Content is no longer there (1)", "collected"],
        ["Content could not be checked (1)", "unchecked"],
        ["Expiry was removed (1)", "intact"],
    ]);
    assert_eq!(browser.eval(groups), expected);
    check_accessible_names(&mut browser, "removed");

    submit(&mut browser, "Delete", &[]);
    browser.wait_for("Deleted “old0”.");
    browser.wait_for("still needed by: the folder papers.");
    browser.wait_for("may still have the content: attic: offline.");
    assert_eq!(browser.errors, Vec::<String>::new());
}

/// Uploads a file with a name, which may be empty, and returns the options of its pin. `nth` counts
/// the tab's uploads.
fn upload(browser: &mut Browser, file: &Path, name: &str, nth: usize) -> Value {
    browser.go("#/add");
    browser.wait_for("Drop files or folders here");
    browser.eval(&format!(
        "document.querySelector('input[name=name]').value = {}",
        json!(name)
    ));
    browser.choose(
        "input[type=file]:not([webkitdirectory])",
        &[file.to_owned()],
    );
    browser.wait(&format!(
        "document.querySelectorAll('main li a.cid').length === {nth}"
    ));
    browser.eval(
        "fetch('../allocations/' + document.querySelector('main li a.cid').title).then((r) => r.json())\
         .then((pin) => [pin.name, pin.metadata?.owner ?? '', pin.replication_factor_max])",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn uploading_again_keeps_name_metadata_and_replicas() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let port = free_port();
    let _members = node_cluster::start_with(|at, config| {
        if at == 0 {
            listen_on(config, port);
        }
    })
    .await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("letter.txt");
    std::fs::write(&file, "Dear all").unwrap();
    browser.open(&format!("{}#/overview", address(port)));
    browser.wait("document.querySelectorAll('tbody .badge.good').length === 3");
    assert_eq!(upload(&mut browser, &file, "", 1)[0], "letter.txt");

    browser.eval("document.querySelector('main li a.cid').click()");
    let fields = [
        ("name", "invitation"),
        ("replication-min", "1"),
        ("replication-max", "1"),
        ("added", "owner=ann"),
    ];
    browser.press("Edit");
    browser
        .wait("document.querySelector('#question[open] [name=everywhere]').click() === undefined");
    confirm(&mut browser, &fields);
    browser.wait("document.getElementById('panel-title').innerText === 'invitation'");

    assert_eq!(
        upload(&mut browser, &file, "", 2),
        json!(["invitation", "ann", 1])
    );
    assert_eq!(
        upload(&mut browser, &file, "reminder", 3),
        json!(["reminder", "ann", 1])
    );
    assert_eq!(browser.errors, Vec::<String>::new());
}
