//! Compares the media types that are derived from content with Kubo's.

use cluster_types::testing::chance::Chance;

use super::SAMPLE_BYTES;

const TEXT: &str = "text/plain; charset=utf-8";

/// Files and the types that Kubo 0.42 gives them.
const SAMPLES: &[(&[u8], &str)] = &[
    (b"", "text/plain"),
    (b"\0\x01\x02\x03", "application/octet-stream"),
    (b"BMX club, list of members\n", TEXT),
    (b"OTTO was here\n", TEXT),
    (b"Gr\xc3\xbc\xc3\x9fe\n", TEXT),
    (b"Gr\xfc\xdfe\n", "text/plain; charset=iso-8859-1"),
    (b"wait\x85 \xe9\n", "text/plain; charset=windows-1252"),
    (b"\x93quoted\x94\n", "text/plain"),
    (b"\xff\xfeh\0i\0", "text/plain; charset=utf-16le"),
    (b"\xff\xfe\0\0h\0\0\0", "text/plain; charset=utf-32le"),
    (b"\xef\xbb\xbf<!DOCTYPE html>\n<p>", "text/html"),
    (b"\n<html\n  lang=\"en\">", "text/html"),
    (b"<pre>a", TEXT),
    (b"<svg>", TEXT),
    (
        b"<svg a='>'\n xmlns='http://www.w3.org/2000/svg'/>",
        "image/svg+xml",
    ),
    (
        b"<?xml version=\"1.0\"?>\n<!-- c -->\n<svg>",
        "image/svg+xml",
    ),
    (b"<?xml version=\"1.0\"?><a/>", "text/xml; charset=utf-8"),
    (
        b"<?xml version='1.0' encoding='ISO-8859-1'?><a/>",
        "text/xml; charset=ISO-8859-1",
    ),
    (b"<?xml version=\"1.0\"?><rss>", "application/rss+xml"),
    (
        b"<?xml version=\"1.0\"?><feed xmlns=\"http://www.w3.org/2005/Atom\">",
        "application/atom+xml",
    ),
    (
        b"<?xml version=\"1.0\"?><!DOCTYPE html>",
        "application/xhtml+xml",
    ),
    (
        b"{\"a\": [1, 2e3, null,], \"b\": {\"type\": \"Point\"}}",
        "application/json",
    ),
    (b"{\"a\": 1", TEXT),
    (b"[section]\na=1\n", TEXT),
    (b"{\"type\": \"Point\"}", "application/geo+json"),
    (b"{\"asset\": {\"version\": \"2.0\"}}", "model/gltf+json"),
    (b"{\"a\": 1}\n{\"a\": 2}\n", "application/x-ndjson"),
    (b"a,b\r\n\"1,\r\n\"\"2\",3\r\n", "text/csv"),
    (b"a\tb\n1\t2\n", "text/tab-separated-values"),
    (b"a,b\n1\n", TEXT),
    (b"#!/bin/sh\n", "text/x-shellscript"),
    (b"#!/usr/bin/env python3\n", "text/x-python"),
    (
        b"1\n00:00:01,000 --> 00:00:02,000\nhi\n",
        "application/x-subrip",
    ),
    (b"From: a\nTo: b\n\nhi", "message/rfc822"),
    (b"%PDF-1.7", "application/pdf"),
    (b"\x89PNG\r\n\x1a\n0000", "image/png"),
    (b"RIFF\0\0\0\0WAVEfmt ", "audio/wav"),
    (b"\0\0\0\x18ftypavif", "image/avif"),
    (b"\0\0\0\x18ftypisom", "video/mp4"),
    (b"\x1a\x45\xdf\xa3\x9f\x42\x82\x84webm", "video/webm"),
    (b"wOF2\0\x01\0\0", "font/woff2"),
    (b"\0asm\x01\0\0\0", "application/wasm"),
    (b"\x28\xb5\x2f\xfd\0", "application/zstd"),
    (
        b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1",
        "application/x-ole-storage",
    ),
    (
        b"PK\x03\x04......................\x01\0\0\0a",
        "application/zip",
    ),
    (
        b"PK\x03\x04......................\x09\0\0\0META-INF/",
        "application/java-archive",
    ),
    (
        b"PK\x03\x04......................\x08\0\0\0mimetypeapplication/epub+zip",
        "application/epub+zip",
    ),
];

#[test]
fn content_gives_the_same_type_as_in_kubo() {
    for (bytes, expected) in SAMPLES {
        assert_eq!(
            super::media_type(bytes),
            *expected,
            "{}",
            bytes.escape_ascii()
        );
    }
}

#[test]
fn type_does_not_depend_on_where_the_sample_ends() {
    for (start, item, expected) in [
        (
            "[",
            "{\"a\\\"\": [-1.5e-3, true, null]},\n",
            "application/json",
        ),
        ("{}\n", "{\"a\": false}\n", "application/x-ndjson"),
        ("a,b\n", "\"1,2\",3\n", "text/csv"),
        ("a", "\u{8a9e}", TEXT),
    ] {
        for shift in 0..item.len() {
            let file = format!("{}{start}{}", " ".repeat(shift), item.repeat(SAMPLE_BYTES));
            assert_eq!(
                super::media_type(&file.as_bytes()[..SAMPLE_BYTES]),
                expected,
                "{item} {shift}"
            );
        }
    }
}

#[test]
fn text_that_ends_with_its_only_accent_is_utf8() {
    assert_eq!(super::media_type("caf\u{e9}".as_bytes()), TEXT);
}

#[test]
fn content_cannot_add_to_the_header() {
    let xml = b"<?xml version=\"1.0\" encoding=\"x, text/html\"?><a/>";
    assert_eq!(super::media_type(xml), "text/xml; charset=utf-8");
    let mut chance = Chance::new(1);
    for _ in 0..5000 {
        let mut bytes = Vec::new();
        for _ in 0..3 {
            let sample = SAMPLES[chance.below(SAMPLES.len())].0;
            let start = if bytes.is_empty() {
                0
            } else {
                chance.below(sample.len() + 1)
            };
            bytes.extend(sample[start..].iter().take(chance.below(80)));
        }
        let kind = super::media_type(&bytes);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/+-._".contains(&byte);
        assert!(
            kind.replacen("; charset=", "", 1).bytes().all(is_plain),
            "{kind}"
        );
    }
}
