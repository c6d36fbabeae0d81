//! Detection of a TLS ClientHello on a plain HTTP port.
//!
//! A ClientHello may contain no line feed, so a line-based parser could wait forever. The server
//! instead reads to the end of the first TLS record and responds with 400, which lets the client
//! report that the server speaks plain HTTP.

/// Length of a TLS record header: content type, version and length.
const TLS_HEADER_LEN: usize = 5;
/// Length of an SSL 2 record header, including the message type.
const SSL2_HEADER_LEN: usize = 3;

/// Returns how many bytes of the first TLS record are still missing, or `None` if `input` does not
/// look like TLS.
pub(super) fn missing_bytes(input: &[u8]) -> Option<usize> {
    let length = |high: u8, low: u8| usize::from(u16::from_be_bytes([high, low]));
    let record_len = match *input {
        [22] | [22, 3] | [22, 3, _] | [22, 3, _, _] => TLS_HEADER_LEN,
        [22, 3, _, high, low, ..] => TLS_HEADER_LEN + length(high, low),
        // The length of an SSL 2 record includes its message type, which is 1 for a ClientHello.
        [0x80..=0xff] | [0x80..=0xff, _] => SSL2_HEADER_LEN,
        [high @ 0x80..=0xff, low, 1, ..] => SSL2_HEADER_LEN - 1 + length(high & 0x7f, low),
        _ => return None,
    };
    Some(record_len.saturating_sub(input.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_hello_is_detected_from_any_prefix() {
        let hello = [&[22, 3, 1, 0, 4][..], &[1, 0, 0, 0]].concat();
        let lacks: Vec<_> = (1..=hello.len())
            .map(|n| missing_bytes(&hello[..n]))
            .collect();
        assert_eq!(lacks, [4, 3, 2, 1, 4, 3, 2, 1, 0].map(Some));
        assert_eq!(missing_bytes(&[&hello[..], b"more"].concat()), Some(0));
        let old = [0x80, 4, 1, 3, 1, 0];
        let lacks: Vec<_> = (1..=old.len()).map(|n| missing_bytes(&old[..n])).collect();
        assert_eq!(lacks, [2, 1, 3, 2, 1, 0].map(Some));
    }

    #[test]
    fn other_input_is_not_a_client_hello() {
        for input in [
            &b""[..],
            b"G",
            b"GET / HTTP/1.1\r\n",
            b"\r\n",
            &[21, 3, 1, 0, 2],
            &[22, 9],
            &[0x80, 4, 2],
        ] {
            assert_eq!(missing_bytes(input), None, "{input:?}");
        }
    }
}
