//! HTML previews of DAG-JSON and DAG-CBOR documents, with clickable links.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use cluster_types::Cid;
use cluster_types::go::size;
use ipld::Value;

use super::format::Format;
use super::{ContentRequest, pages};

/// Maximum number of values in a preview. Even a small block can contain a million values.
const MAX_SHOWN: usize = 5_000;
/// Maximum number of bytes of a text value that a preview shows.
const MAX_TEXT_BYTES: usize = 4_096;
/// Maximum number of bytes of a byte string that a preview shows.
const MAX_BYTES: usize = 96;

/// Returns the entity tag of a document's preview.
pub(super) fn etag(cid: &Cid) -> String {
    format!("\"DagIndex-{}_CID-{cid}\"", *pages::LAYOUT_VERSION)
}

/// Renders the preview of a document, given the size of its block and the result of decoding it.
pub(super) fn page(
    cid: &Cid,
    format: Format,
    n_bytes: usize,
    value: Result<Value, ipld::Error>,
    request: &ContentRequest<'_>,
) -> String {
    let query_value = format.query_value();
    let mut body = format!(
        "<h1>{}</h1>\n<p><code translate=\"no\">{cid}</code> &middot; {query_value} &middot; {}</p>\n\
         <p>Download: <a href=\"?format=raw\" rel=\"nofollow\">raw block</a>, \
         <a href=\"?format={query_value}&amp;download=true\" rel=\"nofollow\">{query_value}</a></p>\n",
        pages::breadcrumbs(request),
        size::bytes(n_bytes as u64)
    );

    match value {
        Ok(value) => {
            let mut budget = MAX_SHOWN;
            render_value(&mut body, &value, &mut budget, request);
            if budget == 0 {
                writeln!(body, "<p>Only {MAX_SHOWN} values are shown.</p>").unwrap_or_default();
            }
        }
        Err(cause) => {
            writeln!(
                body,
                "<p>The block cannot be shown: {}</p>",
                pages::escape(&cause.to_string())
            )
            .unwrap_or_default();
        }
    }

    pages::page(&request.text, &body)
}

/// Renders an IPLD value recursively. The decoders limit the nesting depth, which bounds the
/// recursion.
fn render_value(out: &mut String, value: &Value, budget: &mut usize, request: &ContentRequest<'_>) {
    let Some(rest) = budget.checked_sub(1) else {
        return;
    };
    *budget = rest;

    match value {
        Value::Map(entries) => {
            out.push_str("<ul class=\"node\">\n");
            for (key, value) in entries {
                if *budget == 0 {
                    break;
                }
                write!(out, "<li><b>{}</b>: ", pages::escape(&truncate_text(key)))
                    .unwrap_or_default();
                render_value(out, value, budget, request);
                out.push_str("</li>\n");
            }
            out.push_str("</ul>\n");
        }
        Value::List(items) => {
            out.push_str("<ul class=\"node\">\n");
            for (at, item) in items.iter().enumerate() {
                if *budget == 0 {
                    break;
                }
                write!(out, "<li>{at}: ").unwrap_or_default();
                render_value(out, item, budget, request);
                out.push_str("</li>\n");
            }
            out.push_str("</ul>\n");
        }
        Value::Link(cid) => out.push_str(&pages::link(
            request,
            &cid.to_string(),
            "",
            &cid.to_string(),
        )),
        Value::LongLink(_, long) => {
            let cid = multibase::encode(multibase::Base::Base32Lower, long);
            out.push_str(&pages::link(request, &cid, "", &cid));
        }
        Value::Text(text) => {
            write!(
                out,
                "<span class=\"value\">{}</span>",
                pages::escape(&truncate_text(text))
            )
            .unwrap_or_default();
        }
        Value::Bytes(bytes) => {
            let begin = STANDARD_NO_PAD.encode(&bytes[..bytes.len().min(MAX_BYTES)]);
            let more = if bytes.len() > MAX_BYTES {
                "\u{2026}"
            } else {
                ""
            };
            let n_bytes = bytes.len();
            write!(out, "<code>{begin}{more}</code> ({n_bytes} bytes)").unwrap_or_default();
        }
        Value::Int(number) => write!(out, "<code>{number}</code>").unwrap_or_default(),
        Value::Float(number) => write!(out, "<code>{number}</code>").unwrap_or_default(),
        Value::Bool(is) => write!(out, "<code>{is}</code>").unwrap_or_default(),
        Value::Null => out.push_str("<code>null</code>"),
    }
}

/// Truncates a text value to [`MAX_TEXT_BYTES`] and marks the truncation with an ellipsis.
fn truncate_text(text: &[u8]) -> String {
    let begin = String::from_utf8_lossy(&text[..text.len().min(MAX_TEXT_BYTES)]);
    if text.len() > MAX_TEXT_BYTES {
        format!("{begin}\u{2026}")
    } else {
        begin.into_owned()
    }
}
