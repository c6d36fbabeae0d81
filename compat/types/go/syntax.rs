//! A JSON parser that preserves key order and reports the same errors as Go's `encoding/json`.

/// Maximum nesting depth of a JSON document. A configuration file needs only about five levels.
const MAX_DEPTH: usize = 256;

/// A parsed JSON value together with its source text.
#[derive(Debug, Clone)]
pub struct Json<'a> {
    /// The source text of the value, without surrounding whitespace.
    pub raw: &'a str,
    /// The parsed value.
    pub kind: Kind<'a>,
}

/// The content of a JSON value. Objects keep the order of their keys and any duplicates, so that
/// the last one can win.
#[derive(Debug, Clone)]
pub enum Kind<'a> {
    Null,
    Bool(bool),
    Number(&'a str),
    String(String),
    Array(Vec<Json<'a>>),
    Object(Vec<(String, Json<'a>)>),
}

impl Kind<'_> {
    /// Returns Go's name for this JSON type, as used in "cannot unmarshal {} into …".
    pub fn go_type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "bool",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }
}

/// Why text is not JSON. The messages are those of Go's `encoding/json`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JsonError {
    #[error("invalid character {} {context}", quote_byte(*.byte))]
    Unexpected { byte: u8, context: &'static str },
    #[error(
        "invalid character {} in literal {word} (expecting {})",
        quote_byte(*.byte),
        quote_byte(*.expected)
    )]
    Literal {
        byte: u8,
        word: &'static str,
        expected: u8,
    },
    #[error("exceeded max depth")]
    TooDeep,
    #[error("unexpected end of JSON input")]
    Incomplete,
    /// A stream has ended before a value began.
    #[error("EOF")]
    StreamEmpty,
    /// A stream has ended inside a value.
    #[error("unexpected EOF")]
    StreamCut,
}

/// A JSON syntax error and its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason} (line {line}, column {column})")]
pub struct SyntaxError {
    /// The error without its position, as Go reports it.
    pub reason: JsonError,
    /// Line number of the error, starting at 1.
    line: usize,
    /// Column of the error in characters, starting at 1.
    column: usize,
}

impl SyntaxError {
    /// Creates an error at the position that follows the text `before`.
    fn after(before: &[u8], reason: JsonError) -> Self {
        let line_start = before
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1);

        Self {
            reason,
            line: 1 + before.iter().filter(|byte| **byte == b'\n').count(),
            column: 1 + String::from_utf8_lossy(&before[line_start..])
                .chars()
                .count(),
        }
    }

    /// Formats the error with a file name, line and column.
    pub fn in_file(&self, file: &str) -> String {
        format!(
            "{} ({file}, line {}, column {})",
            self.reason, self.line, self.column
        )
    }
}

/// Parses a JSON document that must contain exactly one value.
pub fn parse(text: &str) -> Result<Json<'_>, SyntaxError> {
    let mut parser = Parser { text, at: 0 };
    parser.document().map_err(|reason| {
        let before = &text.as_bytes()[..parser.at.min(text.len())];
        SyntaxError::after(before, reason)
    })
}

/// Parses the first JSON value of `text` and ignores the rest, like Go's `json.Decoder`.
pub fn parse_first(text: &str) -> Result<Json<'_>, JsonError> {
    let mut parser = Parser { text, at: 0 };
    parser.value(0).map_err(|error| {
        if parser.at < text.len() {
            error
        } else if text.trim_ascii().is_empty() {
            JsonError::StreamEmpty
        } else {
            JsonError::StreamCut
        }
    })
}

