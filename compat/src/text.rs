//! Decoding of user-edited text files, which may be UTF-16, and escaping of untrusted text for
//! terminals.

pub use cluster_types::text::{
    Utf8Reader, decode, escaped, is_control, multiline, one_line, to_utf8,
};
