//! Tests in Chromium that the web UI says whether content is public or private.

use cluster_compat::config::HttpApi;
use cluster_compat::testing::cluster::FakeCluster;
use serde_json::json;

use crate::drivers::browser::Browser;
use crate::web_ui::basics::served;
use crate::web_ui::files::check_view;
use crate::web_ui::session::{ROW_NAMES, Session};

const UNKNOWN: &str = "Assume public";

/// Makes the page receive `response`, a JavaScript expression, for its next requests of `/about`.
fn replace_about(browser: &mut Browser, response: &str) {
    browser.eval(&format!(
        "window.realFetch ??= fetch; \
         window.fetch = async (url, options) => url.endsWith('/about') ? {response} : realFetch(url, options); \
         document.dispatchEvent(new Event('visibilitychange'))"
    ));
}

fn wait_for_badge(browser: &mut Browser, text: &str) {
    let badge = "document.getElementById('privacy')";
    browser.wait(&format!(
        "{badge}.checkVisibility() && {badge}.innerText === {}",
        json!(text)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn privacy_is_shown_in_every_view_and_explained_on_request() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let (address, _serving) = served(&FakeCluster::new(), HttpApi::rest()).await;
    browser.open(&format!("{address}/ui/#/files"));
    browser.wait("document.querySelector('h1')");

    for (privacy, badge) in [
        ("public", "Public"),
        ("unknown", UNKNOWN),
        ("private", "Private"),
    ] {
        replace_about(
            &mut browser,
            &format!("Response.json({{ privacy: '{privacy}' }})"),
        );
        browser.set_screen(360, 640, false);
        for view in ["overview", "peers", "people", "trash", "files", "add"] {
            browser.go(&format!("#/{view}"));
            wait_for_badge(&mut browser, badge);
        }
        check_view(&mut browser, "add");
    }

    browser.press("Private");
    browser.wait_for("whoever can reach this peer’s gateway");
}

#[tokio::test(flavor = "multi_thread")]
async fn content_is_not_called_private_unless_the_peer_says_so() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let (address, _serving) = served(&FakeCluster::new(), HttpApi::rest()).await;
    browser.open(&format!("{address}/ui/#/add"));
    browser.wait("document.querySelector('h1')");

    for response in [
        "Response.json({})",
        "Response.json({ privacy: 'constructor' })",
        "Promise.reject(new TypeError('offline'))",
    ] {
        replace_about(&mut browser, "Response.json({ privacy: 'private' })");
        wait_for_badge(&mut browser, "Private");

        replace_about(&mut browser, response);
        wait_for_badge(&mut browser, UNKNOWN);
    }
    assert_eq!(browser.errors, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_has_hidden_files_only_in_a_private_cluster() {
    let Some(mut session) = Session::start().await else {
        return;
    };
    session.ctl(&["mkdir", "home/empty"]);

    for (privacy, badge) in [("public", "Public"), ("private", "Private")] {
        let about = format!("{{ ...await (await realFetch(url)).json(), privacy: '{privacy}' }}");
        replace_about(&mut session.browser, &format!("Response.json({about})"));
        wait_for_badge(&mut session.browser, badge);

        for (place, row) in [("", "home"), ("/home", "empty")] {
            session.browser.go(&format!("#/files{place}"));
            session
                .browser
                .wait(&format!("{ROW_NAMES}.includes('{row}')"));

            let name = format!("{privacy}{}", place.len());
            session.write(&format!("{name}/main.c"), &name);
            let hidden = session.write(&format!("{name}/.env"), "secret");
            let directory = hidden.parent().unwrap().to_owned();
            session
                .browser
                .choose("input[webkitdirectory]", &[directory]);
            session.browser.wait_for("Uploaded.");
            session.browser.press("Dismiss");

            let path = format!("{place}/{name}/");
            let listed = session.ctl(&["ls", &path[1..]]);
            assert_eq!(listed.contains(".env"), privacy == "private", "{listed}");
        }
    }
    session.stop().await;
}
