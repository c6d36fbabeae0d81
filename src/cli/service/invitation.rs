//! The invitation, which `invite` prints and `up` reads: a version prefix, followed by JSON in
//! URL-safe base64.
//!
//! The invitation contains the cluster secret. No error message quotes it, and its types do not
//! implement `Debug`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_compat::config::{Config, Consensus, Writes};
use cluster_compat::types::{Multiaddr, PeerId, parse_multiaddr, parse_peer_id};
use libp2p::multiaddr::Protocol;
use serde::{Deserialize, Serialize};

/// The beginning of every token. A change of the format needs a new number.
pub(super) const PREFIX: &str = "join1_";

/// The JSON begins with this byte if writes wait for a second machine. 0.4.0 needs this byte. It
/// refuses unknown fields, but skips white space.
const TWO_MACHINES: u8 = b' ';

/// The JSON begins with this byte if the operator has turned that wait off. 0.4.0 writes neither
/// byte for its default, so the new peer then takes its own.
const ONE_MACHINE: u8 = b'\t';

/// Maximum size of an invitation. It leaves space for about 800 trusted peers.
pub(super) const MAX_BYTES: usize = 64 << 10;

/// What to do with an invitation that does not say whether the cluster is private.
pub(super) const CHOOSE_DAEMON: &str = "\
The inviting peer's IPFS daemon may be private, so choose the daemon of the new peer:
  - For Kubo, append --kubo /ip4/127.0.0.1/tcp/5001.
  - For a private embedded node, first copy the cluster's swarm.key into the peer's directory.
  - For an embedded node from which anyone can fetch the cluster's content, append --public.";

/// What a new peer needs to know in order to join a cluster.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Invitation {
    /// The inviting peer.
    pub(super) peer: PeerId,
    /// The addresses of the inviting peer, without its ID.
    pub(super) addrs: Vec<Multiaddr>,
    pub(super) secret: Option<[u8; 32]>,
    pub(super) consensus: Consensus,
    pub(super) cluster_name: String,
    /// The peers that may change the pinset. `None` means every peer that has the secret.
    pub(super) trusted_peers: Option<Vec<PeerId>>,
    /// The minimum and maximum replication factors.
    pub(super) replication: (i64, i64),
    /// The key of the private IPFS network, if the cluster has one.
    pub(super) swarm_key: Option<[u8; 32]>,
    /// Whether the inviting peer cannot tell if its daemon has a swarm key.
    pub(super) is_privacy_unknown: bool,
    /// Whether writes wait for a second machine.
    pub(super) waits_for_second_machine: bool,
}

/// The JSON form of an [`Invitation`]. Keys are in hexadecimal.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Encoded {
    peer: String,
    addrs: Vec<String>,
    secret: Option<String>,
    consensus: String,
    name: String,
    trusted: Option<Vec<String>>,
    replication: (i64, i64),
    /// Null for the public network, and absent if the network is unknown.
    #[serde(default, skip_serializing_if = "EncodedKey::is_absent")]
    swarm_key: EncodedKey,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(untagged)]
enum EncodedKey {
    Stated(Option<String>),
    #[default]
    #[serde(skip)]
    Absent,
}

impl EncodedKey {
    const fn is_absent(&self) -> bool {
        matches!(self, Self::Absent)
    }
}

impl Invitation {
    /// Writes the cluster's settings into a new configuration.
    pub(super) fn apply_to(&self, config: &mut Config) {
        config.cluster.secret = self.secret;
        config.cluster.replication_factor_min = self.replication.0;
        config.cluster.replication_factor_max = self.replication.1;
        config.crdt.cluster_name.clone_from(&self.cluster_name);
        config.crdt.trust_all = self.trusted_peers.is_none();
        config.crdt.trusted_peers = self.trusted_peers.clone().unwrap_or_default();

        config.writes.present = true;
        config.writes.value = if self.waits_for_second_machine {
            Writes::with_two_machines()
        } else {
            Writes::with_one_machine()
        };
    }

    /// Returns the addresses of the inviting peer, each ending in its ID.
    pub(super) fn bootstrap(&self) -> Vec<Multiaddr> {
        self.addrs
            .iter()
            .map(|addr| addr.clone().with(Protocol::P2p(self.peer)))
            .collect()
    }

