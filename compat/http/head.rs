//! Validation of a request head (request line and headers) by the rules of Go's net/http, before
//! hyper parses it.
//!
//! [`read`] either rejects a head or returns the framing of its body and a modified head for hyper.
//! The modified head has an extra `TE: trailers` header, without which hyper sends no trailers.
//! Bytes of the target that Go accepts but `http::Uri` rejects are percent-encoded.

use bytes::{Bytes, BytesMut};

use super::long_query::{self, MoreArgs};

/// The header that is inserted first into every HTTP/1.1 request, so that hyper sends trailers.
const TE_LINE: &[u8] = b"TE: trailers\r\n";

/// Maximum number of request headers. With [`TE_LINE`] this is 100, the most that hyper parses
/// without a heap allocation. The size limit is usually reached first.
const MAX_LINES: usize = 99;

/// How the end of a request body is determined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    /// The body has exactly this many bytes.
    Length(u64),
    /// The body uses chunked transfer coding.
    Chunked,
}

/// A request line and headers that have passed validation.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// The request line and headers, modified for hyper.
    pub bytes: BytesMut,
    /// How the request body is delimited.
    pub framing: Framing,
    /// Whether the request is a CONNECT or has an `Upgrade` header.
    pub upgrade: bool,
    /// The request target as the client sent it. Set only if it had to be percent-encoded for
    /// hyper.
    pub raw_target: Option<Bytes>,
    /// The arguments that did not fit into the target for hyper.
    pub more_args: Option<MoreArgs>,
}

/// The error response to an invalid request head. The body defaults to the status text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HeadError {
    status: &'static str,
    body: Option<&'static str>,
}

/// The response to a malformed request head.
pub(super) const BAD_REQUEST: HeadError = HeadError {
    status: "400 Bad Request",
    body: None,
};
/// The response to a request head that exceeds a size limit.
pub(super) const TOO_LARGE: HeadError = HeadError {
    status: "431 Request Header Fields Too Large",
    body: None,
};
const NO_HOST: HeadError = HeadError {
    status: "400 Bad Request: missing required Host header",
    body: None,
};
const BAD_NAME: HeadError = HeadError {
    status: "400 Bad Request: invalid header name",
    body: None,
};
const BAD_VALUE: HeadError = HeadError {
    status: "400 Bad Request: invalid header value",
    body: None,
};
const BAD_VERSION: HeadError = HeadError {
    status: "505 HTTP Version Not Supported: unsupported protocol version",
    body: None,
};
const BAD_ENCODING: HeadError = HeadError {
    status: "501 Not Implemented",
    body: Some("Unsupported transfer encoding"),
};

impl HeadError {
    /// Serialises the error response. The connection is closed after it is sent.
    pub(super) fn to_bytes(self) -> Bytes {
        let body = self.body.unwrap_or(self.status);
        let status = self.status;
        Bytes::from(format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: \
             close\r\n\r\n{body}"
        ))
    }
}

/// Returns the length of the request head at the start of `input`, or `None` if the head is
/// incomplete. The first `scanned` bytes were searched before.
pub(super) fn end_of_head(input: &[u8], scanned: usize) -> Option<usize> {
    let mut at = scanned.saturating_sub(3);
    while let Some(found) = input[at..].iter().position(|byte| *byte == b'\n') {
        let lf = at + found;
        match &input[lf + 1..] {
            [b'\n', ..] => return Some(lf + 2),
            [b'\r', b'\n', ..] => return Some(lf + 3),
            _ => at = lf + 1,
        }

        // An empty first line is returned as a complete head, which `read` then rejects.
        if lf == 0 || (lf == 1 && input[0] == b'\r') {
            return Some(lf + 1);
        }
    }
    None
}

/// Rejects an incomplete request head that already has a malformed line. The first `scanned` bytes
/// were checked before.
pub(super) fn early_refusal(input: &[u8], scanned: usize) -> Option<HeadError> {
    let last = scanned + input[scanned..].iter().rposition(|byte| *byte == b'\n')?;
    read(&input[..=last])
        .err()
        .filter(|refusal| *refusal == BAD_REQUEST)
}

