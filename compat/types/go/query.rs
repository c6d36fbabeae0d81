//! Query string parsing and URL escaping that match Go's `net/url`.

/// A parsed query string, like Go's `url.Values`. Pairs keep their order, and a key may have
/// several values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    pairs: Vec<(String, String)>,
    /// Keys of the pairs whose key or value was not valid UTF-8.
    lossy_keys: Vec<String>,
}

impl Query {
    /// Parses a raw query string, without its `?`. Pairs with an unescaped `;` or an invalid `%`
    /// escape are dropped. Invalid UTF-8 bytes become U+FFFD.
    pub fn parse(raw: &str) -> Self {
        Self::parse_with(raw, lossy)
    }

    /// Like [`Query::parse`], for values that are paths or file names. They get the form of
    /// [`byte_text`](crate::byte_text).
    pub fn parse_paths(raw: &str) -> Self {
        Self::parse_with(raw, crate::byte_text::from_bytes)
    }

    fn parse_with(raw: &str, text: fn(&[u8]) -> String) -> Self {
        let mut query = Self::default();
        for pair in raw.split('&') {
            if pair.is_empty() || pair.contains(';') {
                continue;
            }

            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let (Some(key), Some(value)) = (
                unescape_bytes(key.as_bytes()),
                unescape_bytes(value.as_bytes()),
            ) else {
                continue;
            };

            let is_altered =
                std::str::from_utf8(&key).is_err() || std::str::from_utf8(&value).is_err();
            let key = text(&key);
            if is_altered {
                query.lossy_keys.push(key.clone());
            }
            query.pairs.push((key, text(&value)));
        }
        query
    }

    /// Returns whether parsing replaced invalid UTF-8 in any pair whose key satisfies `wanted`.
    pub fn is_altered(&self, wanted: impl Fn(&str) -> bool) -> bool {
        self.lossy_keys.iter().any(|key| wanted(key))
    }

    /// Returns the first value of a key, or the empty string if the key is absent.
    pub fn get(&self, key: &str) -> &str {
        self.pairs
            .iter()
            .find(|(k, _)| k == key)
            .map_or("", |(_, value)| value)
    }

    /// Returns all values of a key, in order.
    pub fn get_all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.pairs
            .iter()
            .filter(move |(k, _)| k == key)
            .map(|(_, value)| value.as_str())
    }

    /// Returns whether a key is present, even with an empty value.
    pub fn contains(&self, key: &str) -> bool {
        self.pairs.iter().any(|(k, _)| k == key)
    }

    /// Returns all key-value pairs, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Replaces all values of a key by one.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) {
        let key = key.into();
        self.remove(&key);
        self.pairs.push((key, value.into()));
    }

    /// Adds a value to a key.
    pub fn add(&mut self, key: impl Into<String>, value: impl Into<String>) {
        self.pairs.push((key.into(), value.into()));
    }

    /// Removes all values of a key.
    pub fn remove(&mut self, key: &str) {
        self.pairs.retain(|(k, _)| k != key);
        self.lossy_keys.retain(|k| k != key);
    }

    /// Encodes the query string with its keys sorted. The values of one key keep their order.
    pub fn encode(&self) -> String {
        let mut pairs: Vec<_> = self.pairs.iter().collect();
        pairs.sort_by(|a, b| a.0.cmp(&b.0));

        let mut out = String::new();
        for (key, value) in pairs {
            if !out.is_empty() {
                out.push('&');
            }
            out.push_str(&escape(key));
            out.push('=');
            out.push_str(&escape(value));
        }
        out
    }
}

/// Parses a boolean option as `go-ipfs-cmds` does: like `strconv.ParseBool` but case-insensitive,
/// and empty means true.
pub fn parse_switch(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "" | "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    }
}

/// Escapes like Go's `url.QueryEscape`: a space becomes `+`, and all else but letters, digits and
/// `-_.~` becomes `%XX`.
pub fn escape(text: &str) -> String {
    escape_bytes(text.as_bytes(), true)
}

/// Like [`escape`], for bytes that may not be UTF-8, such as file names.
pub fn escape_raw(bytes: &[u8]) -> String {
    escape_bytes(bytes, true)
}

/// Escapes one path segment, like Go's `url.PathEscape`.
pub fn path_escape(text: &str) -> String {
    escape_bytes(text.as_bytes(), false)
}

