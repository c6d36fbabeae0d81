//! Parses the daemon's JSON responses, which are either one document or a stream of documents.
//!
//! As in Go's `encoding/json`, keys are matched case-insensitively and unknown keys are skipped.
//! Strings without escapes are borrowed from the buffer. Syntax errors use Go's messages, because
//! users see them as the error of a pin.

use std::borrow::Cow;
use std::fmt;

use cluster_types::go::syntax::error_of;
use serde::de::{Deserialize, Deserializer, Visitor};

use super::Error;

/// Maximum size of one document in a stream. Kubo's longest lines have a few hundred bytes.
pub(super) const MAX_VALUE_BYTES: usize = 1 << 20;

/// While the buffer is at most this large, it is parsed after every received chunk, so that invalid
/// JSON is detected immediately.
const EAGER_BYTES: usize = 4096;

/// A JSON string, borrowed from the input if it has no escapes.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Text<'a>(pub(super) Cow<'a, str>);

impl<'de: 'a, 'a> Deserialize<'de> for Text<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextVisitor;
        impl<'de> Visitor<'de> for TextVisitor {
            type Value = Cow<'de, str>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
                Ok(Cow::Borrowed(text))
            }

            fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
                Ok(Cow::Owned(text.to_owned()))
            }
        }
        deserializer.deserialize_str(TextVisitor).map(Text)
    }
}

/// Declares a struct that is deserialized from a JSON object. A `null` object or field yields the
/// default value.
macro_rules! object {
    ($(#[$meta:meta])* $name:ident { $($(#[$field_meta:meta])* $field:ident: $type:ty = $key:literal,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Default)]
        pub(super) struct $name<'a> {
            $($(#[$field_meta])* pub(super) $field: $type,)*
            _borrowed: std::marker::PhantomData<&'a ()>,
        }

        impl<'de: 'a, 'a> serde::Deserialize<'de> for $name<'a> {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct ObjectVisitor<'a>(std::marker::PhantomData<&'a ()>);
                impl<'de: 'a, 'a> serde::de::Visitor<'de> for ObjectVisitor<'a> {
                    type Value = $name<'a>;

                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str("an object")
                    }

                    fn visit_unit<E>(self) -> Result<Self::Value, E> {
                        Ok($name::default())
                    }

                    fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                        let mut object = $name::default();
                        while let Some(key) = map.next_key::<$crate::json::Text<'de>>()? {
                            $(if key.0.eq_ignore_ascii_case($key) {
                                if let Some(value) = map.next_value::<Option<$type>>()? {
                                    object.$field = value;
                                }
                                continue;
                            })*
                            map.next_value::<serde::de::IgnoredAny>()?;
                        }
                        Ok(object)
                    }
                }
                deserializer.deserialize_any(ObjectVisitor(std::marker::PhantomData))
            }
        }
    };
}
pub(super) use object;

/// Parses a complete response body as one JSON document.
pub(super) fn document<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|failure| malformed(&failure, body, true))
}

/// An incremental parser for concatenated JSON documents, with or without whitespace between them.
#[derive(Debug, Default)]
pub(super) struct Documents {
    /// Bytes that were received but not yet parsed: at most one document and one chunk.
    buffer: Vec<u8>,
    /// Finds the end of a long document without parsing it, so that a document that arrives in many
    /// small chunks is not parsed again for each chunk.
    end: EndScanner,
}

impl Documents {
    /// Appends a chunk, and calls `each` with a reader of the complete documents. `each` may stop
    /// reading early.
    ///
    /// A callback is used because documents borrow from the buffer, which is drained afterwards.
    pub(super) fn feed<R>(&mut self, chunk: &[u8], each: R) -> Result<(), Error>
    where
        R: FnOnce(&mut Reader<'_>) -> Result<(), Error>,
    {
        self.buffer.extend_from_slice(chunk);
        if self.buffer.len() > EAGER_BYTES && !self.end.has_end(&self.buffer) {
            return self.check_size();
        }

        let mut reader = Reader {
            bytes: &self.buffer,
            at: 0,
        };
        let result = each(&mut reader);
        // What was read is dropped even after an error, so that it is not delivered twice.
        let at = reader.at;
        self.buffer.drain(..at);
        self.end = EndScanner::default();

        result?;
        self.check_size()
    }

    fn check_size(&self) -> Result<(), Error> {
        if self.buffer.len() > MAX_VALUE_BYTES {
            return Err(Error::Reply(format!(
                "a JSON value longer than {MAX_VALUE_BYTES} bytes"
            )));
        }
        Ok(())
    }

    /// Checks that the stream did not end inside a document. The error uses Go's wording.
    pub(super) fn finish(&self) -> Result<(), Error> {
        if self.buffer.iter().all(|byte| byte.is_ascii_whitespace()) {
            return Ok(());
        }
        let text = error_of(&self.buffer, false).unwrap_or_else(|| "unexpected EOF".into());
        Err(Error::Reply(text))
    }
}

/// Finds the end of the first JSON document in a buffer by counting brackets.
#[derive(Debug, Default)]
struct EndScanner {
    /// Number of bytes scanned so far.
    at: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl EndScanner {
    /// Scans the new bytes, and returns whether the first document seems complete. The parser makes
    /// the final decision.
    fn has_end(&mut self, buffer: &[u8]) -> bool {
        for &byte in &buffer[self.at..] {
            self.at += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b' ' | b'\t' | b'\r' | b'\n' => continue,
                _ => {}
            }

            if self.depth == 0 && !self.is_in_string {
                return true;
            }
        }
        false
    }
}

/// A reader of the complete JSON documents at the start of a buffer.
#[derive(Debug)]
pub(super) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Returns the next document, or `None` if more bytes are needed.
    pub(super) fn next<T: Deserialize<'a>>(&mut self) -> Result<Option<T>, Error> {
        let rest = &self.bytes[self.at..];
        let mut documents = serde_json::Deserializer::from_slice(rest).into_iter::<T>();

