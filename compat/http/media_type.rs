//! A parser for `type/subtype; key=value` that matches Go's `mime.ParseMediaType`. Parameter values
//! are bytes.

use std::collections::BTreeMap;

type Params = BTreeMap<String, Vec<u8>>;

/// A parsed `Content-Type` or `Content-Disposition` header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MediaType {
    /// The part before the parameters, in lower case.
    pub essence: String,
    params: Params,
}

impl MediaType {
    /// Returns the value of the parameter with the lower-case `name`.
    pub(super) fn param(&self, name: &str) -> Option<&[u8]> {
        self.params.get(name).map(Vec::as_slice)
    }
}

const INVALID_PARAMETER: &str = "mime: invalid media parameter";

/// Parses a media type with its parameters. Errors are Go's messages.
pub(super) fn parse(text: &[u8]) -> Result<MediaType, &'static str> {
    let semicolon = text
        .iter()
        .position(|byte| *byte == b';')
        .unwrap_or(text.len());
    let essence = text[..semicolon].trim_ascii().to_ascii_lowercase();
    check_essence(&essence)?;

    let mut params = Params::new();
    let mut extended: BTreeMap<String, Params> = BTreeMap::new();
    let mut rest = &text[semicolon..];
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            break;
        }
        let Some((key, value, after)) = parameter(rest) else {
            // A trailing semicolon is accepted.
            if rest.trim_ascii() == b";" {
                break;
            }
            return Err(INVALID_PARAMETER);
        };
        rest = after;

        let pieces = match key.split_once('*') {
            None => &mut params,
            Some((name, _)) => extended.entry(name.to_owned()).or_default(),
        };
        // A repeated parameter is accepted if its value is the same.
        if pieces.get(&key).is_some_and(|known| *known != value) {
            return Err("mime: duplicate parameter name");
        }
        pieces.insert(key, value);
    }

    // An RFC 2231 parameter overrides the plain parameter of the same name.
    for (name, pieces) in extended {
        if let Some(value) = joined(&name, &pieces) {
            params.insert(name, value);
        }
    }

    // Tokens are ASCII, so each byte is one character.
    Ok(MediaType {
        essence: essence.into_iter().map(char::from).collect(),
        params,
    })
}

fn check_essence(text: &[u8]) -> Result<(), &'static str> {
    let (kind, rest) = token(text);
    if kind.is_empty() {
        return Err("mime: no media type");
    }
    if rest.is_empty() {
        return Ok(());
    }

    let Some(rest) = rest.strip_prefix(b"/") else {
        return Err("mime: expected slash after first token");
    };
    match token(rest) {
        ([], _) => Err("mime: expected token after slash"),
        (_, []) => Ok(()),
        _ => Err("mime: unexpected content after media subtype"),
    }
}

/// Parses one `; key=value` parameter. Returns the key, the value and the remaining input.
fn parameter(text: &[u8]) -> Option<(String, Vec<u8>, &[u8])> {
    let rest = text.strip_prefix(b";")?.trim_ascii_start();
    let (key, rest) = token(rest);
    if key.is_empty() {
        return None;
    }

    let rest = rest
        .trim_ascii_start()
        .strip_prefix(b"=")?
        .trim_ascii_start();
    let (value, rest) = value(rest)?;

    let key = String::from_utf8_lossy(key).to_ascii_lowercase();
    Some((key, value, rest))
}

fn value(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let Some(mut rest) = text.strip_prefix(b"\"") else {
        let (value, rest) = token(text);
        return if value.is_empty() {
            None
        } else {
            Some((value.to_vec(), rest))
        };
    };

    let mut value = Vec::new();
    loop {
        let plain = rest
            .iter()
            .position(|byte| matches!(byte, b'"' | b'\\' | b'\r' | b'\n'));
        let (start, after) = rest.split_at(plain.unwrap_or(rest.len()));
        value.extend_from_slice(start);
        rest = after;

        match rest {
            [b'"', after @ ..] => return Some((value, after)),
            // A backslash only escapes special characters. Before a letter it is kept, because it
            // may be part of a Windows path.
            [b'\\', escaped, after @ ..] if is_special(*escaped) => {
                value.push(*escaped);
                rest = after;
            }
            [b'\r' | b'\n', ..] | [] => return None,
            [byte, after @ ..] => {
                value.push(*byte);
                rest = after;
            }
        }
    }
}

