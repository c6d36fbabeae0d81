//! CSV fields that a spreadsheet reads as text, never as a formula.

/// Characters that start a formula. Some spreadsheets accept the full-width forms too.
const FORMULA_SIGNS: [char; 8] = ['=', '@', '+', '-', '＝', '＠', '＋', '－'];

/// Characters after which a cell can begin if a spreadsheet does not split at commas. It then misses
/// the quotes of a field too.
const OTHER_SEPARATORS: [char; 4] = [';', '\t', '\r', '\n'];

/// Returns a CSV record without its line end.
pub fn record(cells: &[String]) -> String {
    let fields: Vec<String> = cells.iter().map(|cell| field(cell)).collect();
    let line = fields.join(",");

    // If a line is not split at commas, a negative number and the text after it are one formula.
    if fields.len() > 1 && line.starts_with('-') {
        format!("'{line}")
    } else {
        line
    }
}

/// Returns a CSV field, with an apostrophe before each part that a spreadsheet could evaluate, and
/// quoted if necessary.
pub fn field(raw: &str) -> String {
    if raw.starts_with('-') && raw.parse::<f64>().is_ok() {
        return raw.to_owned();
    }

    let mut text = String::with_capacity(raw.len());
    for part in raw.split_inclusive(OTHER_SEPARATORS) {
        let is_blank_start = text.is_empty() && part.starts_with(['\t', '\r', '\n']);
        if is_blank_start || is_formula(part) {
            text.push('\'');
        }
        text.push_str(part);
    }

    // Some spreadsheets also split at semicolons and tabs, which would start a cell in the middle
    // of the text.
    if text.contains([',', ';', '\t', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

/// Spreadsheets may skip white space, control characters and quotes before they look for a formula.
fn is_formula(cell: &str) -> bool {
    let is_skipped = |c: char| c.is_whitespace() || c.is_control() || c == '"';
    cell.trim_start_matches(is_skipped)
        .starts_with(FORMULA_SIGNS)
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
            ("\t=1", "\"'\t'=1\""),
            ("\r=1", "\"'\r'=1\""),
            ("\nx", "\"'\nx\""),
            ("a;=1", "\"a;'=1\""),
            ("a;\"=1", "\"a;'\"\"=1\""),
            ("a; +1;b", "\"a;' +1;b\""),
            ("a\t=1", "\"a\t'=1\""),
            ("a\n@1", "\"a\n'@1\""),
            ("a,\"b\"", "\"a,\"\"b\"\"\""),
            ("-1", "-1"),
            ("a b=c", "a b=c"),
            ("", ""),
        ] {
            assert_eq!(field(text), expected, "{text:?}");
        }
    }

    #[test]
    fn no_separator_gives_a_formula_cell() {
        let pieces = ["", "a", ";", ",", "\t", "\n", "\"", " ", "=x", "-1"];
        let mut document = String::new();
        for n in 0..pieces.len().pow(4) {
            let piece = |place: u32| pieces[n / pieces.len().pow(place) % pieces.len()];
            let text = [piece(1), piece(2), piece(3)].concat();
            document += &record(&[piece(0).to_owned(), text, "end".to_owned()]);
            document += "\r\n";
        }

        for separator in *b",;\t" {
            let mut reader = ::csv::ReaderBuilder::new()
                .has_headers(false)
                .flexible(true)
                .delimiter(separator)
                .from_reader(document.as_bytes());
            for row in reader.records().map(Result::unwrap) {
                let is_text = |cell: &str| cell == "-1" || !is_formula(cell);
                assert!(row.iter().all(is_text), "{separator}: {row:?}");
            }
        }
    }
}
