//! The page that lists a shared directory. It is streamed, so a directory may have any size.

use bytes::Bytes;
use cluster_api::Items;
use cluster_http::html::escape;
use cluster_http::mux;
use cluster_types::go::size;
use cluster_types::{ContentEntry, FileKind, link_segment};
use futures::{StreamExt as _, TryStreamExt as _, stream};

const STYLE: &str = ":root{color-scheme:light dark}\
    body{font:1rem/1.5 system-ui,sans-serif;max-width:44rem;margin:2rem auto;padding:0 1rem}\
    h1,td{overflow-wrap:anywhere}table{width:100%;border-collapse:collapse}\
    td{padding:.5rem 0;border-top:1px solid #8884}td+td{text-align:right;white-space:nowrap}";

/// Renders the entries of a directory. `is_top` says that nothing above it is shared.
pub(super) fn page(name: &[u8], is_top: bool, entries: Items<ContentEntry>) -> Items<Bytes> {
    let title = escape(&mux::lossy(name));
    let up = if is_top {
        ""
    } else {
        "<a href=\"../\">Up</a> · "
    };
    let start = format!(
        "<!doctype html>\n<html lang=\"en\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{title}</title>\n<style>{STYLE}</style>\n<main>\n<h1 dir=\"auto\">{title}</h1>\n\
         <p>{up}<a href=\"?format=tar\">Download all</a></p>\n<table>\n"
    );

    let rows = entries.map_ok(|entry| row(&entry));
    let end = "</table>\n</main>\n".to_owned();
    let parts = stream::iter([Ok(start)])
        .chain(rows)
        .chain(stream::iter([Ok(end)]));
    parts.map_ok(Bytes::from).boxed()
}

fn row(entry: &ContentEntry) -> String {
    let name = escape(&entry.name);
    let target = link_segment(&entry.name_bytes());
    let (cell, size) = match entry.kind {
        FileKind::File => (
            format!("<a href=\"./{target}\">{name}</a>"),
            size::bytes(entry.size),
        ),
        FileKind::Directory => (
            format!("<a href=\"./{target}/\">{name}/</a>"),
            String::new(),
        ),
        _ => (name, String::new()),
    };
    format!("<tr><td>{cell}</td><td>{size}</td></tr>\n")
}
