//! Interactive prompts on the terminal.

use std::io::BufRead;

use crate::cli::exit::print;

/// Number of invalid answers after which a yes/no question counts as declined.
const MAX_ATTEMPTS: usize = 3;

/// Asks a yes/no question until the answer is valid. An empty line or the end of input means "no"
/// on the first attempt, and repeats the previous answer on later attempts.
pub(super) fn confirm(question: &str, input: &mut impl BufRead) -> bool {
    let mut answer = String::new();
    for _ in 0..MAX_ATTEMPTS {
        print(&format!("{question} [y/n]: "));
        if let Some(word) = read_line(input).split_whitespace().next() {
            word.clone_into(&mut answer);
        }

        match answer.as_str() {
            "y" | "Y" => return true,
            "n" | "N" | "" => return false,
            _ => print("Please press either 'y' or 'n'\n"),
        }
    }
    false
}

/// Prints a question and reads one line of input.
pub(super) fn ask(question: &str, input: &mut impl BufRead) -> String {
    print(question);
    read_line(input)
}

/// Reads one line without its terminator. Returns an empty string at the end of input or on a read
/// error.
fn read_line(input: &mut impl BufRead) -> String {
    let mut line = Vec::new();
    match input.read_until(b'\n', &mut line) {
        Ok(_) => String::from_utf8_lossy(&line)
            .trim_end_matches(['\r', '\n'])
            .to_owned(),
        Err(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_interprets_input_like_go() {
        for (typed, expected) in [
            ("y\n", true),
            ("Y", true),
            ("  y  \n", true),
            ("q\nY\n", true),
            ("n\ny\n", false),
            ("\ny\n", false),
            ("", false),
            ("no\nyes\nmaybe\ny\n", false),
        ] {
            assert_eq!(confirm("?", &mut typed.as_bytes()), expected, "{typed:?}");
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