/// Validates a complete request head, including its final empty line.
pub(super) fn read(head: &[u8]) -> Result<Head, HeadError> {
    let mut lines = head
        .split(|byte| *byte == b'\n')
        .map(|line| line.strip_suffix(b"\r").unwrap_or(line));

    let request_line = lines.next().unwrap_or_default();
    let (method, rest) = split_at_space(request_line)?;
    let (target, version) = split_at_space(rest)?;
    if method.is_empty() || !method.iter().all(|byte| is_token(*byte)) {
        return Err(BAD_REQUEST);
    }
    let minor = minor_version(version)?;
    check_target(method, target)?;

    let mut summary = HeaderSummary::default();
    for (n, line) in lines.take_while(|line| !line.is_empty()).enumerate() {
        if n == MAX_LINES {
            return Err(TOO_LARGE);
        }
        let (name, value) = split_header(line)?;
        summary.add(name, value)?;
    }
    summary.check(minor)?;

    let escaped = escape_target(target);
    let whole = escaped.as_deref().unwrap_or(target);
    let (start, more_args) = long_query::split(whole).unzip();

    let mut bytes = BytesMut::with_capacity(head.len() + TE_LINE.len() + 64);
    bytes.extend_from_slice(method);
    bytes.extend_from_slice(b" ");
    bytes.extend_from_slice(start.as_deref().unwrap_or(whole));
    bytes.extend_from_slice(b" ");
    bytes.extend_from_slice(version);
    bytes.extend_from_slice(b"\r\n");

    if minor == 1 {
        bytes.extend_from_slice(TE_LINE);
    }
    let headers_start = head
        .iter()
        .position(|byte| *byte == b'\n')
        .map_or(head.len(), |lf| lf + 1);
    bytes.extend_from_slice(&head[headers_start..]);

    Ok(Head {
        bytes,
        framing: summary.framing(),
        upgrade: method == b"CONNECT" || summary.has_upgrade,
        raw_target: escaped.as_ref().map(|_| Bytes::copy_from_slice(target)),
        more_args,
    })
}

/// What the headers of a request say about its host, its body and an upgrade.
#[derive(Default)]
struct HeaderSummary {
    n_hosts: usize,
    length: Option<u64>,
    is_chunked: bool,
    has_upgrade: bool,
}

impl HeaderSummary {
    /// Records one header. Fails if its value is unsupported or conflicts with an earlier one.
    fn add(&mut self, name: &[u8], value: &[u8]) -> Result<(), HeadError> {
        if name.eq_ignore_ascii_case(b"host") {
            self.n_hosts += 1;
        } else if name.eq_ignore_ascii_case(b"content-length") {
            let length = parse_length(value)?;
            if self.length.is_some_and(|earlier| earlier != length) {
                return Err(BAD_REQUEST);
            }
            self.length = Some(length);
        } else if name.eq_ignore_ascii_case(b"transfer-encoding") {
            if self.is_chunked || !value.eq_ignore_ascii_case(b"chunked") {
                return Err(BAD_ENCODING);
            }
            self.is_chunked = true;
        } else if name.eq_ignore_ascii_case(b"upgrade") {
            self.has_upgrade = true;
        }
        Ok(())
    }

    /// Checks the complete headers of a request with the version `HTTP/1.{minor}`.
    fn check(&self, minor: u8) -> Result<(), HeadError> {
        if self.n_hosts > 1 {
            return Err(BAD_REQUEST);
        }
        if minor == 1 && self.n_hosts == 0 {
            return Err(NO_HOST);
        }
        if minor == 0 && self.is_chunked {
            return Err(BAD_REQUEST);
        }
        Ok(())
    }

    fn framing(&self) -> Framing {
        if self.is_chunked {
            Framing::Chunked
        } else {
            Framing::Length(self.length.unwrap_or(0))
        }
    }
}

