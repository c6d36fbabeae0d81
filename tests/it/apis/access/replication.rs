//! Tests the replication of API tokens and their revocations between peers.

use test_support::Members;

use super::*;

/// One request per API that a token with scope `read` may send.
const READS: [(&str, &str); 3] = [
    ("rest", "GET /version"),
    ("proxy", "POST /api/v0/pin/ls"),
    ("pinsvc", "GET /pins"),
];

async fn wait_for_status(peer: &Peer, authorization: &str, status: u16) {
    for (socket, line) in READS {
        let has_status = async || call(peer, socket, line, authorization).await.status == status;
        eventually(&format!("{socket} responds with {status}"), has_status)
            .await
            .unwrap();
    }
}

async fn tokens_reach_all_members(mut members: Members) {
    members.peers.iter().for_each(require_credentials);
    members.join(&[0, 1, 2]).await;
    let kept = bearer(&members.peers[0], "name=kept&scope=read").await;
    let revoked = bearer(&members.peers[1], "name=gone&scope=read").await;
    for peer in &members.peers {
        wait_for_status(peer, &kept, 200).await;
        wait_for_status(peer, &revoked, 200).await;
    }
    members.peers[2].kill();
    assert_eq!(
        call(&members.peers[0], "rest", "DELETE /tokens/gone", ADMIN)
            .await
            .status,
        200
    );
    wait_for_status(&members.peers[1], &revoked, 401).await;
    let data = ["lmdb/data.mdb", "raft/data.mdb"]
        .map(|name| std::fs::read(members.peers[2].path(name)).unwrap_or_default())
        .concat();
    let key = kept.rsplit('_').next().unwrap();
    assert!(
        !data.is_empty() && memchr::memmem::find(&data, key.as_bytes()).is_none(),
        "the secret is on disk"
    );

    std::fs::remove_file(members.peers[2].path("pinsvc")).unwrap();
    let addr = members.peers[0].addr();
    members.peers[2].start_with(&["--bootstrap", &addr]).await;
    wait_for_status(&members.peers[2], &revoked, 401).await;
    wait_for_status(&members.peers[2], &kept, 200).await;
}

#[tokio::test]
async fn tokens_and_revocations_reach_crdt_members() {
    tokens_reach_all_members(
        Members::init(3, |_, daemon| Peer::init_member(daemon, SECRET, |_| ())).await,
    )
    .await;
}

#[tokio::test]
async fn tokens_and_revocations_reach_raft_members() {
    tokens_reach_all_members(
        Members::init(3, |_, daemon| Peer::init_raft(daemon, SECRET, |_| ())).await,
    )
    .await;
}

#[tokio::test]
async fn untrusted_member_cannot_issue_tokens_and_follower_grants_only_reads() {
    let mut members = Members::init(3, |n, daemon| {
        protected_peer(daemon, |config| {
            config["cluster"]["follower_mode"] = (n == 2).into();
        })
    })
    .await;
    for peer in &members.peers {
        peer.reconfigure(|config| {
            config["consensus"]["crdt"]["trusted_peers"] = json!([members.ids[0]]);
        });
    }
    members.join(&[0, 1, 2]).await;
    let [trusted, untrusted, follower] = &members.peers[..] else {
        unreachable!()
    };
    let forged = bearer(untrusted, "name=forged&scope=admin").await;
    let admin = bearer(trusted, "name=admin&scope=admin").await;
    wait_for_status(untrusted, &admin, 200).await;
    let revocation = call(untrusted, "rest", "DELETE /tokens/admin", ADMIN)
        .await
        .text();
    assert!(
        revocation.contains("no other peer has stored this change"),
        "{revocation}"
    );
    // Wait until the untrusted peer accepts a newer token, which proves that the peers have
    // exchanged tokens again.
    wait_for_status(
        untrusted,
        &bearer(trusted, "name=later&scope=read").await,
        200,
    )
    .await;
    assert_eq!(
        call(trusted, "rest", "GET /version", &forged).await.status,
        401
    );
    assert_eq!(
        call(trusted, "rest", "GET /tokens", &admin).await.status,
        200
    );

    let is_accepted = async || call(follower, "rest", "GET /version", &admin).await.status == 200;
    eventually("the follower knows the token", is_accepted)
        .await
        .unwrap();
    for line in ["POST /ipfs/gc?local=true", "GET /ipfs/orphans?local=true"] {
        assert!(
            call(follower, "rest", line, &admin)
                .await
                .text()
                .contains("forbidden"),
            "{line}"
        );
    }
    assert_eq!(
        call(follower, "proxy", "POST /api/v0/files/ls", &admin)
            .await
            .status,
        401
    );
}
