//! Tests of bitswap request scheduling among members.

use multihash_codetable::{Code, MultihashDigest as _};

use super::*;

pub(super) fn cid(n: usize) -> Cid {
    Cid::new_v1(0x70, Code::Sha2_256.digest(&n.to_be_bytes()))
}

fn peers<const N: usize>() -> [PeerId; N] {
    let mut peers = [(); N].map(|()| PeerId::random());
    peers.sort_unstable();
    peers
}

/// Drives the scheduler with a simulated clock. `sent` shows each effect as one character: `B` for
/// WANT_BLOCK, `H` for WANT_HAVE, `-` for CANCEL, and `.` for a want that the peer has satisfied.
pub(super) struct Harness {
    pub(super) wants: Wants,
    pub(super) now: Instant,
    pub(super) out: Vec<Effect>,
}

impl Harness {
    pub(super) fn new() -> Self {
        Self {
            wants: Wants::default(),
            now: Instant::now(),
            out: Vec::new(),
        }
    }

    fn with(peers: &[PeerId]) -> Self {
        let mut harness = Self::new();
        for peer in peers {
            harness
                .wants
                .peer_up(*peer, Relation::Member, harness.now, &mut harness.out);
        }
        harness
    }

    pub(super) fn wants(&mut self, cid: Cid, likely: &[PeerId]) -> &mut Self {
        self.wants.wanted(
            cid,
            SessionId::unique(),
            likely,
            None,
            self.now,
            &mut self.out,
        );
        self
    }

    pub(super) fn on_presence(&mut self, peer: PeerId, cid: Cid, has: bool) -> &mut Self {
        self.wants
            .on_presence(peer, &cid, has, self.now, &mut self.out);
        self
    }

    pub(super) fn received(&mut self, peer: PeerId, cid: Cid) -> bool {
        self.wants.received(peer, &cid, self.now, &mut self.out)
    }

    pub(super) fn after(&mut self, pause: Duration) -> &mut Self {
        let until = self.now + pause;
        while let Some(at) = self.wants.next_deadline()
            && at <= until
        {
            self.now = at;
            self.wants.on_timer(at, &mut self.out);
        }
        self.now = until;
        self
    }

    fn sent(&mut self) -> Vec<(PeerId, char)> {
        let sent = self.out.drain(..).filter_map(|effect| match effect {
            Effect::Request { peer, terms, .. } if terms.want == Want::Block => Some((peer, 'B')),
            Effect::Request { peer, .. } => Some((peer, 'H')),
            Effect::Cancel { peer, .. } => Some((peer, '-')),
            Effect::Forget { peer, .. } => Some((peer, '.')),
            Effect::Missing { .. } => None,
        });
        sent.collect()
    }
}

#[test]
fn likely_provider_or_last_sender_is_asked_first() {
    let [a, b, c] = peers();
    let mut harness = Harness::with(&[a, b, c]);
    assert_eq!(harness.wants(cid(1), &[b]).sent(), [(b, 'B')]);
    assert_eq!(harness.after(HEAD_START / 2).sent(), []);
    assert_eq!(harness.after(HEAD_START / 2).sent(), [(a, 'H'), (c, 'H')]);
    assert!(harness.received(b, cid(1)) && !harness.received(b, cid(1)));
    assert_eq!(harness.sent(), [(a, '-'), (b, '.'), (c, '-')]);
    assert_eq!(harness.wants(cid(2), &[]).sent(), [(b, 'B')]);
    // After a DONT_HAVE from the first peer, all other peers are asked immediately.
    assert_eq!(
        harness.on_presence(b, cid(2), false).sent(),
        [(a, 'H'), (c, 'H')]
    );
    assert_eq!(
        harness.wants.next_deadline(),
        Some(harness.now + HEAD_START)
    );
    harness
        .wants
        .cancelled(&cid(2), harness.now, &mut harness.out);
    assert_eq!(harness.sent(), [(a, '-'), (b, '-'), (c, '-')]);
    assert_eq!(harness.wants.next_deadline(), None);
    assert!(
        harness
            .wants
            .peers
            .values()
            .all(|peer| peer.requests.is_empty() && peer.denied.is_empty())
    );
}

#[test]
fn all_likely_providers_are_asked_before_other_peers() {
    let [a, b, stranger] = peers();
    let mut harness = Harness::with(&[a, b, stranger]);
    assert_eq!(harness.wants(cid(1), &[b, a]).sent(), [(b, 'B')]);
    assert_eq!(harness.on_presence(b, cid(1), false).sent(), [(a, 'B')]);
    assert_eq!(
        harness.on_presence(a, cid(1), false).sent(),
        [(stranger, 'H')]
    );
}