/// Decodes an RFC 2231 parameter: `name*`, or the continuations `name*0`, `name*1*`, … up to the
/// first gap.
fn joined(name: &str, pieces: &Params) -> Option<Vec<u8>> {
    if let Some(value) = pieces.get(&format!("{name}*")) {
        return extended(value);
    }

    let mut value = None;
    for n in 0..pieces.len() {
        let plain = format!("{name}*{n}");
        let piece = match (pieces.get(&plain), pieces.get(&format!("{plain}*"))) {
            (Some(piece), _) => piece.clone(),
            (None, Some(piece)) if n == 0 => extended(piece).unwrap_or_default(),
            (None, Some(piece)) => unescaped(piece).unwrap_or_default(),
            (None, None) => break,
        };
        value.get_or_insert_with(Vec::new).extend(piece);
    }
    value
}

/// Decodes an RFC 2231 `charset'language'percent-encoded` value. The charset must be UTF-8 or
/// ASCII.
fn extended(value: &[u8]) -> Option<Vec<u8>> {
    let mut pieces = value.splitn(3, |byte| *byte == b'\'');
    let charset = pieces.next()?;
    let _language = pieces.next()?;
    let text = pieces.next()?;

    let is_known =
        charset.eq_ignore_ascii_case(b"utf-8") || charset.eq_ignore_ascii_case(b"us-ascii");
    if is_known { unescaped(text) } else { None }
}

/// Decodes percent-escapes. Returns `None` if a `%` is not followed by two hexadecimal digits.
fn unescaped(text: &[u8]) -> Option<Vec<u8>> {
    for (at, byte) in text.iter().enumerate() {
        if *byte != b'%' {
            continue;
        }
        let digits = text.get(at + 1..at + 3)?;
        if !digits.iter().all(u8::is_ascii_hexdigit) {
            return None;
        }
    }

    Some(percent_encoding::percent_decode(text).collect())
}

fn token(text: &[u8]) -> (&[u8], &[u8]) {
    let end = text
        .iter()
        .position(|byte| !is_token(*byte))
        .unwrap_or(text.len());
    text.split_at(end)
}

fn is_token(byte: u8) -> bool {
    byte > b' ' && byte < 0x7f && !is_special(byte)
}

fn is_special(byte: u8) -> bool {
    b"()<>@,;:\\\"/[]?=".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_and_parameters_are_read_as_go_does() {
        let parsed = parse(b"Form-Data; name=\"file\"; FileName=\"a\\\"b\\c\";").unwrap();
        assert_eq!(parsed.essence, "form-data");
        assert_eq!(parsed.param("filename"), Some(&b"a\"b\\c"[..]));
        assert_eq!(
            parse(b"a/b; x*=UTF-8''na%C3%AFve").unwrap().param("x"),
            Some("naïve".as_bytes())
        );
        assert_eq!(
            parse(b"a/b; x=\"\xff\"").unwrap().param("x"),
            Some(&b"\xff"[..])
        );
        assert_eq!(parse(b";;").unwrap_err(), "mime: no media type");
        assert_eq!(
            parse(b"a/").unwrap_err(),
            "mime: expected token after slash"
        );
        assert_eq!(
            parse(b"a/b c").unwrap_err(),
            "mime: unexpected content after media subtype"
        );
        assert_eq!(parse(b"a/b; boundary=").unwrap_err(), INVALID_PARAMETER);
        assert_eq!(
            parse(b"a/b; x=1; x=2").unwrap_err(),
            "mime: duplicate parameter name"
        );
    }

    #[test]
    fn rfc_2231_parameters_are_decoded() {
        for (text, expected) in [
            ("x=a; x*=UTF-8''b%C3%A9", Some("b\u{e9}")),
            ("x*=UTF-8''b; x=a", Some("b")),
            ("x=a; x*=ISO-8859-1''b%E9", Some("a")),
            ("x=a; x*=UTF-8''b%zz", Some("a")),
            ("x=a; x=a", Some("a")),
            ("x*=UTF-8''a; x*=UTF-8''a", Some("a")),
            ("x*0=a; x*1=\"b c\"; x*2*=%64", Some("ab cd")),
            ("x*1=b; x*0*=utf-8'en'%C3%A9", Some("\u{e9}b")),
            ("x*0=a; x*2=c", Some("a")),
            ("x*1=b", None),
        ] {
            let parsed = parse(format!("form-data; {text}").as_bytes()).unwrap();
            assert_eq!(parsed.param("x"), expected.map(str::as_bytes), "{text}");
        }
        assert!(parse(b"a/b; x*=UTF-8''a; x*=UTF-8''b").is_err());
    }
}
