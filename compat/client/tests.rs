//! Tests of the REST client against scripted servers and the fake cluster.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::testing::cluster::FakeCluster;
use cluster_api::{self as api, Code, Entry, EntryKind, Upload};
use cluster_types::{AddParams, Cid, TrackerStatus, parse_multiaddr};
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::{Error, Options, RestClient, Wait, WaitError};

/// Serves one connection: reads until the request ends with `until`, then sends `reply`. The task
/// returns the request.
#[allow(clippy::disallowed_methods, reason = "the test awaits the task")]
async fn serve(reply: &'static str, until: &'static str) -> (SocketAddr, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let served = tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut seen = Vec::new();
        while !seen.ends_with(until.as_bytes()) {
            if socket.read_buf(&mut seen).await.unwrap() == 0 {
                break;
            }
        }
        socket.write_all(reply.as_bytes()).await.unwrap();
        String::from_utf8_lossy(&seen).into_owned()
    });
    (address, served)
}

async fn client(addresses: &[SocketAddr]) -> RestClient {
    let hosts = addresses
        .iter()
        .map(|address| {
            parse_multiaddr(&format!("/ip4/{}/tcp/{}", address.ip(), address.port())).unwrap()
        })
        .collect();
    RestClient::new(Options {
        hosts,
        ..Options::default()
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn sends_credentials_and_decodes_response() {
    let (address, served) = serve(
        "HTTP/1.1 200 OK\r\nContent-Length: 20\r\n\r\n{\"version\":\"1.1.6\"}\n",
        "\r\n\r\n",
    )
    .await;
    let hosts = vec![parse_multiaddr(&format!("/ip4/127.0.0.1/tcp/{}", address.port())).unwrap()];
    let options = Options {
        hosts,
        username: "user".into(),
        password: "a:b".into(),
        ..Options::default()
    };
    let client = RestClient::new(options).await.unwrap();
    assert_eq!(client.version().await.unwrap().version, "1.1.6");
    let seen = served.await.unwrap();
    assert!(seen.starts_with("GET /version HTTP/1.1\r\n"), "{seen}");
    assert!(
        seen.contains("Authorization: Basic dXNlcjphOmI=\r\n"),
        "{seen}"
    );
}

#[tokio::test]
async fn error_responses_keep_code_and_message() {
    let (address, _served) = serve(
        "HTTP/1.1 401 Unauthorized\r\nContent-Length: 31\r\n\r\n{\"code\":401,\"message\":\"denied\"}",
        "\r\n\r\n",
    )
    .await;
    let error = client(&[address]).await.id().await.unwrap_err();
    assert_eq!(error, Error::refusal(401, "denied"));
    let (address, _served) = serve(
        "HTTP/1.1 502 Bad Gateway\r\nContent-Length: 5\r\n\r\nsorry",
        "\r\n\r\n",
    )
    .await;
    let error = client(&[address])
        .await
        .peers()
        .next()
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(error, Error::refusal(502, "sorry"));
}

#[tokio::test]
async fn code_of_a_refusal_comes_from_the_header_or_else_from_the_message() {
    for (reply, code) in [
        (
            "HTTP/1.1 404 No\r\nX-Cluster-Failure: pin_not_found\r\n\r\nreworded",
            Code::PinNotFound,
        ),
        (
            "HTTP/1.1 404 No\r\n\r\npin is not part of the pinset",
            Code::PinNotFound,
        ),
        (
            "HTTP/1.1 404 No\r\nX-Cluster-Failure: of_a_later_release\r\n\r\nreworded",
            Code::NotFound,
        ),
    ] {
        let (address, served) = serve(reply, "\r\n\r\n").await;

        let error = client(&[address]).await.id().await.unwrap_err();

        assert!(error.is(code), "{error:?}");
        assert!(served.await.unwrap().contains("Prefer: error-codes\r\n"));
    }
}

#[tokio::test]
async fn stream_yields_items_then_trailer_error() {
    let (address, _served) = serve(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Stream-Error\r\n\r\n\
         15\r\n{\"peername\":\"a\"}\n{\"pe\r\ne\r\nername\":\"b\"}\n\n\r\n0\r\nX-Stream-Error: too late\r\n\r\n",
        "\r\n\r\n",
    )
    .await;
    let items: Vec<_> = client(&[address]).await.peers().collect().await;
    let names: Vec<_> = items
        .iter()
        .flatten()
        .map(|id| id.peername.as_str())
        .collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!(
        items.last().unwrap().as_ref().unwrap_err(),
        &Error::refusal(500, "too late")
    );
}

#[tokio::test]
async fn fails_over_only_without_response() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let (silent, _first) = serve("", "\r\n\r\n").await;
    let (second, _second) = serve(
        "HTTP/1.1 200 OK\r\nContent-Length: 17\r\n\r\n{\"version\":\"two\"}",
        "\r\n\r\n",
    )
    .await;
    assert_eq!(
        client(&[closed, silent, second])
            .await
            .version()
            .await
            .unwrap()
            .version,
        "two"
    );

    let (first, _first) = serve("HTTP/1.1 500 No\r\nContent-Length: 2\r\n\r\nno", "\r\n\r\n").await;
    let error = client(&[first, closed]).await.version().await.unwrap_err();
    assert_eq!(error.code, 500);

    let error = client(&[closed]).await.version().await.unwrap_err();
    let expected =
        format!("Get \"http://{closed}/version\": dial tcp {closed}: connect: connection refused");
    assert_eq!((error.code, error.message), (0, expected));
}

#[tokio::test]
async fn wait_times_out() {
    let (silent, _served) = serve("", "never").await;
    let wait = Wait {
        cid: Cid::default(),
        target: TrackerStatus::PINNED,
        limit: 0,
        every: Duration::from_millis(1),
        timeout: Duration::from_millis(20),
    };
    assert_eq!(
        client(&[silent]).await.wait(wait).await.unwrap_err(),
        WaitError::DeadlineExceeded
    );
}

struct Files(VecDeque<(Entry, Vec<&'static str>)>, Option<api::Error>);

#[async_trait]
impl Upload for Files {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        self.0.retain(|(_, pieces)| !pieces.contains(&"given"));
        let Some((entry, pieces)) = self.0.front_mut() else {
            return self.1.take().map_or(Ok(None), Err);
        };
        pieces.insert(0, "given");
        Ok(Some(entry.clone()))
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        let pieces = &mut self.0[0].1;
        Ok((pieces.len() > 1).then(|| Bytes::from(pieces.remove(1))))
    }
}

fn entry(path: &[u8], kind: EntryKind) -> Entry {
    Entry {
        path: path.to_vec(),
        kind,
        abspath: Some(String::new()),
    }
}

#[tokio::test]
async fn files_are_sent_as_multipart_form() {
    let reply =
        "HTTP/1.1 200 OK\r\nTrailer: X-Stream-Error\r\n\r\n{\"name\":\"a\",\"cid\":\"bafkqaaa\"}\n";
    let (address, served) = serve(reply, "\r\n0\r\n\r\n").await;
    let files = Files(
        VecDeque::from([
            (entry(b"d", EntryKind::Directory), vec![]),
            (entry(b"d/a \xff", EntryKind::File), vec!["he", "llo"]),
            (entry(b"d/l", EntryKind::Symlink(b"to".to_vec())), vec![]),
        ]),
        None,
    );
    let outputs: Vec<_> = client(&[address])
        .await
        .add(&AddParams::default().to_query(), Box::new(files))
        .collect()
        .await;
    assert_eq!(outputs.len(), 1);
    assert_eq!(outputs[0].as_ref().unwrap().name, "a");
    let seen = served.await.unwrap();
    let (head, body) = seen.split_once("\r\n\r\n").unwrap();
    let boundary = head
        .split("boundary=")
        .nth(1)
        .unwrap()
        .lines()
        .next()
        .unwrap();
    // Remove the chunk-size lines of the chunked encoding.
    let body: String = body
        .split("\r\n")
        .filter(|line| !line.bytes().all(|b| b.is_ascii_hexdigit()))
        .fold(String::new(), |mut all, line| {
            all.push_str(line);
            all.push('\n');
            all
        });
    let expected = "--B
Abspath-Encoded: 
Content-Disposition: form-data; name=\"file\"; filename=\"d\"
Content-Type: application/x-directory
--B
Abspath-Encoded: 
Content-Disposition: form-data; name=\"file\"; filename=\"d%2Fa+%FF\"
Content-Type: application/octet-stream
he
llo
--B
Abspath-Encoded: 
Content-Disposition: form-data; name=\"file\"; filename=\"d%2Fl\"
Content-Type: application/symlink
to
--B--
";
    assert_eq!(body.replace(boundary, "B"), expected);
}

#[tokio::test]
async fn stream_without_its_promised_last_line_is_an_error() {
    let reply = "HTTP/1.1 200 OK\r\nPreference-Applied: stream-end\r\n\r\n{\"peername\":\"a\"}\n";
    let (address, _served) = serve(reply, "\r\n\r\n").await;
    let items: Vec<_> = client(&[address]).await.peers().collect().await;
    assert!(
        matches!(&items[..], [Ok(_), Err(error)] if error.message.contains("incomplete")),
        "{items:?}"
    );
}

#[tokio::test]
async fn add_through_a_proxy_to_a_go_peer_needs_a_pinned_root() {
    for (reply, expected) in [
        ("HTTP/1.1 200 OK\r\nServer: nginx\r\n\r\n", "without a root"),
        (
            "HTTP/1.1 200 OK\r\nServer: nginx\r\n\r\n{\"name\":\"d/a\",\"cid\":\"bafkqaaa\"}\n",
            "without a root",
        ),
        (
            "HTTP/1.1 200 OK\r\nServer: nginx\r\n\r\n{\"name\":\"d\",\"cid\":\"bafkqaaa\"}\n",
            "cannot confirm",
        ),
    ] {
        let (address, _served) = serve(reply, "\r\n0\r\n\r\n").await;
        let files = Box::new(Files(
            VecDeque::from([(entry(b"d", EntryKind::Directory), vec![])]),
            None,
        ));
        let outputs: Vec<_> = client(&[address])
            .await
            .add(&AddParams::default().to_query(), files)
            .collect()
            .await;
        let error = outputs.last().unwrap().as_ref().unwrap_err();
        assert!(
            error.message.contains(expected) && !error.message.contains("bafk"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn upload_error_is_reported_as_cause() {
    let (address, _served) = serve("", "never").await;
    let files = Files(
        VecDeque::from([(entry(b"a", EntryKind::File), vec!["x"])]),
        Some(api::Error::internal(
            "got non-2XX status code 404: http://x/",
        )),
    );
    let error = client(&[address])
        .await
        .add(&cluster_types::go::query::Query::default(), Box::new(files))
        .next()
        .await
        .unwrap()
        .unwrap_err();
    let expected =
        format!("Post \"http://{address}/add?\": got non-2XX status code 404: http://x/");
    assert_eq!(error, Error::unanswered(expected));
}

#[tokio::test]
async fn token_is_sent_as_bearer_authorization() {
    let (address, served) = serve(
        "HTTP/1.1 200 OK\r\nContent-Length: 20\r\n\r\n{\"version\":\"1.1.6\"}\n",
        "\r\n\r\n",
    )
    .await;
    let client = client(&[address]).await.with_token("abc").unwrap();
    client.version().await.unwrap();
    let seen = served.await.unwrap();
    assert!(seen.contains("Authorization: Bearer abc\r\n"), "{seen}");
    assert!(client.with_token("a\nb").is_err());
}

#[tokio::test]
async fn dry_run_client_reads_but_does_not_write() {
    let cluster = FakeCluster::new();
    let client = RestClient::over(Arc::new(cluster.clone())).unwrap();
    let cid = cluster_types::parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
    let (dry, rehearsal) = client.rehearsing();
    assert!(dry.unpin(cid).await.is_err());
    assert_eq!(rehearsal.take(), [format!("DELETE /pins/{cid}")]);
    assert!(rehearsal.take().is_empty());
    assert_eq!(dry.version().await.unwrap().version, "1.1.6");
    assert_eq!(cluster.calls(), ["version"]);
    let missing = client.unpin(cid).await.unwrap_err();
    assert_eq!(
        (missing.code, missing.message.as_str()),
        (404, "pin is not part of the pinset")
    );
}

#[tokio::test]
async fn why_falls_back_to_other_calls_if_route_is_missing() {
    let cluster = FakeCluster::new();
    let client = RestClient::over(Arc::new(cluster.clone())).unwrap();
    let cid = cluster_types::parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
    cluster.insert_pin(cluster_types::Pin::new(cid));
    // Simulate a Go peer, which lacks the `why` route and responds with a plain 404.
    cluster.fail("why", api::Error::absent("404 page not found"));
    let why = client.explain(cid).await.unwrap();
    assert!(why.pin.is_some() && why.choice.is_none());
    assert_eq!(
        (why.peers.len(), why.peers[0].status),
        (1, TrackerStatus::PINNED)
    );
}

#[tokio::test]
async fn token_with_a_pasted_character_is_refused() {
    let client = RestClient::new(Options::default()).await.unwrap();

    for token in ["abc\u{201d}", "\u{a0}abc", "abc\u{200b}", "abc\n"] {
        let refusal = client.clone().with_token(token).unwrap_err();
        assert_eq!(refusal.to_string(), "the token cannot be sent in a header");
    }
    assert!(client.with_token("abc").is_ok());
}

#[tokio::test]
async fn requests_share_a_connection_and_a_read_survives_its_end() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client(&[listener.local_addr().unwrap()]).await;
    let serve = async {
        // The first connection ends without a response to its third request.
        for responses in [&["1", "2", ""][..], &["3"]] {
            let (mut socket, _) = listener.accept().await.unwrap();
            for version in responses {
                let mut seen = Vec::new();
                while !seen.ends_with(b"\r\n\r\n") {
                    assert_ne!(socket.read_buf(&mut seen).await.unwrap(), 0);
                }
                if !version.is_empty() {
                    let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
                    let reply = format!("{head}f\r\n{{\"version\":\"{version}\"}}\r\n0\r\n\r\n");
                    socket.write_all(reply.as_bytes()).await.unwrap();
                }
            }
        }
    };
    let ask = async {
        for expected in ["1", "2", "3"] {
            assert_eq!(client.clone().version().await.unwrap().version, expected);
        }
    };

    tokio::join!(serve, ask);
}

#[tokio::test]
async fn any_name_is_one_segment_of_the_url_or_is_not_sent() {
    let (client, rehearsal) = client(&[]).await.rehearsing();
    let latin_1 = cluster_types::byte_text::from_bytes(b"M\xfc?");

    for name in ["", ".", "..", "a/history", "Urlaub 100%", &latin_1] {
        client.remove_name(name, None).await.unwrap_err();
    }

    assert_eq!(
        rehearsal.take(),
        ["DELETE /names/Urlaub%20100%25", "DELETE /names/M%FC%3F"]
    );
}
