//! No report takes the silence of a member for "nothing".
//!
//! One member falls silent in each possible way. Every report is then requested at each stage of
//! the failure detection, and must name that member or fail.

use std::time::Duration;

use cluster_compat::api::{ClusterApi as _, Items, Operations as _};
use cluster_compat::types::{GlobalPinInfo, HealthState, PinOptions, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::sleep;

use crate::harness::{Content, Sim, mins, on, secs, simulate};

/// The machine that is asked, and the one that is silent.
const ASKED: usize = 0;
const SILENT: usize = 2;

/// How long the member has been silent when a report is requested. Its ping expires, and then it is
/// marked as offline, between the second and the last of these.
const SILENT_SECONDS: [u64; 6] = [0, 12, 20, 27, 33, 70];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Silence {
    Crash,
    Partition,
    /// The member has crashed, and the asked peer has restarted since.
    NeverHeard,
}

#[derive(Debug, Clone, Copy)]
enum Report {
    Audit,
    Orphans,
    OrphanRemoval,
    Activity,
    Why,
    Peers,
    FailedPins,
    Recover,
    Collection,
    Backup,
    NeverStored,
}

const REPORTS: [Report; 11] = [
    Report::Audit,
    Report::Orphans,
    Report::OrphanRemoval,
    Report::Activity,
    Report::Why,
    Report::Peers,
    Report::FailedPins,
    Report::Recover,
    Report::Collection,
    Report::Backup,
    Report::NeverStored,
];

/// Returns whether a list fails, or has a row that matches.
async fn fails_or_has<T>(list: Items<T>, matches: impl Fn(&T) -> bool) -> bool {
    let rows: Result<Vec<T>, _> = list.try_collect().await;
    rows.map_or(true, |rows| rows.iter().any(matches))
}

/// Returns whether a report shows that the silent member has not contributed to it.
async fn shows_a_gap(sim: &Sim, report: Report, everywhere: &Content) -> bool {
    let peer = sim.peer(ASKED);
    let silent = sim.ids[SILENT];
    let name = format!("n{SILENT}");
    let has_row = |info: &GlobalPinInfo| info.peer_map.contains_key(&silent.to_string());

    // The responses that have Go's format come with the names of the members that they omit.
    let is_omitted = peer.omitted_members().await.contains(&name);

    match report {
        Report::Audit => {
            fails_or_has(peer.audit(false), |row| {
                row.cid == everywhere.cid && row.missing > 0
            })
            .await
        }
        Report::Orphans => fails_or_has(peer.orphans(false), |row| row.peer == silent).await,
        Report::OrphanRemoval => {
            fails_or_has(peer.remove_orphans(None, false), |row| row.peer == silent).await
        }
        Report::Activity => {
            fails_or_has(peer.activity(String::new()), |row| row.peer == silent).await
        }
        Report::Why => {
            let why = peer.why(everywhere.cid).await.unwrap();
            why.peers.iter().any(|row| row.peer == silent)
        }
        Report::Peers => is_omitted || fails_or_has(peer.peers(), |id| id.id == Some(silent)).await,
        Report::FailedPins => {
            is_omitted || fails_or_has(peer.status_all(TrackerStatus::ERROR, false), has_row).await
        }
        Report::Recover => is_omitted || fails_or_has(peer.recover_all(false), has_row).await,
        Report::Collection => {
            let collected = peer.repo_gc(false).await.unwrap();
            is_omitted || collected.peer_map.contains_key(&silent.to_string())
        }
        Report::Backup => {
            let header = backup_header(sim).await;
            let note = header["note"].as_str().unwrap_or_default();
            header["warning"] != "" || note.contains(&name)
        }
        Report::NeverStored => never_stored(sim).await == 0,
    }
}

async fn backup_header(sim: &Sim) -> serde_json::Value {
    let header = sim.peer(ASKED).backup().next().await.unwrap().unwrap();
    serde_json::from_slice(header.as_bytes()).unwrap()
}

async fn never_stored(sim: &Sim) -> usize {
    sim.peer(ASKED)
        .archive_state()
        .await
        .unwrap()
        .never_stored
        .len()
}

/// Starts a cluster with one pin for every peer, and one whose content no allocated peer has.
async fn start() -> (Sim, Content) {
    let sim = Sim::started_without_repair(3).await;
    let mut everywhere = sim.store(ASKED, 0..1, PinOptions::default()).await;
    sim.pin(ASKED, &Content::new(1), on(&[1])).await.unwrap();
    sleep(secs(10)).await;

    // This also fills the cache of the members' reports.
    assert_eq!(never_stored(&sim).await, 1);
    (sim, everywhere.remove(0))
}

async fn silence_for(sim: &mut Sim, silence: Silence, duration: Duration) {
    match silence {
        Silence::Crash => sim.crash(SILENT).await,
        Silence::Partition => sim.partition(&[SILENT]),
        Silence::NeverHeard => {
            sim.crash(SILENT).await;
            sim.kill_peer(ASKED).await;
            sim.start(ASKED);
        }
    }
    sleep(duration).await;
}

#[test]
fn every_report_names_a_silent_member_or_fails() {
    let mut untruthful = Vec::new();
    for silence in [Silence::Crash, Silence::Partition, Silence::NeverHeard] {
        for seconds in SILENT_SECONDS {
            untruthful.extend(simulate(seconds, async {
                let (mut sim, everywhere) = start().await;
                silence_for(&mut sim, silence, secs(seconds)).await;

                // The reports run at once, because each may wait for the silent member.
                let checks = REPORTS.map(async |report| {
                    let shows_a_gap = shows_a_gap(&sim, report, &everywhere).await;
                    (!shows_a_gap).then(|| format!("{report:?}, {seconds} s after {silence:?}"))
                });
                let findings = futures::future::join_all(checks).await;
                findings.into_iter().flatten()
            }));
        }
    }

    assert!(untruthful.is_empty(), "{untruthful:#?}");
}

#[test]
fn peer_that_lacks_the_changes_of_a_member_is_not_healthy() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.set_lagging(&[0]);
        let content = Content::new(0);
        sim.ipfs.put(1, &content);
        sim.pin(1, &content, on(&[0, 1])).await.unwrap();

        for _ in 0..10 {
            sleep(secs(5)).await;
            assert_ne!(sim.health(0).await.state, HealthState::Healthy);
        }

        sim.set_lagging(&[]);
        sim.until_health(0, HealthState::Healthy, mins(1)).await;
    });
}

