//! Tests of raw streams between real peers, and against peers that ignore the stream limits.

use cluster_types::Multiaddr;
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::multiaddr::Protocol;

use super::super::testing::{LIMIT, RawPeer, TestPeer, within};
use super::*;
use crate::rpc;

const ECHO: &str = "/test/echo/1";
const SLOW: &str = "/test/slow/1";

impl TestPeer {
    /// Starts an echo server for the [`ECHO`] protocol.
    fn echo(&self, capacity: usize) {
        let mut streams = self.network.accept(&[ECHO], capacity).unwrap();
        let tasks = self.tasks.clone();
        self.tasks.spawn("echo", async move {
            while let Some((_, mut stream)) = streams.recv().await {
                tasks.spawn("echo of one", async move {
                    let mut payload = Vec::new();
                    stream.read_to_end(&mut payload).await.unwrap();
                    stream.write_all(&payload).await.unwrap();
                    stream.close().await.unwrap();
                });
            }
        });
    }

    async fn is_echoed(&self, from: PeerId, payload: &[u8]) -> bool {
        let (mut stream, protocol) = self.network.open(from, &[ECHO]).await.unwrap();
        assert_eq!(protocol, ECHO);
        stream.write_all(payload).await.unwrap();
        stream.close().await.unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        received == payload
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_hundred_streams_opened_at_once_dial_once_and_all_arrive() {
    let a = TestPeer::start().await;
    let b = TestPeer::start().await;
    b.echo(4);
    a.knows(&b);
    let echoes = futures::future::join_all((0..500).map(|i| {
        let payload = format!("stream {i}").into_bytes();
        let a = &a;
        let b = b.id();
        async move { a.is_echoed(b, &payload).await }
    }));
    let echoes = within("500 echoes", echoes).await;
    assert!(echoes.iter().all(|received| *received));
    assert_eq!(a.network.connected_peers(), [b.id()]);
}

#[tokio::test]
async fn call_that_no_server_takes_is_not_an_empty_list() {
    let a = TestPeer::start().await;
    let b = TestPeer::start().await;
    a.knows(&b);
    let acceptor = b.network.accept(&[rpc::PROTOCOL], 1).unwrap();
    let open = async || a.network.open(b.id(), &[rpc::PROTOCOL]).await.unwrap().0;

    let mut queued = open().await;
    queued.close().await.unwrap();
    let waiting = open().await;
    drop(acceptor);
    let late = open().await;

    for mut stream in [queued, waiting, late] {
        let mut response = Vec::new();
        let read = within("the refusal", stream.read_to_end(&mut response));
        read.await.unwrap();
        assert_eq!(response, rpc::UNFINISHED_HEADER);
    }
}

#[tokio::test]
async fn closing_resetting_and_losing_the_connection_are_seen_on_the_other_side() {
    let a = TestPeer::start().await;
    let b = TestPeer::start().await;
    let mut streams = b.network.accept(&[ECHO], 16).unwrap();
    a.knows(&b);
    let (mut ours, _) = a.network.open(b.id(), &[ECHO]).await.unwrap();
    let (from, mut theirs) = within("the stream", streams.recv()).await.unwrap();
    assert_eq!(from, a.id());
    // After a half-close, data still flows in the other direction.
    ours.write_all(b"question").await.unwrap();
    ours.close().await.unwrap();
    let mut payload = Vec::new();
    within("the end of the question", theirs.read_to_end(&mut payload))
        .await
        .unwrap();
    assert_eq!(payload, b"question");
    theirs.write_all(b"answer").await.unwrap();
    theirs.flush().await.unwrap();
    let mut received = [0; 6];
    within("the answer", ours.read_exact(&mut received))
        .await
        .unwrap();
    assert_eq!(&received, b"answer");
    // Dropping a half-closed stream does not block the writer on the other side.
    drop(ours);
    for _ in 0..64 {
        within("a write", theirs.write_all(&[0; 64 * 1024]))
            .await
            .unwrap();
    }
    within("the close", theirs.close()).await.unwrap();

    // Dropping an open stream resets it, so writes on the other side fail.
    let (ours, _) = a.network.open(b.id(), &[ECHO]).await.unwrap();
    let (_, mut theirs) = within("the stream", streams.recv()).await.unwrap();
    drop(ours);
    within("the reset", theirs.read_to_end(&mut payload))
        .await
        .unwrap();
    assert!(theirs.write_all(b"too late").await.is_err());
    assert!(!theirs.is_cut().await);

    let (mut ours, _) = a.network.open(b.id(), &[ECHO]).await.unwrap();
    let (_, theirs) = within("the stream", streams.recv()).await.unwrap();
    let mut events = a.network.peer_events();
    b.tasks.stop();
    b.tasks.join(LIMIT).await;
    drop(theirs);
    let mut rest = Vec::new();
    let _ = within("the end", ours.read_to_end(&mut rest)).await;
    assert!(within("the connection probe", ours.is_cut()).await);
    let gone = async { while events.recv().await.unwrap() != PeerEvent::Disconnected(b.id()) {} };
    within("the disconnect event", gone).await;
}

#[tokio::test]
async fn open_failures_report_their_cause() {
    let a = TestPeer::start().await;
    let b = TestPeer::start().await;
    let mut events = a.network.peer_events();
    b.echo(4);
    let error = a.network.open(b.id(), &[ECHO]).await.unwrap_err();
    assert!(matches!(error, Error::Dial { .. }), "{error}");
    assert_eq!(
        error.to_string(),
        format!("failed to dial {}: no addresses", b.id())
    );
    let error = a.network.open(a.id(), &[ECHO]).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot open a stream to ourselves");
    a.knows(&b);
    let error = a
        .network
        .open(b.id(), &["/test/new/2", "/test/new/1"])
        .await
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("{} does not speak /test/new/2, /test/new/1", b.id())
    );
    let (_, chosen) = a
        .network
        .open(b.id(), &["/test/new/2", ECHO])
        .await
        .unwrap();
    assert_eq!(chosen, ECHO);
    assert_eq!(
        within("the connection", events.recv()).await.unwrap(),
        PeerEvent::Connected(b.id())
    );
    assert_eq!(
        within("identify", events.recv()).await.unwrap(),
        PeerEvent::Identified(b.id())
    );
    assert!(a.network.speaks(&b.id(), ECHO));
    assert!(!a.network.speaks(&b.id(), "/test/new/2"));
    assert!(!b.network.speaks(&a.id(), ECHO));
    let error = b.network.accept(&[SLOW, ECHO], 1).unwrap_err();
    assert_eq!(
        error.to_string(),
        "streams for /test/echo/1 are accepted already"
    );
    // Nothing listens on this address, so both concurrent dials fail.
    let nowhere = PeerId::random();
    let addr: Multiaddr = "/ip4/127.0.0.1/tcp/1".parse().unwrap();
    a.network
        .add_addr(&addr.with(Protocol::P2p(nowhere)))
        .unwrap();
    let (one, two) = tokio::join!(
        a.network.open(nowhere, &[ECHO]),
        a.network.open(nowhere, &[ECHO])
    );
    assert!(matches!(one, Err(Error::Dial { .. })), "{one:?}");
    assert!(matches!(two, Err(Error::Dial { .. })), "{two:?}");
}

#[tokio::test]
async fn a_protocol_is_accepted_again_when_its_acceptor_left() {
    let a = TestPeer::start().await;
    let b = TestPeer::start().await;
    a.knows(&b);
    drop(b.network.accept(&[ECHO], 4).unwrap());
    if let Ok((mut stream, _)) = a.network.open(b.id(), &[ECHO]).await {
        let mut nothing = Vec::new();
        within("the reset", stream.read_to_end(&mut nothing))
            .await
            .unwrap();
        assert!(nothing.is_empty());
    }
    b.echo(4);
    assert!(a.is_echoed(b.id(), b"again").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_flood_does_not_affect_other_peers() {
    let honest = TestPeer::start().await;
    let target = TestPeer::start().await;
    honest.knows(&target);
    target.echo(4);
    let mut slow = target.network.accept(&[SLOW], 8).unwrap();
    let hostile = RawPeer::connect(&target).await;
    let opens = (0..3000).map(|_| hostile.open(target.id(), SLOW));
    let opened = within("3000 streams", futures::future::join_all(opens)).await;
    let opened: Vec<Stream> = opened.into_iter().flatten().collect();
    assert!(opened.len() >= MAX_INBOUND_PER_PEER);

    // The hostile peer has filled its quota and the acceptor's queue, but other peers are still
    // served.
    assert!(within("an echo", honest.is_echoed(target.id(), b"still there?")).await);
    let (mut ours, _) = within("a stream", honest.network.open(target.id(), &[SLOW]))
        .await
        .unwrap();
    ours.write_all(b"me too").await.unwrap();
    ours.flush().await.unwrap();
    let mut n_hostile = 0;
    let mut kept = Vec::new();
    let mut theirs = loop {
        let (from, stream) = within("a waiting stream", slow.recv()).await.unwrap();
        if from == honest.id() {
            break stream;
        }
        n_hostile += 1;
        kept.push(stream);
    };
    let mut payload = [0; 6];
    within("the message", theirs.read_exact(&mut payload))
        .await
        .unwrap();
    assert_eq!(&payload, b"me too");
    while n_hostile < MAX_INBOUND_PER_PEER {
        let (from, stream) = within("a waiting stream", slow.recv()).await.unwrap();
        assert_ne!(from, honest.id());
        n_hostile += 1;
        kept.push(stream);
    }
    assert!(slow.try_recv().is_err(), "the peer exceeded its quota");
    // After its streams are closed, the hostile peer can open new ones.
    kept.clear();
    drop(opened);
    let mut again = within("a stream", hostile.open(target.id(), SLOW))
        .await
        .unwrap();
    again.write_all(b"x").await.unwrap();
    again.flush().await.unwrap();
    assert_eq!(
        within("the stream", slow.recv()).await.unwrap().0,
        hostile.id()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_peers_share_one_limit_and_each_keeps_a_few_streams() {
    let target = TestPeer::start().await;
    let trusted = TestPeer::start().await;
    let trusted_id = trusted.id();
    target
        .network
        .reserve_for(Arc::new(move |peer| *peer == trusted_id), vec![trusted_id]);
    let mut streams = target.network.accept(&[SLOW], 1024).unwrap();
    let mut peers = Vec::new();
    let mut kept = Vec::new();
    for n_expected in [64, 64, 64, 64, 20, 4] {
        let peer = RawPeer::connect(&target).await;
        for _ in 0..n_expected {
            let opened = within("a stream", peer.open(target.id(), SLOW)).await;
            kept.push((opened, within("its arrival", streams.recv()).await));
        }
        if let Some(mut excess) = within("one more stream", peer.open(target.id(), SLOW)).await {
            assert_eq!(
                within("its reset", excess.read(&mut [0]))
                    .await
                    .unwrap_or(0),
                0
            );
        }
        assert!(
            streams.try_recv().is_err(),
            "more than {n_expected} streams were admitted"
        );
        peers.push(peer);
    }
    trusted.knows(&target);
    for _ in 0..100 {
        let (opened, _) = trusted.network.open(target.id(), &[SLOW]).await.unwrap();
        kept.push((
            Some(opened),
            within("a trusted stream", streams.recv()).await,
        ));
    }
}
