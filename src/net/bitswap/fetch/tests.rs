//! Tests of bitswap request scheduling.

use multihash_codetable::{Code, MultihashDigest as _};

use super::*;

fn cid(n: usize) -> Cid {
    Cid::new_v1(0x70, Code::Sha2_256.digest(&n.to_be_bytes()))
}

fn peers<const N: usize>() -> [PeerId; N] {
    let mut peers = [(); N].map(|()| PeerId::random());
    peers.sort_unstable();
    peers
}

/// Drives the scheduler with a simulated clock. `sent` shows each effect as one character: `B` for WANT_BLOCK, `H` for
/// WANT_HAVE, `-` for CANCEL, and `.` for a want that the peer has satisfied.
struct Play {
    wants: Wants,
    now: Instant,
    out: Vec<Effect>,
}

impl Play {
    fn new() -> Self {
        Self { wants: Wants::default(), now: Instant::now(), out: Vec::new() }
    }

    fn with(peers: &[PeerId]) -> Self {
        let mut play = Self::new();
        for peer in peers {
            play.wants.peer_up(*peer, play.now, &mut play.out);
        }
        play
    }

    fn wants(&mut self, cid: Cid, likely: &[PeerId]) -> &mut Self {
        self.wants.wanted(cid, likely, self.now, &mut self.out);
        self
    }

    fn on_presence(&mut self, peer: PeerId, cid: Cid, has: bool) -> &mut Self {
        self.wants.on_presence(peer, &cid, has, self.now, &mut self.out);
        self
    }

    fn received(&mut self, peer: PeerId, cid: Cid) -> bool {
        self.wants.received(peer, &cid, self.now, &mut self.out)
    }

    fn after(&mut self, pause: Duration) -> &mut Self {
        let until = self.now + pause;
        while let Some(at) = self.wants.next_look()
            && at <= until
        {
            self.now = at;
            self.wants.look(at, &mut self.out);
        }
        self.now = until;
        self
    }

    fn sent(&mut self) -> Vec<(PeerId, char)> {
        let sent = self.out.drain(..).filter_map(|effect| match effect {
            Effect::Ask { peer, want: Want::Block, .. } => Some((peer, 'B')),
            Effect::Ask { peer, want: Want::Have, .. } => Some((peer, 'H')),
            Effect::Cancel { peer, .. } => Some((peer, '-')),
            Effect::Forget { peer, .. } => Some((peer, '.')),
            Effect::Missing { .. } => None,
        });
        sent.collect()
    }
}

#[test]
fn the_likely_peer_has_a_head_start_and_the_giver_is_likely() {
    let [a, b, c] = peers();
    let mut play = Play::with(&[a, b, c]);
    assert_eq!(play.wants(cid(1), &[b]).sent(), [(b, 'B')]);
    assert_eq!(play.after(HEAD_START / 2).sent(), []);
    assert_eq!(play.after(HEAD_START / 2).sent(), [(a, 'H'), (c, 'H')]);
    assert!(play.received(b, cid(1)) && !play.received(b, cid(1)));
    assert_eq!(play.sent(), [(a, '-'), (b, '.'), (c, '-')]);
    assert_eq!(play.wants(cid(2), &[]).sent(), [(b, 'B')]);
    // After a DONT_HAVE from the first peer, all other peers are asked immediately.
    assert_eq!(play.on_presence(b, cid(2), false).sent(), [(a, 'H'), (c, 'H')]);
    assert_eq!(play.wants.next_look(), Some(play.now + HEAD_START));
    play.wants.given_up(&cid(2), play.now, &mut play.out);
    assert_eq!(play.sent(), [(a, '-'), (b, '-'), (c, '-')]);
    assert_eq!(play.wants.next_look(), None);
    assert!(play.wants.peers.values().all(|peer| peer.asks.is_empty() && peer.idle.is_empty()));
}

#[test]
fn of_those_that_have_it_one_after_the_other_is_asked() {
    let [a, b, c] = peers();
    let mut play = Play::with(&[a, b, c]);
    assert_eq!(play.wants(cid(1), &[]).sent(), [(a, 'H'), (b, 'H'), (c, 'H')]);
    assert_eq!(play.on_presence(b, cid(1), true).sent(), [(b, 'B')]);
    assert_eq!(play.on_presence(c, cid(1), true).sent(), []);
    // If the asked peer is silent for a second, the next peer that sent HAVE is asked.
    assert_eq!(play.after(PATIENCE).sent(), []);
    assert_eq!(play.after(PATIENCE).sent(), [(c, 'B')]);
    assert_eq!(play.on_presence(c, cid(1), false).sent(), []);
    assert_eq!(play.on_presence(a, cid(1), true).sent(), [(a, 'B')]);
    // A block that arrives after the timeout is still accepted.
    assert!(play.received(b, cid(1)));
    assert_eq!(play.sent(), [(a, '-'), (b, '.'), (c, '-')]);
}

