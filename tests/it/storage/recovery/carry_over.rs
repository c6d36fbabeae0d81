//! Tests that file names, tokens and removed pins outlive a replaced database.

use std::fs;

use cluster_compat::testing::kubo::FakeKubo;
use test_support::{Peer, cid, eventually};

use super::checksums::change_name;
use crate::apis::publish::{ctl, run as run_ctl};
use crate::storage::backup::{MODES, peer_of, run};

/// Starts a peer, and gives it a file and a token. Returns the token's secret.
async fn fill(peer: &mut Peer) -> String {
    peer.start().await;
    fs::write(peer.path("holiday.jpg"), "sand").unwrap();
    run_ctl(peer, "add -Q holiday.jpg");
    run_ctl(peer, "token create eva --scope read")
}

/// Returns whether a peer finds the file by its name, and whether it accepts the token.
async fn find_both(peer: &mut Peer, token: &str) -> (bool, bool) {
    peer.start().await;
    let is_listed = async || ctl(peer, "pin ls").status.success();
    eventually("the peer lists its pins", is_listed)
        .await
        .unwrap();

    let has_name = ctl(peer, "pin ls holiday.jpg").status.success();
    let has_token = ctl(peer, &format!("--token {token} id")).status.success();
    assert!(peer.stop().await.success());
    (has_name, has_token)
}

#[tokio::test(flavor = "multi_thread")]
async fn import_and_cleanup_keep_file_names_and_tokens() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let mut peer = peer_of(mode, &daemon, |_| {});
        let saved = peer.path("saved.json").display().to_string();
        let token = fill(&mut peer).await;
        run_ctl(&peer, &format!("pin add --ns --name Damaged {}", cid(1)));
        assert!(peer.stop().await.success());

        change_name(&peer, mode, "Damaged");
        let export = peer.service(&["state", "export", "-f", &saved]);
        assert_eq!(export.status.code(), Some(1));
        run(&peer, &["state", "import", "-f", &saved]);
        assert_eq!(find_both(&mut peer, &token).await, (true, true), "{mode}");

        run(&peer, &["state", "cleanup", "-f"]);
        run(&peer, &["state", "import", "-f", &saved]);
        assert_eq!(find_both(&mut peer, &token).await, (true, true), "{mode}");

        run(&peer, &["state", "cleanup", "-f"]);
        assert_eq!(find_both(&mut peer, &token).await, (false, true), "{mode}");

        // Another cluster must not inherit the token.
        run(&peer, &["state", "import", "-f", &saved]);
        peer.reconfigure(|config| config["cluster"]["secret"] = "ab".repeat(32).into());
        assert_eq!(find_both(&mut peer, &token).await, (true, false), "{mode}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_brings_file_names_to_a_new_peer() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut first = peer_of(MODES[0], &daemon, |_| {});
    let token = fill(&mut first).await;
    let backup = first.path("pins.backup").display().to_string();
    run_ctl(&first, &format!("backup {backup}"));
    assert!(first.stop().await.success());

    for mode in MODES {
        let mut peer = peer_of(mode, &daemon, |_| {});
        run(&peer, &["state", "import", "-f", &backup]);
        assert_eq!(find_both(&mut peer, &token).await, (true, false), "{mode}");
    }

    let mut peer = peer_of(MODES[0], &daemon, |_| {});
    peer.start().await;
    run_ctl(&peer, &format!("pin import --restore --no-wait {backup}"));
    run_ctl(&peer, "pin ls holiday.jpg");
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_pin_can_be_restored_after_a_cleanup_and_an_import() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let mut peer = peer_of(mode, &daemon, |_| {});
        let saved = peer.path("saved.json").display().to_string();
        fill(&mut peer).await;
        run_ctl(&peer, "rm --wait holiday.jpg");
        assert!(peer.stop().await.success());

        run(&peer, &["state", "export", "-f", &saved]);
        run(&peer, &["state", "cleanup", "-f"]);
        run(&peer, &["state", "import", "-f", &saved]);

        peer.start().await;
        let is_restored = async || ctl(&peer, "pin restore holiday.jpg").status.success();
        eventually("the pin is restored", is_restored)
            .await
            .unwrap();
        run_ctl(&peer, "pin ls holiday.jpg");
    }
}
