//! Tests the actions of the web UI in Chromium. Each action has its own function, and they share a browser and a
//! cluster, because starting those takes most of the time.

use std::sync::Arc;

use cluster_compat::config::HttpApi;
use cluster_compat::http::conn::Handler;
use cluster_compat::http::respond;
use cluster_compat::testing::cluster::FakeCluster;
use http::StatusCode;
use serde_json::json;
use test_support::free_port;

use crate::browser::Browser;
use crate::node_cluster;
use crate::web_ui::served_behind;
use crate::web_ui_peers::{address, listen_on};

/// Presses a button, fills in the dialog that it opens, confirms it, and waits until it has closed.
fn submit(browser: &mut Browser, button: &str, fields: &[(&str, &str)]) {
    browser.press(button);
    confirm(browser, fields);
    browser.wait("!document.getElementById('question').open");
}

/// Fills in the open dialog and confirms it.
fn confirm(browser: &mut Browser, fields: &[(&str, &str)]) {
    browser.wait("document.getElementById('question').open");
    for (name, value) in fields {
        browser.eval(&format!("document.querySelector('#question [name={name}]').value = {}", json!(value)));
    }
    browser.eval("document.getElementById('question-yes').click()");
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_peers_and_tokens_can_be_managed() {
    let Some(mut browser) = Browser::start() else { return };
    let port = free_port();
    let mut members = node_cluster::start_with(|at, config| {
        config["cluster"]["peername"] = ["attic", "cellar", "garden"][at].into();
        if at == 0 {
            listen_on(config, port);
        }
    })
    .await;
    browser.open(&address(port));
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
    create_and_revoke_token(&mut browser);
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
    assert_eq!(browser.eval("document.getElementById('question').open"), true);
    confirm(browser, &[("expire-in", "30d")]);
    browser.wait_for("The pin was saved.");
    browser.wait("document.querySelector('h1').innerText === 'second draft'");
    assert!(browser.requests.iter().any(|url| url.contains("expire-in=720h")));
}

fn edit_pin(browser: &mut Browser) {
    submit(browser, "Edit", &[("name", "final"), ("added", "year=2026")]);
    browser.wait("document.querySelector('h1').innerText === 'final'");
    browser.wait("/owner\\s+ann\\s+year\\s+2026/.test(document.querySelector('.facts').innerText)");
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
    submit(browser, "Set copies", &[("replication-min", "1"), ("replication-max", "2")]);
    browser.wait_for("Changed 1 of 1 pins.");
    browser.wait("/final[^]*1 to 2/.test(document.querySelector('tbody').innerText)");
}

fn unpin_selection(browser: &mut Browser) {
    browser.eval("document.querySelector('input[name=all]').click()");
    submit(browser, "Unpin selected", &[]);
    browser.wait_for("Nothing is pinned yet.");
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
    browser.wait("document.querySelector('[data-problem=peer_offline]')");
    browser.wait("document.querySelector('.facts').innerText.includes('offline')");
    // The peer refuses the removal until the member's last ping has expired.
    let is_missing = "fetch('../peers/missing').then((r) => r.text()).then((text) => \
                      text.includes('garden') || new Promise((done) => setTimeout(done, 200, false)))";
    assert!((0..600).any(|_| browser.eval(is_missing) == true));
    submit(browser, "Remove", &[]);
    browser.wait_for("The peer was removed.");
}

fn create_and_revoke_token(browser: &mut Browser) {
    browser.go("#/tokens");
    submit(browser, "Create token", &[("name", "backup"), ("lifetime", "30d")]);
    browser.wait_for("ipfsc_");
    submit(browser, "Revoke", &[]);
    browser.wait("/backup[^]*revoked/.test(document.querySelector('tbody').innerText)");
}

fn reload_activity(browser: &mut Browser) {
    browser.go("#/activity");
    browser.wait_for("was unpinned");
    browser.call("Page.reload", json!({}));
    browser.wait_after_reload("document.body.innerText.includes('was unpinned')");
}

/// Middleware that reports an unbalanced cluster with a running move, an unavailable pin, an orphan and a pin that was
/// made outside the cluster.
fn unbalanced(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        let text = match request.uri().path() {
            "/health/audit" => r#"{"cid":"a","name":"lost","held":0,"missing":1,"peers":[]}"#,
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
    let Some(mut browser) = Browser::start() else { return };
    let (address, _serving) = served_behind(&FakeCluster::new(), HttpApi::rest(), unbalanced).await;
    browser.open(&format!("{address}/ui/#/replicas"));
    browser.wait_for("unavailable");
    browser.press("Preview rebalance");
    browser.wait_for("2.0 KiB");
    assert!(!browser.requests.iter().any(|url| url.ends_with("/peers/rebalance")));
    submit(&mut browser, "Start rebalance", &[]);
    browser.wait_for("The rebalance has started.");
    assert!(browser.requests.iter().any(|url| url.ends_with("/peers/rebalance")));
    submit(&mut browser, "Cancel moves", &[]);
    browser.wait_for("The moves were cancelled.");
    browser.press("Find orphans");
    browser.wait_for("left by the cluster");
    assert_eq!(browser.eval("document.body.innerText.includes('pinned outside the cluster')"), false);
    browser.eval("document.querySelector('input[name=all-orphans]').click()");
    browser.wait_for("pinned outside the cluster");
    submit(&mut browser, "Remove orphans", &[]);
    browser.wait_for("The orphans were removed.");
    assert_eq!(browser.errors, Vec::<String>::new());
}