/// Returns the last digit of `HTTP/1.1` or `HTTP/1.0`, and rejects every other version.
fn minor_version(version: &[u8]) -> Result<u8, HeadError> {
    match version.strip_prefix(b"HTTP/") {
        Some([b'1', b'.', b'1']) => Ok(1),
        Some([b'1', b'.', b'0']) => Ok(0),
        Some([b'0' | b'2'..=b'9', b'.', b'0'..=b'9']) => Err(BAD_VERSION),
        _ => Err(BAD_REQUEST),
    }
}

/// Validates a header line, and returns its name and its trimmed value.
fn split_header(line: &[u8]) -> Result<(&[u8], &[u8]), HeadError> {
    let colon = line
        .iter()
        .position(|byte| *byte == b':')
        .ok_or(BAD_REQUEST)?;
    let name = &line[..colon];
    let value = line[colon + 1..].trim_ascii();

    if name.first().is_none_or(u8::is_ascii_whitespace) {
        return Err(BAD_REQUEST);
    }
    if !name.iter().all(|byte| is_token(*byte)) {
        return Err(BAD_NAME);
    }
    if value
        .iter()
        .any(|byte| byte.is_ascii_control() && *byte != b'\t')
    {
        return Err(BAD_VALUE);
    }
    Ok((name, value))
}

fn split_at_space(text: &[u8]) -> Result<(&[u8], &[u8]), HeadError> {
    let space = text
        .iter()
        .position(|byte| *byte == b' ')
        .ok_or(BAD_REQUEST)?;
    Ok((&text[..space], &text[space + 1..]))
}

/// Returns whether a byte is allowed in a method or header name.
fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

/// Parses a `Content-Length`: digits only, and at most 2^63 - 1, as in Go.
fn parse_length(value: &[u8]) -> Result<u64, HeadError> {
    if value.is_empty() || !value.iter().all(u8::is_ascii_digit) {
        return Err(BAD_REQUEST);
    }

    let text = std::str::from_utf8(value).map_err(|_| BAD_REQUEST)?;
    let length = text.parse::<u64>().map_err(|_| BAD_REQUEST)?;
    if length > i64::MAX as u64 {
        Err(BAD_REQUEST)
    } else {
        Ok(length)
    }
}

/// Checks a request target as Go's URL parser does: it must be `*`, a path or an absolute URL, with
/// valid percent-escapes in the path.
fn check_target(method: &[u8], target: &[u8]) -> Result<(), HeadError> {
    if target.is_empty() || target.iter().any(u8::is_ascii_control) {
        return Err(BAD_REQUEST);
    }
    if target == b"*" || method == b"CONNECT" {
        return Ok(());
    }

    let path = target
        .split(|byte| *byte == b'?')
        .next()
        .unwrap_or_default();
    if path.first() != Some(&b'/') && !is_absolute_url(path) {
        return Err(BAD_REQUEST);
    }

    let mut rest = path;
    while let Some(percent) = rest.iter().position(|byte| *byte == b'%') {
        match &rest[percent + 1..] {
            [high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                rest = &rest[percent + 3..];
            }
            _ => return Err(BAD_REQUEST),
        }
    }
    Ok(())
}

/// Returns whether `text` starts with a scheme and a colon, and contains `://`.
fn is_absolute_url(text: &[u8]) -> bool {
    let Some(colon) = text.iter().position(|byte| *byte == b':') else {
        return false;
    };

    let scheme = &text[..colon];
    let is_scheme_valid = scheme.first().is_some_and(u8::is_ascii_alphabetic)
        && scheme
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte));
    is_scheme_valid && text.windows(3).any(|window| window == b"://")
}

