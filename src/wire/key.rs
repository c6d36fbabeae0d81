//! Text encoding of the CRDT set's keys and ids. Both are `/` followed by base32: a key encodes a
//! pinned CID, and an id encodes the multihash of a DAG node.

use cluster_types::Cid;
use data_encoding::BASE32_NOPAD;

use super::pin_pb::parse_cid;

/// Encodes bytes as `/` followed by upper-case base32 without padding.
pub fn encode_key(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(1 + BASE32_NOPAD.encode_len(bytes.len()));
    text.push('/');
    BASE32_NOPAD.encode_append(bytes, &mut text);
    text
}

/// Reverses [`encode_key`]. Returns `None` if the text is not in that format.
pub fn decode_key(text: &[u8]) -> Option<Vec<u8>> {
    BASE32_NOPAD.decode(text.strip_prefix(b"/")?).ok()
}

/// Returns the CRDT key of a pinned CID.
pub fn of_cid(cid: &Cid) -> String {
    encode_key(&cid.to_bytes())
}

/// Parses the CID in a CRDT key.
pub fn to_cid(key: &[u8]) -> Option<Cid> {
    parse_cid(&decode_key(key)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_base32_of_the_cid() {
        let cid: Cid = "QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR"
            .parse()
            .unwrap();
        let key = of_cid(&cid);
        assert_eq!(
            key,
            "/CIQMHRDTH3EK77IGZ6PJ75IP7RV42LWILJQXAACLW4EWNHBR32KDSGQ"
        );
        assert_eq!(to_cid(key.as_bytes()), Some(cid));
        for odd in [
            "",
            "/",
            "/no",
            "/CIQ1",
            "CIQMHRDTH3EK77IGZ6PJ75IP7RV42LWILJQXAACLW4EWNHBR32KDSGQ",
        ] {
            assert_eq!(to_cid(odd.as_bytes()), None, "{odd}");
        }
    }

    #[test]
    fn keys_of_every_length_survive_a_round_trip() {
        for length in 0..70usize {
            let bytes: Vec<u8> = (0..length).map(|i| (i * 37 + length) as u8).collect();
            assert_eq!(decode_key(encode_key(&bytes).as_bytes()), Some(bytes));
        }
        assert_eq!(decode_key(b"/AB"), None, "bits left over");
    }
}
