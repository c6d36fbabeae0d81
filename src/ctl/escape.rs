//! Makes untrusted text safe to print on a terminal, or to insert into a command line.

use std::borrow::Cow;

use cluster_types::text::{escaped, is_control};
use cluster_types::{Cid, parse_cid};

/// Escapes control and invisible characters, for example as `\u{1b}`, `\n` or `\t`.
pub fn clean(text: &str) -> Cow<'_, str> {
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

/// Quotes text as one word that both our shell and a POSIX shell parse back unchanged. The text
/// must not contain control characters. Backslashes are used so that the common prefix of several
/// completions never leaves a quote open.
pub fn quote(text: &str) -> String {
    let mut word = String::with_capacity(text.len());
    for c in text.chars() {
        // `=` needs no escaping in `peer=alpha`, but elsewhere it could become part of an operator.
        let is_plain = !c.is_ascii()
            || c.is_ascii_alphanumeric()
            || "-_./,:+@".contains(c)
            || (c == '=' && word.ends_with(char::is_alphanumeric));
        if !is_plain {
            word.push('\\');
        }
        word.push(c);
    }
    word
}

/// Returns the word for a pin in a suggested command. That is its CID if the command could take the
/// name for something else, such as an option, a path or another CID.
pub(crate) fn pin_argument(name: &str, cid: Cid) -> String {
    let is_misread = name.is_empty()
        || name.starts_with(['-', '/'])
        || name.contains("://")
        || name.contains(|c| needs_escape(c) || c == '…')
        || parse_cid(name).is_ok();
    if is_misread {
        cid.to_string()
    } else {
        quote(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_command_has_a_name_only_if_that_is_read_as_one() {
        let cid = parse_cid("bafkqaaa").unwrap();
        assert_eq!(pin_argument("my file", cid), "my\\ file");
        for name in ["", "--since=1000h", "a\nb", "bafkqaalb", "/ipfs/bafkqaalb"] {
            assert_eq!(pin_argument(name, cid), "bafkqaaa", "{name:?}");
        }
    }
}
