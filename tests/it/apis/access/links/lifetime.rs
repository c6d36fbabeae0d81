//! Tests when links end, and when they come back.

use store::{Db, kv};

use super::*;

fn admin(peer: &Peer, args: &str) -> String {
    run(peer, &format!("--basic-auth admin:secret {args}"))
}

async fn status(peer: &Peer, link: &str) -> u16 {
    open(peer, link).await.status().as_u16()
}

async fn text(peer: &Peer, link: &str) -> String {
    open(peer, link).await.text().await.unwrap()
}

/// Returns the state that `token ls` shows for a link.
fn listed_state(peer: &Peer, link: &str) -> String {
    let id = link.split('_').nth(1).unwrap();
    let listed = admin(peer, "token ls");
    let row = listed.lines().find(|row| row.starts_with(id)).unwrap();
    row.split(" | ").nth(3).unwrap().to_owned()
}

/// Writes a file of the directory `papers`, publishes that as `docs`, and returns the CID.
fn publish(peer: &Peer, flags: &str, file: &str, text: &str) -> String {
    fs::write(peer.path("papers").join(file), text).unwrap();
    let line = format!("publish -Q {flags} docs papers");
    admin(peer, &line.replace("  ", " "))
}

async fn peer_without_pins(daemon: &FakeKubo) -> Peer {
    let (peer, root) = peer_with_papers(daemon, |_| ()).await;
    admin(&peer, &format!("pin rm {root}"));
    peer
}

#[tokio::test]
async fn only_undoing_its_own_removal_brings_a_link_back() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (mut peer, root) = peer_with_papers(&daemon, |_| ()).await;
    let first = share(&peer, "papers/diary.txt");

    admin(&peer, "add -r --wait papers");
    assert_eq!(status(&peer, &first).await, 200);

    admin(&peer, "rm papers");
    assert_eq!(listed_state(&peer, &first), "ended");
    admin(&peer, &format!("pin restore {root}"));
    assert_eq!(status(&peer, &first).await, 200);
    assert_eq!(listed_state(&peer, &first), "active");

    admin(&peer, "rm papers");
    admin(&peer, "add -r --wait papers");
    peer.stop().await;
    start(&mut peer).await;
    assert_eq!(status(&peer, &first).await, 404);

    let second = share(&peer, "papers/diary.txt");
    admin(&peer, "rm papers");
    admin(&peer, &format!("pin restore {root}"));
    assert_eq!(status(&peer, &first).await, 404);
    assert_eq!(status(&peer, &second).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn link_that_arrives_before_its_pin_does_not_end() {
    let mut members = crate::node::cluster::start_with(|_, _| ()).await;
    for peer in &members.peers {
        let knows_all = async || {
            let saved = fs::read_to_string(peer.path("members.json")).unwrap_or_default();
            saved.matches("\"online\"").count() == 3
        };
        eventually("all are members", knows_all).await.unwrap();
    }
    members.peers[1].stop().await;
    members.peers[2].stop().await;

    let first = &members.peers[0];
    fs::write(first.path("note"), "shared").unwrap();
    run(first, "add --replication 1 --local note");
    let link = run(first, &format!("share --address {ADDRESS} note"));
    let link = link.strip_prefix(ADDRESS).unwrap();
    members.peers[0].stop().await;

    // The second member gets only the link, as in the first moment after an outage.
    let open_database = |at: usize| Db::open(&members.peers[at].path("lmdb"), 1 << 30).unwrap();
    let records = kv::read(&open_database(0), store::tokens::all).unwrap();
    let id = link.split('_').nth(1).unwrap();
    kv::write(&open_database(1), |t| {
        store::tokens::put(t, id, &records[0])
    })
    .unwrap();
    members.peers[1].set_loglevel("info,cluster:debug");
    members.peers[1].start().await;
    members.peers[2].start().await;

    let is_reviewed = async || {
        let log = members.peers[1].log();
        log.contains("waits for its pin") || log.contains("ends, because its content")
    };
    eventually("it is reviewed", is_reviewed).await.unwrap();
    let log = members.peers[1].log();
    assert!(!log.contains("ends, because"), "{log}");

    members.peers[0].start().await;
    wait_for_status(&members.peers[1], link, 200).await;
}

#[tokio::test]
async fn pin_of_a_guest_does_not_keep_a_link_alive() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (peer, root) = peer_with_papers(&daemon, |_| ()).await;
    let link = share(&peer, "papers/diary.txt");
    let eva = bearer(&peer, "name=eva&scope=own").await;
    let token = eva.replace("Bearer ", "");
    run(
        &peer,
        &format!("--token {token} --force-http add -r papers"),
    );

    admin(&peer, "rm papers");

    assert!(admin(&peer, "pin ls").contains(&root));
    assert_eq!(status(&peer, &link).await, 404);
}

