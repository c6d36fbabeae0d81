//! The failure detector: decides from pings which peers are offline, and when their pins are
//! repaired.
//!
//! The detector reads no clock; the time is an argument. Silence counts from the last ping or from
//! this peer's own start, whichever is later. After a restart or a freeze of this peer, all others
//! therefore get their full grace period again.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use cluster_types::PeerId;
use cluster_types::backoff::Policy;

/// Time since the start of the process.
pub type Uptime = Duration;

/// Number of ping intervals without a ping after which a peer is offline. Go: `cluster.go`,
/// `pingMetricTTL`.
const PINGS_UNTIL_OFFLINE: u32 = 2;

/// Default grace period (how long a peer may be offline before its pins are repaired), in ping
/// intervals.
const DEFAULT_GRACE_PINGS: u32 = 4;

/// The delay before repair of a peer that keeps going offline and coming back is doubled up to this
/// multiple of the grace period.
const MAX_GRACE_FACTOR: u32 = 64;

/// The liveness state of one peer.
#[derive(Debug, Default)]
struct Liveness {
    /// The monitor's receive timestamp of the peer's last ping. A different value means that a new
    /// ping has arrived.
    stamp: i64,
    last_seen_at: Option<Uptime>,
    /// When another member told of this peer, if that was before its first ping.
    learned_at: Uptime,
    /// When the peer's IPFS daemon was found to have failed; `None` while it works.
    daemon_lost_at: Option<Uptime>,
    /// When the peer's disks last worked, while it says that one has failed.
    disk_lost_at: Option<Uptime>,
    /// Whether the peer is a trusted member. Only failures of trusted members count towards
    /// suspecting a network partition.
    is_member: bool,
    is_missing: bool,
    /// How many times the peer has recently come back online. `returned_at` is the time of the last
    /// return.
    n_returns: u32,
    returned_at: Uptime,
}

impl Liveness {
    /// Records a new ping. If the peer was offline, that counts as one more return.
    fn on_ping(&mut self, stamp: i64, now: Uptime, flap_window: Duration) {
        self.stamp = stamp;
        self.last_seen_at = Some(now);
        if !self.is_missing {
            return;
        }

        let is_flapping = now.saturating_sub(self.returned_at) <= flap_window;
        self.n_returns = if is_flapping { self.n_returns + 1 } else { 1 };
        self.returned_at = now;
        self.is_missing = false;
    }

    /// Returns the time of the last ping, or `awake_since` if that is later.
    fn silent_since(&self, awake_since: Uptime) -> Uptime {
        self.last_seen_at
            .unwrap_or(self.learned_at)
            .max(awake_since)
    }
}

/// Members that went offline together, so many that a network partition is more likely than a real
/// loss of the peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MassFailure {
    pub peers: Vec<PeerId>,
    /// Number of members that were online before the failure.
    pub n_members: usize,
}

/// Tracks the liveness of all peers, including this one, which receives its own pings.
#[derive(Debug)]
pub struct FailureDetector {
    ping_every: Duration,
    /// How long a peer may be offline before its pins that are below their minimum replication
    /// factor are repaired. Its other pins are repaired after twice this time.
    grace: Duration,
    awake_since: Uptime,
    ticked_at: Uptime,
    /// When a trusted member or its IPFS daemon last failed or came back.
    changed_at: Uptime,
    /// When an untrusted peer last failed or came back. Updates are rate-limited, because each one
    /// causes a scan of the pinset.
    untrusted_changed_at: Option<Uptime>,
    /// When the consensus last removed a member. Its pins are due for repair from then on.
    removed_at: Option<Uptime>,
    peers: BTreeMap<PeerId, Liveness>,
}

impl FailureDetector {
    /// Creates a failure detector. `grace` is how long a peer may be offline before its pins are
    /// repaired; zero selects four ping intervals.
    pub fn new(ping_every: Duration, grace: Duration, now: Uptime) -> Self {
        let grace = if grace.is_zero() {
            ping_every * DEFAULT_GRACE_PINGS
        } else {
            grace
        };
        Self {
            ping_every,
            grace,
            awake_since: now,
            ticked_at: now,
            changed_at: now,
            untrusted_changed_at: None,
            removed_at: None,
            peers: BTreeMap::new(),
        }
    }

    /// Registers a peer as a member, even if it has not sent a ping yet.
    pub(crate) fn add_member(&mut self, peer: PeerId) {
        self.peers.entry(peer).or_default().is_member = true;
    }

