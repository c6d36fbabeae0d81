//! Tests the web UI's views of files and published names in Chromium.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use cluster_compat::config::HttpApi;
use cluster_compat::http::conn::Handler;
use cluster_compat::http::respond;
use cluster_compat::testing::cluster::FakeCluster;
use http::StatusCode;
use ipfs_cluster::daemon::demo::Demo;
use serde_json::{Value, json};
use test_support::eventually;

use crate::drivers::browser::Browser;
use crate::web_ui::basics::{check_accessible_names, check_width, served, served_behind, url};

const PAGE: &str = "<script>document.title = 'taken'</script><h1>Hello</h1>";

const DRAWING: &str = r#"<svg xmlns="http://www.w3.org/2000/svg" width="40" height="30" onload="top.document.title = 'taken'"/>"#;

/// Checks the current view with axe-core on a wide, light screen and on a narrow, dark one.
pub(super) fn check_view(browser: &mut Browser, view: &str) {
    for (width, height, is_dark) in [(360, 640, true), (1280, 800, false)] {
        browser.set_screen(width, height, is_dark);
        check_width(browser, view);
        assert_eq!(
            browser.accessibility_violations(),
            Vec::<String>::new(),
            "{view} at {width} px"
        );
    }
    check_accessible_names(browser, view);
}

/// Runs ctl against the demo's first peer, and returns its output.
fn ctl(demo: &Demo, args: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    command
        .args(["--host", &demo.peers()[0].rest.to_string()])
        .args(args)
        .stdin(Stdio::null());
    let output = command
        .env_remove("CLUSTER_CREDENTIALS")
        .env_remove("CLUSTER_TOKEN")
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn write(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    let path = dir.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, content).unwrap();
    path
}

/// Makes the page send `token` from now on, as after a sign-in.
fn use_token(browser: &mut Browser, token: &str) {
    let key = "`ipfs-cluster authorization ${location.origin}/`";
    browser.eval(&format!(
        "sessionStorage.setItem({key}, {})",
        json!(format!("Bearer {token}"))
    ));
}

/// Creates a token in the Tokens view, and returns its secret.
fn create_token(browser: &mut Browser, scope: &str, published: &str) -> String {
    browser.go("#/tokens");
    browser.press("Create token");
    browser.wait_for("sees and removes only its own files");
    browser.fill("#question [name=name]", "guest");
    browser.eval(&format!(
        "{{ const form = document.querySelector('#question form').elements; form.scope.value = '{scope}'; \
         form.scope.dispatchEvent(new Event('change')); form.publish.value = '{published}'; }}"
    ));
    browser.press("Create");
    browser.wait_for("ipfsc_");
    browser
        .eval("document.querySelector('main code').innerText")
        .as_str()
        .unwrap()
        .to_owned()
}

