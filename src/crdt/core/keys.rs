//! Database encoding of set keys and add ids.
//!
//! Keys and ids are normally a slash followed by base32 ([`wire::key`]), but other peers may write
//! any text. [`Table::Values`](store::Table) is keyed by the text, so that pins are listed in the
//! same order as in Go. The tables of adds and tombstones are keyed by a *pair* of key and id, in
//! which base32 is packed back into bytes.

use std::borrow::Cow;

use wire::key::{decode_key, encode_key};

/// Tag of a key or id that is stored as the bytes of its decoded base32.
const PACKED: u8 = 1;

/// Tag of a key or id that is stored as plain text.
const PLAIN: u8 = 0;

/// Normalizes a key as go-datastore does: one leading slash, and no empty, `.` or `..` segments.
pub fn clean(key: &str) -> Cow<'_, str> {
    if is_clean(key) {
        return Cow::Borrowed(key);
    }

    let mut parts = Vec::new();
    for part in key.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    Cow::Owned(format!("/{}", parts.join("/")))
}

fn is_clean(key: &str) -> bool {
    match key.as_bytes() {
        [b'/', rest @ ..] if rest.iter().all(|b| !matches!(b, b'/' | b'.')) => true,
        [b'/', ..] => key[1..]
            .split('/')
            .all(|part| !matches!(part, "" | "." | "..")),
        _ => false,
    }
}

fn pack(text: &str, out: &mut Vec<u8>) {
    match decode_key(text.as_bytes()) {
        Some(bytes) => {
            out.push(PACKED);
            out.extend_from_slice(&bytes);
        }
        None => {
            out.push(PLAIN);
            out.extend_from_slice(text.as_bytes());
        }
    }
}

/// Returns the prefix of the database keys of all adds and tombstones of `key`, which no other key
/// shares. It is the length of the binary-encoded key (one byte, or 255 followed by four bytes),
/// then that encoded key.
pub fn pair_prefix(key: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(2 + key.len() + 40);
    out.push(0);
    pack(key, &mut out);

    match u8::try_from(out.len() - 1) {
        Ok(length) if length < 0xff => out[0] = length,
        _ => {
            let length = u32::try_from(out.len() - 1)
                .unwrap_or(u32::MAX)
                .to_be_bytes();
            out[0] = 0xff;
            out.splice(1..1, length);
        }
    }
    out
}

/// Encodes the database key of an add or tombstone: the set key's prefix followed by the
/// binary-encoded add id.
pub fn pair(prefix: &[u8], id: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(prefix.len() + 1 + id.len());
    out.extend_from_slice(prefix);
    pack(id, &mut out);
    out
}

/// Encodes the database key of an add or tombstone whose id is the multihash of a DAG node.
pub fn pair_of_node(mut prefix: Vec<u8>, multihash: &[u8]) -> Vec<u8> {
    prefix.push(PACKED);
    prefix.extend_from_slice(multihash);
    prefix
}

/// Returns the DAG node multihash in the database key of an add or tombstone, or `None` if the add
/// id is plain text.
pub fn node_of_pair(packed_id: &[u8]) -> Option<&[u8]> {
    match packed_id {
        [PACKED, multihash @ ..] => Some(multihash),
        _ => None,
    }
}

/// Decodes an id or key from its binary database encoding back to text.
pub fn id_of_pair(packed_id: &[u8]) -> Option<String> {
    match packed_id {
        [PACKED, bytes @ ..] => Some(encode_key(bytes)),
        [_, text @ ..] => String::from_utf8(text.to_vec()).ok(),
        [] => None,
    }
}

/// Splits the database key of an add or tombstone into the set key and the add id, both still
/// binary-encoded.
pub(super) fn split_pair(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = pair.split_first()?;
    if *length < 0xff {
        return rest.split_at_checked(usize::from(*length));
    }

    let (length, rest) = rest.split_first_chunk::<4>()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

/// Decodes the database key of an add or tombstone into the set key and the add id as text.
pub(super) fn texts_of_pair(pair: &[u8]) -> Option<(String, String)> {
    let (key, id) = split_pair(pair)?;
    Some((id_of_pair(key)?, id_of_pair(id)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_cleaned_as_paths() {
        for (key, cleaned) in [
            ("/a", "/a"),
            ("a", "/a"),
            ("/a//b/", "/a/b"),
            ("/a/./b/../c", "/a/c"),
            ("", "/"),
            ("/", "/"),
            ("/a.b", "/a.b"),
        ] {
            assert_eq!(clean(key), cleaned, "{key}");
        }
    }

    #[test]
    fn pairs_of_a_key_are_distinguished_from_those_of_longer_keys() {
        let texts = [
            "/",
            "/a",
            "/a/b",
            "/AFKREI",
            "/AFKREIAA",
            &format!("/{}", "x".repeat(300)),
        ];
        let prefixes: Vec<_> = texts.iter().map(|text| pair_prefix(text)).collect();
        for (i, a) in prefixes.iter().enumerate() {
            for b in &prefixes[i + 1..] {
                assert!(!a.starts_with(b) && !b.starts_with(a));
            }
            for id in [
                "/CIQO4PNZCNR3O4PO6WNREKBAN664UIMDBSINA7B3X5HRVUWNX2PVDSQ",
                "any/thing",
                "",
            ] {
                assert_eq!(id_of_pair(&pair(a, id)[a.len()..]).as_deref(), Some(id));
                assert_eq!(
                    texts_of_pair(&pair(a, id)),
                    Some((texts[i].to_owned(), id.to_owned()))
                );
            }
        }
    }
}