#[test]
fn want_is_not_broadcast_while_its_peer_delivers_earlier_blocks() {
    let [a, stranger] = peers();
    let mut harness = Harness::with(&[a, stranger]);
    for n in 0..40 {
        harness.wants(cid(n), &[a]);
    }
    for n in 0..39 {
        assert!(harness.after(HEAD_START / 2).received(a, cid(n)));
    }
    assert!(harness.sent().iter().all(|(peer, _)| *peer == a));
    assert_eq!(
        harness.after(2 * FAILOVER_TIMEOUT).sent(),
        [(stranger, 'H')]
    );
}

#[test]
fn peers_that_sent_have_are_asked_one_at_a_time() {
    let [a, b, c] = peers();
    let mut harness = Harness::with(&[a, b, c]);
    assert_eq!(
        harness.wants(cid(1), &[]).sent(),
        [(a, 'H'), (b, 'H'), (c, 'H')]
    );
    assert_eq!(harness.on_presence(b, cid(1), true).sent(), [(b, 'B')]);
    assert_eq!(harness.on_presence(c, cid(1), true).sent(), []);
    // If the asked peer is silent for a second, the next peer that sent HAVE is asked.
    assert_eq!(harness.after(FAILOVER_TIMEOUT).sent(), []);
    assert_eq!(harness.after(FAILOVER_TIMEOUT).sent(), [(c, 'B')]);
    assert_eq!(harness.on_presence(c, cid(1), false).sent(), []);
    assert_eq!(harness.on_presence(a, cid(1), true).sent(), [(a, 'B')]);
    // A block that arrives after the timeout is still accepted.
    assert!(harness.received(b, cid(1)));
    assert_eq!(harness.sent(), [(a, '-'), (b, '.'), (c, '-')]);
}

#[test]
fn unresponsive_peer_is_not_preferred_until_it_responds() {
    let [a, b] = peers();
    let mut harness = Harness::with(&[a, b]);
    harness
        .wants(cid(1), &[a])
        .after(Duration::from_secs(6))
        .sent();
    assert!(harness.received(b, cid(1)));
    harness.sent();
    assert_eq!(harness.wants(cid(2), &[a]).sent(), [(b, 'B')]);
    harness.on_presence(a, cid(2), true);
    assert_eq!(
        harness.sent(),
        [],
        "a HAVE from a peer that was not asked is ignored"
    );
    assert!(harness.received(a, cid(2)));
    harness.sent();
    assert_eq!(harness.wants(cid(3), &[a]).sent(), [(a, 'B')]);
}

#[test]
fn wants_are_rebroadcast_and_sent_to_new_peers() {
    let [a, b, c] = peers();
    let mut harness = Harness::new();
    assert_eq!(harness.wants(cid(1), &[c]).after(HEAD_START).sent(), []);
    harness
        .wants
        .peer_up(a, Relation::Member, harness.now, &mut harness.out);
    assert_eq!(harness.sent(), [(a, 'B')]);
    harness.on_presence(a, cid(1), false);
    harness
        .wants
        .peer_up(b, Relation::Member, harness.now, &mut harness.out);
    harness
        .wants
        .peer_up(c, Relation::Member, harness.now, &mut harness.out);
    harness
        .wants
        .peer_up(c, Relation::Member, harness.now, &mut harness.out);
    assert_eq!(harness.sent(), [(b, 'H'), (c, 'B')]);
    harness
        .on_presence(b, cid(1), false)
        .on_presence(c, cid(1), false);
    assert_eq!(harness.after(Duration::from_secs(10)).sent(), []);
    assert_eq!(
        harness.after(Duration::from_secs(6)).sent(),
        [(a, 'B'), (b, 'H'), (c, 'B')]
    );
    harness.wants.peer_down(&a, harness.now, &mut harness.out);
    assert_eq!(harness.sent(), []);
    assert_eq!(
        harness.after(REBROADCAST_EVERY).sent(),
        [(b, 'H'), (c, 'B')]
    );
    // If the only asked peer disconnects, the want is broadcast.
    let mut harness = Harness::with(&[a, b]);
    assert_eq!(harness.wants(cid(1), &[a]).sent(), [(a, 'B')]);
    harness.wants.peer_down(&a, harness.now, &mut harness.out);
    assert_eq!(harness.sent(), [(b, 'H')]);
}

