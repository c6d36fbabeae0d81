//! Tests cross-origin requests and DNS rebinding in Chromium, which resolves every `.test` name to
//! loopback here.

use test_support::{cid, free_port};

use super::*;
use crate::drivers::browser::Browser;

/// Opens a page so that scripts run with the given origin. The page is an error page of one of the
/// peer's APIs.
fn visit(browser: &mut Browser, origin: &str) {
    browser.open(&format!("{origin}/no-such-page"));
    browser.wait(&format!(
        "location.origin === {} && document.readyState === 'complete'",
        json!(origin)
    ));
}

/// Sends a POST from the page. Returns the status that the page sees: 0 if opaque, -1 if the
/// browser reports a failure.
fn post(browser: &mut Browser, url: &str, mode: &str, body: &str) -> i64 {
    let options = json!({ "method": "POST", "mode": mode, "body": body });
    browser
        .eval(&format!(
            "fetch({}, {options}).then(r => r.status, () => -1)",
            json!(url)
        ))
        .as_i64()
        .unwrap()
}

#[tokio::test]
async fn only_pages_of_the_same_or_an_allowed_origin_can_write() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let [rest, proxy, pinsvc] = [free_port(), free_port(), free_port()];
    let app = format!("http://app.test:{pinsvc}");
    let mut peer = Peer::init(&daemon, |config| {
        embed(config);
        let tcp = |port| format!("/ip4/127.0.0.1/tcp/{port}");
        let api = &mut config["api"];
        api["restapi"]["http_listen_multiaddress"] =
            json!([api["restapi"]["http_listen_multiaddress"], tcp(rest)]);
        api["restapi"]["allowed_hosts"] = json!(["cluster.test"]);
        api["ipfsproxy"]["listen_multiaddress"] = tcp(proxy).into();
        api["ipfsproxy"]["cors_allowed_origins"] = json!([app]);
        // Omit the CORS settings of the Pinning Service API. With the defaults of Go's CORS
        // library, this would allow POST from every origin.
        api["pinsvcapi"] = json!({ "http_listen_multiaddress": tcp(pinsvc) });
    });
    start(&mut peer).await;
    let by_rest = |host: &str, n| format!("http://{host}:{rest}/pins/{}", cid(n));
    let by_proxy = |n| format!("http://127.0.0.1:{proxy}/api/v0/pin/add?arg={}", cid(n));

    // Send cross-origin requests from another site, and from another port on the same host.
    for origin in [
        format!("http://other.test:{pinsvc}"),
        format!("http://127.0.0.1:{pinsvc}"),
    ] {
        visit(&mut browser, &origin);
        assert_eq!(
            post(&mut browser, &by_rest("127.0.0.1", 1), "no-cors", ""),
            0
        );
        post(&mut browser, &by_proxy(2), "no-cors", "");
        let image = format!(
            "new Promise(done => Object.assign(new Image(), {{ onerror: done, src: {} }})).then(() => 0)",
            json!(by_proxy(3))
        );
        browser.eval(&image);
    }
    // After DNS rebinding, the attacker's page has the same origin as the peer's API.
    visit(&mut browser, &format!("http://rebound.test:{rest}"));
    assert_eq!(
        post(&mut browser, &by_rest("rebound.test", 4), "cors", ""),
        403
    );
    let body = json!({ "cid": cid(5).to_string() }).to_string();
    assert_eq!(
        post(
            &mut browser,
            &format!("http://127.0.0.1:{pinsvc}/pins"),
            "no-cors",
            &body
        ),
        0
    );
    assert_eq!(pins(&peer).await, [] as [Value; 0]);

    visit(&mut browser, &format!("http://cluster.test:{rest}"));
    assert_eq!(
        post(&mut browser, &by_rest("cluster.test", 6), "cors", ""),
        200
    );
    visit(&mut browser, &app);
    assert_eq!(post(&mut browser, &by_proxy(7), "cors", ""), 200);
    assert_eq!(
        post(
            &mut browser,
            &format!("http://127.0.0.1:{proxy}/api/v0/version"),
            "cors",
            ""
        ),
        200
    );
    assert_eq!(pins(&peer).await.len(), 2);
}

/// Returns the text that the page gets from a request, which is empty if the browser hides it.
fn read(browser: &mut Browser, url: &str, options: &Value) -> String {
    let script = format!(
        "fetch({}, {options}).then(r => r.text(), () => '')",
        json!(url)
    );
    browser.eval(&script).as_str().unwrap().to_owned()
}

#[tokio::test]
async fn pages_of_strangers_read_no_file_with_the_settings_of_init() {
    const TEXT: &str = "my tax return";

    let Some(mut browser) = Browser::start() else {
        return;
    };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let [rest, proxy] = [free_port(), free_port()];
    let mut peer = Peer::init(&daemon, |config| {
        embed(config);
        let tcp = |port| format!("/ip4/127.0.0.1/tcp/{port}");
        let api = &mut config["api"];
        api["restapi"]["http_listen_multiaddress"] =
            json!([api["restapi"]["http_listen_multiaddress"], tcp(rest)]);
        api["ipfsproxy"]["listen_multiaddress"] = tcp(proxy).into();
    });
    start(&mut peer).await;
    let added = upload(&peer, "rest", "/add", "", TEXT.as_bytes()).await;
    let cid = added.documents()[0]["cid"].as_str().unwrap().to_owned();

    let get = json!({});
    let post = json!({ "method": "POST" });
    let form = json!({ "method": "POST", "body": format!("content={cid}") });
    let requests = [
        (format!("{rest}/content/{cid}"), &get),
        (format!("{rest}/ui/download"), &form),
        (format!("{proxy}/api/v0/cat?arg={cid}"), &get),
        (format!("{proxy}/api/v0/cat?arg={cid}"), &post),
    ];

    for (page, host) in [
        (format!("http://other.test:{proxy}"), "127.0.0.1"),
        (format!("http://127.0.0.1:{proxy}"), "127.0.0.1"),
        (format!("http://rebound.test:{rest}"), "rebound.test"),
        (format!("http://rebound.test:{proxy}"), "rebound.test"),
    ] {
        visit(&mut browser, &page);
        for (target, options) in &requests {
            let text = read(&mut browser, &format!("http://{host}:{target}"), options);
            assert!(!text.contains(TEXT), "{page} reads {target}");
        }

        let url = format!("http://{host}:{rest}/tokens?name=page&scope=admin");
        read(&mut browser, &url, &post);
    }
    let tokens = call(&peer, "rest", "GET /tokens", "").await;
    assert!(!tokens.text().contains("page"), "{}", tokens.text());

    visit(&mut browser, &format!("http://127.0.0.1:{rest}"));
    for (target, options) in &requests[..2] {
        let url = format!("http://127.0.0.1:{target}");
        assert_eq!(read(&mut browser, &url, options), TEXT);
    }
}