#[test]
fn a_silent_peer_comes_last_until_it_answers() {
    let [a, b] = peers();
    let mut play = Play::with(&[a, b]);
    play.wants(cid(1), &[a]).after(Duration::from_secs(6)).sent();
    assert!(play.received(b, cid(1)));
    play.sent();
    assert_eq!(play.wants(cid(2), &[a]).sent(), [(b, 'B')]);
    play.on_presence(a, cid(2), true);
    assert_eq!(play.sent(), [], "a HAVE from a peer that was not asked is ignored");
    assert!(play.received(a, cid(2)));
    play.sent();
    assert_eq!(play.wants(cid(3), &[a]).sent(), [(a, 'B')]);
}

#[test]
fn the_question_is_repeated_and_newcomers_are_asked() {
    let [a, b, c] = peers();
    let mut play = Play::new();
    assert_eq!(play.wants(cid(1), &[c]).after(HEAD_START).sent(), []);
    play.wants.peer_up(a, play.now, &mut play.out);
    assert_eq!(play.sent(), [(a, 'B')]);
    play.on_presence(a, cid(1), false);
    play.wants.peer_up(b, play.now, &mut play.out);
    play.wants.peer_up(c, play.now, &mut play.out);
    play.wants.peer_up(c, play.now, &mut play.out);
    assert_eq!(play.sent(), [(b, 'H'), (c, 'B')]);
    play.on_presence(b, cid(1), false).on_presence(c, cid(1), false);
    assert_eq!(play.after(Duration::from_secs(10)).sent(), []);
    assert_eq!(play.after(Duration::from_secs(6)).sent(), [(a, 'B'), (b, 'H'), (c, 'B')]);
    play.wants.peer_down(&a, play.now, &mut play.out);
    assert_eq!(play.sent(), []);
    assert_eq!(play.after(REPEAT_EVERY).sent(), [(b, 'H'), (c, 'B')]);
    // If the only asked peer disconnects, the want is broadcast.
    let mut play = Play::with(&[a, b]);
    assert_eq!(play.wants(cid(1), &[a]).sent(), [(a, 'B')]);
    play.wants.peer_down(&a, play.now, &mut play.out);
    assert_eq!(play.sent(), [(b, 'H')]);
}

#[test]
fn a_peer_is_asked_for_no_more_than_it_remembers() {
    let [a] = peers();
    let mut play = Play::with(&[a]);
    for n in 0..MAX_ASKS_PER_PEER + 3 {
        play.wants(cid(n), &[a]);
    }
    assert_eq!(play.sent().len(), MAX_ASKS_PER_PEER);
    // A received block frees a slot for the next request in the backlog.
    assert!(play.received(a, cid(5)));
    assert_eq!(play.sent(), [(a, '.'), (a, 'B')]);
    // A DONT_HAVE also frees a slot, because the denied request is cancelled.
    assert_eq!(play.on_presence(a, cid(6), false).sent(), [(a, '-'), (a, 'B')]);
    play.on_presence(a, cid(7), false);
    assert_eq!(play.sent(), [(a, '-'), (a, 'B')]);
    assert_eq!(play.on_presence(a, cid(8), false).sent(), []);
    assert_eq!(play.wants(cid(9999), &[a]).sent(), [(a, '-'), (a, 'B')]);
    assert_eq!(play.wants.peers[&a].asks.len(), MAX_ASKS_PER_PEER);
    assert!(play.wants.peers[&a].backlog.is_empty());
    // Eventually every want can be satisfied, and no state is left.
    for _ in 0..4 {
        play.after(REPEAT_EVERY);
    }
    for n in (0..MAX_ASKS_PER_PEER + 3).chain([9999]).filter(|n| *n != 5) {
        assert!(play.received(a, cid(n)), "{n}");
    }
    let peer = &play.wants.peers[&a];
    assert!(peer.asks.is_empty() && peer.idle.is_empty() && peer.backlog.is_empty());
    assert!(play.wants.timers.is_empty());
}

#[test]
fn that_no_peer_has_a_block_is_reported_once_per_round() {
    let [a, b] = peers();
    let missed = |play: &mut Play| {
        play.out.drain(..).filter(|effect| matches!(effect, Effect::Missing { .. })).count()
    };
    let mut alone = Play::new();
    alone.wants(cid(1), &[]);
    assert_eq!(missed(&mut alone), 1);
    let mut play = Play::with(&[a, b]);
    play.wants(cid(1), &[]).on_presence(a, cid(1), false);
    assert_eq!(missed(&mut play), 0);
    play.on_presence(b, cid(1), false).on_presence(a, cid(1), false);
    assert_eq!(missed(&mut play), 1);
    assert!(play.wants.was_wanted(&cid(1)) && !play.wants.was_wanted(&cid(2)));
    play.after(REPEAT_EVERY + PATIENCE).on_presence(a, cid(1), false).on_presence(b, cid(1), true);
    assert_eq!(missed(&mut play), 0);
    play.on_presence(b, cid(1), false);
    assert_eq!(missed(&mut play), 1);
    play.wants.given_up(&cid(1), play.now, &mut play.out);
    assert!(play.wants.was_wanted(&cid(1)));
}