/// Percent-encodes the bytes of a target that `http::Uri` rejects or truncates at (`#`). Returns
/// `None` if there are none.
fn escape_target(target: &[u8]) -> Option<Vec<u8>> {
    let is_plain = |byte: u8| {
        matches!(
            byte,
            b'!' | b'$'..=b';' | b'=' | b'?'..=b'[' | b']' | b'_' | b'a'..=b'z' | b'~'
        )
    };
    if target.iter().all(|byte| is_plain(*byte)) {
        return None;
    }

    let mut escaped = Vec::with_capacity(target.len() + 16);
    for byte in target {
        if is_plain(*byte) {
            escaped.push(*byte);
        } else {
            escaped.extend_from_slice(format!("%{byte:02X}").as_bytes());
        }
    }
    Some(escaped)
}

/// A state machine that finds the end of a chunked body. hyper does the decoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChunkScanner {
    /// Reading a chunk size. Holds the value of the digits read so far.
    Size(u64),
    /// Between a chunk size and the end of its line. Holds the size.
    Extension(u64),
    /// Reading chunk data. Holds the remaining bytes, including the final CRLF.
    Data(u64),
    /// Reading the trailer section. Holds whether the current line is empty so far.
    Trailer(bool),
    /// The end of the chunked body has been reached.
    Done,
}

impl ChunkScanner {
    /// The state at the start of a chunked body.
    pub(super) const START: Self = Self::Size(0);

    /// Consumes `bytes` up to the end of the chunked body and returns how many were consumed.
    pub(super) fn advance(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() {
            let byte = bytes[at];
            match self {
                Self::Done => break,
                Self::Data(left) => {
                    let step = (bytes.len() - at).min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= step as u64;
                    at += step;
                    if *left == 0 {
                        *self = Self::Size(0);
                    }
                    continue;
                }
                Self::Size(size) => match (byte as char).to_digit(16) {
                    Some(digit) => *size = size.saturating_mul(16).saturating_add(u64::from(digit)),
                    None if byte == b'\n' => *self = Self::after_size(*size),
                    None => *self = Self::Extension(*size),
                },
                Self::Extension(size) => {
                    if byte == b'\n' {
                        *self = Self::after_size(*size);
                    }
                }
                Self::Trailer(is_empty) => match byte {
                    b'\n' if *is_empty => *self = Self::Done,
                    b'\n' => *self = Self::Trailer(true),
                    b'\r' => {}
                    _ => *self = Self::Trailer(false),
                },
            }
            at += 1;
        }
        at
    }

