//! Tests the links that share one file or directory.

mod lifetime;

use std::fs;

use futures::future::select_all;
use reqwest::Response;
use test_support::free_port;

use super::*;
use crate::apis::publish::{assert_refused, run};
use crate::drivers::browser::Browser;

const ADDRESS: &str = "https://files.example.org";
const SHARE: &str = "--basic-auth admin:secret share";

/// A page that changes its title if it may run scripts.
const PAGE: &str = "<title>kept</title><script>document.title = 'taken'</script>\
    <h1>Postcard</h1><img src=\"dot.svg\">";
const DOT: &str = r#"<svg xmlns="http://www.w3.org/2000/svg" width="40" height="30"/>"#;

/// Shares a new file, and returns the secret of the link.
pub(super) async fn secret_of_new_link(peer: &Peer) -> String {
    // The content is a part of this CID, so no daemon must have it.
    let cid = "bafkqabtimvwgy3yk";
    call(peer, "rest", &format!("POST /pins/{cid}"), ADMIN).await;

    let line = format!("POST /tokens?share={cid}&filename=a.txt&address={ADDRESS}");
    let created = call(peer, "rest", &line, ADMIN).await;
    assert_eq!(created.status, 200, "{}", created.text());
    let link = created.documents()[0]["link"].as_str().unwrap().to_owned();
    link.split('/').nth(4).unwrap().to_owned()
}

/// Starts a peer with the directory `papers`, and returns it with the CID of that.
async fn peer_with_papers(daemon: &FakeKubo, change: impl FnOnce(&mut Value)) -> (Peer, String) {
    let mut peer = protected_peer(daemon, |config| {
        embed(config);
        config["api"]["restapi"]["http_log_file"] = "access.log".into();
        config["ipfs_connector"]["network"] = json!({ "denylists": ["lists"] });
        change(config);
    });
    fs::create_dir_all(peer.path("lists")).unwrap();
    fs::create_dir_all(peer.path("papers/holiday/more")).unwrap();
    for (path, text) in [
        ("diary.txt", "dear diary"),
        ("holiday/beach.txt", "sand and sea"),
        ("holiday/<b>100%?.txt", "odd"),
        ("holiday/more/card.html", PAGE),
        ("holiday/more/dot.svg", DOT),
    ] {
        fs::write(peer.path("papers").join(path), text).unwrap();
    }

    start(&mut peer).await;
    let root = run(&peer, "--basic-auth admin:secret add -r -Q --wait papers");
    (peer, root)
}

/// Shares content, and returns the path of the link.
fn share(peer: &Peer, args: &str) -> String {
    let link = run(peer, &format!("{SHARE} --address {ADDRESS} {args}"));
    link.strip_prefix(ADDRESS).unwrap().to_owned()
}

async fn open(peer: &Peer, path: &str) -> Response {
    let request = request(peer, "rest", &format!("GET {path}"), "");
    request.send().await.unwrap()
}

async fn wait_for_status(peer: &Peer, path: &str, status: u16) {
    let has_status = async || open(peer, path).await.status() == status;
    eventually(path, has_status).await.unwrap();
}

