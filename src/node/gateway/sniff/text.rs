//! Recognises text formats and their character encodings.

use super::{SAMPLE_BYTES, find, head, json, tail};

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Byte-order marks and their encodings. The mark of UTF-32LE starts with that of UTF-16LE.
const BOMS: &[(&[u8], &str)] = &[
    (UTF8_BOM, "utf-8"),
    (b"\0\0\xfe\xff", "utf-32be"),
    (b"\xff\xfe\0\0", "utf-32le"),
    (b"\xfe\xff", "utf-16be"),
    (b"\xff\xfe", "utf-16le"),
];

/// Number of leading bytes that determine the encoding.
const CHARSET_BYTES: usize = 1024;

/// Tags with which an HTML page starts. See <https://mimesniff.spec.whatwg.org>.
const HTML_TAGS: &[&str] = &[
    "<!doctype html",
    "<html",
    "<head",
    "<script",
    "<iframe",
    "<h1",
    "<div",
    "<font",
    "<table",
    "<a",
    "<style",
    "<title",
    "<b",
    "<body",
    "<br",
    "<p",
    "<!--",
];

/// XML formats: the type, the start of the root element, and the namespace declaration that must
/// follow it.
const XML_FORMATS: &[(&str, &str, &str)] = &[
    ("application/rss+xml", "<rss", ""),
    (
        "application/atom+xml",
        "<feed",
        r#"xmlns="http://www.w3.org/2005/Atom""#,
    ),
    (
        "model/x3d+xml",
        "<X3D",
        r#"xmlns:xsd="http://www.w3.org/2001/XMLSchema-instance""#,
    ),
    (
        "application/vnd.google-earth.kml+xml",
        "<kml",
        r#"xmlns="http://www.opengis.net/kml/2.2""#,
    ),
    (
        "application/vnd.google-earth.kml+xml",
        "<kml",
        r#"xmlns="http://earth.google.com/kml/2."#,
    ),
    (
        "application/x-xliff+xml",
        "<xliff",
        r#"xmlns="urn:oasis:names:tc:xliff:document:1.2""#,
    ),
    (
        "model/vnd.collada+xml",
        "<COLLADA",
        r#"xmlns="http://www.collada.org/2005/11/COLLADASchema""#,
    ),
    (
        "application/gml+xml",
        "",
        r#"xmlns:gml="http://www.opengis.net/gml"#,
    ),
    (
        "application/gpx+xml",
        "<gpx",
        r#"xmlns="http://www.topografix.com/GPX/1/1""#,
    ),
    (
        "application/vnd.garmin.tcx+xml",
        "<TrainingCenterDatabase",
        r#"xmlns="http://www.garmin.com/xmlschemas/TrainingCenterDatabase/v2""#,
    ),
    ("application/x-amf", "<amf", ""),
    (
        "application/vnd.ms-package.3dmanufacturing-3dmodel+xml",
        "<model",
        r#"xmlns="http://schemas.microsoft.com/3dmanufacturing/core/2015/02""#,
    ),
    (
        "application/vnd.adobe.xfdf",
        "<xfdf",
        r#"xmlns="http://ns.adobe.com/xfdf/""#,
    ),
    (
        "application/owl+xml",
        "<Ontology",
        r#"xmlns="http://www.w3.org/2002/07/owl#""#,
    ),
];

/// Starts of the header lines of which an e-mail has at least two. Those in capitals match in any
/// case.
const MAIL_HEADERS: &[&str] = &[
    "From: ",
    "To: ",
    "CC: ",
    "Date: ",
    "Subject: ",
    "Received: ",
    "Relay-Version: ",
    "DELIVERED-TO: ",
    "RETURN-PATH: ",
    "Content-Type: ",
    "Content-Transfer-Encoding: ",
];

/// Returns whether a file has a byte-order mark, or none of the control characters that only binary
/// data has.
pub(super) fn is_text(sample: &[u8]) -> bool {
    BOMS.iter().any(|(mark, _)| sample.starts_with(mark))
        || !sample
            .iter()
            .any(|byte| matches!(byte, 0..=8 | 0x0b | 0x0e..=0x1a | 0x1c..=0x1f))
}

