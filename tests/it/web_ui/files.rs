//! Tests the web UI's previews, downloads and uploads in Chromium.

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

use crate::drivers::browser::Browser;
use crate::web_ui::basics::{check_accessible_names, check_width, served, served_behind, url};
use crate::web_ui::session::{ROW_NAMES, Session, confirm, download, paths_in_zip};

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
pub(super) fn use_token(browser: &mut Browser, token: &str) {
    let key = "`ipfs-cluster authorization ${location.origin}/`";
    browser.eval(&format!(
        "sessionStorage.setItem({key}, {})",
        json!(format!("Bearer {token}"))
    ));
}

/// Presses a button of the viewer or the side panel, and returns the file that the browser saves.
async fn download_shown(browser: &mut Browser, name: &str) -> Vec<u8> {
    let button = "document.querySelector(':is(.viewer, .panel) [title=Download]')";
    let press = |browser: &mut Browser| browser.wait(&format!("{button}.click() === undefined"));
    download(browser, name, press).await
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

    browser.set_screen(360, 640, false);
    browser.open(&format!(
        "{}/ui/#/files?text=site",
        url(&demo.peers()[0].rest)
    ));
    browser.wait("/^site\\s+\\d+ kB/.test(document.querySelector('tbody tr').innerText.trim())");
    assert_eq!(
        browser.eval("document.querySelector('tbody svg').ariaLabel"),
        "Folder"
    );
    let is_visible =
        "document.querySelector('tbody tr').getBoundingClientRect().bottom < innerHeight";
    assert_eq!(browser.eval(is_visible), true);
    check_view(&mut browser, "files");

    browser.press("site");
    browser.wait_for("long.txt");
    assert_eq!(
        browser.eval(ROW_NAMES),
        json!(["café #1", "100%.bin", "index.html", "long.txt"])
    );
    check_view(&mut browser, "directory");

    // A download carries the token in a form.
    let token = ctl(&demo, &["token", "create", "reader", "--scope", "read"]);
    use_token(&mut browser, &token);
    browser.go(&format!("#/pin/{root}"));
    let zip = download_shown(&mut browser, "site.zip").await;
    assert!(paths_in_zip(&zip).contains(&"site/café #1/logo.svg".to_owned()));
    browser.press("index.html");
    browser.wait(&format!(
        "document.querySelector('pre').textContent === {}",
        json!(PAGE)
    ));
    check_view(&mut browser, "text");
    browser.press_labelled("Close");
    browser.press("café #1");
    browser.press("logo.svg");
    browser.wait("document.querySelector('.stage img[src^=\"data:\"]').naturalWidth === 40");
    check_view(&mut browser, "image");
    assert_eq!(browser.eval("document.title"), "logo.svg – IPFS Cluster");
    browser.press_labelled("Details");
    let link = copy_link(&mut browser);
    assert_eq!(
        reqwest::get(link).await.unwrap().text().await.unwrap(),
        DRAWING
    );
    browser.go(&format!("#/files/{root}/long.txt"));
    browser.wait_for("Only the first 64 kB are shown.");
    assert_eq!(
        browser.eval("document.querySelector('pre').textContent.length"),
        64_000 / 3
    );
    browser.go(&format!("#/files/{root}/100%25.bin"));
    browser.wait_for("Only text, images, audio, video and PDF files have a preview.");
    assert!(download_shown(&mut browser, "100%.bin").await == binary);
    browser.go(&format!("#/files/{root}/%2e%2e/%2e%2e/id?details"));
    browser.wait_for("This is not a valid path.");
    browser.go("#/files");
    browser.go(&format!("#/files/{root}/..%2F..%2Fid?details"));
    browser.wait_for("This is not a valid path.");
    browser.go(&format!(r"#/files/{root}/..\..\id"));
    browser.wait_for("There is no such file or folder.");
    assert!(!browser.requests.iter().any(|url| url.contains("/id?")));
    browser.go("#/files");
    browser.wait_for("1 item");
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

/// Presses "Copy IPFS link", and returns the link.
fn copy_link(browser: &mut Browser) -> String {
    browser.eval("navigator.clipboard.writeText = async (text) => { window.copied = text; }");
    browser.press("Copy IPFS link");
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
        "{}/ui/#/files/{root}/holiday?details",
        url(&demo.peers()[0].rest)
    ));
    let link = copy_link(&mut browser);
    assert!(link.ends_with(&format!("/ipfs/{holiday_cid}")), "{link}");

    browser.press(name);
    browser.wait("document.querySelector('pre')");
    browser.press_labelled("Details");
    let link = copy_link(&mut browser);
    assert!(
        link.ends_with(&format!("/ipfs/{file_cid}{query}")),
        "{link}"
    );
    assert_eq!(
        browser.eval("document.querySelector('.panel a[target]').href"),
        json!(link)
    );
    let response = reqwest::get(link.as_str()).await.unwrap();
    assert_eq!(response.text().await.unwrap(), "sand");

    // Without a gateway, the link leads to the web UI.
    browser.eval("import('./about.js').then((about) => about.setAbout({ gateways: [] }))");
    browser.press_labelled("Close details");
    browser.wait("!document.querySelector('.panel')");
    browser.press_labelled("Details");
    let link = copy_link(&mut browser);
    let fragment = format!("#/files/{file_cid}{query}");
    assert!(link.ends_with(&format!("/ui/{fragment}")), "{link}");

    // The link also works for content that is not pinned.
    ctl(&demo, &["pin", "rm", &file_cid]);
    browser.go("#/trash");
    browser.go(&fragment);
    browser.wait("document.querySelector('pre').textContent === 'sand'");
    assert_eq!(
        browser.eval("document.getElementById('viewer-title').innerText"),
        name
    );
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
        "document.querySelector('tbody th a').hash === '#/files/{cid}'"
    ));
    ctl(&demo, &["pin", "rm", &cid]);
    browser.go("#/trash");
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

    browser.press_labelled("Rename scan001.txt");
    browser.wait("document.getElementById('question').open");
    browser.eval("document.querySelector('#question input').value = 'lease'");
    browser.press("Rename");
    browser.press("lease");
    assert_eq!(download_shown(&mut browser, "lease.txt").await, b"signed");

    browser.press_labelled("Close");
    browser.press_labelled("Remove lease");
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
    browser.press_labelled("Remove scan.txt");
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
        browser.wait("document.querySelector('tbody th a')");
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
        browser.wait("document.querySelector('tbody th a')");
        assert!(ctl(demo, &["pin", "ls"]).contains(&cid));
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

    browser.go("#/pins");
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
async fn removing_a_pin_says_that_a_published_version_keeps_it() {
    let Some(mut session) = Session::start().await else {
        return;
    };
    session.write("index.html", "one");
    session.ctl(&["publish", "docs", "index.html"]);
    let cid = session.ctl(&["add", "-Q", "--name", "draft", "index.html"]);

    let browser = &mut session.browser;
    browser.go(&format!("#/pin/{cid}"));
    browser.wait_for("Needed by");
    browser.press("Remove");
    browser.wait_for("A version stays");
    confirm(browser, &[]);
    browser.wait_for("A friend, a folder or the MFS keeps its content.");
    session.wait_for_rows(&["docs"]);
    session.stop().await;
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
            "/allocations" | "/allocations/big" => pin,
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
async fn problem_leads_to_a_file_that_is_being_fetched() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let (address, _serving) =
        served_behind(&FakeCluster::new(), HttpApi::rest(), with_large_file).await;
    browser.open(&format!("{address}/ui/#/files"));
    browser.wait_for("0 of 1 copy, fetching 42%");
    browser.press("Machines");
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
