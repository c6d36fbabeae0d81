//! Interactive prompts on the terminal.

use std::io::BufRead;

use crate::cli::exit::{Failure, print};

/// Number of invalid answers after which a yes/no question counts as unanswered.
const MAX_ATTEMPTS: usize = 3;

/// What the user is told about a question without an answer.
pub(super) const UNANSWERED: &str =
    "the question got no answer, so nothing was changed; --force skips it";

/// Asks a yes/no question until the answer is valid. An empty line means "no" on the first attempt,
/// and repeats the previous answer on later attempts. Fails if the input has no answer.
pub(super) fn confirm(question: &str, input: &mut impl BufRead) -> Result<bool, Failure> {
    let mut answer = String::new();
    for _ in 0..MAX_ATTEMPTS {
        print(&format!("{question} [y/n]: "));
        let line = read_line(input);
        if line.is_none() && answer.is_empty() {
            break;
        }
        if let Some(word) = line.unwrap_or_default().split_whitespace().next() {
            word.clone_into(&mut answer);
        }

        match answer.as_str() {
            "y" | "Y" => return Ok(true),
            "n" | "N" | "" => return Ok(false),
            _ => print("Please press either 'y' or 'n'\n"),
        }
    }

    Err(Failure::new("asking for confirmation", UNANSWERED))
}

/// Prints a question and reads one line of input.
pub(super) fn ask(question: &str, input: &mut impl BufRead) -> String {
    print(question);
    read_line(input).unwrap_or_default()
}

/// Reads one line without its terminator. Returns `None` at the end of input or on a read error.
fn read_line(input: &mut impl BufRead) -> Option<String> {
    let mut line = Vec::new();
    let n_bytes = input.read_until(b'\n', &mut line).ok()?;
    let text = String::from_utf8_lossy(&line);
    (n_bytes > 0).then(|| text.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_interprets_input_like_go() {
        for (typed, expected) in [
            ("y\n", Some(true)),
            ("Y", Some(true)),
            ("  y  \n", Some(true)),
            ("q\nY\n", Some(true)),
            ("n\ny\n", Some(false)),
            ("\ny\n", Some(false)),
            ("", None),
            ("no\nyes\nmaybe\ny\n", None),
        ] {
            assert_eq!(
                confirm("?", &mut typed.as_bytes()).ok(),
                expected,
                "{typed:?}"
            );
        }
    }

    #[test]
    fn questions_read_one_line_each() {
        let mut typed = "one\r\ntwo".as_bytes();
        assert_eq!(ask("?", &mut typed), "one");
        assert_eq!(ask("?", &mut typed), "two");
        assert_eq!(ask("?", &mut typed), "");
    }
}
