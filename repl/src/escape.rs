//! Makes untrusted text safe to print on a terminal.

use std::borrow::Cow;

use cluster_types::text::{escaped, is_control};

/// Escapes control and invisible characters, for example as `\u{1b}`, `\n` or `\t`.
pub(crate) fn clean(text: &str) -> Cow<'_, str> {
    escaped(text, needs_escape)
}

/// Returns whether a character can control a terminal or is invisible.
fn needs_escape(c: char) -> bool {
    is_control(c)
        // These ranges contain zero-width separators and joiners, the byte order mark and Unicode
        // tag characters.
        || matches!(c, '\u{200b}'..='\u{200d}' | '\u{2060}'..='\u{206f}'
            | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}