#[test]
fn audit_of_a_restored_pinset_fails_until_the_peer_has_caught_up() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(2).await;
        let image = sim.disk(ASKED).image();
        sim.store(1, 0..1, on(&[1])).await;
        sim.crash(1).await;
        sim.replace_disk(ASKED, image).await;
        sim.start(ASKED);
        sleep(mins(2)).await;

        let rows: Result<Vec<_>, _> = sim.peer(ASKED).audit(true).try_collect().await;
        let failure = rows.unwrap_err();
        assert!(failure.message.contains("left out pins"), "{failure}");

        sim.start_all(&[1]).await;
        let rows: Vec<_> = sim.peer(ASKED).audit(true).try_collect().await.unwrap();
        assert_eq!(rows.len(), 1);
    });
}

#[test]
fn backup_names_a_peer_whose_changes_are_ignored() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        sim.kill_peer(ASKED).await;
        sim.config(ASKED).crdt.value.trust_all = false;
        sim.start(ASKED);
        sleep(mins(1)).await;
        assert!(backup_header(&sim).await["note"].is_null());

        // The simulated consensus would merge the changes of an untrusted peer.
        sim.set_lagging(&[ASKED]);
        let content = Content::new(0);
        sim.ipfs.put(1, &content);
        sim.pin(1, &content, on(&[1])).await.unwrap();

        let header = backup_header(&sim).await;
        let note = header["note"].as_str().unwrap_or_default();
        assert!(note.contains("does not trust"), "{header}");
    });
}

/// Starts members that replicate their MFS, and need a replica on each.
async fn start_with_mfs(n_peers: usize) -> Sim {
    Sim::started_with(n_peers, |_, config| {
        config.ipfsproxy.value.mode = "kubo".into();
        config.cluster.replication_factor_min = n_peers as i64;
        config.cluster.replication_factor_max = n_peers as i64;
    })
    .await
}

#[test]
fn backup_names_a_member_whose_mfs_cannot_be_read() {
    simulate(0, async {
        let sim = start_with_mfs(3).await;
        sim.write_mfs(SILENT, &Content::new(0)).await;
        sleep(mins(1)).await;
        assert!(backup_header(&sim).await["note"].is_null());

        sim.partition(&[SILENT]);
        sleep(mins(1)).await;

        let header = backup_header(&sim).await;
        let note = header["note"].as_str().unwrap_or_default();
        assert!(note.contains("the MFS of n2"), "{header}");
    });
}

#[test]
fn health_names_an_mfs_whose_root_cannot_be_pinned() {
    simulate(0, async {
        let mut sim = start_with_mfs(2).await;
        let names_mfs = async |sim: &Sim| {
            let problems = sim.health(ASKED).await.problems;
            problems.iter().any(|one| one.message.contains("MFS of n0"))
        };
        sim.crash(1).await;
        sleep(mins(1)).await;

        sim.write_mfs(ASKED, &Content::new(0)).await;
        sleep(secs(30)).await;
        assert!(names_mfs(&sim).await);

        sim.start_all(&[1]).await;
        sim.until_health(ASKED, HealthState::Healthy, mins(3)).await;
    });
}

#[test]
fn reports_are_complete_again_once_the_member_has_returned() {
    simulate(0, async {
        let (mut sim, everywhere) = start().await;
        silence_for(&mut sim, Silence::Crash, mins(2)).await;
        sim.start_all(&[SILENT]).await;
        sim.ipfs.put(SILENT, &Content::new(1));
        sim.until_health(ASKED, HealthState::Healthy, mins(20))
            .await;

        assert_eq!(sim.peer(ASKED).omitted_members().await, [""; 0]);
        for report in [Report::Audit, Report::Orphans, Report::Backup] {
            assert!(!shows_a_gap(&sim, report, &everywhere).await, "{report:?}");
        }
    });
}
