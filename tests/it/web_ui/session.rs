//! A browser on the web UI of a real peer, with the steps that tests of the file browser share.

use std::path::{Path, PathBuf};
use std::process::Command;

use ipfs_cluster::daemon::demo::Demo;
use serde_json::json;
use tempfile::TempDir;
use test_support::eventually;

use crate::apis::content::{ctl_at, stdout};
use crate::drivers::browser::Browser;
use crate::web_ui::basics::url;

/// The names of the rows of the file browser, in their order.
pub(super) const ROW_NAMES: &str =
    "[...document.querySelectorAll('.items tbody .name')].map((one) => one.textContent)";

pub(super) struct Session {
    pub(super) browser: Browser,
    demo: Demo,
    dir: TempDir,
}

impl Session {
    /// Starts one peer and opens its web UI. Returns `None` if there is no Chromium.
    pub(super) async fn start() -> Option<Self> {
        let mut browser = Browser::start()?;
        let dir = tempfile::tempdir().unwrap();
        let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();

        browser.set_screen(1280, 800, false);
        browser.open(&format!("{}/ui/", url(&demo.peers()[0].rest)));
        browser.wait_for("Nothing is stored yet.");
        Some(Self { browser, demo, dir })
    }

    /// Asserts that the page has had no errors, and stops the peer.
    pub(super) async fn stop(self) {
        assert_eq!(self.browser.errors, Vec::<String>::new());
        drop(self.browser);
        self.demo.stop().await;
    }

    pub(super) fn url(&self) -> String {
        url(&self.demo.peers()[0].rest)
    }

    /// Runs ctl in the session's directory, and returns its output.
    pub(super) fn ctl(&self, args: &[&str]) -> String {
        let host = self.demo.peers()[0].rest.to_string();
        let output = stdout(ctl_at(&host, self.dir.path(), args));
        output.trim().to_owned()
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }

    /// Waits until the file browser shows exactly these rows.
    pub(super) fn wait_for_rows(&mut self, names: &[&str]) {
        let wanted = json!(json!(names).to_string());
        self.browser
            .wait(&format!("JSON.stringify({ROW_NAMES}) === {wanted}"));
    }

    /// Uploads a file with the button.
    pub(super) fn upload(&mut self, name: &str, content: &str) {
        let file = self.write(name, content);
        let input = "input[type=file]:not([webkitdirectory])";
        self.browser.choose(input, &[file]);
    }

    /// Drops a file from the disk on an element, and waits until it is stored.
    pub(super) fn drop_file(&mut self, selector: &str, path: &Path) {
        let is_reported = "!document.querySelector('.uploads').hidden";
        self.browser
            .drop_on(selector, &[path.to_owned()], is_reported);
        self.browser.wait_for("Uploaded.");
        self.browser.press("Dismiss");
    }

    /// Drags one element of the page onto another.
    pub(super) fn drag(&mut self, from: &str, to: &str) {
        let find = |selector: &str| format!("document.querySelector({})", json!(selector));
        self.browser
            .wait(&format!("{} && {}", find(from), find(to)));
        self.browser.eval(&format!(
            "{{ const options = {{ bubbles: true, dataTransfer: new DataTransfer() }}; \
             {}.dispatchEvent(new DragEvent('dragstart', options)); \
             for (const type of ['dragover', 'drop']) {}.dispatchEvent(new DragEvent(type, options)); }}",
            find(from),
            find(to)
        ));
    }

    /// Returns the value of a field of the dialog, once that shows it.
    pub(super) fn dialog_value(&mut self, name: &str) -> String {
        let field = format!("document.querySelector('#question[open] [name={name}]')");
        self.browser.wait(&field);
        let value = self.browser.eval(&format!("{field}.value"));
        value.as_str().unwrap().to_owned()
    }

    /// Reloads the page, and waits until the new one has started.
    pub(super) fn reload(&mut self) {
        self.browser.forget_reloads();
        self.browser.call("Page.reload", json!({}));
        self.browser.wait_after_reload("true");
    }
}

/// Fills in the open dialog and confirms it.
pub(super) fn confirm(browser: &mut Browser, fields: &[(&str, &str)]) {
    browser.wait("document.getElementById('question').open");
    for (name, value) in fields {
        browser.eval(&format!(
            "document.querySelector('#question [name={name}]').value = {}",
            json!(value)
        ));
    }
    browser.eval("document.getElementById('question-yes').click()");
}

/// Runs `start`, and returns the content of the file that the browser then saves as `name`.
pub(super) async fn download(
    browser: &mut Browser,
    name: &str,
    start: impl FnOnce(&mut Browser),
) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let behavior = json!({ "behavior": "allow", "downloadPath": dir.path() });
    browser.call("Page.setDownloadBehavior", behavior);
    start(browser);

    let path = dir.path().join(name);
    let is_saved = async || path.metadata().is_ok_and(|file| file.len() > 0);
    eventually("the browser saves the file", is_saved)
        .await
        .unwrap();
    std::fs::read(path).unwrap()
}

/// Returns the paths in a ZIP file, after Python's reader has checked their checksums.
pub(super) fn paths_in_zip(zip: &[u8]) -> Vec<String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), zip).unwrap();

    let script = "import json, sys, zipfile\n\
                  archive = zipfile.ZipFile(sys.argv[1])\n\
                  assert archive.testzip() is None\n\
                  print(json.dumps(sorted(archive.namelist())))";
    let mut python = Command::new("python3");
    python.args(["-c", script]).arg(file.path());
    serde_json::from_str(&stdout(python.output().unwrap())).unwrap()
}
