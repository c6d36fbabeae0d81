//! Tests in Chromium that the web UI fits the user's token, links to published names, and previews
//! media files.

use cluster_compat::config::HttpApi;
use cluster_compat::testing::cluster::FakeCluster;
use ipfs_cluster::daemon::demo::Demo;

use crate::apis::content::{ctl_at, stdout};
use crate::drivers::browser::Browser;
use crate::web_ui::basics::{served, url};

/// Returns one second of silence as a WAV file.
fn silence() -> Vec<u8> {
    let head =
        b"RIFF\x64\x1f\0\0WAVEfmt \x10\0\0\0\x01\0\x01\0\x40\x1f\0\0\x40\x1f\0\0\x01\0\x08\0data\x40\x1f\0\0";
    [&head[..], &[128; 8000][..]].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_in_asks_for_a_token_if_there_are_no_passwords() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let config = HttpApi {
        require_token: true,
        ..HttpApi::rest()
    };
    let (address, _serving) = served(&FakeCluster::new(), config).await;
    browser.open(&format!("{address}/ui/"));
    browser.wait_for("Enter your token.");
    assert_eq!(
        browser.eval("document.querySelector('[name=user]').checkVisibility()"),
        false
    );
    browser.fill("input[name=password]", "a password");
    browser.press("Sign in");
    browser.wait_for("This is not a token.");
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_gets_sites_and_previews_but_no_buttons_to_write() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let ctl = |args: &[&str]| stdout(ctl_at(&demo.peers()[0].rest.to_string(), dir.path(), args));
    for text in ["one", "second"] {
        std::fs::write(dir.path().join("index.html"), text).unwrap();
        ctl(&["publish", "docs", "index.html"]);
    }
    std::fs::write(dir.path().join("quiet.wav"), silence()).unwrap();
    std::fs::write(
        dir.path().join("fake.pdf"),
        "%PDF-<script>top.document.title = 'taken'</script>",
    )
    .unwrap();
    let [sound, pdf] =
        ["quiet.wav", "fake.pdf"].map(|name| ctl(&["add", "-Q", "--wait", name]).trim().to_owned());

    browser.open(&format!("{}/ui/#/files", url(&demo.peers()[0].rest)));
    browser.wait_for("quiet.wav");
    assert!(!browser.text().contains("docs@") && browser.text().contains("Upload"));
    browser.eval(
        "(async () => { const { token } = await (await fetch('/tokens?name=guest&scope=read', \
         { method: 'POST' })).json(); \
         sessionStorage.setItem(`ipfs-cluster authorization ${location.origin}/`, `Bearer ${token}`); })()",
    );
    browser.call("Page.reload", serde_json::json!({}));
    browser.wait_after_reload("/Sign out[^]*quiet.wav/.test(document.body.innerText)");
    for absent in ["Upload", "People", "Shared", "New folder"] {
        assert!(!browser.text().contains(absent), "{absent}");
    }

    browser.go(&format!("#/pin/{sound}"));
    browser.wait("document.querySelector('audio')?.duration === 1");
    assert!(!browser.text().contains("Remove"));
    browser.go(&format!("#/pin/{pdf}"));
    browser.wait(
        "document.querySelector('iframe') || document.body.innerText.includes('cannot show PDF')",
    );
    assert_ne!(browser.eval("document.title"), "taken");

    browser.go("#/files/docs?details");
    browser.wait_for("Version 1");
    browser.wait_for("Open");
    assert!(!browser.text().contains("Restore"));
    let site = browser.eval("document.querySelector('.panel a[target]').href");
    assert_eq!(
        reqwest::get(site.as_str().unwrap())
            .await
            .unwrap()
            .text()
            .await
            .unwrap(),
        "second"
    );
}
