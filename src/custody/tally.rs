//! Counts the replicas that stay. Peers that use the same daemon have one replica between them.

use cluster_types::PeerId;

use super::{Intent, Witness};

/// Why the copy on a staying peer does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// The peer is drained, is being removed or is in maintenance.
    Departing,
    /// The peer or its daemon has not responded.
    Silent,
    /// The peer does not know that the pin is allocated to it.
    Unallocated,
    /// The peer has no complete, pinned copy.
    Lacking,
    /// The peer is not trusted, and no further untrusted replica may count.
    Untrusted,
    /// The peer has not said which daemon it uses.
    UnknownDaemon,
    /// The replica has been counted for this other peer, which uses the same daemon.
    SharedWith(PeerId),
}

/// The staying peers, divided into those whose replicas count and the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// One peer for each replica that counts.
    pub counted: Vec<PeerId>,
    pub flaws: Vec<(PeerId, Flaw)>,
}

impl Tally {
    /// Counts the replicas on `staying`, of which at most `max_untrusted` may be on untrusted
    /// peers.
    pub fn of(intent: Intent, staying: &[Witness], max_untrusted: usize) -> Self {
        // A shared daemon is counted for a trusted peer. An unknown daemon may be any of the
        // others, so it comes last and counts only alone.
        let mut ordered: Vec<&Witness> = staying.iter().collect();
        ordered.sort_by_key(|witness| (witness.daemon.is_none(), !witness.is_trusted));

        let mut counted: Vec<&Witness> = Vec::new();
        let mut flaws = Vec::new();
        let mut n_untrusted = 0;
        for witness in ordered {
            let twin = counted.iter().find(|other| other.daemon == witness.daemon);
            let flaw = match (intent.flaw_of(witness), twin) {
                (Some(flaw), _) => Some(flaw),
                _ if witness.daemon.is_none() && !counted.is_empty() => Some(Flaw::UnknownDaemon),
                (None, Some(twin)) => Some(Flaw::SharedWith(twin.peer)),
                _ if !witness.is_trusted && n_untrusted >= max_untrusted => Some(Flaw::Untrusted),
                (None, None) => None,
            };

            if let Some(flaw) = flaw {
                flaws.push((witness.peer, flaw));
            } else {
                n_untrusted += usize::from(!witness.is_trusted);
                counted.push(witness);
            }
        }

        Self {
            counted: counted.iter().map(|witness| witness.peer).collect(),
            flaws,
        }
    }

    /// Returns why the copy on a peer does not count.
    pub fn flaw_of(&self, peer: &PeerId) -> Option<Flaw> {
        let found = self.flaws.iter().find(|(flawed, _)| flawed == peer);
        found.map(|(_, flaw)| *flaw)
    }
}