/// Presses a download button, and returns the content of the file that the browser saves.
async fn download(browser: &mut Browser, button: &str, name: &str) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    browser.call(
        "Page.setDownloadBehavior",
        json!({ "behavior": "allow", "downloadPath": dir.path() }),
    );
    browser.press(button);
    let path = dir.path().join(name);
    let is_saved = async || path.metadata().is_ok_and(|file| file.len() > 0);
    eventually("the browser saves the file", is_saved)
        .await
        .unwrap();
    std::fs::read(path).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_listed_browsed_previewed_and_downloaded() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let binary = crate::node::cluster::content(600_000);
    write(dir.path(), "site/index.html", PAGE);
    write(dir.path(), "site/café #1/logo.svg", DRAWING);
    write(dir.path(), "site/100%.bin", &binary);
    // The preview ends in the middle of a character.
    write(dir.path(), "site/long.txt", "€".repeat(30_000));
    let site = dir.path().join("site");
    let root = ctl(
        &demo,
        &["add", "-r", "-Q", "--wait", site.to_str().unwrap()],
    );

    // The URL is that of an earlier release.
    browser.set_screen(360, 640, false);
    browser.open(&format!(
        "{}/ui/#/pins?text=site",
        url(&demo.peers()[0].rest)
    ));
    browser.wait("/^site\\s+\\d+ kB[^]*1 copy/.test(document.querySelector('tbody tr').innerText)");
    assert_eq!(browser.eval("location.hash"), "#/files?text=site");
    assert_eq!(
        browser.eval("document.querySelector('tbody svg').ariaLabel"),
        "Folder"
    );
    let is_visible =
        "document.querySelector('tbody tr').getBoundingClientRect().bottom < innerHeight";
    assert_eq!(browser.eval(is_visible), true);
    check_view(&mut browser, "files");

    browser.press("site");
    browser.wait("document.querySelector('.entries')");
    let entries = "[...document.querySelectorAll('.entries tbody th')].map((one) => one.innerText)";
    assert_eq!(
        browser.eval(entries),
        json!(["café #1", "100%.bin", "index.html", "long.txt"])
    );
    check_view(&mut browser, "directory");
    let tar = download(&mut browser, "Download as tar", "site.tar").await;
    assert!(tar.windows(PAGE.len()).any(|part| part == PAGE.as_bytes()));

    // With a token, the page itself has to fetch previews and downloads.
    let token = create_token(&mut browser, "read", "");
    use_token(&mut browser, &token);
    browser.go(&format!("#/pin/{root}"));
    browser.press("index.html");
    browser.wait(&format!(
        "document.querySelector('pre').textContent === {}",
        json!(PAGE)
    ));
    check_view(&mut browser, "text");
    browser.press("site");
    browser.press("café #1");
    browser.press("logo.svg");
    browser.wait("document.querySelector('.content img[src^=\"data:\"]').naturalWidth === 40");
    check_view(&mut browser, "image");
    assert_eq!(browser.eval("document.title"), "Browse – IPFS Cluster");
    browser.eval("navigator.clipboard.writeText = async (text) => { window.copied = text; }");
    browser.press("Copy link");
    let link = browser.eval("window.copied");
    assert_eq!(
        reqwest::get(link.as_str().unwrap())
            .await
            .unwrap()
            .text()
            .await
            .unwrap(),
        DRAWING
    );
    browser.press("site");
    browser.press("long.txt");
    browser.wait_for("Only the first 64 kB are shown.");
    assert_eq!(
        browser.eval("document.querySelector('pre').textContent.length"),
        64_000 / 3
    );
    browser.press("site");
    browser.press("100%.bin");
    browser.wait_for("Only text, images, audio, video and PDF files have a preview.");
    assert!(download(&mut browser, "Download", "100%.bin").await == binary);
    browser.go(&format!("#/browse/{root}/%2e%2e/%2e%2e/id"));
    browser.wait_for("This is not a valid path.");
    browser.go("#/files");
    browser.go(&format!("#/browse/{root}/..%2F..%2Fid"));
    browser.wait_for("This is not a valid path.");
    browser.go("#/files");
    browser.choose(
        "input[type=file]:not([webkitdirectory])",
        &[site.join("index.html")],
    );
    browser.wait_for("1 failed.");

    browser.eval("sessionStorage.clear()");
    upload_with_both_import_options(&mut browser, &demo, &site.join("100%.bin"));
    assert_eq!(browser.errors, Vec::<String>::new());
    drop(browser);
    demo.stop().await;
}

