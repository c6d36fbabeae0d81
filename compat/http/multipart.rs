//! A streaming parser for multipart uploads that matches Go's `mime/multipart` and boxo's `files`.
//!
//! [`Multipart`] yields one entry per part, in order. It buffers at most the headers of one part or
//! one piece of the body. File names and symlink targets may be any bytes. The importer, not this
//! parser, builds the directory tree.
//!
//! A part without a valid `Content-Disposition`, or a body that ends in the headers of its first
//! part, is a [`BadRequest`](cluster_types::api::Code::BadRequest). Other parse errors are
//! internal errors with Go's message.

mod quoted_printable;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use cluster_types::FileMetadata;
use cluster_types::api::{Entry, EntryKind, Error, Result, Upload};
use cluster_types::go::query::{Query, try_unescape};
use cluster_types::headers::UPLOAD_SIZE;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap};
use http_body::Body;
use http_body_util::BodyExt;
use memchr::memmem::Finder;
use tokio::sync::oneshot;

use self::quoted_printable::Decoder;
use super::admission::reserve_for;
use super::media_type;
use super::mux::clean_bytes;

/// Maximum length of a line between parts (Go: the size of its read buffer).
const MAX_LINE: usize = 4096;
/// Maximum size of a part's headers. It fits several percent-encoded paths of 4096 bytes.
const MAX_PART_HEAD: usize = 256 << 10;
/// Maximum length of a symlink target. Operating systems allow at most 4096 bytes.
const MAX_TARGET: usize = 64 << 10;
/// A body that is charged as it is read counts with at most this many bytes, because its consumer
/// stores it piece by piece.
const MAX_CHARGED: usize = 1 << 20;

/// The error message for a request whose content type is not multipart. (Go: net/http
/// `ErrNotMultipart`)
pub const NOT_MULTIPART: &str = "request Content-Type isn't multipart/form-data";
/// The error message for a multipart content type without a boundary. (Go: net/http
/// `ErrMissingBoundary`)
pub const NO_BOUNDARY: &str = "no multipart boundary param in Content-Type";

/// Returns whether the headers announce a multipart body.
pub fn is_multipart(headers: &HeaderMap) -> bool {
    multipart_type(headers).is_some()
}

fn multipart_type(headers: &HeaderMap) -> Option<media_type::MediaType> {
    let parsed = media_type::parse(headers.get(CONTENT_TYPE)?.as_bytes()).ok()?;
    let is_multipart = matches!(
        &parsed.essence[..],
        "multipart/form-data" | "multipart/mixed"
    );
    is_multipart.then_some(parsed)
}

/// Returns about how many bytes the body of an upload has, if its headers say so.
pub fn announced_size(headers: &HeaderMap) -> Option<u64> {
    let size = headers.get(CONTENT_LENGTH).or(headers.get(UPLOAD_SIZE))?;
    size.to_str().ok()?.parse().ok()
}

/// The error message for a body that ends before its closing boundary.
const TRUNCATED: &str = "multipart: NextPart: EOF";

/// A streaming reader of the files in a multipart body. Read it through the [`Upload`] trait.
pub struct Multipart<B> {
    body: B,
    /// Bytes read from the body but not yet parsed.
    buffer: Bytes,
    is_ended: bool,
    /// The boundary with its leading `--`.
    dash_boundary: Vec<u8>,
    /// Searches for the end of a part: a line ending followed by `--boundary`.
    delimiter: Finder<'static>,
    /// The body's line ending: `\r\n`, or `\n` if the first boundary line ends that way.
    line_end: &'static [u8],
    n_parts: u64,
    state: State,
    /// The decoder of the current part, if the part is quoted-printable.
    decoder: Option<Decoder>,
    started: Option<oneshot::Sender<()>>,
    /// The form name of the current part, which may carry its mode and modification time.
    form_name: Vec<u8>,
    /// How much has been read, if the body is charged as it is read.
    n_charged: Option<usize>,
    n_announced_bytes: Option<u64>,
    has_literal_names: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The parser is between two parts and expects a boundary line.
    Between,
    /// The parser is inside a part. `is_fresh` is true until the part's content is first read.
    Part { is_fresh: bool },
    /// The parser has read the closing boundary, so no parts remain.
    End,
}

/// Completes when the first entry of an upload has been parsed, so that a handler can delay its
/// response until then.
pub type Started = oneshot::Receiver<()>;