        match documents.next() {
            None => {
                self.at = self.bytes.len();
                Ok(None)
            }
            Some(Ok(document)) => {
                self.at += documents.byte_offset();
                Ok(Some(document))
            }
            Some(Err(failure)) if failure.is_eof() => Ok(None),
            Some(Err(failure)) => Err(malformed(&failure, rest, false)),
        }
    }
}

/// Returns Go's message for a syntax error, and serde's message for valid JSON of the wrong shape.
fn malformed(failure: &serde_json::Error, text: &[u8], alone: bool) -> Error {
    Error::Reply(error_of(text, alone).unwrap_or_else(|| format!("json: {failure}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    object! {
        /// A sample response line with a string and a number.
        Line {
            cid: Text<'a> = "Cid",
            progress: i64 = "Progress",
        }
    }

    #[test]
    fn syntax_errors_match_go() {
        for (text, expected) in [
            ("", "unexpected end of JSON input"),
            ("{\"a\":", "unexpected end of JSON input"),
            (
                "not json",
                "invalid character 'o' in literal null (expecting 'u')",
            ),
            (
                "junk",
                "invalid character 'j' looking for beginning of value",
            ),
            ("{\"a\n", "invalid character '\\n' in string literal"),
            (
                "{a",
                "invalid character 'a' looking for beginning of object key string",
            ),
            ("{\"a\"1", "invalid character '1' after object key"),
            (
                "{\"a\":1 \"",
                "invalid character '\"' after object key:value pair",
            ),
            ("[1 2]", "invalid character '2' after array element"),
            ("{} x", "invalid character 'x' after top-level value"),
            (
                "{\"a\":\"\\q",
                "invalid character 'q' in string escape code",
            ),
            (
                "{\"a\":\"\\u00g",
                "invalid character 'g' in \\u hexadecimal character escape",
            ),
            ("{\"a\":-x", "invalid character 'x' in numeric literal"),
            (
                "{\"a\":1.x",
                "invalid character 'x' after decimal point in numeric literal",
            ),
            (
                "{\"a\":1ex",
                "invalid character 'x' in exponent of numeric literal",
            ),
            (
                "tru'",
                "invalid character '\\'' in literal true (expecting 'e')",
            ),
        ] {
            let failure = document::<Line<'_>>(text.as_bytes()).unwrap_err();
            assert_eq!(failure.to_string(), expected, "{text:?}");
        }
    }

    #[test]
    fn documents_are_parsed_across_chunk_boundaries() {
        let text =
            b"{\"cid\":\"a\",\"Extra\":{\"x\":[1,2]}}\n{\"CID\":\"b\\n\",\"progress\":7}{\"Cid\":null} null";
        for cut in 0..text.len() {
            let mut documents = Documents::default();
            let mut seen = Vec::new();
            for chunk in [&text[..cut], &text[cut..]] {
                documents
                    .feed(chunk, |reader| {
                        while let Some(line) = reader.next::<Line<'_>>()? {
                            seen.push((line.cid.0.into_owned(), line.progress));
                        }
                        Ok(())
                    })
                    .unwrap();
            }
            documents.finish().unwrap();
            documents
                .feed(b" ", |reader| reader.next::<Line<'_>>().map(|_| ()))
                .unwrap();
            seen.truncate(3);
            assert_eq!(
                seen,
                [("a".into(), 0), ("b\n".into(), 7), (String::new(), 0)],
                "cut at {cut}"
            );
        }
    }

    #[test]
    fn oversized_document_is_rejected() {
        let mut documents = Documents::default();
        let chunk = vec![b'x'; 1 << 16];
        documents.feed(b"{\"cid\":\"", |_| Ok(())).unwrap();
        let failure = (0..32).find_map(|_| {
            documents
                .feed(&chunk, |r| r.next::<Line<'_>>().map(|_| ()))
                .err()
        });
        assert_eq!(
            failure,
            Some(Error::reply("a JSON value longer than 1048576 bytes"))
        );
    }

    #[test]
    fn long_document_is_not_reparsed_for_every_chunk() {
        let text = format!(
            "{{\"Extra\":\"{}\\\"}}\",\"Cid\":\"a\"}}",
            "}{".repeat(100_000)
        );
        let mut documents = Documents::default();
        let mut n_parsed = 0;
        let mut seen = None;
        for byte in text.as_bytes().chunks(1) {
            let read = |reader: &mut Reader<'_>| {
                n_parsed += 1;
                seen = reader
                    .next::<Line<'_>>()?
                    .map(|line| line.cid.0.into_owned());
                Ok(())
            };
            documents.feed(byte, read).unwrap();
        }
        assert_eq!(seen.as_deref(), Some("a"));
        assert!(n_parsed <= EAGER_BYTES + 1, "{n_parsed}");
    }

    #[test]
    fn truncated_document_is_unexpected_eof() {
        let mut documents = Documents::default();
        documents
            .feed(b"{\"Cid\":\"a\"}\n{\"Ci", |r| {
                while r.next::<Line<'_>>()?.is_some() {}
                Ok(())
            })
            .unwrap();
        assert_eq!(documents.finish(), Err(Error::reply("unexpected EOF")));
    }
}