/// Returns the syntax error that Go's `encoding/json` reports for `text`, or `None` if it is valid.
/// With `is_alone`, the text must be exactly one value. Otherwise anything after the first value is
/// ignored.
pub fn error_of(text: &[u8], is_alone: bool) -> Option<String> {
    let text = String::from_utf8_lossy(text);
    if is_alone {
        parse(&text).err().map(|error| error.reason.to_string())
    } else {
        parse_first(&text).err().map(|error| error.to_string())
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.at += 1;
        }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn next_token(&mut self) -> Result<u8, JsonError> {
        self.skip_space();
        self.peek().ok_or(JsonError::Incomplete)
    }

    /// Parses a value after which only whitespace may follow.
    fn document(&mut self) -> Result<Json<'a>, JsonError> {
        let value = self.value(0)?;

        self.skip_space();
        match self.peek() {
            None => Ok(value),
            Some(byte) => Err(unexpected(byte, "after top-level value")),
        }
    }

    fn value(&mut self, depth: usize) -> Result<Json<'a>, JsonError> {
        // The parser is recursive, so without a limit a document could overflow the stack.
        if depth > MAX_DEPTH {
            return Err(JsonError::TooDeep);
        }

        let first = self.next_token()?;
        let start = self.at;
        let kind = match first {
            b'{' => self.object(depth)?,
            b'[' => self.array(depth)?,
            b'"' => Kind::String(self.string()?),
            b't' => self.literal("true", Kind::Bool(true))?,
            b'f' => self.literal("false", Kind::Bool(false))?,
            b'n' => self.literal("null", Kind::Null)?,
            b'-' | b'0'..=b'9' => self.number()?,
            other => return Err(unexpected(other, "looking for beginning of value")),
        };

        Ok(Json {
            raw: &self.text[start..self.at],
            kind,
        })
    }

    fn object(&mut self, depth: usize) -> Result<Kind<'a>, JsonError> {
        self.at += 1;
        let mut entries = Vec::new();
        if self.next_token()? == b'}' {
            self.at += 1;
            return Ok(Kind::Object(entries));
        }

        loop {
            let next = self.next_token()?;
            if next != b'"' {
                return Err(unexpected(
                    next,
                    "looking for beginning of object key string",
                ));
            }
            let key = self.string()?;

            match self.next_token()? {
                b':' => self.at += 1,
                other => return Err(unexpected(other, "after object key")),
            }
            entries.push((key, self.value(depth + 1)?));

            match self.next_token()? {
                b',' => self.at += 1,
                b'}' => {
                    self.at += 1;
                    return Ok(Kind::Object(entries));
                }
                other => return Err(unexpected(other, "after object key:value pair")),
            }
        }
    }

    fn array(&mut self, depth: usize) -> Result<Kind<'a>, JsonError> {
        self.at += 1;
        let mut items = Vec::new();
        if self.next_token()? == b']' {
            self.at += 1;
            return Ok(Kind::Array(items));
        }

        loop {
            items.push(self.value(depth + 1)?);
            match self.next_token()? {
                b',' => self.at += 1,
                b']' => {
                    self.at += 1;
                    return Ok(Kind::Array(items));
                }
                other => return Err(unexpected(other, "after array element")),
            }
        }
    }

    fn literal(&mut self, word: &'static str, kind: Kind<'a>) -> Result<Kind<'a>, JsonError> {
        for expected in word.bytes() {
            // At the end of input, Go's scanner feeds itself a space, which then appears in the
            // error message.
            let byte = self.peek().unwrap_or(b' ');
            if byte != expected {
                return Err(JsonError::Literal {
                    byte,
                    word,
                    expected,
                });
            }
            self.at += 1;
        }
        Ok(kind)
    }

    fn number(&mut self) -> Result<Kind<'a>, JsonError> {
        let start = self.at;
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        match self.peek() {
            Some(b'0') => self.at += 1,
            _ => self.digits("in numeric literal")?,
        }

        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digits("after decimal point in numeric literal")?;
        }

        if matches!(self.peek(), Some(b'e' | b'E')) {
            self.at += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digits("in exponent of numeric literal")?;
        }

        Ok(Kind::Number(&self.text[start..self.at]))
    }

    /// Consumes one or more digits.
    fn digits(&mut self, context: &'static str) -> Result<(), JsonError> {
        match self.peek().unwrap_or(b' ') {
            b'0'..=b'9' => {}
            other => return Err(unexpected(other, context)),
        }

        while matches!(self.peek(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        Ok(())
    }

    fn string(&mut self) -> Result<String, JsonError> {
        self.at += 1;
        let mut decoded = String::new();
        loop {
            let plain = self.at;
            while self
                .peek()
                .is_some_and(|byte| byte >= 0x20 && byte != b'"' && byte != b'\\')
            {
                self.at += 1;
            }
            decoded.push_str(&self.text[plain..self.at]);

            match self.peek().ok_or(JsonError::Incomplete)? {
                b'"' => {
                    self.at += 1;
                    return Ok(decoded);
                }
                b'\\' => decoded.push(self.escape()?),
                control => return Err(unexpected(control, "in string literal")),
            }
        }
    }

    fn escape(&mut self) -> Result<char, JsonError> {
        self.at += 1;
        let byte = self.peek().unwrap_or(b' ');
        self.at += 1;

        Ok(match byte {
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'\\' | b'/' | b'"' => char::from(byte),
            b'u' => self.unicode_escape()?,
            other => {
                self.at -= 1;
                return Err(unexpected(other, "in string escape code"));
            }
        })
    }

    /// Parses the digits after `\u`, and the second half of a surrogate pair if one follows. A lone
    /// surrogate becomes U+FFFD.
    fn unicode_escape(&mut self) -> Result<char, JsonError> {
        let high = self.hex4()?;
        if !(0xd800..0xdc00).contains(&high) || !self.text[self.at..].starts_with("\\u") {
            return Ok(char::from_u32(high).unwrap_or(char::REPLACEMENT_CHARACTER));
        }

        let before_low = self.at;
        self.at += 2;
        let low = self.hex4()?;
        if !(0xdc00..0xe000).contains(&low) {
            self.at = before_low;
            return Ok(char::REPLACEMENT_CHARACTER);
        }

        let point = 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00);
        Ok(char::from_u32(point).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn hex4(&mut self) -> Result<u32, JsonError> {
        let mut value = 0;
        for _ in 0..4 {
            let byte = self.peek().unwrap_or(b' ');
            let digit = char::from(byte).to_digit(16);
            let context = "in \\u hexadecimal character escape";
            value = value * 16 + digit.ok_or_else(|| unexpected(byte, context))?;
            self.at += 1;
        }
        Ok(value)
    }
}

fn unexpected(byte: u8, context: &'static str) -> JsonError {
    JsonError::Unexpected { byte, context }
}

/// Quotes a byte as Go's JSON scanner does. A byte above 0x7f is shown as the Latin-1 character
/// with that code.
fn quote_byte(byte: u8) -> String {
    match byte {
        b'\'' => r"'\''".to_owned(),
        b'"' => "'\"'".to_owned(),
        b'\\' => r"'\\'".to_owned(),
        b'\n' => r"'\n'".to_owned(),
        b'\r' => r"'\r'".to_owned(),
        b'\t' => r"'\t'".to_owned(),
        0x07 => r"'\a'".to_owned(),
        0x08 => r"'\b'".to_owned(),
        0x0b => r"'\v'".to_owned(),
        0x0c => r"'\f'".to_owned(),
        0x00..0x20 | 0x7f => format!(r"'\x{byte:02x}'"),
        0x80..=0xa0 | 0xad => format!(r"'\u{byte:04x}'"),
        _ => format!("'{}'", char::from(byte)),
    }
}