impl<B> Multipart<B>
where
    B: Body<Data = Bytes> + Unpin + Send,
{
    /// Creates a reader for `body` from the request's headers. The error is [`NOT_MULTIPART`] or
    /// [`NO_BOUNDARY`].
    pub fn new(headers: &HeaderMap, body: B) -> std::result::Result<(Self, Started), &'static str> {
        let parsed = multipart_type(headers).ok_or(NOT_MULTIPART)?;
        let boundary = parsed.param("boundary").ok_or(NO_BOUNDARY)?;

        let dash_boundary = [b"--", boundary].concat();
        let (started, when_started) = oneshot::channel();
        let multipart = Self {
            body,
            buffer: Bytes::new(),
            is_ended: false,
            delimiter: Finder::new(&[b"\r\n", &dash_boundary[..]].concat()).into_owned(),
            dash_boundary,
            line_end: b"\r\n",
            n_parts: 0,
            state: State::Between,
            decoder: None,
            started: Some(started),
            form_name: Vec::new(),
            n_charged: None,
            n_announced_bytes: announced_size(headers),
            has_literal_names: false,
        };
        Ok((multipart, when_started))
    }

    /// Charges the body to the request's memory as it is read. This is for a consumer that has
    /// buffers, and does not charge them itself.
    #[doc(hidden)]
    #[must_use]
    pub fn charged(self) -> Self {
        Self {
            n_charged: Some(0),
            ..self
        }
    }

    /// Takes file names as curl and browsers send them. By default they are unescaped like the
    /// values of a query, as in Go.
    #[must_use]
    pub fn with_literal_names(self) -> Self {
        Self {
            has_literal_names: true,
            ..self
        }
    }

    /// Appends the next piece of the body to the buffer. Returns false at the end of the body.
    async fn fill(&mut self) -> Result<bool> {
        if let Some(n_charged) = self.n_charged {
            reserve_for(n_charged).await;
        }

        while !self.is_ended {
            let Some(frame) = self.body.frame().await else {
                self.is_ended = true;
                break;
            };
            // A body error means that the client disconnected. Go's server reports the same
            // message.
            let frame = frame.map_err(|_| Error::internal("unexpected EOF"))?;
            let Ok(data) = frame.into_data() else {
                continue;
            };
            if data.is_empty() {
                continue;
            }

            if let Some(n_charged) = &mut self.n_charged {
                *n_charged = MAX_CHARGED.min(*n_charged + data.len());
            }
            self.buffer = if self.buffer.is_empty() {
                data
            } else {
                // The buffer is extended in place if possible, so that input in single bytes does
                // not cause a copy for each byte.
                let mut joined = std::mem::take(&mut self.buffer)
                    .try_into_mut()
                    .unwrap_or_else(|shared| BytesMut::from(&shared[..]));
                joined.extend_from_slice(&data);
                joined.freeze()
            };
            return Ok(true);
        }
        Ok(false)
    }

    /// Reads a line of at most `limit` bytes, with its line ending. At the end of the body, returns
    /// the remaining bytes.
    async fn line(&mut self, limit: usize) -> Result<Bytes> {
        let mut searched = 0;
        loop {
            let found = memchr::memchr(b'\n', &self.buffer[searched..]).map(|at| searched + at);
            if let Some(at) = found.filter(|at| *at <= limit) {
                return Ok(self.buffer.split_to(at + 1));
            }

            searched = self.buffer.len();
            // The line length is also checked before the line is complete, so that the result does
            // not depend on how the body is split into pieces.
            if searched > limit {
                return Err(Error::internal("multipart: NextPart: bufio: buffer full"));
            }

            reserve_for(searched).await;
            if !self.fill().await? {
                return Ok(std::mem::take(&mut self.buffer));
            }
        }
    }

    /// Skips past the next boundary line. Returns false at the closing boundary.
    async fn next_part(&mut self) -> Result<bool> {
        if let State::Part { .. } = self.state {
            while self.read_part().await?.is_some() {}
        }
        if self.state == State::End {
            return Ok(false);
        }

        let mut expects_part = false;
        loop {
            let line = self.line(MAX_LINE).await?;
            if !line.ends_with(b"\n") {
                if self.is_final(&line) {
                    self.state = State::End;
                    return Ok(false);
                }
                return Err(Error::internal(TRUNCATED));
            }

            if self.is_boundary(&line) {
                self.n_parts += 1;
                self.state = State::Part { is_fresh: true };
                return Ok(true);
            }
            if self.is_final(&line) {
                self.state = State::End;
                return Ok(false);
            }

            if expects_part {
                let line = quoted(&line);
                return Err(Error::internal(format!(
                    "multipart: expecting a new Part; got line {line}"
                )));
            }

            // Lines before the first boundary are the preamble, which is ignored.
            if self.n_parts == 0 {
                continue;
            }
            if line == self.line_end {
                expects_part = true;
                continue;
            }
            return Err(Error::internal(format!(
                "multipart: unexpected line in Next(): {}",
                quoted(&line)
            )));
        }
    }

    /// Returns whether `line` starts a part. The first such line also sets the line ending.
    fn is_boundary(&mut self, line: &[u8]) -> bool {
        let Some(rest) = line.strip_prefix(&self.dash_boundary[..]) else {
            return false;
        };

        let rest = trim_blanks(rest);
        if self.n_parts == 0 && rest == b"\n" {
            // Some clients end lines with a bare line feed.
            self.line_end = b"\n";
            self.delimiter = Finder::new(&[b"\n", &self.dash_boundary[..]].concat()).into_owned();
        }
        rest == self.line_end
    }

    /// Returns whether `line` is the closing boundary.
    fn is_final(&self, line: &[u8]) -> bool {
        let after_boundary = line.strip_prefix(&self.dash_boundary[..]);
        let Some(rest) = after_boundary.and_then(|rest| rest.strip_prefix(b"--")) else {
            return false;
        };

        let rest = trim_blanks(rest);
        rest.is_empty() || rest == self.line_end
    }

    /// Reads the headers of the current part.
    async fn read_part_headers(&mut self) -> Result<PartHeaders> {
        let mut head = PartHeaders::default();
        let mut length = 0;
        // The current header field, including its folded continuation lines.
        let mut field = Vec::new();

        loop {
            reserve_for(length).await;
            let line = self.line(MAX_PART_HEAD).await?;
            length += line.len();
            if length > MAX_PART_HEAD {
                return Err(Error::internal("multipart: message too large"));
            }
            if !line.ends_with(b"\n") {
                return Err(match self.n_parts {
                    1 => {
                        Error::bad_request("multipart: the body ends in the head of its first part")
                    }
                    _ => Error::internal(TRUNCATED),
                });
            }

            let text = line.trim_ascii();
            let is_continuation = matches!(line[0], b' ' | b'\t');
            if is_continuation {
                if field.is_empty() {
                    let line = quoted(&line);
                    return Err(Error::internal(format!(
                        "malformed MIME header initial line: {line}"
                    )));
                }
                field.push(b' ');
                field.extend_from_slice(text);
                continue;
            }

            if !field.is_empty() {
                head.add(&field)?;
            }
            if text.is_empty() {
                return Ok(head);
            }

            field.clear();
            field.extend_from_slice(text);
        }
    }

    /// Returns the next piece of the current part with quoted-printable encoding removed, or `None`
    /// at the part's end.
    async fn read_decoded(&mut self) -> Result<Option<Bytes>> {
        loop {
            let piece = self.read_part().await?;
            let Some(decoder) = &mut self.decoder else {
                return Ok(piece);
            };

            let plain = match &piece {
                Some(piece) => decoder.feed(piece)?,
                None => decoder.finish()?,
            };
            if piece.is_none() {
                self.decoder = None;
            }

            if !plain.is_empty() {
                return Ok(Some(plain.into()));
            }
        }
    }

    /// Returns the next undecoded piece of the current part, or `None` at the part's end.
    async fn read_part(&mut self) -> Result<Option<Bytes>> {
        loop {
            let State::Part { is_fresh } = self.state else {
                return Ok(None);
            };

            // In an empty part, the boundary may follow the headers without a preceding line
            // ending.
            if is_fresh {
                let n = self.dash_boundary.len();
                while self.buffer.len() < n + 2 && self.may_start_with_boundary() {
                    if !self.fill().await? {
                        break;
                    }
                }

                self.state = State::Part { is_fresh: false };
                if self.buffer.starts_with(&self.dash_boundary) && self.ends_here(n) == Some(true) {
                    self.state = State::Between;
                    return Ok(None);
                }
            }

            match self.split() {
                Split::Data(n) => return Ok(Some(self.buffer.split_to(n))),
                Split::End => {
                    self.state = State::Between;
                    return Ok(None);
                }
                Split::More => {
                    if !self.fill().await? && self.buffer.is_empty() {
                        self.state = State::Between;
                        return Ok(None);
                    }
                }
            }
        }
    }

    /// Returns whether the buffer agrees with the boundary, as far as both go.
    fn may_start_with_boundary(&self) -> bool {
        let start = head_of(&self.buffer, self.dash_boundary.len());
        self.dash_boundary.starts_with(start)
    }

    /// Decides how much of the buffer is content of the current part.
    fn split(&self) -> Split {
        let delimiter = self.delimiter.needle();
        let mut from = 0;
        while let Some(found) = self.delimiter.find(&self.buffer[from..]) {
            let at = from + found;
            match self.ends_here(at + delimiter.len()) {
                Some(true) if at == 0 => return Split::End,
                None if at == 0 => return Split::More,
                Some(true) | None => return Split::Data(at),
                Some(false) => from = at + 1,
            }
        }

        if self.is_ended && self.buffer.is_empty() {
            return Split::More;
        }

        // The end of the buffer may be the start of a delimiter, so that suffix is held back.
        let tail = self
            .buffer
            .len()
            .saturating_sub(delimiter.len() - 1)
            .max(from);
        let keep = (tail..self.buffer.len()).find(|at| delimiter.starts_with(&self.buffer[*at..]));
        match keep.unwrap_or(self.buffer.len()) {
            // A partial delimiter at the end of a truncated body is not part of the content.
            0 if self.is_ended => Split::End,
            0 => Split::More,
            n => Split::Data(n),
        }
    }

    /// Returns whether the bytes at offset `at` may follow a multipart boundary (whitespace, `--`
    /// or the end of the body), or `None` if more input is needed.
    fn ends_here(&self, at: usize) -> Option<bool> {
        match &self.buffer[at..] {
            [] => self.is_ended.then_some(true),
            [b' ' | b'\t' | b'\r' | b'\n', ..] | [b'-', b'-', ..] => Some(true),
            [b'-'] => self.is_ended.then_some(false),
            _ => Some(false),
        }
    }
}