    fn after_size(size: u64) -> Self {
        // Chunk data is followed by CRLF. hyper rejects anything else and closes the connection.
        if size == 0 {
            Self::Trailer(true)
        } else {
            Self::Data(size.saturating_add(2))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(head: &str) -> String {
        let error = read(head.as_bytes()).expect_err(head);
        String::from_utf8(error.to_bytes().to_vec())
            .unwrap()
            .lines()
            .next()
            .unwrap()
            .to_string()
    }

    #[test]
    fn te_header_is_injected_before_client_headers() {
        let head = read(b"GET /id?a HTTP/1.1\r\nHost: x\r\nTE: gzip\r\n\r\n").unwrap();
        assert_eq!(
            &head.bytes[..],
            b"GET /id?a HTTP/1.1\r\nTE: trailers\r\nHost: x\r\nTE: gzip\r\n\r\n"
        );
        assert_eq!(
            (head.framing, head.upgrade, head.raw_target),
            (Framing::Length(0), false, None)
        );
    }

    #[test]
    fn target_bytes_rejected_by_hyper_are_escaped() {
        let head = read(b"GET /pins/a<b>#c?x=\"y\" HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        assert!(
            head.bytes
                .starts_with(b"GET /pins/a%3Cb%3E%23c?x=%22y%22 HTTP/1.1\r\n")
        );
        assert_eq!(
            head.raw_target.as_deref(),
            Some(&b"/pins/a<b>#c?x=\"y\""[..])
        );
    }

    #[test]
    fn bad_heads_are_refused_as_go_does() {
        let bad = "HTTP/1.1 400 Bad Request";
        assert_eq!(refused("\r\n"), bad);
        assert_eq!(refused("GET  /id HTTP/1.1\r\nHost: x\r\n\r\n"), bad);
        assert_eq!(refused("G@T /id HTTP/1.1\r\nHost: x\r\n\r\n"), bad);
        assert_eq!(refused("GET id HTTP/1.1\r\nHost: x\r\n\r\n"), bad);
        assert_eq!(refused("GET /%zz HTTP/1.1\r\nHost: x\r\n\r\n"), bad);
        assert_eq!(
            refused("GET /id HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n"),
            bad
        );
        assert_eq!(
            refused("GET /id HTTP/1.1\r\nHost: x\r\nnocolon\r\n\r\n"),
            bad
        );
        assert_eq!(
            refused("POST /id HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n"),
            bad
        );
        assert_eq!(
            refused(
                "POST /id HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n"
            ),
            bad
        );
        assert_eq!(
            refused("GET /id HTTP/1.1\r\n\r\n"),
            "HTTP/1.1 400 Bad Request: missing required Host header"
        );
        assert_eq!(
            refused("GET /id HTTP/1.1\r\nHost: x\r\na b: c\r\n\r\n"),
            "HTTP/1.1 400 Bad Request: invalid header name"
        );
        assert_eq!(
            refused("GET /id HTTP/2.0\r\nHost: x\r\n\r\n"),
            "HTTP/1.1 505 HTTP Version Not Supported: unsupported protocol version"
        );
        assert_eq!(
            refused("POST /id HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip\r\n\r\n"),
            "HTTP/1.1 501 Not Implemented"
        );
    }

    #[test]
    fn malformed_line_is_refused_before_head_is_complete() {
        for (input, is_refused) in [
            (&b"hello there\r\n"[..], true),
            (b"GET x HTTP/1.1\r\n", true),
            (b"GET / HTTP/1.1\r\nHost: x\r\nno colon\r\n", true),
            (b"GET / HTTP/1.1\r\n", false),
            (b"GET / HTTP/1.1\r\nno colon", false),
            (b"POST / HTTP/1.1\r\nTransfer-Encoding: gzip\r\n", false),
            (b"hello there", false),
        ] {
            let refusal = early_refusal(input, 0);
            assert_eq!(
                refusal,
                is_refused.then_some(BAD_REQUEST),
                "{}",
                String::from_utf8_lossy(input)
            );
            assert_eq!(early_refusal(input, input.len()), None);
        }
    }

    #[test]
    fn too_many_headers_are_refused() {
        let head = |n: usize| {
            format!(
                "GET / HTTP/1.1\r\nHost: x\r\n{}\r\n",
                "A: b\r\n".repeat(n - 1)
            )
        };
        assert!(read(head(MAX_LINES).as_bytes()).is_ok());
        assert_eq!(
            refused(&head(MAX_LINES + 1)),
            "HTTP/1.1 431 Request Header Fields Too Large"
        );
    }

    #[test]
    fn end_of_head_is_found_for_any_split() {
        let input = b"GET / HTTP/1.1\r\nHost: x\r\n\r\nrest";
        for scanned in 0..input.len() - 4 {
            assert_eq!(end_of_head(input, scanned.min(26)), Some(27));
        }
        assert_eq!(end_of_head(&input[..26], 0), None);
        assert_eq!(end_of_head(b"GET / HTTP/1.1\nHost: x\n\nrest", 0), Some(24));
        assert_eq!(end_of_head(b"\r\nGET", 0), Some(2));
    }

    #[test]
    fn end_of_chunked_body_is_found_for_any_split() {
        let body = b"5;x=y\r\nhello\r\nA\r\n0123456789\r\n0\r\nX-A: b\r\n\r\n";
        let mut input = body.to_vec();
        input.extend_from_slice(b"GET / HTTP/1.1");
        let mut chunks = ChunkScanner::START;
        assert_eq!(chunks.advance(&input), body.len());
        assert_eq!(chunks, ChunkScanner::Done);
        let mut chunks = ChunkScanner::START;
        let consumed: usize = input.iter().map(|byte| chunks.advance(&[*byte])).sum();
        assert_eq!(consumed, body.len());
    }
}
