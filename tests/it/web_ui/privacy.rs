//! Tests in Chromium that the web UI says whether content is public or private.

use cluster_compat::config::HttpApi;
use cluster_compat::testing::cluster::FakeCluster;
use serde_json::json;

use crate::drivers::browser::Browser;
use crate::web_ui::basics::served;
use crate::web_ui::files::check_view;

const UNKNOWN: &str = "Privacy is unknown. Assume public.";

/// Makes the page receive `response`, a JavaScript expression, for its next requests of `/about`.
fn replace_about(browser: &mut Browser, response: &str) {
    browser.eval(&format!(
        "window.realFetch ??= fetch; \
         window.fetch = async (url, options) => url.endsWith('/about') ? {response} : realFetch(url, options); \
         document.dispatchEvent(new Event('visibilitychange'))"
    ));
}

/// Waits until the element that matches `selector` is visible and starts with `text`.
fn wait_for_notice(browser: &mut Browser, selector: &str, text: &str) {
    let notice = format!("document.querySelector({})", json!(selector));
    browser.wait(&format!(
        "{notice}.checkVisibility() && {notice}.innerText.startsWith({})",
        json!(text)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn privacy_is_shown_in_every_view_and_beside_uploads() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let (address, _serving) = served(&FakeCluster::new(), HttpApi::rest()).await;
    browser.open(&format!("{address}/ui/#/files"));
    browser.wait("document.querySelector('h1')");

    let assume_public = "Assume that uploads are public.";
    for (privacy, header, upload) in [
        ("public", "Content is public.", "Uploads are public."),
        ("unknown", UNKNOWN, assume_public),
        ("private", "Content is private.", "Uploads are private."),
    ] {
        replace_about(
            &mut browser,
            &format!("Response.json({{ privacy: '{privacy}' }})"),
        );
        browser.set_screen(360, 640, false);
        for view in ["overview", "peers", "tokens", "names"] {
            browser.go(&format!("#/{view}"));
            wait_for_notice(&mut browser, "#privacy", header);
        }

        for view in ["files", "add"] {
            browser.go(&format!("#/{view}"));
            wait_for_notice(&mut browser, "#privacy", header);
            wait_for_notice(&mut browser, ".upload-privacy", upload);
        }
        check_view(&mut browser, "add");
    }

    // On a phone, the rest of the header scrolls away.
    browser.set_screen(360, 640, false);
    browser.eval("scrollTo(0, 300)");
    browser.wait(
        "scrollY > 0 && document.getElementById('privacy').getBoundingClientRect().top === 0",
    );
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
        wait_for_notice(&mut browser, "#privacy", "Content is private.");

        replace_about(&mut browser, response);
        wait_for_notice(&mut browser, "#privacy", UNKNOWN);
        wait_for_notice(&mut browser, ".upload-privacy", "Assume that");
    }
    assert_eq!(browser.errors, Vec::<String>::new());
}
