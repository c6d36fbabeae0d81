//! Parses the input of `state import`: an export, a backup, or a file of JSON pins that a user or a
//! tool has edited.

use std::io::Read;

use cluster_types::backup::file_names_in;
use cluster_types::text::{Utf8Reader, check_start};
use cluster_types::{ImportedPin, Pin};
use memchr::memmem;
use store::Kv;
use wire::files::FileRecord;
use wire::pin_pb;

use super::backup::BackupReader;
use super::{Error, files};

/// Minimum number of bytes requested from the input per read.
const CHUNK_BYTES: usize = 256 * 1024;

/// Maximum length of one pin's JSON document. Longer documents are rejected.
const MAX_PIN_BYTES: usize = 64 * 1024 * 1024;

/// Parses pins from whitespace-separated JSON objects or from one JSON array, in UTF-8 or UTF-16. A
/// backup is also checked for completeness. The iterator ends after the first error. Performs
/// blocking I/O.
pub fn import<R: Read>(reader: R) -> Import<R> {
    Import {
        reader: BackupReader::new(Utf8Reader::new(reader)),
        buffer: Vec::new(),
        start: 0,
        lines: 0,
        is_at_end: false,
        is_done: false,
        state: ParseState::Start,
        n_pins: 0,
        file_names: Vec::new(),
    }
}

/// The iterator of pins that [`import`] returns.
pub struct Import<R> {
    reader: BackupReader<Utf8Reader<R>>,
    /// Buffered input. The bytes before `start` have been parsed.
    buffer: Vec<u8>,
    start: usize,
    /// Number of line feeds in the input before the buffer.
    lines: usize,
    is_at_end: bool,
    is_done: bool,
    state: ParseState,
    n_pins: u64,
    /// The file names of the latest pin.
    file_names: Vec<String>,
}

/// The parser's position in the top-level structure of the input.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ParseState {
    /// Only whitespace has been read so far.
    Start,
    /// The parser is within a sequence of top-level JSON objects.
    Documents,
    /// After the opening bracket of the array (`is_new`), or after a comma.
    List { is_new: bool },
    /// The parser has just read an element of the JSON array of pins.
    Item,
    /// The parser has read the closing bracket of the JSON array of pins.
    End,
}

impl<R: Read> Import<R> {
    /// Yields the same pins, and stores their file names in the database that is being built.
    pub fn storing_file_names(mut self, db: impl Kv) -> impl Iterator<Item = Result<Pin, Error>> {
        let mut records = Vec::new();
        std::iter::from_fn(move || {
            let next = self.next();
            if let Some(Ok(pin)) = &next
                && !self.file_names.is_empty()
            {
                records.push((pin.cid, saved_record(&self.file_names)));
            }

            let is_due = next.is_none() || records.len() >= files::RECORDS_PER_WRITE;
            if is_due && let Err(cause) = files::add_to_unnamed(&db, &mut records) {
                return Some(Err(cause.into()));
            }
            next
        })
    }

