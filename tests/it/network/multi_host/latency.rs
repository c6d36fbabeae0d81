//! Tests an upload over a link with a long round-trip time. A TCP proxy adds the delay, so no
//! namespace is needed.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use test_support::{Peer, SECRET, free_port};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{add, only_on, start_cluster, wait_for_metrics};

const ONE_WAY_DELAY: Duration = Duration::from_millis(75);

/// Twice the initial receive window of a stream. A stream whose window cannot grow never has this
/// much in flight.
const GROWN_WINDOW: usize = 512 << 10;

/// After this many bytes, the proxy pauses delivery once, so that even a slow sender fills its
/// window.
const PAUSE_AFTER: usize = 12 << 20;

/// Maximum length of the pause. It ends as soon as more than [`GROWN_WINDOW`] bytes were in flight.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The bytes that the proxy has read and not yet delivered, in both directions.
#[derive(Clone, Copy, Default)]
struct InFlight {
    current: usize,
    peak: usize,
    /// All bytes that were ever in flight.
    total: usize,
}

/// Copies one direction of a connection, with a delay.
async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    in_flight: &watch::Sender<InFlight>,
) {
    // The sender's flow control keeps this queue far below its capacity.
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(1 << 16);
    let receive = async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(n_bytes @ 1..) = from.read(&mut buffer).await {
            in_flight.send_modify(|bytes| {
                bytes.current += n_bytes;
                bytes.total += n_bytes;
                bytes.peak = bytes.peak.max(bytes.current);
            });
            if queue
                .send((Instant::now() + ONE_WAY_DELAY, buffer[..n_bytes].to_vec()))
                .await
                .is_err()
            {
                return;
            }
        }
    };
    let deliver = async move {
        let mut n_delivered = 0;
        while let Some((due, chunk)) = queued.recv().await {
            tokio::time::sleep_until(due).await;
            if (n_delivered..n_delivered + chunk.len()).contains(&PAUSE_AFTER) {
                let mut changes = in_flight.subscribe();
                let _ = tokio::time::timeout(
                    MAX_PAUSE,
                    changes.wait_for(|bytes| bytes.peak > GROWN_WINDOW),
                )
                .await;
            }
            n_delivered += chunk.len();
            in_flight.send_modify(|bytes| bytes.current -= chunk.len());
            if to.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(receive, deliver);
}

/// Forwards every connection to `port` on loopback.
async fn run_proxy(listener: TcpListener, port: u16, in_flight: Arc<watch::Sender<InFlight>>) {
    let mut directions = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(("127.0.0.1", port)).await else {
            continue;
        };
        let [(from_client, to_client), (from_server, to_server)] = [client, server].map(|socket| {
            socket.set_nodelay(true).unwrap();
            socket.into_split()
        });
        for (from, to) in [(from_client, to_server), (from_server, to_client)] {
            let in_flight = Arc::clone(&in_flight);
            directions.spawn(async move { forward(from, to, &in_flight).await });
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_window_grows_during_an_upload_to_a_distant_peer() {
    let in_flight = Arc::new(watch::Sender::new(InFlight::default()));
    let daemons = [
        FakeKubo::start_distinct().await.unwrap(),
        FakeKubo::start_distinct().await.unwrap(),
    ];
    let mut proxies = JoinSet::new();
    let mut peers = Vec::new();
    let mut addresses = Vec::new();
    for daemon in &daemons {
        // Each peer announces only its proxy, so that no connection bypasses the delay.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = free_port();
        let announced = format!(
            "/ip4/127.0.0.1/tcp/{}",
            listener.local_addr().unwrap().port()
        );
        proxies.spawn(run_proxy(listener, port, Arc::clone(&in_flight)));
        let peer = Peer::init_member(daemon, SECRET, |config| {
            // The pings queue behind the upload, and must outlast the pause.
            config["cluster"]["monitor_ping_interval"] = "15s".into();
            config["cluster"]["listen_multiaddress"] = format!("/ip4/127.0.0.1/tcp/{port}").into();
            config["cluster"]["announce_multiaddress"] = vec![announced.clone()].into();
            config["cluster"]["dial_peer_timeout"] = "20s".into();
        });
        addresses.push(format!("{announced}/p2p/{}", peer.id()));
        peers.push(peer);
    }
    start_cluster(&mut peers, &addresses[0]).await;
    wait_for_metrics(&peers).await;

    // Every chunk differs, so that none is skipped as a duplicate.
    let content: Vec<u8> = (0..80_u8)
        .map(|n| vec![n; 256 << 10])
        .collect::<Vec<_>>()
        .concat();
    add(&peers[0], &only_on(&peers[1]), &content).await;
    let InFlight { peak, total, .. } = *in_flight.borrow();
    assert!(
        total >= content.len(),
        "only {total} bytes passed through the proxies"
    );
    assert!(peak > GROWN_WINDOW, "at most {peak} bytes were in flight");
}
