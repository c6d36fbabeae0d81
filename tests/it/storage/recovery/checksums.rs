//! Tests what the programs do with a pin in which one bit has changed on disk.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use cluster_compat::testing::kubo::FakeKubo;
use test_support::{Peer, cid};

use super::assert_start_fails;
use crate::storage::backup::{MODES, exported, import, peer_of, run};

/// Changes a pin's name in place. Names with a capital letter are not in the index.
pub(super) fn change_name(peer: &Peer, directory: &str, name: &str) {
    let path = peer.path(directory).join("data.mdb");
    let bytes = fs::read(&path).unwrap();
    let file = File::options().write(true).open(path).unwrap();

    for (at, window) in (0..).zip(bytes.windows(name.len())) {
        if window == name.as_bytes() {
            file.write_all_at(&[window[0] ^ 1], at).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_pin_stops_the_peer_and_the_others_can_be_saved() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    for mode in MODES {
        let mut peer = peer_of(mode, &daemon, |_| {});
        import(&peer, "Photo", 3);
        peer.start().await;

        change_name(&peer, mode, "Photo 1");
        let url = format!("http://peer/allocations/{}", cid(1));
        let response = peer.client("rest").get(url).send().await;
        assert!(!response.is_ok_and(|response| response.status().is_success()));
        assert_eq!(peer.wait_for_exit().await.code(), Some(1), "{}", peer.log());
        assert_start_fails(&mut peer, "checksum").await;

        let earlier = peer.path("Photo.json").display().to_string();
        let before = fs::read(&earlier).unwrap();
        let refused = peer.service(&["state", "export", "-f", &earlier]);
        assert_eq!(refused.status.code(), Some(1));
        assert_eq!(fs::read(&earlier).unwrap(), before);

        let saved = peer.path("saved.json").display().to_string();
        let output = peer.service(&["state", "export", "-f", &saved]);
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{log}");
        assert!(log.contains(&format!("{} is damaged", cid(1))), "{log}");

        run(&peer, &["state", "import", "-f", &saved]);
        assert_eq!(exported(&peer), ["Photo 0", "Photo 2"]);
    }
}
