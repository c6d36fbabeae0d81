//! Tests the grid of photos, the viewer and the page of a shared folder in Chromium.

use base64::Engine as _;
use serde_json::json;

use crate::drivers::browser::Browser;
use crate::web_ui::files::check_view;
use crate::web_ui::session::{Session, confirm, paths_in_zip};

const N_PHOTOS: usize = 60;

/// Lets the browser paint a PNG file whose width is 100 plus `n`.
fn photo(browser: &mut Browser, n: usize) -> Vec<u8> {
    let url = browser.eval(&format!(
        "{{ const canvas = document.createElement('canvas'); canvas.width = {}; \
         canvas.getContext('2d').fillRect(10, 10, 50, 50); canvas.toDataURL(); }}",
        100 + n
    ));
    let (_, data) = url.as_str().unwrap().split_once(',').unwrap();
    let engine = base64::engine::general_purpose::STANDARD;
    engine.decode(data).unwrap()
}

fn wait_for_photo(browser: &mut Browser, n: usize) {
    let width = "document.querySelector('.stage img').naturalWidth";
    browser.wait(&format!("{width} === {}", 100 + n));
}

fn swipe(browser: &mut Browser, from: u32, to: u32) {
    browser.eval(&format!(
        "for (const [type, clientX] of [['touchstart', {from}], ['touchend', {to}]]) {{ \
         const target = document.querySelector('.stage'); \
         const touches = [new Touch({{ identifier: 1, target, clientX, clientY: 300 }})]; \
         target.dispatchEvent(new TouchEvent(type, {{ bubbles: true, touches, changedTouches: touches }})); }}"
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn photos_have_thumbnails_a_viewer_and_a_shared_page() {
    let Some(mut session) = Session::start().await else {
        return;
    };
    for n in 1..=N_PHOTOS {
        let png = photo(&mut session.browser, n);
        session.write(&format!("harbour/photo {n}.png"), png);
    }
    session.ctl(&["put", "-r", "harbour/.", "harbour/"]);

    check_grid(&mut session.browser);
    check_viewer(&mut session.browser);
    check_sharing(&mut session).await;
    session.stop().await;
}

fn check_grid(browser: &mut Browser) {
    let last = format!("photo%20{N_PHOTOS}.png");
    browser.press("harbour");
    browser.wait("document.querySelectorAll('.grid .frame img').length >= 12");
    assert!(!browser.requests.iter().any(|url| url.ends_with(&last)));
    check_view(browser, "grid");

    browser.wait("(scrollTo(0, 1e6), document.querySelector('tbody tr:last-child img'))");
    browser.press_labelled("Show as list");
    browser.wait("!document.querySelector('.grid, .frame img')");
}

fn check_viewer(browser: &mut Browser) {
    browser.press("photo 9.png");
    wait_for_photo(browser, 9);
    check_view(browser, "viewer");

    browser.key("ArrowRight");
    wait_for_photo(browser, 10);
    swipe(browser, 300, 100);
    wait_for_photo(browser, 11);
    swipe(browser, 100, 300);
    wait_for_photo(browser, 10);
    browser.key("ArrowLeft");
    browser.wait_for("9 of 60");

    browser.key("Escape");
    browser.wait("!document.querySelector('.viewer')");
    let focused = browser.eval("document.activeElement.textContent");
    assert_eq!(focused, json!("photo 9.png"));
}

async fn check_sharing(session: &mut Session) {
    session.browser.press_labelled("Details of this folder");
    session
        .browser
        .wait("document.querySelector('.panel [title=Share]').click() === undefined");
    confirm(&mut session.browser, &[]);
    let link = session.dialog_value("link");
    session.browser.wait_for("It works only on this machine");
    session.browser.press("Done");

    let page = reqwest::get(&link).await.unwrap().text().await.unwrap();
    assert_eq!(page.matches("class=\"photo\"").count(), N_PHOTOS);
    assert!(!page.contains("<script"));
    let zip = reqwest::get(format!("{link}?format=zip")).await.unwrap();
    let paths = paths_in_zip(&zip.bytes().await.unwrap());
    assert!(paths.contains(&"harbour/photo 60.png".to_owned()));

    session.browser.press("Shared");
    session.browser.wait_for("End link");
    check_view(&mut session.browser, "shared");
    session.browser.press_labelled("End link to harbour");
    confirm(&mut session.browser, &[]);
    session.browser.wait_for("Nothing is shared.");
    assert!(
        reqwest::get(&link)
            .await
            .unwrap()
            .status()
            .is_client_error()
    );
}