/// Returns the `Content-Type` of a text. Only plain text and generic XML get a charset.
pub(super) fn media_type(sample: &[u8]) -> String {
    let markup = sample
        .strip_prefix(UTF8_BOM)
        .unwrap_or(sample)
        .trim_ascii_start();

    let (kind, charset) = if is_svg(sample.trim_ascii_start()) {
        ("image/svg+xml", None)
    } else if HTML_TAGS.iter().any(|tag| starts_with_tag(markup, tag)) {
        ("text/html", None)
    } else if starts_with_tag(markup, "<?xml") {
        match xml_format(sample.trim_ascii_start()) {
            Some(kind) => (kind, None),
            None => (
                "text/xml",
                declared_charset(markup).or_else(|| charset(sample)),
            ),
        }
    } else {
        match script(sample)
            .or_else(|| json::media_type(sample))
            .or_else(|| line_format(sample))
        {
            Some(kind) => (kind, None),
            None => ("text/plain", charset(sample)),
        }
    };

    match charset {
        Some(charset) => format!("{kind}; charset={charset}"),
        None => kind.to_owned(),
    }
}

/// Splits a text into lines without their line endings.
pub(super) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = text
        .strip_suffix(b"\n")
        .unwrap_or(text)
        .split(|byte| *byte == b'\n');
    lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line))
}

fn strip_prefix_ignoring_case<'a>(bytes: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    let (start, rest) = bytes.split_at_checked(prefix.len())?;
    start
        .eq_ignore_ascii_case(prefix.as_bytes())
        .then_some(rest)
}

fn starts_with_tag(bytes: &[u8], tag: &str) -> bool {
    let next = strip_prefix_ignoring_case(bytes, tag).and_then(<[u8]>::first);
    next.is_some_and(|next| next.is_ascii_whitespace() || *next == b'>')
}

/// Returns the value of an attribute of the tag with which `bytes` starts.
fn attribute<'a>(bytes: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut rest = bytes;
    loop {
        let equals = rest
            .iter()
            .position(|byte| matches!(byte, b'=' | b'>'))
            .filter(|at| rest[*at] == b'=')?;
        let key = rest[..equals]
            .trim_ascii_end()
            .rsplit(u8::is_ascii_whitespace)
            .next()?;

        let (value, after) = match rest[equals + 1..].trim_ascii_start() {
            [quote @ (b'"' | b'\''), quoted @ ..] => {
                let end = quoted.iter().position(|byte| byte == quote)?;
                (&quoted[..end], &quoted[end + 1..])
            }
            bare => bare.split_at(
                bare.iter()
                    .position(|byte| byte.is_ascii_whitespace() || *byte == b'>')?,
            ),
        };

        if key == name.as_bytes() {
            return Some(value);
        }
        rest = after;
    }
}

fn is_svg(mut text: &[u8]) -> bool {
    if text.starts_with(b"<?xml") {
        return attribute(text, "version").is_some() && find(text, b"<svg").is_some();
    }

    while text.starts_with(b"<!--")
        && let Some(end) = find(text, b"-->")
    {
        text = tail(text, end + 3);
    }
    text.starts_with(b"<svg") && attribute(text, "xmlns") == Some(b"http://www.w3.org/2000/svg")
}

fn xml_format(text: &[u8]) -> Option<&'static str> {
    let start = head(text, 512);
    let known = XML_FORMATS.iter().find(|(_, root, namespace)| {
        find(start, root.as_bytes())
            .is_some_and(|at| find(&start[at..], namespace.as_bytes()).is_some())
    });
    if let Some((kind, ..)) = known {
        return Some(kind);
    }

    let start = head(text, 1024);
    let is_xhtml = has_words(start, "<!doctype", "html") || has_words(start, "<html", "xmlns=");
    is_xhtml.then_some("application/xhtml+xml")
}