enum Split {
    /// The given number of bytes at the start of the buffer are content of the current part.
    Data(usize),
    /// The current part has no more content: the buffer starts with the next boundary.
    End,
    /// More input is needed to find the end of the part.
    More,
}

fn head_of(bytes: &[u8], n: usize) -> &[u8] {
    &bytes[..bytes.len().min(n)]
}

fn trim_blanks(text: &[u8]) -> &[u8] {
    let blanks = text
        .iter()
        .take_while(|byte| matches!(byte, b' ' | b'\t'))
        .count();
    &text[blanks..]
}

fn quoted(line: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(line))
}

/// Restores the three characters that a quoted file name cannot have. The HTML standard has senders
/// escape only those, and not the percent sign.
fn without_form_escapes(mut name: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(name.len());
    loop {
        let (byte, rest) = match name {
            [] => return plain,
            [b'%', b'2', b'2', rest @ ..] => (b'"', rest),
            [b'%', b'0', b'A', rest @ ..] => (b'\n', rest),
            [b'%', b'0', b'D', rest @ ..] => (b'\r', rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        plain.push(byte);
        name = rest;
    }
}

/// The headers of a multipart part that the parser uses.
#[derive(Default)]
struct PartHeaders {
    disposition: Option<Vec<u8>>,
    content_type: Option<Vec<u8>>,
    abspath: Option<Vec<u8>>,
    abspath_encoded: Option<Vec<u8>>,
    transfer_encoding: Option<Vec<u8>>,
}

impl PartHeaders {
    fn add(&mut self, line: &[u8]) -> Result<()> {
        let Some(colon) = memchr::memchr(b':', line) else {
            let line = quoted(line);
            return Err(Error::internal(format!(
                "malformed MIME header: missing colon: {line}"
            )));
        };

        let name = &line[..colon];
        let value = line[colon + 1..].trim_ascii();
        let slot = match &name.to_ascii_lowercase()[..] {
            b"content-disposition" => &mut self.disposition,
            b"content-type" => &mut self.content_type,
            b"abspath" => &mut self.abspath,
            b"abspath-encoded" => &mut self.abspath_encoded,
            b"content-transfer-encoding" => &mut self.transfer_encoding,
            _ => return Ok(()),
        };

        slot.get_or_insert_with(|| value.to_vec());
        Ok(())
    }

    /// Returns whether the part is quoted-printable. All other transfer encodings are passed
    /// through undecoded.
    fn is_quoted_printable(&self) -> bool {
        self.transfer_encoding
            .as_ref()
            .is_some_and(|name| name.eq_ignore_ascii_case(b"quoted-printable"))
    }

    /// Builds the upload entry from the part's headers. The caller fills in the target of a
    /// symlink. The part's form name is written to `form_name`.
    fn entry(&self, form_name: &mut Vec<u8>, has_literal_name: bool) -> Result<Entry> {
        let kind = match self.essence()?.as_deref() {
            Some("multipart/form-data" | "application/x-directory") => EntryKind::Directory,
            Some("application/symlink") => EntryKind::Symlink(Vec::new()),
            _ => EntryKind::File,
        };

        let disposition = media_type::parse(self.disposition.as_deref().unwrap_or_default())
            .map_err(|error| {
                Error::bad_request(format!(
                    "multipart: a part has no Content-Disposition that can be read: {error}"
                ))
            })?;

        form_name.clear();
        if disposition.essence == "form-data" {
            form_name.extend_from_slice(disposition.param("name").unwrap_or_default());
        }

        let name = disposition.param("filename").unwrap_or_default();
        let name = if has_literal_name {
            without_form_escapes(name)
        } else {
            try_unescape(name).unwrap_or_else(|_| name.to_vec())
        };
        let mut path = clean_bytes(&[b"/", &name[..]].concat());
        if path.ends_with(b"/") {
            path.pop();
        }
        let path = path.get(1..).unwrap_or_default().to_vec();

        Ok(Entry {
            path,
            kind,
            abspath: self.abspath()?,
        })
    }

    fn essence(&self) -> Result<Option<String>> {
        match self.content_type.as_deref() {
            // Fast path: nearly every part has no content type or `application/octet-stream`, which
            // needs no parsing.
            None | Some([] | b"application/octet-stream") => Ok(None),
            Some(text) => media_type::parse(text)
                .map(|parsed| Some(parsed.essence))
                .map_err(Error::internal),
        }
    }

    fn abspath(&self) -> Result<Option<String>> {
        let path = match (&self.abspath_encoded, &self.abspath) {
            (Some(encoded), _) if !encoded.is_empty() => {
                try_unescape(encoded).map_err(Error::internal)?
            }
            (_, Some(plain)) if !plain.is_empty() => plain.clone(),
            _ => return Ok(None),
        };
        Ok(Some(String::from_utf8_lossy(&path).into_owned()))
    }
}

#[async_trait]
impl<B> Upload for Multipart<B>
where
    B: Body<Data = Bytes> + Unpin + Send,
{
    async fn next_entry(&mut self) -> Result<Option<Entry>> {
        if !self.next_part().await? {
            return Ok(None);
        }

        let head = self.read_part_headers().await?;
        let mut entry = head.entry(&mut self.form_name, self.has_literal_names)?;
        self.decoder = head.is_quoted_printable().then(Decoder::default);

        if let EntryKind::Symlink(target) = &mut entry.kind {
            while let Some(piece) = self.read_decoded().await? {
                target.extend_from_slice(&piece);
                if target.len() > MAX_TARGET {
                    let path = String::from_utf8_lossy(&entry.path).into_owned();
                    return Err(Error::bad_request(format!(
                        "the target of link {path} is too long"
                    )));
                }
                reserve_for(target.len()).await;
            }
        }

        if let Some(started) = self.started.take() {
            // Sending fails only if the `Started` receiver was dropped, which is harmless.
            let _ = started.send(());
        }
        Ok(Some(entry))
    }

    async fn read(&mut self) -> Result<Option<Bytes>> {
        self.read_decoded().await
    }

    fn metadata(&self) -> FileMetadata {
        metadata_of(&self.form_name)
    }

    fn size_hint(&self) -> Option<u64> {
        self.n_announced_bytes
    }
}

/// Parses a form name such as `file?mode=0644&mtime=1604320482&mtime-nsecs=5`. As in Kubo, an
/// unreadable value counts as absent, and a query without `mtime` means the Unix epoch.
fn metadata_of(form_name: &[u8]) -> FileMetadata {
    const NANOS: i64 = 1_000_000_000;
    let Some(at) = memchr::memchr(b'?', form_name) else {
        return FileMetadata::default();
    };

    let query = Query::parse(&String::from_utf8_lossy(&form_name[at + 1..]));
    let seconds = if query.contains("mtime") {
        query.get("mtime").parse::<i64>().ok()
    } else {
        Some(0)
    };
    let nanos: i64 = query.get("mtime-nsecs").parse().unwrap_or(0);

    FileMetadata {
        mode: u32::from_str_radix(query.get("mode"), 8).unwrap_or(0),
        mtime: seconds.map(|seconds| {
            let seconds = seconds.wrapping_add(nanos.div_euclid(NANOS));
            (seconds, nanos.rem_euclid(NANOS) as u32)
        }),
    }
}

#[cfg(test)]
mod tests;