/// Presses "Copy link", and returns the link.
fn copy_link(browser: &mut Browser) -> String {
    browser.eval("navigator.clipboard.writeText = async (text) => { window.copied = text; }");
    browser.press("Copy link");
    browser.eval("window.copied").as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn link_to_an_entry_does_not_reveal_its_directory() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let name = "café #1? 100% \"a\" & 'b'+.txt";
    let query = "?filename=caf%C3%A9%20%231%3F%20100%25%20%22a%22%20%26%20%27b%27%2B.txt";
    let file = write(dir.path(), &format!("papers/holiday/{name}"), "sand");
    write(dir.path(), "papers/diary.txt", "dear diary");

    let add = |path: &Path| {
        ctl(
            &demo,
            &["add", "-r", "-Q", "--wait", path.to_str().unwrap()],
        )
    };
    let root = add(&dir.path().join("papers"));
    let holiday_cid = add(&dir.path().join("papers/holiday"));
    let file_cid = add(&file);

    browser.open(&format!(
        "{}/ui/#/browse/{root}/holiday",
        url(&demo.peers()[0].rest)
    ));
    browser.wait("document.querySelector('.entries')");
    let link = copy_link(&mut browser);
    assert!(link.ends_with(&format!("/ipfs/{holiday_cid}")), "{link}");

    browser.press(name);
    browser.wait("document.querySelector('pre')");
    let link = copy_link(&mut browser);
    assert!(
        link.ends_with(&format!("/ipfs/{file_cid}{query}")),
        "{link}"
    );
    assert_eq!(
        browser.eval("document.querySelector('main a[target]').href"),
        json!(link)
    );
    let response = reqwest::get(link.as_str()).await.unwrap();
    assert_eq!(response.text().await.unwrap(), "sand");

    // The demo listens only on this machine, so a link that expires would be of no use.
    browser.press("Share");
    browser.press("Create link");
    browser.wait_for("other machines cannot reach this peer");
    browser.errors.retain(|error| !error.contains("400"));
    browser.eval("document.getElementById('question').close()");

    // Without a gateway, the link leads to the web UI.
    browser.eval("import('./about.js').then((about) => about.setAbout({ gateways: [] }))");
    browser.press("holiday");
    browser.wait("document.querySelector('.entries')");
    browser.press(name);
    browser.wait("document.querySelector('pre')");
    let link = copy_link(&mut browser);
    let fragment = format!("#/browse/{file_cid}{query}");
    assert!(link.ends_with(&format!("/ui/{fragment}")), "{link}");

    browser.go(&fragment);
    browser.wait("document.querySelector('pre').textContent === 'sand'");
    assert_eq!(browser.eval("document.querySelector('h1').innerText"), name);
    assert_eq!(browser.errors, Vec::<String>::new());
    drop(browser);
    demo.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn file_name_is_searched_and_shown_in_events_and_after_an_unpin() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    // The name has the length and the first letter of a CID.
    let name = "backup-of-the-production-database-2025-12-28";
    browser.open(&format!("{}/ui/#/activity", url(&demo.peers()[0].rest)));
    browser.wait("document.body.dataset.live === 'true'");
    let cid = ctl(
        &demo,
        &[
            "add",
            "-Q",
            "--wait",
            write(dir.path(), name, "rows").to_str().unwrap(),
        ],
    );
    browser.wait(&format!(
        "/{name}.* was added/.test(document.querySelector('main').textContent)"
    ));
    browser.go(&format!("#/files?text={name}"));
    browser.wait(&format!(
        "document.querySelector('tbody th a').hash === '#/pin/{cid}'"
    ));
    ctl(&demo, &["pin", "rm", &cid]);
    browser.go("#/removed");
    browser.wait(&format!(
        "document.querySelector('tbody th').textContent === '{name}'"
    ));
    browser.go("#/activity");
    browser.wait(&format!(
        "/{name} was removed/.test(document.querySelector('main').textContent)"
    ));
    assert_eq!(browser.errors, Vec::<String>::new());
    drop(browser);
    demo.stop().await;
}

/// Presses one of the buttons in the list of files, which have only an icon.
fn press_in_row(browser: &mut Browser, label: &str) {
    let button = format!("document.querySelector('tbody button[aria-label=\"{label}\"]')");
    browser.wait(&format!("{button}.click() === undefined"));
}