/// Returns whether a text has two words in any case, with only white space between them.
fn has_words(text: &[u8], first: &str, second: &str) -> bool {
    let mut rests = (0..text.len()).filter_map(|at| strip_prefix_ignoring_case(&text[at..], first));
    rests.any(|rest| {
        rest.first().is_some_and(u8::is_ascii_whitespace)
            && strip_prefix_ignoring_case(rest.trim_ascii_start(), second).is_some()
    })
}

/// Returns the encoding that an XML declaration names. The name goes into a header, so it must be a
/// plain word.
fn declared_charset(text: &[u8]) -> Option<&str> {
    let name = attribute(head(text, CHARSET_BYTES), "encoding")?;
    let is_word = !name.is_empty()
        && name
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte));
    if is_word {
        str::from_utf8(name).ok()
    } else {
        None
    }
}

/// Guesses the encoding of a text.
fn charset(sample: &[u8]) -> Option<&'static str> {
    if let Some((_, name)) = BOMS.iter().find(|(mark, _)| sample.starts_with(mark)) {
        return Some(name);
    }

    let start = head(sample, CHARSET_BYTES);
    let n_valid = str::from_utf8(sample).map_or_else(|cause| cause.valid_up_to(), str::len);
    // U+0085 is a line break in Latin-1. The other bytes of this range are control characters.
    let has_controls = start
        .iter()
        .any(|byte| matches!(byte, 0x7f..=0x84 | 0x86..=0x9f));

    if sample.is_empty() {
        None
    } else if n_valid >= start.len() {
        (!start.is_ascii() || !has_controls).then_some("utf-8")
    } else if has_controls {
        None
    } else if start.contains(&0x85) {
        Some("windows-1252")
    } else {
        Some("iso-8859-1")
    }
}

/// Recognises a script by its interpreter line. As in Kubo, only the usual paths of each
/// interpreter count.
fn script(sample: &[u8]) -> Option<&'static str> {
    if ["<?php", "<? ", "<?\n", "<?\r"]
        .iter()
        .any(|tag| strip_prefix_ignoring_case(sample, tag).is_some())
    {
        return Some("text/x-php");
    }

    let line = lines(sample).next()?.strip_prefix(b"#!")?;
    let mut words = str::from_utf8(line).ok()?.split_ascii_whitespace();
    let (directory, program) = match words.next()? {
        "/usr/bin/env" => ("env", words.find(|word| *word != "-S")?),
        path => path.rsplit_once('/')?,
    };

    let is_one_of = |names: &[&str]| names.iter().any(|name| program.starts_with(name));
    Some(match (directory, program) {
        ("env" | "/bin" | "/usr/bin", _) if is_one_of(&["node"]) => "text/javascript",
        ("env" | "/usr/bin", "perl") => "text/x-perl",
        ("/bin", "sh")
        | ("env" | "/bin" | "/usr/local/bin", "bash" | "csh" | "dash" | "ksh" | "tcsh" | "zsh") => {
            "text/x-shellscript"
        }
        _ if !matches!(directory, "env" | "/usr/bin" | "/usr/local/bin") => return None,
        (_, "lua") => "text/x-lua",
        _ if is_one_of(&["php"]) => "text/x-php",
        _ if is_one_of(&["python"]) => "text/x-python",
        _ if is_one_of(&["ruby"]) => "text/x-ruby",
        _ if is_one_of(&["tcl", "wish"]) => "text/x-tcl",
        _ => return None,
    })
}

