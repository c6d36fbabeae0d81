//! Length limits for the text form of CIDs, peer IDs and multiaddresses.
//!
//! Decoding base58, base36 or base10 takes quadratic time, so every parser checks the length first.

use std::borrow::Cow;

/// Maximum text length of a CID, peer ID, IPNS name or certificate hash. A CID with the largest
/// inline block that Kubo accepts (128 bytes) takes about 280 bytes in hexadecimal, and a DNS name
/// takes at most 253.
pub const MAX_ID_BYTES: usize = 1024;

/// Maximum text length of a multiaddress. A relayed WebTransport address takes about 400 bytes.
pub(super) const MAX_MULTIADDR_BYTES: usize = 4096;

/// Number of characters of overlong input that an error message shows.
const EXCERPT_CHARS: usize = 64;

/// Text that exceeds one of the limits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the text has {n_bytes} bytes, and the limit is {limit}")]
pub struct TooLong {
    n_bytes: usize,
    limit: usize,
}

/// Rejects text that is too long to be a CID, peer ID or IPNS name. Call this before passing
/// untrusted text to a third-party parser.
pub fn check_id_length(text: impl AsRef<[u8]>) -> Result<(), TooLong> {
    check_length(text.as_ref(), MAX_ID_BYTES)
}

pub(super) fn check_length(text: &[u8], limit: usize) -> Result<(), TooLong> {
    let n_bytes = text.len();
    if n_bytes > limit {
        return Err(TooLong { n_bytes, limit });
    }
    Ok(())
}

/// Shortens `text` for an error message if it is longer than [`MAX_ID_BYTES`].
pub fn excerpt(text: &str) -> Cow<'_, str> {
    if text.len() <= MAX_ID_BYTES {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().take(EXCERPT_CHARS).chain(['…']).collect())
}

#[cfg(test)]
mod tests {
    use multibase::Base;
    use serde_json::json;

    use super::*;
    use crate::go::path::{ContentPath, InvalidPath, parse_below_ipfs};
    use crate::go::query::Query;
    use crate::model::{
        Cid, EventFilter, Id, Pin, PinOptions, PinQuery, parse_cid, parse_multiaddr, parse_peer_id,
    };

    const PEER: &str = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";

    fn parse_path(text: &str) -> Result<String, InvalidPath> {
        parse_below_ipfs(text, false, parse_cid)
    }

    fn query(key: &str, value: &str) -> Query {
        let mut query = Query::default();
        query.set(key, value);
        query
    }

    #[track_caller]
    fn check_refused<T>(result: Result<T, impl ToString>, limit: usize) {
        let error = result
            .err()
            .map(|error| error.to_string())
            .expect("the text is rejected");
        assert!(error.len() < 400, "the error has {} bytes", error.len());
        assert!(error.contains(&format!("the limit is {limit}")), "{error}");
    }

    #[test]
    fn every_parser_refuses_a_long_id_and_names_the_limit() {
        for prefix in ["z", "Z", "k", "K", "9", "b", "Qm", "1"] {
            for n_digits in [MAX_ID_BYTES, 10 * MAX_ID_BYTES, 1 << 20] {
                let text = format!("{prefix}{}", "2".repeat(n_digits));
                check_refused(parse_cid(&text), MAX_ID_BYTES);
                check_refused(parse_peer_id(&text), MAX_ID_BYTES);
                check_refused(parse_path(&text), MAX_ID_BYTES);
                for namespace in ["ipfs", "ipld", "ipns"] {
                    let path = format!("/{namespace}/{text}/a");
                    check_refused(parse_path(&path), MAX_ID_BYTES);
                    check_refused(
                        ContentPath::parse(&path, |_| Ok::<_, TooLong>(())),
                        MAX_ID_BYTES,
                    );
                }
                check_refused(PinQuery::from_query(&query("peer", &text)), MAX_ID_BYTES);
                check_refused(EventFilter::parse("", &text, ""), MAX_ID_BYTES);
                check_refused(EventFilter::parse("", "", &text), MAX_ID_BYTES);
                for key in ["pin-update", "user-allocations"] {
                    check_refused(PinOptions::from_query(&query(key, &text)), MAX_ID_BYTES);
                }
                check_refused(
                    serde_json::from_value::<Pin>(json!({ "cid": text })),
                    MAX_ID_BYTES,
                );
                check_refused(
                    serde_json::from_value::<Id>(json!({ "id": text })),
                    MAX_ID_BYTES,
                );
            }
        }
    }

    #[test]
    fn long_text_of_no_known_base_gets_the_error_of_go() {
        assert_eq!(
            parse_cid(&"a".repeat(8000)).unwrap_err().to_string(),
            "invalid cid: selected encoding not supported"
        );
    }

    #[test]
    fn long_multiaddresses_and_long_ids_in_them_are_refused() {
        for start in ["/p2p/1", "/p2p/z", "/ipfs/Qm", "/certhash/z", "/certhash/k"] {
            for (n_digits, limit) in [(MAX_ID_BYTES, MAX_ID_BYTES), (1 << 20, MAX_MULTIADDR_BYTES)]
            {
                let text = format!("{start}{}", "2".repeat(n_digits));
                check_refused(parse_multiaddr(&text), limit);
                check_refused(PinOptions::from_query(&query("origins", &text)), limit);
                check_refused(
                    serde_json::from_value::<Id>(json!({ "addresses": [text] })),
                    limit,
                );
            }
        }
    }

    /// Peers exchange addresses in binary form without a length limit, so a long one must not make
    /// a listing unreadable.
    #[test]
    fn json_may_hold_valid_multiaddress_above_limit() {
        let text = format!("/dns/{}/tcp/1/p2p/{PEER}", "a".repeat(MAX_MULTIADDR_BYTES));
        check_refused(parse_multiaddr(&text), MAX_MULTIADDR_BYTES);
        let id: Id = serde_json::from_value(json!({ "addresses": [text] })).unwrap();
        assert_eq!(id.addresses.unwrap()[0].to_string(), text);
    }

    #[test]
    fn longest_valid_inputs_are_within_limits() {
        let inline = Cid::new_v1(0x129, multihash::Multihash::wrap(0, &[0xff; 64]).unwrap());
        for base in [
            Base::Base2,
            Base::Base16Lower,
            Base::Base36Lower,
            Base::Base58Btc,
            Base::Base256Emoji,
        ] {
            assert_eq!(
                parse_cid(&multibase::encode(base, inline.to_bytes())),
                Ok(inline),
                "{base:?}"
            );
        }
        assert_eq!(
            check_id_length(multibase::encode(Base::Base16Lower, [0xff; 128 + 6])),
            Ok(())
        );
        assert_eq!(check_id_length("2".repeat(MAX_ID_BYTES)), Ok(()));
        let file = format!("{inline}/{}", "a".repeat(2 * MAX_ID_BYTES));
        assert_eq!(parse_path(&file), Ok(format!("/ipfs/{file}")));
        assert!(parse_multiaddr(&format!("/dns/{}", "a".repeat(MAX_MULTIADDR_BYTES - 5))).is_ok());
    }
}