#[tokio::test]
async fn link_reads_its_own_content_and_nothing_around_it() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (mut peer, root) = peer_with_papers(&daemon, |_| ()).await;
    let file = share(&peer, "papers/holiday/beach.txt");
    let directory = share(&peer, "papers/holiday");
    assert!(file.ends_with("/beach.txt") && directory.ends_with("/holiday/"));

    let ranged = request(&peer, "rest", &format!("GET {file}"), "").header("Range", "bytes=9-");
    let part = reply(ranged).await;
    assert_eq!((part.status, part.text().as_str()), (206, "sea"));

    let listing = open(&peer, &directory).await.text().await.unwrap();
    assert!(listing.contains("href=\"./%3Cb%3E100%25%3F.txt\""));
    assert!(listing.contains(">&lt;b&gt;100%?.txt<"));
    let odd = open(&peer, &format!("{directory}%3Cb%3E100%25%3F.txt")).await;
    assert_eq!(odd.text().await.unwrap(), "odd");

    for link in [format!("{file}/"), directory.clone()] {
        for escape in [
            "..%2Fdiary.txt".to_owned(),
            "..%2F..%2Fdiary.txt".to_owned(),
            format!("%2Fipfs%2F{root}%2Fdiary.txt"),
            format!("?format=car&blocks={root}"),
            "?format=tar".to_owned(),
            "?format=zip".to_owned(),
            "absent".to_owned(),
        ] {
            let response = open(&peer, &format!("{link}{escape}")).await;
            let seen = format!("{:?}", response.headers()) + &response.text().await.unwrap();
            assert!(
                !seen.contains("dear diary") && !seen.contains(&root),
                "{seen}"
            );
        }
    }

    // Neither another token nor a link without its suffix is a link.
    let admin = bearer(&peer, "name=admin&scope=admin").await;
    let with_admin = format!("/share/{}/a", admin.replace("Bearer ", ""));
    for path in [with_admin, file.replace("_link/", "/")] {
        assert_eq!(open(&peer, &path).await.status(), 404, "{path}");
    }

    peer.stop().await;
    let logs = fs::read_to_string(peer.path("access.log")).unwrap() + &peer.log();
    let key = file.split('_').nth(2).unwrap();
    assert!(logs.contains("/share/ipfsc_REDACTED") && !logs.contains(key));
}

#[tokio::test]
async fn visitors_share_a_budget_by_address_and_not_the_limits_of_a_token() {
    // The budget is half of the limit. One address may take three quarters of that.
    const MEMORY_LIMIT: u64 = 128_000_000;
    const N_DOWNLOADS: usize = 5;
    const N_WAITING: usize = 20;

    let daemon = FakeKubo::start().await.unwrap();
    let (peer, _) = peer_with_papers(&daemon, |config| {
        config["cluster"]["memory_limit"] = format!("{MEMORY_LIMIT}B").into();
        config["api"]["limits"] = json!({ "max_concurrent_requests": 1 });
    })
    .await;
    fs::write(peer.path("film"), crate::node::cluster::content(30 << 20)).unwrap();
    let film = run(&peer, "--basic-auth admin:secret add -Q --wait film");
    let link = share(&peer, &film);
    let visit = |address: &str| {
        let request = request(&peer, "rest", &format!("GET {link}"), "");
        request.header("x-forwarded-for", address).send()
    };

    let mut unread = Vec::new();
    for _ in 0..N_DOWNLOADS {
        unread.push(visit("192.0.2.1").await.unwrap());
    }
    assert!(unread.iter().all(|response| response.status() == 200));

    // Visitors who wait for their turn must hold nothing that others need.
    let mut one_more = select_all((0..N_WAITING).map(|_| Box::pin(visit("192.0.2.1"))));
    let others = async {
        // This round trip lets the waiting visitors arrive first.
        call(&peer, "rest", "GET /id", ADMIN).await;
        let of_other = visit("192.0.2.2").await.unwrap();
        assert_eq!(of_other.status(), 200);
        assert_eq!(
            call(&peer, "rest", "GET /allocations", ADMIN).await.status,
            200
        );
    };
    tokio::select! {
        _ = &mut one_more => panic!("one address has got more than its share"),
        () = others => {}
    }

    drop(unread);
    assert_eq!(one_more.await.0.unwrap().status(), 200);
}

