//! The first bytes of a client that speaks TLS, seen where plain HTTP is expected.
//!
//! They hold no line end for certain, so a reader of lines would wait for the rest of one. [`left`] is how much of
//! them is still to come; the refusal after that makes a client report plain HTTP.

/// Header of a record: kind, version, length.
const RECORD: usize = 5;
/// Header of an SSL 2 record, its kind included.
const OLD_RECORD: usize = 3;

/// How many bytes the first record still lacks; `None` is no TLS, as far as can be seen.
pub(super) fn left(input: &[u8]) -> Option<usize> {
    let length = |high: u8, low: u8| usize::from(u16::from_be_bytes([high, low]));
    let whole = match *input {
        [22] | [22, 3] | [22, 3, _] | [22, 3, _, _] => RECORD,
        [22, 3, _, high, low, ..] => RECORD + length(high, low),
        // the length of an SSL 2 record counts its kind, 1 for a hello
        [0x80..=0xff] | [0x80..=0xff, _] => OLD_RECORD,
        [high @ 0x80..=0xff, low, 1, ..] => OLD_RECORD - 1 + length(high & 0x7f, low),
        _ => return None,
    };
    Some(whole.saturating_sub(input.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hello_is_seen_from_its_first_byte_to_its_last() {
        let hello = [&[22, 3, 1, 0, 4][..], &[1, 0, 0, 0]].concat();
        let lacks: Vec<_> = (1..=hello.len()).map(|n| left(&hello[..n])).collect();
        assert_eq!(lacks, [4, 3, 2, 1, 4, 3, 2, 1, 0].map(Some));
        assert_eq!(left(&[&hello[..], b"more"].concat()), Some(0));
        let old = [0x80, 4, 1, 3, 1, 0];
        let lacks: Vec<_> = (1..=old.len()).map(|n| left(&old[..n])).collect();
        assert_eq!(lacks, [2, 1, 3, 2, 1, 0].map(Some));
    }

    #[test]
    fn requests_and_other_bytes_are_no_hello() {
        for input in
            [&b""[..], b"G", b"GET / HTTP/1.1\r\n", b"\r\n", &[21, 3, 1, 0, 2], &[22, 9], &[0x80, 4, 2]]
        {
            assert_eq!(left(input), None, "{input:?}");
        }
    }
}
