//! CSV fields that a spreadsheet reads as text, never as a formula.

/// Characters that start a formula. Some spreadsheets accept the full-width forms too.
const FORMULA_SIGNS: [char; 8] = ['=', '@', '+', '-', '＝', '＠', '＋', '－'];

/// Returns a CSV field, with an apostrophe in front if a spreadsheet could evaluate it, and quoted
/// if necessary.
pub(crate) fn field(text: &str) -> String {
    let is_negative_number = text.starts_with('-') && text.parse::<f64>().is_ok();
    // Spreadsheets may skip leading white space and control characters before they look for a
    // formula.
    let trimmed = text.trim_start_matches(|c: char| c.is_whitespace() || c.is_control());
    let is_formula = text.starts_with(['\t', '\r', '\n'])
        || (trimmed.starts_with(FORMULA_SIGNS) && !is_negative_number);
    let text = if is_formula {
        format!("'{text}")
    } else {
        text.to_owned()
    };

    // Some spreadsheets also split at semicolons and tabs, which would start a cell in the middle
    // of the text.
    if text.contains([',', ';', '\t', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_become_text() {
        for (text, expected) in [
            ("=1+1", "'=1+1"),
            ("-1+1", "'-1+1"),
            ("＠x", "'＠x"),
            ("\0=1", "'\0=1"),
            (" =1", "' =1"),
            ("\t=1", "\"'\t=1\""),
            ("\r=1", "\"'\r=1\""),
            ("\nx", "\"'\nx\""),
            ("a;=1", "\"a;=1\""),
            ("a\t=1", "\"a\t=1\""),
            ("a,\"b\"", "\"a,\"\"b\"\"\""),
            ("-1", "-1"),
            ("a b=c", "a b=c"),
            ("", ""),
        ] {
            assert_eq!(field(text), expected, "{text:?}");
        }
    }
}