    /// Marks a member as offline without waiting for its pings.
    pub(crate) fn assume_missing(&mut self, peer: &PeerId) {
        if let Some(liveness) = self.peers.get_mut(peer) {
            liveness.is_missing = true;
        }
    }

    /// Registers a member of which another has told. Its silence counts from now.
    pub(crate) fn learn_member(&mut self, peer: PeerId, now: Uptime) {
        self.peers.entry(peer).or_insert(Liveness {
            is_member: true,
            learned_at: now,
            ..Liveness::default()
        });
    }

    /// Replaces the set of members. Peers that are not members are still tracked.
    pub(crate) fn set_members(&mut self, members: &[PeerId], now: Uptime) {
        let n_before = self.peers.len();
        self.peers
            .retain(|peer, liveness| !liveness.is_member || members.contains(peer));
        if self.peers.len() < n_before {
            self.removed_at = Some(now);
        }

        for peer in members {
            self.add_member(*peer);
        }
    }

    /// Stops tracking a peer that has left the cluster permanently.
    pub fn forget(&mut self, peer: &PeerId) {
        self.peers.remove(peer);
    }

    /// Advances the time and records the latest pings, each given as peer, receive timestamp and
    /// whether the peer is trusted. Returns the peers that came online and those that went offline.
    pub fn tick(
        &mut self,
        now: Uptime,
        pings: impl IntoIterator<Item = (PeerId, i64, bool)>,
    ) -> Changes {
        let max_silence = self.ping_every * PINGS_UNTIL_OFFLINE;
        let was_frozen = now.saturating_sub(self.ticked_at) > max_silence;
        if was_frozen {
            self.awake_since = now;
        }
        self.ticked_at = now;

        let mut changes = Changes::default();
        let mut pinged = HashSet::new();
        for (peer, stamp, is_member) in pings {
            pinged.insert(peer);
            let liveness = self.peers.entry(peer).or_default();
            liveness.is_member = is_member;
            if liveness.stamp == stamp {
                continue;
            }

            if liveness.last_seen_at.is_none() || liveness.is_missing {
                changes.came_online.push(peer);
            }
            liveness.on_ping(stamp, now, flap_window(self.ping_every));
        }

        // Untrusted peers are tracked only while the monitor has their ping, and the monitor limits
        // their number.
        self.peers
            .retain(|peer, liveness| liveness.is_member || pinged.contains(peer));

        for (peer, liveness) in &mut self.peers {
            let silence = now.saturating_sub(liveness.silent_since(self.awake_since));
            if !liveness.is_missing && silence >= max_silence {
                liveness.is_missing = true;
                changes.went_offline.push(*peer);
            }
        }

        for peer in changes.came_online.iter().chain(&changes.went_offline) {
            self.note_change(peer, now);
        }
        changes
    }

    /// Records that a peer failed or came back. Only a trusted member restarts the delay before
    /// under-replicated pins get more peers; otherwise a flapping untrusted peer could delay that
    /// forever.
    fn note_change(&mut self, peer: &PeerId, now: Uptime) {
        let is_member = self
            .peers
            .get(peer)
            .is_some_and(|liveness| liveness.is_member);
        let is_untrusted_due = self
            .untrusted_changed_at
            .is_none_or(|at| now > at + self.grace * 2);

        if is_member {
            self.changed_at = now;
        } else if is_untrusted_due {
            self.untrusted_changed_at = Some(now);
        }
    }

    /// Records whether a peer's IPFS daemon works, and returns whether that has changed.
    pub fn note_daemon(&mut self, peer: &PeerId, works: bool, now: Uptime) -> bool {
        let Some(liveness) = self.peers.get_mut(peer) else {
            return false;
        };

        let has_changed = works == liveness.daemon_lost_at.is_some();
        if has_changed {
            liveness.daemon_lost_at = (!works).then_some(now);
            self.note_change(peer, now);
        }
        has_changed
    }

    /// Records for how long a peer says that one of its disks has failed. Returns whether it has
    /// failed or recovered just now.
    pub(crate) fn note_disk(
        &mut self,
        peer: &PeerId,
        failed_for: Option<Duration>,
        now: Uptime,
    ) -> bool {
        let Some(liveness) = self.peers.get_mut(peer) else {
            return false;
        };

        let has_changed = failed_for.is_some() != liveness.disk_lost_at.is_some();
        if has_changed {
            liveness.disk_lost_at = failed_for.map(|span| now.saturating_sub(span));
            self.note_change(peer, now);
        }
        has_changed
    }