#[test]
fn requests_beyond_peer_limit_wait_in_backlog() {
    let [a] = peers();
    let mut harness = Harness::with(&[a]);
    for n in 0..MAX_REQUESTS_PER_PEER + 3 {
        harness.wants(cid(n), &[a]);
    }
    assert_eq!(harness.sent().len(), MAX_REQUESTS_PER_PEER);
    // A received block frees a slot for the next request in the backlog.
    assert!(harness.received(a, cid(5)));
    assert_eq!(harness.sent(), [(a, '.'), (a, 'B')]);
    // A DONT_HAVE response also makes space for a waiting request, because the refused request can
    // be cancelled.
    assert_eq!(
        harness.on_presence(a, cid(6), false).sent(),
        [(a, '-'), (a, 'B')]
    );
    harness.on_presence(a, cid(7), false);
    assert_eq!(harness.sent(), [(a, '-'), (a, 'B')]);
    assert_eq!(harness.on_presence(a, cid(8), false).sent(), []);
    assert_eq!(harness.wants(cid(9999), &[a]).sent(), [(a, '-'), (a, 'B')]);
    assert_eq!(
        harness.wants.peers[&a].requests.len(),
        MAX_REQUESTS_PER_PEER
    );
    assert!(harness.wants.peers[&a].backlog.is_empty());
    // Eventually every want can be satisfied, and no state is left.
    for _ in 0..4 {
        harness.after(REBROADCAST_EVERY);
    }
    for n in (0..MAX_REQUESTS_PER_PEER + 3)
        .chain([9999])
        .filter(|n| *n != 5)
    {
        assert!(harness.received(a, cid(n)), "{n}");
    }
    let peer = &harness.wants.peers[&a];
    assert!(peer.requests.is_empty() && peer.denied.is_empty() && peer.backlog.is_empty());
    assert!(harness.wants.timers.is_empty());
}

#[test]
fn missing_block_is_reported_once_per_round() {
    let [a, b] = peers();
    let missed = |harness: &mut Harness| {
        harness
            .out
            .drain(..)
            .filter(|effect| matches!(effect, Effect::Missing { .. }))
            .count()
    };
    let mut alone = Harness::new();
    alone.wants(cid(1), &[]);
    assert_eq!(missed(&mut alone), 1);
    let mut harness = Harness::with(&[a, b]);
    harness.wants(cid(1), &[]).on_presence(a, cid(1), false);
    assert_eq!(missed(&mut harness), 0);
    harness
        .on_presence(b, cid(1), false)
        .on_presence(a, cid(1), false);
    assert_eq!(missed(&mut harness), 1);
    harness
        .after(REBROADCAST_EVERY + FAILOVER_TIMEOUT)
        .on_presence(a, cid(1), false)
        .on_presence(b, cid(1), true);
    assert_eq!(missed(&mut harness), 0);
    harness.on_presence(b, cid(1), false);
    assert_eq!(missed(&mut harness), 1);
}

#[test]
fn limited_want_reaches_other_peers_only_while_an_unlimited_fetch_shares_it() {
    let [member, stranger, late] = peers();
    let mut harness = Harness::with(&[member, stranger]);
    let only = Some(BTreeSet::from([member]));
    let asked = |harness: &mut Harness| -> BTreeSet<PeerId> {
        harness.now += 2 * REBROADCAST_EVERY;
        harness.wants.on_timer(harness.now, &mut harness.out);
        let peer = |effect| {
            if let Effect::Request { peer, .. } = effect {
                Some(peer)
            } else {
                None
            }
        };
        harness.out.drain(..).filter_map(peer).collect()
    };
    // The stranger is both the last sender and a likely provider.
    harness
        .wants(cid(0), &[stranger])
        .received(stranger, cid(0));
    harness.out.clear();
    harness.wants.wanted(
        cid(1),
        SessionId::unique(),
        &[stranger],
        only.clone(),
        harness.now,
        &mut harness.out,
    );
    harness.on_presence(member, cid(1), false);
    assert!(harness.out.contains(&Effect::Missing { cid: cid(1) }));
    harness
        .wants
        .peer_up(late, Relation::Member, harness.now, &mut harness.out);
    assert_eq!(Some(asked(&mut harness)), only);

    harness.wants(cid(1), &[]);
    assert_eq!(asked(&mut harness).len(), 3);
    harness
        .wants
        .limit(&cid(1), only.clone(), harness.now, &mut harness.out);
    assert!(harness.out.contains(&Effect::Cancel {
        peer: stranger,
        cid: cid(1)
    }));
    assert_eq!(Some(asked(&mut harness)), only);
}