/// Like [`path_escape`], for bytes that may not be UTF-8, such as file names.
pub fn path_escape_raw(bytes: &[u8]) -> String {
    escape_bytes(bytes, false)
}

/// Escapes a whole path as Go's `url.URL` prints it. Slashes are kept.
pub fn escape_path(path: &[u8]) -> String {
    let mut text = String::with_capacity(path.len());
    for byte in path {
        if byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(byte) {
            text.push(char::from(*byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}

fn escape_bytes(bytes: &[u8], query: bool) -> String {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    let mut out = String::with_capacity(bytes.len() + 8);
    for &byte in bytes {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                out.push(char::from(byte));
            }
            b'$' | b'&' | b'+' | b'=' | b':' | b'@' if !query => out.push(char::from(byte)),
            b' ' if query => out.push('+'),
            _ => {
                out.push('%');
                out.push(char::from(HEX[usize::from(byte >> 4)]));
                out.push(char::from(HEX[usize::from(byte & 15)]));
            }
        }
    }
    out
}

/// Unescapes like Go's `url.QueryUnescape`. Returns `None` for an invalid `%` escape. Invalid UTF-8
/// becomes U+FFFD.
pub fn unescape(text: &str) -> Option<String> {
    Some(match String::from_utf8(unescape_bytes(text.as_bytes())?) {
        Ok(text) => text,
        Err(error) => lossy(error.as_bytes()),
    })
}

/// Like [`unescape`], but takes and returns bytes, which need not be UTF-8.
pub fn unescape_bytes(bytes: &[u8]) -> Option<Vec<u8>> {
    try_unescape(bytes).ok()
}

/// A `%` without two hexadecimal digits. Holds it and up to two bytes that follow it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid URL escape {0:?}")]
pub struct EscapeError(String);

/// Like [`unescape_bytes`], but returns Go's error for an invalid `%` escape.
pub fn try_unescape(bytes: &[u8]) -> Result<Vec<u8>, EscapeError> {
    let mut out = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'%' => {
                let digits = &after[..after.len().min(2)];
                let Some(value) = hex_byte(digits) else {
                    let bad = [b"%", digits].concat();
                    return Err(EscapeError(String::from_utf8_lossy_owned(bad)));
                };
                out.push(value);
                rest = &after[2..];
            }
            b'+' => out.push(b' '),
            byte => out.push(*byte),
        }
    }
    Ok(out)
}

fn hex_byte(digits: &[u8]) -> Option<u8> {
    let [high, low] = digits else { return None };
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    Some((digit(high)? * 16 + digit(low)?) as u8)
}

/// Decodes UTF-8, replacing each invalid byte by one U+FFFD, as Go's JSON encoder does.
pub fn lossy(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        out.push_str(chunk.valid());
        out.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_pairs_are_dropped_and_the_first_value_counts() {
        let query = Query::parse("a=1&a=2&b;c=3&d=%zz&e=%41+%2b&f&=g&&h=%ff%fe&i=%4");
        assert_eq!(query.get("a"), "1");
        assert_eq!(query.get_all("a").collect::<Vec<_>>(), ["1", "2"]);
        assert_eq!(query.get("e"), "A +");
        assert!(query.contains("f") && query.get("f").is_empty());
        assert_eq!(query.get(""), "g");
        assert_eq!(query.get("h"), "\u{fffd}\u{fffd}");
        assert!(query.is_altered(|key| key == "h") && !query.is_altered(|key| key != "h"));
        assert!(
            !query.contains("d")
                && !query.contains("b;c")
                && !query.contains("c")
                && !query.contains("i")
        );
    }

    #[test]
    fn keys_are_written_sorted_and_escaped() {
        let mut query = Query::default();
        query.set("name", "a b&é~");
        query.set("meta-x/y", "");
        query.set("a", "1");
        query.set("a", "2,3");
        assert_eq!(query.encode(), "a=2%2C3&meta-x%2Fy=&name=a+b%26%C3%A9~");
        assert_eq!(Query::parse(&query.encode()).get("name"), "a b&é~");
        assert_eq!(
            (path_escape("/a b,"), escape_path(b"/a b,")),
            ("%2Fa%20b%2C".into(), "/a%20b,".into())
        );
    }
}