    /// Returns whether a peer has said that one of its disks has failed.
    pub fn has_failed_disk(&self, peer: &PeerId) -> bool {
        self.peers
            .get(peer)
            .is_some_and(|liveness| liveness.disk_lost_at.is_some())
    }

    /// Returns since when a peer or its IPFS daemon has been offline, or `None` if both work.
    pub(crate) fn missing_since(&self, peer: &PeerId) -> Option<Uptime> {
        let Some(liveness) = self.peers.get(peer) else {
            return self.unknown_missing_since();
        };

        let lost_at = if liveness.is_missing {
            Some(liveness.silent_since(self.awake_since))
        } else {
            liveness.daemon_lost_at
        };
        let earliest = lost_at.into_iter().chain(liveness.disk_lost_at).min();
        earliest.map(|at| at.max(self.awake_since))
    }

    /// Returns the time from which a peer that has never sent a ping counts as offline. Returns
    /// `None` during this peer's first two ping intervals.
    fn unknown_missing_since(&self) -> Option<Uptime> {
        let is_missing = self.ticked_at - self.awake_since >= self.ping_every * PINGS_UNTIL_OFFLINE;
        is_missing.then_some(self.awake_since)
    }

    /// Returns the times at which the pins of an offline peer are due for repair: first for pins
    /// below their minimum replication factor, then for the others. `None` if the peer is online.
    pub fn due(&self, peer: &PeerId) -> Option<(Uptime, Uptime)> {
        let since = self.missing_since(peer)?;
        let grace = self.grace(peer);
        Some((since + grace, since + grace * 2))
    }

    /// Like [`Self::due`], for a peer that has pins allocated to it but is otherwise unknown.
    pub fn unknown_due(&self) -> Option<(Uptime, Uptime)> {
        self.unknown_missing_since()
            .map(|since| (since + self.grace, since + self.grace * 2))
    }

    /// Returns how long a peer that is not flapping may be offline before its pins are repaired.
    pub const fn base_grace(&self) -> Duration {
        self.grace
    }

    /// Returns how long a peer may be offline before its pins are repaired. For a flapping trusted
    /// member, the time doubles whenever it comes back.
    fn grace(&self, peer: &PeerId) -> Duration {
        let Some(liveness) = self.peers.get(peer) else {
            return self.grace;
        };

        let since_return = self.ticked_at.saturating_sub(liveness.returned_at);
        let is_flapping = liveness.n_returns > 0 && since_return <= flap_window(self.ping_every);
        if !liveness.is_member || !is_flapping {
            return self.grace;
        }

        let max_grace = self.grace.saturating_mul(MAX_GRACE_FACTOR);
        Policy::new(self.grace, max_grace).delay(liveness.n_returns)
    }

    /// Returns the time from which pins with too few allocations may get additional peers: two
    /// grace periods (the time that a peer may be offline before repair) after a trusted member
    /// last failed or came back.
    pub fn refill_at(&self) -> Uptime {
        self.changed_at.max(self.awake_since) + self.grace * 2
    }

    /// Returns the first repair deadline after `at`. At such a deadline, the replicas on an
    /// offline, removed or unknown peer are replaced, or under-replicated pins get more peers.
    pub fn next_due(&self, at: Uptime) -> Option<Uptime> {
        let of_peers = self
            .peers
            .keys()
            .filter_map(|peer| self.due(peer))
            .flat_map(|(a, b)| [a, b]);
        let of_untrusted = self.untrusted_changed_at.map(|at| at + self.grace * 2);
        let of_unknown = self.unknown_due().into_iter().flat_map(|(a, b)| [a, b]);
        let others = [Some(self.refill_at()), of_untrusted, self.removed_at]
            .into_iter()
            .flatten();

        of_peers
            .chain(of_unknown)
            .chain(others)
            .filter(|due| *due > at)
            .min()
    }