    pub(super) fn to_token(&self) -> Result<String, String> {
        let encoded = Encoded {
            peer: self.peer.to_string(),
            addrs: self.addrs.iter().map(Multiaddr::to_string).collect(),
            secret: self.secret.map(hex::encode),
            consensus: consensus_name(self.consensus).to_owned(),
            name: self.cluster_name.clone(),
            trusted: self
                .trusted_peers
                .as_ref()
                .map(|peers| peers.iter().map(PeerId::to_string).collect()),
            replication: self.replication,
            swarm_key: if self.is_privacy_unknown {
                EncodedKey::Absent
            } else {
                EncodedKey::Stated(self.swarm_key.map(hex::encode))
            },
        };

        let mut json = serde_json::to_vec(&encoded).map_err(|cause| cause.to_string())?;
        let acknowledgement = if self.waits_for_second_machine {
            TWO_MACHINES
        } else {
            ONE_MACHINE
        };
        json.insert(0, acknowledgement);

        let token = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(json));
        if token.len() > MAX_BYTES {
            return Err(format!(
                "the invitation would exceed {MAX_BYTES} bytes; shorten trusted_peers"
            ));
        }
        Ok(token)
    }

    /// Parses an invitation, or the whole line that `invite` prints.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let refuse = |problem: &str| {
            format!(
                "the invitation {problem}. Run `ipfs-cluster-service invite` on a member, and \
                 copy all of it"
            )
        };

        let token = text
            .split_whitespace()
            .next_back()
            .ok_or_else(|| refuse("is empty"))?;
        if token.len() > MAX_BYTES {
            return Err(refuse(&format!("is longer than {MAX_BYTES} bytes")));
        }

        let body = token.strip_prefix(PREFIX);
        let body = body.ok_or_else(|| refuse(&format!("does not begin with {PREFIX}")))?;
        Self::decode(body).ok_or_else(|| refuse("is incomplete or damaged"))
    }

    /// Decodes the text after the prefix. The causes of errors are dropped, because they may quote
    /// the secret.
    fn decode(body: &str) -> Option<Self> {
        let json = URL_SAFE_NO_PAD.decode(body).ok()?;
        let encoded: Encoded = serde_json::from_slice(&json).ok()?;

        let key = |text: String| {
            let mut key = [0_u8; 32];
            hex::decode_to_slice(text, &mut key).map(|()| key)
        };
        let peers = |texts: Vec<String>| {
            texts
                .iter()
                .map(|text| parse_peer_id(text))
                .collect::<Result<Vec<PeerId>, _>>()
        };
        let addrs: Option<Vec<Multiaddr>> = encoded
            .addrs
            .iter()
            .map(|text| parse_multiaddr(text).ok())
            .collect();

        Some(Self {
            peer: parse_peer_id(&encoded.peer).ok()?,
            addrs: addrs.filter(|addrs| !addrs.is_empty())?,
            secret: encoded.secret.map(key).transpose().ok()?,
            consensus: parse_consensus(&encoded.consensus)?,
            cluster_name: encoded.name,
            trusted_peers: encoded.trusted.map(peers).transpose().ok()?,
            replication: encoded.replication,
            waits_for_second_machine: json.first() != Some(&ONE_MACHINE),
            is_privacy_unknown: encoded.swarm_key.is_absent(),
            swarm_key: match encoded.swarm_key {
                EncodedKey::Stated(text) => text.map(key).transpose().ok()?,
                EncodedKey::Absent => None,
            },
        })
    }
}

/// Returns the name of a consensus mode, as `--consensus` takes it.
pub(super) const fn consensus_name(consensus: Consensus) -> &'static str {
    match consensus {
        Consensus::Crdt => "crdt",
        Consensus::Raft => "raft",
    }
}

pub(super) fn parse_consensus(name: &str) -> Option<Consensus> {
    [Consensus::Crdt, Consensus::Raft]
        .into_iter()
        .find(|consensus| consensus_name(*consensus) == name)
}

#[cfg(test)]
mod tests {
    use cluster_compat::config::Engine;
    use libp2p::identity::Keypair;

    use super::*;

    /// A seeded xorshift generator.
    struct Rng(u64);

    impl Rng {
        fn below(&mut self, limit: usize) -> usize {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            (self.0 % limit as u64) as usize
        }

        fn key(&mut self) -> [u8; 32] {
            std::array::from_fn(|_| self.below(256) as u8)
        }