#[tokio::test(flavor = "multi_thread")]
async fn row_renames_and_removes_a_file_which_downloads_under_its_new_name() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let scan = write(dir.path(), "scan001.txt", "signed");
    ctl(&demo, &["add", "--wait", scan.to_str().unwrap()]);
    browser.open(&format!("{}/ui/#/files", url(&demo.peers()[0].rest)));

    press_in_row(&mut browser, "Rename scan001.txt");
    browser.wait("document.getElementById('question').open");
    browser.eval("document.querySelector('#question input').value = 'lease'");
    browser.press("Rename");
    browser.press("lease");
    assert_eq!(
        download(&mut browser, "Download", "lease.txt").await,
        b"signed"
    );

    browser.press("All files");
    press_in_row(&mut browser, "Remove lease");
    browser.wait_for("Remove “lease”?");
    browser.press("Remove");
    browser.wait_for("Nothing is stored yet.");
    assert_eq!(browser.errors, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn list_and_unpin_dialogs_name_all_files_that_share_a_pin() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let [cid, _] = ["scan.txt", "contract.txt"].map(|name| {
        let path = write(dir.path(), name, "signed");
        ctl(&demo, &["add", "-Q", "--wait", path.to_str().unwrap()])
    });
    let warning = "“scan.txt” and “contract.txt” have the same content";

    browser.open(&format!("{}/ui/#/files", url(&demo.peers()[0].rest)));
    browser.wait_for("also contract.txt");
    browser.eval("document.querySelector('tbody input').click()");
    browser.press("Remove selected");
    browser.wait_for(warning);
    browser.press("Cancel");

    browser.go(&format!("#/pin/{cid}"));
    browser.wait_for("signed");
    browser.press("Remove");
    browser.wait_for(warning);
}

/// Drops a file on the list with each import option, and compares its CIDs with those that ctl
/// gives it.
fn upload_with_both_import_options(browser: &mut Browser, demo: &Demo, file: &Path) {
    for (version, flags) in [(1, &["--cid-version", "1"][..]), (0, &[])] {
        browser.go("#/add");
        browser.eval(&format!(
            "document.querySelector('[name=cid-version][value=\"{version}\"]').click()"
        ));
        browser.press("Dismiss");
        browser.go("#/files");
        browser.drop_on(
            ".files",
            &[file.to_owned()],
            "!document.querySelector('.uploads').hidden",
        );
        browser.wait_for("Uploaded.");
        let cid = ctl(
            demo,
            &[&["add", "-Q", "--no-pin"], flags, &[file.to_str().unwrap()]].concat(),
        );
        browser.wait(&format!(
            "document.querySelector('tbody th a').hash === '#/pin/{cid}'"
        ));
    }
    browser.go("#/add");
    check_view(browser, "add");
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_and_searches_say_what_they_leave_out() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let empty = dir.path().join("empty");
    std::fs::create_dir(&empty).unwrap();
    browser.open(&format!("{}/ui/#/files", url(&demo.peers()[0].rest)));
    let paths = [write(dir.path(), "a=b.txt", "one"), empty.clone()];
    browser.drop_on(
        ".files",
        &paths,
        "!document.querySelector('.uploads').hidden",
    );
    browser.wait_for("Folders without files were left out: “empty”.");
    browser.wait_for("Uploaded.");
    assert!(!browser.text().contains("browsers leave out"));

    write(&empty, "back\\slash", "two");
    browser.choose("input[webkitdirectory]", std::slice::from_ref(&empty));
    browser.wait_for("What browsers leave out");
    let cid = ctl(
        &demo,
        &[
            "add",
            "-r",
            "-Q",
            "--no-pin",
            "--cid-version",
            "1",
            empty.to_str().unwrap(),
        ],
    );
    browser.wait(&format!("document.querySelector('tbody a[href$={cid}]')"));

    browser.fill("input[name=text]", "a=b.txt");
    browser.wait_for("only metadata is searched");
    drop(browser);
    demo.stop().await;
}