    /// The mass-failure guard: detects that at least half of the members, or their IPFS daemons,
    /// failed within one grace period. That is more likely a partition or an upgrade than a loss.
    /// `is_exempt` excludes members stopped on purpose.
    pub fn mass_failure(&self, is_exempt: impl Fn(&PeerId) -> bool) -> Option<MassFailure> {
        let mut n_members = 0;
        let mut missing: Vec<(Uptime, PeerId)> = Vec::new();
        for (peer, liveness) in &self.peers {
            match self.missing_since(peer) {
                _ if !liveness.is_member => continue,
                Some(_) if is_exempt(peer) => continue,
                Some(since) => missing.push((since, *peer)),
                None => {}
            }
            n_members += 1;
        }
        missing.sort_unstable();

        // Each failure begins a group, which has the members that failed within a grace period.
        let groups = missing.iter().enumerate().map(|(n_before, (since, _))| {
            let group = missing[n_before..]
                .iter()
                .take_while(|(at, _)| *at <= *since + self.grace);
            MassFailure {
                peers: group.map(|(_, peer)| *peer).collect(),
                n_members: n_members - n_before,
            }
        });

        groups
            .filter(|group| group.peers.len() * 2 >= group.n_members)
            .max_by_key(|group| group.peers.len())
    }

    /// Returns the members that have stopped sending pings, each with the time since when it has
    /// been silent.
    pub fn missing(&self) -> Vec<(PeerId, Uptime)> {
        let missing = self
            .peers
            .iter()
            .filter(|(_, liveness)| liveness.is_member && liveness.is_missing);
        missing
            .filter_map(|(peer, _)| Some((*peer, self.missing_since(peer)?)))
            .collect()
    }

    /// Returns whether a peer is known and has stopped sending pings.
    pub fn is_missing(&self, peer: &PeerId) -> bool {
        self.peers
            .get(peer)
            .is_some_and(|liveness| liveness.is_missing)
    }

    /// Returns the members, whether they are online or not.
    pub(crate) fn members(&self) -> Vec<PeerId> {
        let members = self.peers.iter().filter(|(_, liveness)| liveness.is_member);
        members.map(|(peer, _)| *peer).collect()
    }

    /// Returns the members that are sending pings.
    pub fn live_members(&self) -> Vec<PeerId> {
        self.peers
            .iter()
            .filter(|(_, liveness)| liveness.is_member && !liveness.is_missing)
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// Returns all members and all other peers that have sent a ping.
    pub fn peers(&self) -> impl Iterator<Item = &PeerId> {
        self.peers.keys()
    }

    /// Returns the last time at which any peer or its IPFS daemon failed or came back. Changes of
    /// untrusted peers are rate-limited, so some are ignored.
    pub fn changed_at(&self) -> Uptime {
        self.changed_at
            .max(self.untrusted_changed_at.unwrap_or_default())
    }

    /// Returns whether a peer is known and is sending pings.
    pub fn is_alive(&self, peer: &PeerId) -> bool {
        self.peers
            .get(peer)
            .is_some_and(|liveness| !liveness.is_missing)
    }
}

/// Returns how long a flapping peer must stay online before its repair delay is reset: one hour by
/// default. Until then, the delay doubles each time the peer comes back online.
fn flap_window(ping_every: Duration) -> Duration {
    ping_every * 240
}

/// The peers whose liveness changed in one tick.
#[derive(Debug, Default)]
pub struct Changes {
    pub(crate) came_online: Vec<PeerId>,
    pub(crate) went_offline: Vec<PeerId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const PING: Duration = Duration::from_secs(15);

    fn at(seconds: u64) -> Uptime {
        Duration::from_secs(seconds)
    }

    /// A failure detector with simulated peers, and a clock that advances in steps of five seconds.
    struct Simulation {
        detector: FailureDetector,
        peers: Vec<PeerId>,
        now: u64,
    }

    impl Simulation {
        fn new(n: usize) -> Self {
            let peers: Vec<_> = (0..n).map(|_| PeerId::random()).collect();
            let mut detector = FailureDetector::new(PING, Duration::ZERO, at(0));
            for peer in &peers {
                detector.add_member(*peer);
            }
            Self {
                detector,
                peers,
                now: 0,
            }
        }

        /// Advances the clock to `seconds`, while the peers with the indexes in `live` send pings.
        fn run(&mut self, seconds: u64, live: &[usize]) {
            while self.now < seconds {
                self.now += 5;
                let stamp = i64::try_from(self.now / 15).unwrap() + 1;
                let pings = live.iter().map(|n| (self.peers[*n], stamp, true));
                self.detector.tick(at(self.now), pings);
            }
        }

        fn due(&self, n: usize) -> Option<(u64, u64)> {
            self.detector
                .due(&self.peers[n])
                .map(|(a, b)| (a.as_secs(), b.as_secs()))
        }
    }

