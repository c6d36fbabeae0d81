//! Tests of which failed handshakes are blamed on the secret.

use futures::AsyncWriteExt as _;
use tokio::net::TcpListener;

use super::*;
use crate::secret_mismatch::GREETING;

const SECRET: [u8; 32] = [1; 32];

/// Returns the error of a handshake with a remote that sends `sent`, encrypted with `secret`, and
/// then resets the connection.
async fn error_after_reset(role: Endpoint, secret: [u8; 32], sent: &[u8]) -> HandshakeError {
    let keypair = Keypair::generate_ed25519();
    let handshake = Handshake {
        secret: Some(PnetConfig::new(PreSharedKey::new(SECRET))),
        noise: noise::Config::new(&keypair).unwrap(),
        tls: tls::Config::new(&keypair).unwrap(),
        muxer: yamux::Config::default(),
        dial_timeout: CLUSTER_ACCEPT_TIMEOUT,
        accept_timeout: CLUSTER_ACCEPT_TIMEOUT,
        traffic: Arc::new(Traffic::new(std::time::Instant::now())),
        gate: Gate::default(),
        mismatch: Mismatch {
            has_secret: true,
            is_ipfs_node: false,
        },
        mismatch_log: None,
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let there = tokio::net::TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let (here, _) = listener.accept().await.unwrap();
    there.set_nodelay(true).unwrap();
    SockRef::from(&there)
        .set_linger(Some(Duration::ZERO))
        .unwrap();
    let remote = async {
        let mut socket = PnetConfig::new(PreSharedKey::new(secret))
            .handshake(TcpStream(there))
            .await
            .unwrap();
        socket.write_all(sent).await.unwrap();
        socket.flush().await.unwrap();
    };
    let endpoint = ConnectedPoint::Dialer {
        address: libp2p::Multiaddr::empty(),
        role_override: role,
        port_use: libp2p::core::transport::PortUse::New,
    };
    let (result, ()) = tokio::join!(handshake.run(erased(TcpStream(here)), endpoint), remote);
    result.err().unwrap()
}

#[tokio::test]
async fn member_that_abandons_a_dial_is_not_blamed_for_its_secret() {
    for sent in [&[][..], &GREETING[..7], GREETING] {
        let error = error_after_reset(Endpoint::Listener, SECRET, sent).await;
        assert!(
            !matches!(error, HandshakeError::SecretMismatch(_)),
            "{sent:?}: {error}"
        );
    }
}

#[tokio::test]
async fn remote_with_another_secret_is_blamed_even_if_it_resets_the_connection() {
    for (role, sent) in [(Endpoint::Listener, GREETING), (Endpoint::Dialer, &[][..])] {
        let error = error_after_reset(role, [2; 32], sent).await;
        assert_eq!(
            error.to_string(),
            "it probably has another cluster secret, or none",
            "{role:?}"
        );
    }
}

#[test]
fn private_ipfs_node_blames_the_swarm_key_and_not_the_cluster_secret() {
    let mismatch = Mismatch {
        has_secret: true,
        is_ipfs_node: true,
    };
    let explanation = mismatch.to_string();
    assert!(
        explanation.contains("swarm key") && !explanation.contains("cluster"),
        "{explanation}"
    );
}
