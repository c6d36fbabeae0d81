//! Tests the web UI, ctl and the shell behind a reverse proxy that strips a path prefix and asks
//! for a password.

use std::process::{Command, Stdio};
use std::sync::Arc;

use cluster_compat::config::HttpApi;
use cluster_compat::http::conn::Handler;
use cluster_compat::http::respond;
use cluster_compat::testing::cluster::{FakeCluster, PEER};
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};

use crate::drivers::browser::Browser;
use crate::web_ui::basics::{served, served_behind};

/// The `Authorization` header for the user `me` with the password `secret`.
const AUTHORIZED: &str = "Basic bWU6c2VjcmV0";

/// Middleware that acts as a reverse proxy, which serves the API below `/cluster/`.
fn proxy(handler: Handler) -> Handler {
    Arc::new(move |mut request, peer| {
        let target = request.uri().to_string();
        let is_authorized = request
            .headers_mut()
            .remove(AUTHORIZATION)
            .is_some_and(|value| value == AUTHORIZED);
        let status = match target.strip_prefix("/cluster/") {
            None => StatusCode::NOT_FOUND,
            Some(_) if !is_authorized => StatusCode::UNAUTHORIZED,
            Some(rest) => {
                *request.uri_mut() = format!("/{rest}").parse().unwrap();
                return handler(request, peer);
            }
        };
        let mut response = respond::empty(status);
        response.headers_mut().insert(
            WWW_AUTHENTICATE,
            HeaderValue::from_static("Basic realm=\"proxy\""),
        );
        Box::pin(async move { response })
    })
}

/// Runs ctl and returns its exit code and its output.
fn ctl(args: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    command
        .args(args)
        .stdin(Stdio::null())
        .env_remove("CLUSTER_CREDENTIALS")
        .env_remove("CLUSTER_TOKEN");
    let output = command.output().unwrap();
    (
        output.status.code(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn ctl_and_the_shell_accept_urls_with_a_prefix_and_a_password() {
    let (direct, _direct) = served(&FakeCluster::new(), HttpApi::rest()).await;
    let (address, _proxied) = served_behind(&FakeCluster::new(), HttpApi::rest(), proxy).await;
    let url = format!("{address}/cluster/");
    let with_password = url.replace("://", "://me:secret@");
    let list = format!("/ip4/127.0.0.1/tcp/1,https://127.0.0.1:1,{with_password}");
    let connect = format!("connect {with_password} as other");
    for args in [
        &["--host", direct.trim_start_matches("http://"), "id"][..],
        &["--host", &url, "--basic-auth", "me:secret", "id"],
        &["--host", &list, "id"],
        &["--host", &direct, "shell", "-c", &connect],
    ] {
        let (code, output) = ctl(args);
        assert!(
            code == Some(0) && output.contains(PEER),
            "{args:?}: {output}"
        );
    }
    assert_eq!(ctl(&["--host", &url, "id"]).0, Some(2));
    let (code, hosts) = ctl(&["--host", &with_password, "shell", "-c", "version; hosts"]);
    assert!(
        code == Some(0) && hosts.contains(&url) && !hosts.contains("secret"),
        "{hosts}"
    );
    let (_, refusal) = ctl(&["--host", &with_password.replace("http:", "https:"), "id"]);
    assert!(
        refusal.contains("HTTP response to HTTPS client") && !refusal.contains("secret"),
        "{refusal}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn web_ui_works_below_a_prefix_with_the_password_of_the_proxy() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let fake = FakeCluster::new();
    let (address, _serving) = served_behind(&fake, HttpApi::rest(), proxy).await;
    // The browser keeps the password from the URL as if the user had typed it.
    browser.open(&format!(
        "{}/cluster/#/peers",
        address.replace("://", "://me:secret@")
    ));
    browser.wait_for("peer0");
    assert_eq!(browser.eval("location.pathname"), "/cluster/ui/");

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("letter.txt");
    std::fs::write(&file, "Dear all").unwrap();
    browser.go("#/add");
    browser.wait_for("Drop files or folders here");
    browser.choose("input[type=file]:not([webkitdirectory])", &[file]);
    browser.wait_for("Uploaded.");
    assert!(
        fake.pins()
            .iter()
            .any(|pin| pin.options.name == "letter.txt")
    );
    assert_eq!(browser.errors, Vec::<String>::new());
}