    #[test]
    fn grace_period_counts_from_the_last_ping_or_from_startup() {
        let mut sim = Simulation::new(4);
        sim.run(100, &[0, 1, 2]);
        assert_eq!((sim.due(0), sim.due(3)), (None, Some((60, 120))));
        sim.run(200, &[0, 1]);
        assert_eq!(sim.due(2), Some((90 + 60, 90 + 120)));
        assert_eq!(sim.detector.mass_failure(|_| false), None);
        assert_eq!(sim.detector.missing().len(), 2);
    }

    #[test]
    fn pins_of_unknown_and_removed_peers_have_deadlines() {
        let mut sim = Simulation::new(3);
        sim.run(40, &[0, 1, 2]);
        assert_eq!(sim.detector.next_due(at(40)), Some(at(60)));
        sim.run(300, &[0, 1, 2]);
        sim.detector.set_members(&sim.peers, at(300));
        assert_eq!(sim.detector.next_due(at(200)), None);
        sim.detector.set_members(&sim.peers[..2], at(300));
        assert_eq!(sim.detector.next_due(at(200)), Some(at(300)));
        assert_eq!(sim.due(2), Some((60, 120)));
    }

    #[test]
    fn losing_half_of_the_members_at_once_is_a_mass_failure() {
        let mut sim = Simulation::new(4);
        sim.run(100, &[0, 1, 2, 3]);
        sim.run(200, &[0, 1]);
        let failure = sim.detector.mass_failure(|_| false).unwrap();
        assert_eq!((failure.peers.len(), failure.n_members), (2, 4));
        sim.run(300, &[0, 1, 2]);
        assert_eq!(sim.detector.mass_failure(|_| false), None);
        // The next failure affects only one of three members, which is too few to suspect a
        // partition.
        sim.run(600, &[0, 1]);
        assert_eq!(sim.detector.mass_failure(|_| false), None);
        sim.run(900, &[0]);
        assert_eq!(sim.detector.mass_failure(|_| false).unwrap().n_members, 2);
    }

    #[test]
    fn grace_periods_restart_after_this_peer_was_frozen() {
        let mut sim = Simulation::new(4);
        sim.run(100, &[0, 1, 2, 3]);
        sim.now = 1000;
        sim.run(1005, &[]);
        assert!(sim.detector.missing().is_empty());
        sim.run(1100, &[0, 1, 2]);
        assert_eq!(sim.due(3), Some((1065, 1125)));
    }

    #[test]
    fn flapping_peer_gets_a_longer_grace_period() {
        let mut sim = Simulation::new(4);
        for round in 0..5 {
            sim.run(round * 200 + 100, &[0, 1, 2, 3]);
            sim.run(round * 200 + 200, &[0, 1, 2]);
        }
        let (due, _) = sim.due(3).unwrap();
        assert!(due >= 900 + 16 * 60, "{due}");
        sim.run(1100, &[0, 1, 2, 3]);
        sim.run(5000, &[0, 1, 2, 3]);
        sim.run(5100, &[0, 1, 2]);
        assert_eq!(sim.due(3).unwrap().0, 4995 + 60);
    }

    #[test]
    fn peer_with_a_failed_daemon_counts_as_offline() {
        let mut sim = Simulation::new(3);
        sim.run(100, &[0, 1, 2]);
        let peer = sim.peers[0];
        sim.detector.note_daemon(&peer, false, at(100));
        sim.detector.note_daemon(&peer, false, at(130));
        assert_eq!(sim.due(0), Some((160, 220)));
        sim.detector.note_daemon(&peer, true, at(140));
        assert_eq!(sim.due(0), None);
        assert_eq!(sim.detector.mass_failure(|_| false), None);
    }

    #[test]
    fn flapping_untrusted_peer_does_not_postpone_repair() {
        let member = PeerId::random();
        let untrusted = PeerId::random();
        let mut detector = FailureDetector::new(PING, Duration::ZERO, at(0));
        for now in (5..=1040).step_by(5) {
            let stamp = i64::try_from(now).unwrap();
            // The untrusted peer pings once in 50 seconds, and counts as offline in between.
            detector.tick(
                at(now),
                [(member, stamp, true), (untrusted, stamp / 50 + 1, false)],
            );
        }
        assert_eq!(detector.refill_at(), at(5 + 120));
        assert_eq!(detector.due(&untrusted), Some((at(1060), at(1120))));
        assert!(
            detector.changed_at() > at(800),
            "an untrusted peer still triggers scans"
        );
        detector.tick(at(1045), [(member, 1045, true)]);
        assert_eq!(detector.peers().collect::<Vec<_>>(), [&member]);
    }
}