#[tokio::test]
async fn link_ends_with_its_token_its_pin_or_a_denylist() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (peer, root) = peer_with_papers(&daemon, |_| ()).await;
    let admin = |args: &str| run(&peer, &format!("--basic-auth admin:secret {args}"));

    let brief = share(&peer, "--expire-in 1s papers/diary.txt");
    wait_for_status(&peer, &brief, 404).await;

    let revoked = share(&peer, "papers");
    let listed = admin("token ls");
    let row = listed
        .lines()
        .find(|row| row.contains("| link-papers-"))
        .unwrap();
    assert!(row.contains(&format!("| share {root} | active |")), "{row}");
    admin(&format!(
        "token revoke {}",
        row.split(" | ").nth(1).unwrap()
    ));
    assert_eq!(open(&peer, &revoked).await.status(), 404);

    let pasted = share(&peer, "papers");
    admin(&format!("token revoke {ADDRESS}{pasted}"));
    assert_eq!(open(&peer, &pasted).await.status(), 404);

    admin(&format!("pin edit --expire-in 1h {root}"));
    let line = format!("POST /tokens?share={root}&address={ADDRESS}");
    let outliving = call(&peer, "rest", &line, ADMIN).await.text();
    assert!(outliving.contains("when its pin expires"), "{outliving}");

    let link = share(&peer, "papers/holiday");
    let rule = format!("/ipfs/{root}/holiday/beach.txt\n");
    fs::write(peer.path("lists/a.deny"), rule).unwrap();
    wait_for_status(&peer, &format!("{link}beach.txt"), 410).await;
    assert_eq!(open(&peer, &link).await.status(), 200);
    let all = open(&peer, &format!("{link}?format=tar")).await;
    let all = all.text().await.unwrap();
    assert!(all.contains("Postcard") && !all.contains("sand and sea"));

    admin(&format!("pin rm {root}"));
    assert_eq!(open(&peer, &link).await.status(), 404);
    assert_refused(
        &peer,
        &format!("{SHARE} --address {ADDRESS} {root}"),
        "is not pinned",
    );
}

#[tokio::test]
async fn no_link_is_made_without_an_address_that_others_can_reach() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (peer, root) = peer_with_papers(&daemon, |_| ()).await;

    assert_refused(
        &peer,
        &format!("{SHARE} papers"),
        "api.remote.listen_multiaddress",
    );
    assert_eq!(
        call(&peer, "rest", "GET /tokens", ADMIN)
            .await
            .text()
            .trim(),
        "[]"
    );

    let create = async |reached_at: &str| {
        let line = format!("POST /tokens?share={root}&reached-at={reached_at}");
        call(&peer, "rest", &line, ADMIN).await.text()
    };
    assert!(
        create("http://localhost:9094")
            .await
            .contains("cannot reach")
    );
    let behind_proxy = create("http://nas/cluster/").await;
    assert!(
        behind_proxy.contains("\"http://nas/cluster/share/ipfsc_"),
        "{behind_proxy}"
    );
    assert!(behind_proxy.contains("/papers/\"") && behind_proxy.contains("your own network"));
}

/// Waits until an expression has a value. A page without scripts has no timers, which the
/// browser's own waits need.
async fn value_in_sandbox(browser: &mut Browser, expression: &str) -> Value {
    let has_value = async || !browser.eval(expression).is_null();
    eventually(expression, has_value).await.unwrap();
    browser.eval(expression)
}

#[tokio::test(flavor = "multi_thread")]
async fn browser_opens_a_link_at_the_public_gateway_and_runs_none_of_its_scripts() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let port = free_port();
    let (peer, _) = peer_with_papers(&daemon, |config| {
        let connector = &mut config["ipfs_connector"];
        connector["embedded"]["gateway_listen_multiaddress"] =
            json!(format!("/ip4/127.0.0.1/tcp/{port}"));
        connector["network"]["append_announce_multiaddress"] =
            json!(["/dns4/files.example.org/tcp/443/https"]);
    })
    .await;

    let link = run(&peer, &format!("{SHARE} papers/holiday"));
    let path = link.strip_prefix(ADDRESS).unwrap();
    browser.open(&format!(
        "http://127.0.0.1:{port}{}",
        path.trim_end_matches('/')
    ));
    for name in ["more", "card.html"] {
        let find =
            format!("[...document.links].find((link) => link.text.startsWith('{name}'))?.href");
        let target = value_in_sandbox(&mut browser, &find).await;
        browser.open(target.as_str().unwrap());
    }
    value_in_sandbox(&mut browser, "document.images[0]?.naturalWidth || null").await;

    assert_eq!(browser.eval("document.title"), "kept");
    assert_eq!(browser.eval("window.origin"), "null");
}
