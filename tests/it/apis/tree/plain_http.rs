//! Tests `/folders/NAME/PATH` with the requests that a script sends with curl.

use reqwest::Response;
use test_support::Peer;

use crate::apis::folders::start_peer;
use crate::apis::publish::run;

/// Sends a request such as `GET papers/a`.
async fn send(peer: &Peer, line: &str, header: Option<(&str, &str)>, body: &str) -> Response {
    let (method, target) = line.split_once(' ').unwrap();
    let url = format!("http://peer/folders/{target}");

    let mut request = peer.client("rest").request(method.parse().unwrap(), url);
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    request.body(body.to_owned()).send().await.unwrap()
}

async fn status(peer: &Peer, line: &str) -> u16 {
    send(peer, line, None, "").await.status().as_u16()
}

async fn text(peer: &Peer, target: &str) -> String {
    let response = send(peer, &format!("GET {target}"), None, "").await;
    response.text().await.unwrap()
}

fn etag(response: &Response) -> String {
    response.headers()["etag"].to_str().unwrap().to_owned()
}

#[tokio::test]
async fn file_is_stored_and_read_under_its_literal_name() {
    let peer = start_peer().await;

    let stored = send(&peer, "PUT papers/2027/a+b.csv", None, "0123456789").await;
    assert_eq!(stored.status(), 201);
    let listed = run(&peer, "ls papers/2027");
    let cid = listed.split(' ').next().unwrap();
    assert!(listed.ends_with("| a+b.csv"), "{listed}");
    assert_eq!(etag(&stored), format!("\"{cid}\""));

    let read = "GET papers/2027/a+b.csv";
    let part = send(&peer, read, Some(("Range", "bytes=2-4")), "").await;
    assert_eq!(part.status(), 206);
    assert_eq!(etag(&part), etag(&stored));
    assert_eq!(part.text().await.unwrap(), "234");

    let cached = send(&peer, read, Some(("If-None-Match", &etag(&stored))), "").await;
    assert_eq!(cached.status(), 304);
    assert_eq!(status(&peer, "GET papers/2027/a%20b.csv").await, 404);
}

#[tokio::test]
async fn browser_does_not_run_a_stored_page() {
    let peer = start_peer().await;
    send(&peer, "PUT papers/a.html", None, "<script></script>").await;

    let page = send(&peer, "GET papers/a.html", None, "").await;

    let policy = page.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.contains("sandbox"), "{policy}");
}

#[tokio::test]
async fn only_one_of_the_writers_who_have_read_a_file_replaces_it() {
    let peer = start_peer().await;
    let first = etag(&send(&peer, "PUT papers/a", None, "first").await);
    let condition = Some(("If-Match", first.as_str()));

    let (left, right) = tokio::join!(
        send(&peer, "PUT papers/a", condition, "left"),
        send(&peer, "PUT papers/a", condition, "right"),
    );
    let winner = match (left.status().as_u16(), right.status().as_u16()) {
        (200, 412) => "left",
        (412, 200) => "right",
        statuses => panic!("{statuses:?}"),
    };

    let removal = send(&peer, "DELETE papers/a", condition, "").await;
    assert_eq!(removal.status(), 412);
    let creation = send(&peer, "PUT papers/a", Some(("If-None-Match", "*")), "new").await;
    assert_eq!(creation.status(), 412);

    assert_eq!(text(&peer, "papers/a").await, winner);
    assert_eq!(text(&peer, "papers/a?at=1").await, "first");
}

#[tokio::test]
async fn directory_or_folder_is_removed_only_if_the_request_is_recursive() {
    let peer = start_peer().await;
    send(&peer, "PUT papers/dir/a", None, "a").await;

    for target in ["papers/dir", "papers"] {
        assert_eq!(status(&peer, &format!("DELETE {target}")).await, 400);
        assert_eq!(text(&peer, "papers/dir/a").await, "a");
    }

    for target in ["papers/dir", "papers"] {
        let removal = format!("DELETE {target}?recursive=true");
        assert_eq!(status(&peer, &removal).await, 200);
        assert_eq!(status(&peer, &format!("GET {target}")).await, 404);

        let trash = peer.rest("GET", "/trash").await.documents();
        assert_eq!(Vec::from_iter(trash.iter().map(|it| &it["path"])), [target]);
    }
}