/// Recognises the formats that their first lines identify.
fn line_format(sample: &[u8]) -> Option<&'static str> {
    let first = lines(sample).next()?;
    let after_webvtt = first
        .strip_prefix(UTF8_BOM)
        .unwrap_or(first)
        .strip_prefix(b"WEBVTT");

    Some(match first {
        _ if first.starts_with(b"{\\rtf") => "text/rtf",
        b"1" if lines(sample).nth(1).is_some_and(is_subrip_timing) => "application/x-subrip",
        _ if is_table(sample, b',') => "text/csv",
        _ if is_table(sample, b'\t') => "text/tab-separated-values",
        _ if first.eq_ignore_ascii_case(b"BEGIN:VCARD") => "text/vcard",
        _ if first.eq_ignore_ascii_case(b"BEGIN:VCALENDAR") => "text/calendar",
        b"WARC/1.0" | b"WARC/1.1" => "application/warc",
        _ if matches!(after_webvtt, Some([] | [b' ' | b'\t' | b'\r', ..])) => "text/vtt",
        b"P1" | b"P4" if has_image_size(sample) => "image/x-portable-bitmap",
        b"P2" | b"P5" if has_image_size(sample) => "image/x-portable-graymap",
        b"P3" | b"P6" if has_image_size(sample) => "image/x-portable-pixmap",
        b"P7" if lines(sample).any(|line| line == b"ENDHDR") => "image/x-portable-arbitrarymap",
        _ if is_mail_header(first) && lines(sample).skip(1).take(20).any(is_mail_header) => {
            "message/rfc822"
        }
        _ => return None,
    })
}

fn is_mail_header(line: &[u8]) -> bool {
    MAIL_HEADERS.iter().any(|name| {
        if name.contains(char::is_lowercase) {
            line.starts_with(name.as_bytes())
        } else {
            strip_prefix_ignoring_case(line, name).is_some()
        }
    })
}

fn is_subrip_timing(line: &[u8]) -> bool {
    let shape = line
        .iter()
        .map(|byte| if byte.is_ascii_digit() { b'0' } else { *byte });
    shape.eq(*b"00:00:00,000 --> 00:00:00,000")
}

/// Returns whether the magic number of a Netpbm image is followed by a width and a height.
fn has_image_size(sample: &[u8]) -> bool {
    let line = lines(sample)
        .skip(1)
        .map(<[u8]>::trim_ascii)
        .find(|line| !matches!(line, [] | [b'#', ..]));
    let words = line
        .unwrap_or_default()
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    words
        .take(2)
        .filter(|word| word.iter().all(u8::is_ascii_digit))
        .count()
        == 2
}

/// Returns whether the first ten records have the same number of fields. At least two of each are
/// needed.
fn is_table(sample: &[u8], separator: u8) -> bool {
    // The last line of a sample may be incomplete.
    let complete = match sample.iter().rposition(|byte| *byte == b'\n') {
        Some(end) if sample.len() >= SAMPLE_BYTES => head(sample, end),
        _ => sample,
    };

    let mut lines = lines(complete);
    let records = std::iter::from_fn(|| count_fields(&mut lines, separator));
    let widths: Vec<usize> = records.take(10).collect();
    widths.len() >= 2 && widths[0] >= 2 && widths.iter().all(|width| *width == widths[0])
}

/// Reads the next record of a table, and returns its number of fields. A quoted field may span
/// several lines. Empty lines and comments before the record are skipped.
fn count_fields<'a>(lines: &mut impl Iterator<Item = &'a [u8]>, separator: u8) -> Option<usize> {
    let mut line = lines.find(|line| !matches!(line, [] | [b'#', ..]))?;
    let mut n_fields = 1;
    let mut is_quoted = false;
    let mut starts_field = true;

    loop {
        let was_at_start = std::mem::take(&mut starts_field);
        line = match (is_quoted, line) {
            (false, []) | (true, [b'"']) => return Some(n_fields),
            (true, []) => match lines.next() {
                Some(next) => next,
                None => return Some(n_fields),
            },
            (false, [b'"', rest @ ..]) if was_at_start => {
                is_quoted = true;
                rest
            }
            (true, [b'"', b'"', rest @ ..]) => rest,
            (false, [next, rest @ ..]) | (true, [b'"', next, rest @ ..]) if *next == separator => {
                n_fields += 1;
                is_quoted = false;
                starts_field = true;
                rest
            }
            (_, [_, rest @ ..]) => rest,
        };
    }
}