    fn pin(&mut self) -> Result<Option<Pin>, Error> {
        while let Some(byte) = self.next_byte()? {
            let state = match (self.state, byte) {
                (ParseState::Start, b'[') => ParseState::List { is_new: true },
                (ParseState::Item, b',') => ParseState::List { is_new: false },
                (ParseState::Item, b']') => ParseState::End,
                // An empty array is more likely the result of a faulty filter than a request to
                // delete all pins.
                (ParseState::List { is_new: true }, b']') => {
                    return Err(
                        self.syntax_error("the list has no pins; `state cleanup` is for that")
                    );
                }
                (ParseState::Start | ParseState::Documents, _) => {
                    return self.document(ParseState::Documents);
                }
                (ParseState::List { .. }, _) => return self.document(ParseState::Item),
                (ParseState::Item, _) => {
                    return Err(self.syntax_error("expected `,` or `]` behind a pin of the list"));
                }
                (ParseState::End, _) => {
                    return Err(self.syntax_error("expected nothing behind the list of pins"));
                }
            };

            self.state = state;
            self.start += 1;
        }

        match self.state {
            ParseState::Start | ParseState::Documents | ParseState::End => Ok(None),
            ParseState::List { .. } | ParseState::Item => {
                Err(self.syntax_error("the list of pins has no end"))
            }
        }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn next_byte(&mut self) -> Result<Option<u8>, Error> {
        loop {
            let rest = &self.buffer[self.start..];
            if let Some(at) = rest.iter().position(|byte| !byte.is_ascii_whitespace()) {
                self.start += at;
                return Ok(Some(self.buffer[self.start]));
            }

            self.start = self.buffer.len();
            if self.is_at_end {
                return Ok(None);
            }
            self.fill()?;
        }
    }

    /// Parses the pin at the current position, then moves the parser to the state `next`.
    fn document(&mut self, next: ParseState) -> Result<Option<Pin>, Error> {
        loop {
            let rest = &self.buffer[self.start..];
            let mut documents =
                serde_json::Deserializer::from_slice(rest).into_iter::<ImportedPin>();

            match documents.next() {
                Some(Ok(pin)) => {
                    // Only a long JSON document can produce a pin above the size limit, so skip the
                    // size check for short ones.
                    if documents.byte_offset() > pin_pb::MAX_NEW_PIN_BYTES / 8 {
                        pin_pb::check_size(&pin.0)
                            .map_err(|cause| self.failed(format!("{}: {cause}", pin.0.cid)))?;
                    }

                    let json = &rest[..documents.byte_offset()];
                    let file_names = match memmem::find(json, b"file_names") {
                        Some(_) => file_names_in(json),
                        None => Ok(Vec::new()),
                    };
                    self.file_names =
                        file_names.map_err(|cause| self.failed(self.message(&cause)))?;

                    self.start += documents.byte_offset();
                    self.n_pins += 1;
                    self.state = next;
                    return Ok(Some(pin.0));
                }
                None if self.is_at_end => return Ok(None),
                Some(Err(cause)) if self.is_at_end || !cause.is_eof() => {
                    return Err(self.failed(self.message(&cause)));
                }
                Some(Err(_)) if rest.len() > MAX_PIN_BYTES => {
                    return Err(self.failed(format!("no end within {MAX_PIN_BYTES} bytes")));
                }
                None | Some(Err(_)) => self.fill()?,
            }
        }
    }

    fn fill(&mut self) -> Result<(), Error> {
        self.lines += line_ends(&self.buffer[..self.start]);
        self.buffer.drain(..self.start);
        self.start = 0;

        let wanted = CHUNK_BYTES.max(self.buffer.len()) as u64;
        let n_read = self
            .reader
            .by_ref()
            .take(wanted)
            .read_to_end(&mut self.buffer);
        let n_read = n_read.map_err(|e| self.failed(e.to_string()))?;
        self.is_at_end = n_read == 0;

        if self.state == ParseState::Start {
            check_start(&self.buffer).map_err(|cause| self.syntax_error(cause))?;
        }
        Ok(())
    }

    /// Formats a parse error. An invalid CID, peer id or time gets the message of the Go
    /// implementation. A JSON syntax or type error gets the decoder's message and a line number.
    fn message(&self, cause: &serde_json::Error) -> String {
        let text = cause.to_string();
        let reason = text
            .rsplit_once(" at line ")
            .map_or(text.as_str(), |(reason, _)| reason);

        if reason == "invalid unicode code point" {
            return self.at_line(
                "a text is not UTF-8; save the file as UTF-8",
                cause.line().saturating_sub(1),
            );
        }

        let shape_errors = [
            "invalid type",
            "invalid value",
            "invalid length",
            "missing field",
            "duplicate field",
        ];
        let is_shape_error = shape_errors.iter().any(|start| reason.starts_with(start));
        if !cause.is_data() || is_shape_error {
            return self.at_line(reason, cause.line().saturating_sub(1));
        }

        reason.to_owned()
    }

    fn syntax_error(&self, what: &str) -> Error {
        self.failed(self.at_line(what, 0))
    }

    /// Formats a JSON error with the pin number and the line number. `line_offset` counts lines
    /// from the start of the current pin's JSON.
    fn at_line(&self, what: &str, line_offset: usize) -> String {
        let line = 1 + self.lines + line_ends(&self.buffer[..self.start]) + line_offset;
        format!("json: pin {}: {what} (line {line})", self.n_pins + 1)
    }

    fn failed(&self, cause: String) -> Error {
        let number = self.n_pins + 1;
        tracing::error!(target: "service", "pin {number} of the input: {cause}");
        Error::Import { number, cause }
    }
}

/// Returns a record with the names of a backup. They get the earliest times, so that the names
/// which a member has been given since then replace them.
fn saved_record(names: &[String]) -> FileRecord {
    let mut record = FileRecord::default();
    for name in names {
        record.add_name(name, 0);
    }
    record
}

fn line_ends(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count()
}

impl<R: Read> Iterator for Import<R> {
    type Item = Result<Pin, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }

