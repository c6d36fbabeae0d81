//! Parsing, formatting and JSON encoding of peer IDs, compatible with go-libp2p.

pub use libp2p_identity::PeerId;
use serde::{Serialize, Serializer};

use super::DecodeError;
use super::base::Text;
use super::cid::{CidError, Multihash, parse_base58_hash, parse_cid};
use super::memo::{Memo, memo, with_text};

/// Multicodec code of a CID that represents a libp2p public key.
pub(super) const LIBP2P_KEY: u64 = 0x72;

/// Text that is no peer ID. The messages are those of go-libp2p.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PeerIdError {
    #[error("failed to parse peer ID: {0}")]
    Hash(DecodeError),
    #[error("failed to parse peer ID: {0}")]
    Cid(CidError),
    #[error("can't convert CID of type {} to a peer ID", codec_name(*.0))]
    Codec(u64),
}

/// Parses a peer ID in base58 or CID form.
pub fn parse_peer_id(text: &str) -> Result<PeerId, PeerIdError> {
    peer_of_hash(parse_peer_hash(text)?).map_err(PeerIdError::Hash)
}

/// Returns the multihash in either form of a peer ID, without checking its hash function.
pub(super) fn parse_peer_hash(text: &str) -> Result<Multihash, PeerIdError> {
    // In base58, a sha2-256 multihash starts with `Qm`, and an identity multihash with `1`.
    if text.starts_with("Qm") || text.starts_with('1') {
        return parse_base58_hash(text.as_bytes()).map_err(PeerIdError::Hash);
    }

    let cid = parse_cid(text).map_err(PeerIdError::Cid)?;
    if cid.codec() != LIBP2P_KEY {
        return Err(PeerIdError::Codec(cid.codec()));
    }
    Ok(*cid.hash())
}

pub(super) fn peer_of_hash(hash: Multihash) -> Result<PeerId, DecodeError> {
    PeerId::from_multihash(hash).map_err(|hash| match hash.code() {
        0 => DecodeError::PeerKeyTooLong(hash.size()),
        code => DecodeError::PeerHash(code),
    })
}

/// Formats a codec as a quoted name, like go-multicodec. Uncommon codecs are shown as numbers.
fn codec_name(codec: u64) -> String {
    let name = match codec {
        0x51 => "cbor",
        0x55 => "raw",
        0x70 => "dag-pb",
        0x71 => "dag-cbor",
        0x78 => "git-raw",
        0x129 => "dag-json",
        0x202 => "car",
        0x200 => "json",
        _ => return format!("\"Code({codec})\""),
    };
    format!("\"{name}\"")
}

/// Formats a peer ID in base58 without allocating.
pub(crate) fn peer_text(peer: &PeerId) -> Text {
    let mut bytes = [0; 96];
    let len = AsRef::<Multihash>::as_ref(peer)
        .write(&mut bytes[..])
        .unwrap_or(0);

    let mut text = Text::new();
    text.push_base58(&bytes[..len]);
    text
}

thread_local! {
    static TEXTS: Memo<PeerId> = const { memo() };
}

/// Calls `read` with the text of a peer ID. Recent results are cached, because base58 encoding is
/// slow.
pub(super) fn with_peer_text<R>(peer: &PeerId, read: impl FnOnce(&str) -> R) -> R {
    let digest = AsRef::<Multihash>::as_ref(peer).digest();
    with_text(&TEXTS, digest, peer, || peer_text(peer).to_string(), read)
}

/// Serialises a peer ID as a JSON string, and `None` as the empty string.
pub(super) struct PeerJson<'a>(pub(super) Option<&'a PeerId>);

impl Serialize for PeerJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(peer) = self.0 else {
            return serializer.serialize_str("");
        };
        with_peer_text(peer, |text| serializer.serialize_str(text))
    }
}

/// Serialises a list of peer IDs as JSON, and `None` as `null`.
pub(super) struct PeersJson<'a>(pub(super) Option<&'a [PeerId]>);

impl Serialize for PeersJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(peers) => serializer.collect_seq(peers.iter().map(|peer| PeerJson(Some(peer)))),
            None => serializer.serialize_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_ids_are_read_in_both_forms() {
        let text = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";
        let cases = [text, "QmXZrtE5jQwXNqCJMfHUTQkvhQ4ZAnqMnmzFMJfLewuabc"];
        for input in cases {
            match parse_peer_id(input) {
                Ok(peer) => {
                    assert_eq!(&*peer_text(&peer), input);
                    let cid = cid::Cid::new_v1(LIBP2P_KEY, *peer.as_ref()).to_string();
                    assert_eq!(parse_peer_id(&cid), Ok(peer), "{cid}");
                }
                Err(error) => panic!("{input}: {error}"),
            }
        }
    }

    #[test]
    fn cached_peer_texts_are_correct() {
        let peers: Vec<PeerId> = (0..20u8)
            .map(|n| {
                PeerId::from_multihash(multihash::Multihash::wrap(0x12, &[n; 32]).unwrap()).unwrap()
            })
            .collect();
        for _ in 0..3 {
            for peer in peers.iter().chain(peers.iter().rev()).chain(&peers[..3]) {
                assert_eq!(&*peer_text(peer), peer.to_string());
                with_peer_text(peer, |text| assert_eq!(text, peer.to_string()));
            }
        }
    }

    #[test]
    fn invalid_peer_id_errors_match_go() {
        let cases = [
            ("", "failed to parse peer ID: invalid cid: cid too short"),
            ("x", "failed to parse peer ID: invalid cid: cid too short"),
            (
                "abc",
                "failed to parse peer ID: invalid cid: selected encoding not supported",
            ),
            (
                "Qm",
                "failed to parse peer ID: length greater than remaining number of bytes in buffer",
            ),
            (
                "1",
                "failed to parse peer ID: multihash too short. must be >= 2 bytes",
            ),
            ("1O", "failed to parse peer ID: input isn't valid multihash"),
            (
                "bafkreiardpf2hbld7fyvfdcq2gqfdgg4jffzwwaur5ht3uubb57ueqra4m",
                "can't convert CID of type \"raw\" to a peer ID",
            ),
        ];
        for (input, expected) in cases {
            assert_eq!(
                parse_peer_id(input).unwrap_err().to_string(),
                expected,
                "{input}"
            );
        }
    }
}