#[tokio::test]
async fn link_ends_at_the_expiry_of_its_pin() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (peer, root) = peer_with_papers(&daemon, |_| ()).await;
    let link = share(&peer, "papers/diary.txt");

    admin(&peer, &format!("pin edit --expire-in 2s {root}"));

    wait_for_status(&peer, &link, 404).await;
    assert_eq!(listed_state(&peer, &link), "ended");
}

#[tokio::test]
async fn link_outlives_its_version_and_keeps_only_what_it_shares() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = peer_without_pins(&daemon).await;
    let first = publish(&peer, "--keep 1", "diary.txt", "first entry");
    let link = share(&peer, "docs/holiday");

    fs::remove_dir_all(peer.path("papers/holiday")).unwrap();
    publish(&peer, "", "diary.txt", "second entry");
    let is_released = async || !admin(&peer, "pin ls").contains(&first);
    eventually("the first version goes", is_released)
        .await
        .unwrap();
    admin(&peer, "ipfs gc");

    assert_eq!(
        text(&peer, &format!("{link}beach.txt")).await,
        "sand and sea"
    );
    let old_diary = format!("--basic-auth admin:secret cat {first}/diary.txt");
    assert_refused(&peer, &old_diary, "no online peer has");

    let rule = format!("/ipfs/{first}/holiday/beach.txt\n");
    fs::write(peer.path("lists/a.deny"), rule).unwrap();
    wait_for_status(&peer, &format!("{link}beach.txt"), 410).await;

    admin(&peer, &format!("token revoke {ADDRESS}{link}"));
    let is_released = async || admin(&peer, "pin ls").lines().count() == 1;
    eventually("the link's pin goes", is_released)
        .await
        .unwrap();
}

#[tokio::test]
async fn links_end_with_their_name_and_return_with_its_restore() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = peer_without_pins(&daemon).await;
    publish(&peer, "", "diary.txt", "first entry");
    let fixed = share(&peer, "docs/diary.txt");
    let latest = share(&peer, "--latest docs/diary.txt");

    publish(&peer, "", "diary.txt", "second entry");
    assert_eq!(text(&peer, &fixed).await, "first entry");
    assert_eq!(text(&peer, &latest).await, "second entry");

    fs::write(peer.path("copy.txt"), "first entry").unwrap();
    let copy = admin(&peer, "add -Q copy.txt");
    admin(&peer, &format!("pin rm --no-status {copy}"));
    admin(&peer, &format!("pin forget {copy}"));
    assert_eq!(status(&peer, &fixed).await, 200);
    assert!(!admin(&peer, "ls").contains("link-"));

    admin(&peer, "names rm docs");
    assert_eq!(admin(&peer, "ls"), "");
    admin(&peer, "pin restore --since 1h");
    wait_for_status(&peer, &latest, 200).await;
    assert_eq!(text(&peer, &fixed).await, "first entry");

    admin(&peer, "names rm docs");
    publish(&peer, "", "diary.txt", "first entry");
    for link in [&fixed, &latest] {
        assert_eq!(status(&peer, link).await, 404);
        assert_eq!(listed_state(&peer, link), "ended");
    }
}

#[tokio::test]
async fn rollback_ends_the_links_whose_path_it_drops_until_it_is_undone() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = peer_without_pins(&daemon).await;
    publish(&peer, "", "diary.txt", "first entry");
    publish(&peer, "", "secret.txt", "oops");
    let dropped = share(&peer, "docs/secret.txt");
    let kept = share(&peer, "docs/diary.txt");

    admin(&peer, "names rollback docs");
    assert_eq!(status(&peer, &dropped).await, 404);
    assert_eq!(status(&peer, &kept).await, 200);

    publish(&peer, "", "diary.txt", "second entry");
    assert_eq!(status(&peer, &dropped).await, 404);

    admin(&peer, "names rollback docs 2");
    assert_eq!(text(&peer, &dropped).await, "oops");
}

#[tokio::test]
async fn long_name_can_be_shared_but_no_latest_version_of_a_pin() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (peer, root) = peer_with_papers(&daemon, |_| ()).await;
    let name = "文".repeat(70);
    publish(&peer, "", &name, "letter");

    let link = share(&peer, &format!("docs/{name}"));

    assert_eq!(text(&peer, &link).await, "letter");
    let of_pin = format!("{SHARE} --address {ADDRESS} --latest {root}");
    assert_refused(&peer, &of_pin, "no published name");
}