        fn peer(&mut self) -> PeerId {
            Keypair::ed25519_from_bytes(self.key())
                .unwrap()
                .public()
                .to_peer_id()
        }

        fn invitation(&mut self) -> Invitation {
            let addrs = [
                "/ip4/192.0.2.1/tcp/9096",
                "/ip6/2001:db8::1/tcp/1/ws",
                "/dns/a.example/tcp/2",
            ];
            let has_key = self.below(2) > 0;
            Invitation {
                peer: self.peer(),
                addrs: addrs[self.below(3)..]
                    .iter()
                    .map(|addr| addr.parse().unwrap())
                    .collect(),
                secret: (self.below(4) > 0).then(|| self.key()),
                consensus: [Consensus::Crdt, Consensus::Raft][self.below(2)],
                cluster_name: ["ipfs-cluster", "two \"words\"\n", "größe"][self.below(3)]
                    .to_owned(),
                trusted_peers: (self.below(2) > 0)
                    .then(|| (0..self.below(4)).map(|_| self.peer()).collect()),
                replication: [(-1, -1), (1, 3), (2, i64::MAX)][self.below(3)],
                swarm_key: has_key.then(|| self.key()),
                is_privacy_unknown: !has_key && self.below(2) > 0,
                waits_for_second_machine: self.below(2) > 0,
            }
        }
    }

    #[test]
    fn tokens_round_trip_and_need_no_quoting() {
        let mut rng = Rng(1);
        for round in 0..100 {
            let invitation = rng.invitation();
            let token = invitation.to_token().unwrap();
            assert!(
                token
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            );
            for text in [format!("ipfs-cluster-service up --join {token}\r\n"), token] {
                assert!(
                    Invitation::parse(&text).unwrap() == invitation,
                    "round {round}"
                );
            }
        }
    }

    #[test]
    fn wait_for_a_second_machine_adds_no_field_that_an_older_peer_would_refuse() {
        let fields = |waits_for_second_machine| {
            let invitation = Invitation {
                waits_for_second_machine,
                ..Rng(4).invitation()
            };
            let mut config = Config::defaults(Consensus::Crdt, Engine::Lmdb, "/".as_ref());
            invitation.apply_to(&mut config);
            assert_eq!(
                config.writes.waits_for_second_machine(),
                waits_for_second_machine
            );

            let token = invitation.to_token().unwrap();
            let json = URL_SAFE_NO_PAD.decode(&token[PREFIX.len()..]).unwrap();
            serde_json::from_slice::<serde_json::Value>(&json).unwrap()
        };

        assert_eq!(fields(true), fields(false));
    }

    #[test]
    fn invitation_with_the_default_of_0_4_0_turns_the_wait_on() {
        let token = Rng(4).invitation().to_token().unwrap();
        let json = URL_SAFE_NO_PAD.decode(&token[PREFIX.len()..]).unwrap();
        let older = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(json.trim_ascii()));

        assert!(Invitation::parse(&older).unwrap().waits_for_second_machine);
    }

    #[test]
    fn truncated_and_oversized_tokens_are_refused() {
        let token = Rng(2).invitation().to_token().unwrap();
        for length in 0..token.len() {
            assert!(
                Invitation::parse(&token[..length]).is_err(),
                "{length} bytes"
            );
        }
        let refusal = Invitation::parse(&token.repeat(MAX_BYTES / token.len() + 1))
            .err()
            .unwrap();
        assert!(refusal.contains("is longer than"), "{refusal}");
    }

    #[test]
    fn errors_about_damaged_tokens_quote_nothing() {
        let mut rng = Rng(3);
        let expected = Invitation::parse(PREFIX).err().unwrap();
        let mut n_refused = 0;
        for _ in 0..20 {
            let token = rng.invitation().to_token().unwrap();
            let json = URL_SAFE_NO_PAD.decode(&token[PREFIX.len()..]).unwrap();
            for _ in 0..100 {
                let mut damaged = json.clone();
                damaged[rng.below(json.len())] = rng.below(256) as u8;
                let token = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(damaged));
                if let Err(refusal) = Invitation::parse(&token) {
                    assert_eq!(refusal, expected);
                    n_refused += 1;
                }
            }
        }
        assert!(n_refused > 1000, "{n_refused}");
    }
}