        let pin = self.pin();
        self.is_done = !matches!(pin, Ok(Some(_)));
        pin.transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader that returns one byte per call.
    struct OneByteReader<'a>(&'a [u8]);

    impl Read for OneByteReader<'_> {
        fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
            let n = self.0.len().min(out.len()).min(1);
            out[..n].copy_from_slice(&self.0[..n]);
            self.0 = &self.0[n..];
            Ok(n)
        }
    }

    #[test]
    fn whitespace_and_missing_keys_are_accepted() {
        let text =
            b" {\n\"cid\": \"QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR\",\n \"name\":\"x\"}{\"cid\":\
                     \"bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy\"}\n\n ";
        for pins in [
            import(&text[..]).collect::<Vec<_>>(),
            import(OneByteReader(text)).collect(),
        ] {
            let names: Vec<_> = pins
                .into_iter()
                .map(|pin| pin.unwrap().options.name)
                .collect();
            assert_eq!(names, ["x", ""]);
        }
        assert_eq!(import(&b" \n"[..]).count(), 0);
    }

    #[test]
    fn bad_input_is_an_error_that_names_the_pin_and_ends_the_import() {
        let good = "{\"cid\":\"bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy\"}\n";
        for bad in [
            "nonsense",
            "null",
            "{}",
            "{\"cid\":\"x\"}",
            "{\"cid\":",
            "[1]",
        ] {
            let text = format!("{good}{bad}\n{good}");
            let pins: Vec<_> = import(text.as_bytes()).collect();
            assert_eq!(pins.len(), 2, "{bad}");
            let refused = pins[1].as_ref().unwrap_err();
            assert!(
                matches!(refused, Error::Import { number: 2, .. }),
                "{bad}: {refused}"
            );
            let is_message = refused.to_string() == "invalid cid: cid too short";
            assert!(
                is_message || refused.to_string().starts_with("json: pin 2: "),
                "{bad}: {refused}"
            );
        }
    }

    const ONE: &str =
        "{\"cid\":\"bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy\",\"name\":\"ä\"}";
    const TWO: &str =
        "{\"Cid\":\"QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR\",\"type\":\"pin\"}";

    #[test]
    fn utf16_without_a_mark_is_refused_with_its_cause() {
        let bytes: Vec<u8> = ONE.encode_utf16().flat_map(u16::to_le_bytes).collect();

        let error = import(&bytes[..]).next().unwrap().unwrap_err().to_string();

        assert!(error.contains("save the file as UTF-8"), "{error}");
    }

    #[test]
    fn json_array_is_parsed_like_json_lines() {
        for text in [
            format!("[{ONE},{TWO}]"),
            format!(" [\r\n{ONE}\r\n , {TWO}\n]\n"),
            format!("{ONE}\n{TWO}\n"),
        ] {
            let marked: Vec<u8> = format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect();
            for bytes in [text.as_bytes(), &marked] {
                for pins in [
                    import(bytes).collect::<Vec<_>>(),
                    import(OneByteReader(bytes)).collect(),
                ] {
                    let names: Vec<_> = pins
                        .into_iter()
                        .map(|pin| pin.unwrap().options.name)
                        .collect();
                    assert_eq!(names, ["ä", ""], "{text}");
                }
            }
        }
    }

    #[test]
    fn parse_errors_report_the_line_number() {
        for (text, expected) in [
            (
                format!("[{ONE},\n{TWO}\n{ONE}]"),
                "json: pin 3: expected `,` or `]` behind a pin of the list (line 3)",
            ),
            (
                " [\n ]".to_owned(),
                "json: pin 1: the list has no pins; `state cleanup` is for that (line 2)",
            ),
            (
                format!("[{ONE},\n]"),
                "json: pin 2: expected value (line 2)",
            ),
            (
                format!("[{ONE}\n"),
                "json: pin 2: the list of pins has no end (line 2)",
            ),
            (
                format!("[{ONE}]\n\n{ONE}"),
                "json: pin 2: expected nothing behind the list of pins (line 3)",
            ),
            (
                format!("{ONE}\n{ONE}\n\n{{\n\"cid\" 1}}"),
                "json: pin 3: expected `:` (line 5)",
            ),
            (
                format!("{ONE}\n{}", TWO.replace("\"pin\"", "\"pni\"")),
                "pin QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR: type \"pni\" is not known; it can be pin, \
                 meta-pin, clusterdag-pin or shard-pin",
            ),
        ] {
            let fault = import(text.as_bytes()).last().unwrap().unwrap_err();
            assert_eq!(fault.to_string(), expected, "{text}");
        }
        let latin = [ONE.as_bytes(), b"\n{\"name\":\"\xfc\"}"].concat();
        let fault = import(&latin[..]).last().unwrap().unwrap_err().to_string();
        assert_eq!(
            fault,
            "json: pin 2: a text is not UTF-8; save the file as UTF-8 (line 2)"
        );
    }
}