/// Waits until the Add view reports an upload with the CID that ctl gives `path` with `flags`.
fn wait_for_upload(browser: &mut Browser, demo: &Demo, path: &Path, flags: &[&str]) {
    let mut args = vec!["add", "-r", "-Q", "--no-pin", "--cid-version", "1"];
    args.extend_from_slice(flags);
    args.push(path.to_str().unwrap());
    let cid = ctl(demo, &args);

    browser.wait_for("Uploaded.");
    assert_eq!(
        browser.eval("document.querySelector('.uploads a.cid').title"),
        json!(cid)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_upload_skips_hidden_files_like_ctl() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let is_reported = "!document.querySelector('.uploads').hidden";
    browser.set_screen(1280, 800, false);
    browser.open(&format!("{}/ui/#/add", url(&demo.peers()[0].rest)));
    browser.wait_for("Drop files or folders here");

    // The chosen directory is uploaded although its own name starts with a dot.
    let site = dir.path().join(".site");
    for name in [
        "index.html",
        ".env",
        ".git/HEAD",
        ".git/config",
        ".well-known/security.txt",
        "logs/.keep",
    ] {
        write(&site, name, name);
    }
    let skipped = "Skipped 4 hidden files or folders: “.site/.well-known”, ";
    browser.choose("input[webkitdirectory]", std::slice::from_ref(&site));
    wait_for_upload(&mut browser, &demo, &site, &[]);
    browser.wait_for(skipped);
    check_view(&mut browser, "add");
    browser.press("Dismiss");

    browser.drop_on(".drop", std::slice::from_ref(&site), is_reported);
    wait_for_upload(&mut browser, &demo, &site, &[]);
    browser.wait_for(skipped);
    browser.press("Dismiss");

    let secrets = dir.path().join("secrets");
    for n in 0..12 {
        write(&secrets, &format!(".key{n}"), "secret");
    }
    browser.choose("input[webkitdirectory]", std::slice::from_ref(&secrets));
    browser.wait_for("Nothing was uploaded, because the folder has only hidden files.");
    browser.wait_for("1 failed.");
    browser.wait_for("and 2 more.");
    browser.press("Dismiss");

    let file = site.join(".env");
    browser.drop_on(".drop", std::slice::from_ref(&file), is_reported);
    wait_for_upload(&mut browser, &demo, &file, &[]);
    browser.press("Dismiss");

    browser.eval("document.querySelector('[name=include-hidden]').click()");
    browser.choose("input[webkitdirectory]", std::slice::from_ref(&site));
    wait_for_upload(&mut browser, &demo, &site, &["--hidden"]);
    assert!(!browser.text().contains("Skipped"));
    assert_eq!(browser.errors, Vec::<String>::new());
    drop(browser);
    demo.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn published_name_is_rolled_back_with_a_token_for_publishing() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    for text in ["one", "second"] {
        ctl(
            &demo,
            &[
                "publish",
                "docs",
                write(dir.path(), "index.html", text).to_str().unwrap(),
            ],
        );
    }
    browser.open(&format!("{}/ui/#/files", url(&demo.peers()[0].rest)));
    browser.press("Published");
    browser.wait("/^docs\\s+2\\s/.test(document.querySelector('tbody tr').innerText)");
    check_view(&mut browser, "names");
    browser.press("docs");
    browser
        .wait("/Version 2\\s+current[^]*6 B[^]*Version 1\\s+previous[^]*3 B/.test(document.body.innerText)");
    check_view(&mut browser, "name");
    browser.eval("document.querySelector('tbody a.cid').click()");
    browser.wait_for("Needed by");
    browser.press("Remove");
    browser.wait_for("A published version stays");
    // The unpin ends the users' claim, but not that of the version.
    ctl(
        &demo,
        &["add", dir.path().join("index.html").to_str().unwrap()],
    );
    browser.eval("document.getElementById('question-yes').click()");
    browser.wait_for("A published name or the MFS keeps its content.");

    ctl(
        &demo,
        &[
            "publish",
            "other",
            write(dir.path(), "index.html", "third").to_str().unwrap(),
        ],
    );
    let token = create_token(&mut browser, "publish", "docs");
    browser.wait_for("publish: docs");
    use_token(&mut browser, &token);
    browser.call("Page.reload", json!({}));
    browser.wait_after_reload(r"/^docs\s/.test(document.querySelector('tbody').innerText)");
    assert_eq!(
        browser.eval("document.querySelectorAll('tbody tr').length"),
        1
    );
    browser.press("docs");
    browser.press("Roll back");
    browser.wait_for("Roll back to version 1?");
    browser.eval("document.getElementById('question-yes').click()");
    browser.wait_for("Version 1 is current.");
    assert!(!browser.text().contains("does not respond"));
    assert_eq!(ctl(&demo, &["cat", "docs"]), "one");
    assert_eq!(browser.errors, Vec::<String>::new());
    drop(browser);
    demo.stop().await;
}

/// Middleware that reports two problems, and a file of 1 GiB that a peer is fetching.
fn with_large_file(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        let problem = |(step, command): (&str, &str)| {
            json!({
                "severity": "warning", "examples": ["big"], "details": [],
                "step": step, "command": command,
            })
        };
        let problems = [
            ("why", "ipfs-cluster-ctl why big"),
            ("doctor", "ipfs-cluster-service doctor"),
        ]
        .map(problem);
        let pin = json!({
            "cid": "big", "name": "", "replication_factor_max": -1, "expire_at": "0001-01-01T00:00:00Z",
            "file": { "name": "film.mkv", "other_names": [], "kind": "file", "size": 1 << 30 },
        });
        let fetching =
            json!({ "peer": "x", "peername": "attic", "member": true, "status": "pinning" });
        let is_stat = request.uri().query() == Some("format=stat");
        let text = match request.uri().path() {
            "/health/summary" => {
                json!({ "state": "degraded", "notes": [], "peers": [], "problems": [], "headlines": problems })
            }
            "/health/capacity" => {
                json!({ "peers": 3, "replicas": 2, "usable_total_bytes": 4096, "usable_free_bytes": 3072 })
            }
            "/files" | "/allocations" => pin,
            "/pins" => json!({ "cid": "big", "peer_map": { "x": fetching } }),
            "/pins/big/why" => json!({ "cid": "big", "pin": pin, "peers": [fetching] }),
            "/pins/big/claims" => json!([]),
            "/pins/big/fetching" => json!([{ "peer": "x", "percent": 42 }]),
            "/content/big" if is_stat => json!({ "cid": "big", "kind": "file", "size": 1 << 30 }),
            "/content/big" => json!(123),
            _ => return handler(request, peer),
        };
        Box::pin(async move { respond::document(StatusCode::OK, text.to_string()) })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn problem_leads_to_a_large_file_which_is_streamed_to_disk() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let (address, _serving) =
        served_behind(&FakeCluster::new(), HttpApi::rest(), with_large_file).await;
    browser.open(&format!("{address}/ui/#/files"));
    browser.wait_for("0 of 1 copy, fetching 42%");
    browser.press("Overview");
    browser.wait_for("3.1 kB");
    let problems = "[...document.querySelectorAll('.examples')]\
                    .map((one) => [...one.closest('li').querySelectorAll('a, code')].map((part) => part.textContent))";
    let expected = json!([
        ["film.mkv", "See why"],
        ["film.mkv", "ipfs-cluster-service doctor"]
    ]);
    assert_eq!(browser.eval(problems), expected);
    check_view(&mut browser, "overview");
    browser.press("See why");
    browser.wait_for("fetching 42%");
    browser.wait("document.querySelector('pre')");

    // A file in the page's private storage replaces the one that the user would choose.
    let file = "(await navigator.storage.getDirectory()).getFileHandle('film', { create: true })";
    browser.eval(&format!("window.showSaveFilePicker = async () => {file}"));
    use_token(&mut browser, "any");
    browser.press("Download");
    browser.wait_for("film.mkv was downloaded.");
    assert_eq!(
        browser.eval(&format!(
            "(async () => (await (await {file}).getFile()).text())()"
        )),
        "123"
    );
    browser.eval("window.showSaveFilePicker = undefined");
    browser.press("Download");
    browser.wait_for("This browser downloads at most 512 MB");
    assert_eq!(browser.errors, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn sizes_and_durations_match_those_of_ctl() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let (address, _serving) = served(&FakeCluster::new(), HttpApi::rest()).await;
    browser.open(&format!("{address}/ui/"));
    browser.wait("document.querySelector('h1')");
    let examples: Value =
        serde_json::from_str(include_str!("../../../fixtures/values.json")).unwrap();
    for (table, function) in [
        ("readable_size", "size"),
        ("parse_duration", "parseDuration"),
    ] {
        for example in examples[table].as_array().unwrap() {
            let input = &example[0];
            let expected = &example[1];
            let found = browser.eval(&format!(
                "import('./values.js').then((one) => one.{function}({input}))"
            ));
            assert_eq!(
                (found.as_str(), found.as_f64()),
                (expected.as_str(), expected.as_f64()),
                "{input}"
            );
        }
    }
}
