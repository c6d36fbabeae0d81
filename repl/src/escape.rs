//! Makes untrusted text safe to print on a terminal.

use std::borrow::Cow;

use cluster_compat::text::{escaped, is_control};

/// A text that does nothing but stand there: what could do more is written as `\u{1b}`, line ends and tabs as `\n`, `\t`.
pub(crate) fn clean(text: &str) -> Cow<'_, str> {
    escaped(text, is_harmful)
}

/// Whether a character may do more on a terminal than stand there.
fn is_harmful(c: char) -> bool {
    is_control(c)
        // invisible separators and joiners, the byte order mark, tags
        || matches!(c, '\u{200b}'..='\u{200d}' | '\u{2060}'..='\u{206f}'
            | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}
