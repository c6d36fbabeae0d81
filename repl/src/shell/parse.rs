//! Splits input like a POSIX shell, with words, quotes, variables, pipes and redirections.
//!
//! ```text
//!   line ─► statements ─┬─ !program               the rest of the line goes to `sh`
//!                       └─ words | stage | stage > file
//! ```
//!
//! This module performs no I/O; the caller supplies variable values. Each word records which of its
//! characters were quoted, so that the filter parser can distinguish an operator from quoted text.

use std::fmt;
use std::ops::Range;

use ctl::render::view::excerpt;

use crate::shell::filter::ends_in_field;
use crate::shell::local_paths::with_home;

/// Maximum length of a line or script. It is enough for about 17,000 CIDs.
pub(crate) const MAX_LINE_BYTES: usize = 1024 * 1024;

/// A word of a command line, with a record of which characters were quoted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Word {
    /// Each character, paired with whether it was quoted.
    pub(crate) chars: Vec<(char, bool)>,
    /// The indexes in `chars` at which an empty pair of quotes appeared.
    pub(crate) empty_quotes: Vec<usize>,
}

impl Word {
    /// Creates an unquoted word.
    #[cfg(test)]
    pub(crate) fn bare(text: &str) -> Self {
        Self {
            chars: text.chars().map(|c| (c, false)).collect(),
            empty_quotes: Vec::new(),
        }
    }
}

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.chars
            .iter()
            .try_for_each(|(c, _)| fmt::Write::write_char(f, *c))
    }
}

/// A redirection of a command's output to a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Redirect {
    /// The path of the output file.
    pub(crate) path: String,
    /// Whether to append (`>>`) instead of truncating (`>`).
    pub(crate) append: bool,
}

/// One command with its pipeline stages and redirection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Statement {
    /// The command with its flags and arguments. It is empty if the statement only runs an external
    /// program.
    pub(crate) words: Vec<Word>,
    /// The pipeline stages, each with its arguments.
    pub(crate) stages: Vec<Vec<Word>>,
    /// The command line after `!`, which is passed unparsed to `sh`.
    pub(crate) program: Option<String>,
    /// The file to which the output is redirected.
    pub(crate) redirect: Option<Redirect>,
    /// The statement's byte range in the input. This text is parsed again just before the statement
    /// runs, so that variables expand to their current values.
    pub(crate) span: Range<usize>,
}

/// A syntax error in a command line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// A quote is not closed.
    #[error("the quote {0} is not closed")]
    Quote(char),
    /// Nothing follows `|`, `>` or `!`.
    #[error("nothing follows {0}")]
    NothingAfter(&'static str),
    /// No command precedes `|` or `>`.
    #[error("a command is missing before {0}")]
    NothingBefore(&'static str),
    /// The line uses an undefined variable.
    #[error("${0} is not set")]
    Unset(String),
    /// More input follows the file name of a redirection.
    #[error("unexpected \"{0}\" after the file name; a redirection must come last")]
    AfterFile(String),
    /// The input is longer than [`MAX_LINE_BYTES`].
    #[error("the line has {0} bytes; the limit is {MAX_LINE_BYTES}")]
    TooLong(usize),
}

/// Returns whether the input continues on the next line, because it ends in an unescaped backslash
/// or inside quotes.
pub(crate) fn is_incomplete(line: &str) -> bool {
    let n_slashes = line.chars().rev().take_while(|c| *c == '\\').count();
    if n_slashes % 2 == 1 {
        return true;
    }

    matches!(
        statements(line, &|_| Some(String::new())),
        Err(Error::Quote(_))
    )
}

/// Removes the quotes and backslashes from a word that may be incomplete.
pub(crate) fn unquote(word: &str) -> String {
    let mut out = String::new();
    let mut quote = None;
    let mut is_escaped = false;

    for c in word.chars() {
        match (quote, c) {
            _ if is_escaped => {
                out.push(c);
                is_escaped = false;
            }
            (None | Some('"'), '\\') => is_escaped = true,
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            _ => out.push(c),
        }
    }
    out
}

/// A lexical token of a command line.
enum Token {
    Word(Word),
    Pipe,
    End,
    Redirect(bool),
    Program(String),
}

/// Parses input into statements. `variable` returns the value of a variable by name.
pub(crate) fn statements(
    line: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Vec<Statement>, Error> {
    if line.len() > MAX_LINE_BYTES {
        return Err(Error::TooLong(line.len()));
    }

    let mut lexer = Lexer {
        rest: line,
        variable,
        starts_command: true,
        recent: Vec::new(),
        has_condition: false,
    };

    let mut parsed = Vec::new();
    let mut begins_at = 0;
    loop {
        let (mut statement, is_last) = statement(&mut lexer)?;
        let ends_at = line.len() - lexer.rest.len();
        if !statement.words.is_empty() || statement.program.is_some() {
            statement.span = begins_at..ends_at;
            parsed.push(statement);
        }

        if is_last {
            return Ok(parsed);
        }
        begins_at = ends_at;
    }
}

/// Reads one statement, which may be empty and has no span yet. Also returns whether the input has
/// ended.
fn statement(lexer: &mut Lexer<'_>) -> Result<(Statement, bool), Error> {
    let mut current = Statement::default();
    let mut follows_pipe = false;
    loop {
        let token = lexer.next()?;
        let lacks_command = current.words.is_empty() || follows_pipe;
        match token {
            None | Some(Token::End) if follows_pipe => return Err(Error::NothingAfter("|")),
            None => return Ok((current, true)),
            Some(Token::End) => return Ok((current, false)),

            Some(Token::Word(word)) if current.redirect.is_some() => {
                return Err(Error::AfterFile(excerpt(&word.to_string(), 40)));
            }
            Some(_) if current.redirect.is_some() => {
                return Err(Error::AfterFile("more".to_owned()));
            }

            Some(Token::Word(word)) => {
                current
                    .stages
                    .last_mut()
                    .unwrap_or(&mut current.words)
                    .push(word);
                follows_pipe = false;
            }

            Some(Token::Pipe) if lacks_command => return Err(Error::NothingBefore("|")),
            Some(Token::Pipe) => {
                current.stages.push(Vec::new());
                follows_pipe = true;
            }

            Some(Token::Program(text)) if text.is_empty() => return Err(Error::NothingAfter("!")),
            Some(Token::Program(text)) => {
                // The program takes the place of the stage that the `|` has begun.
                if follows_pipe {
                    current.stages.pop();
                }
                follows_pipe = false;
                current.program = Some(text);
            }

            Some(Token::Redirect(_)) if lacks_command => return Err(Error::NothingBefore(">")),
            Some(Token::Redirect(append)) => {
                let path = match lexer.next()? {
                    Some(Token::Word(path)) if !path.chars.is_empty() => {
                        with_home(&path).to_string()
                    }
                    _ => return Err(Error::NothingAfter(">")),
                };
                current.redirect = Some(Redirect { path, append });
            }
        }
    }
}

struct Lexer<'a> {
    rest: &'a str,
    variable: &'a dyn Fn(&str) -> Option<String>,
    /// Whether the next word is the first of a command. Only there does `!` introduce an external
    /// program.
    starts_command: bool,
    /// The last two words of the command, which determine whether `>` is a comparison or a
    /// redirection.
    recent: Vec<Word>,
    /// Whether the command contains `pins where`.
    has_condition: bool,
}

impl Lexer<'_> {
    fn next(&mut self) -> Result<Option<Token>, Error> {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\r']);
        while let Some(rest) = self.rest.strip_prefix("\\\n") {
            self.rest = rest.trim_start_matches([' ', '\t', '\r']);
        }
        let Some(first) = self.rest.chars().next() else {
            return Ok(None);
        };

        if first == '#' {
            let end = self.rest.find('\n').unwrap_or(self.rest.len());
            self.rest = &self.rest[end..];
            return self.next();
        }
        if first == '!' && self.starts_command {
            let end = self.rest.find('\n').unwrap_or(self.rest.len());
            let text = self.rest[1..end].trim().to_owned();
            self.rest = &self.rest[end..];
            return Ok(Some(Token::Program(text)));
        }

        let token = match first {
            ';' | '\n' => Token::End,
            '|' => Token::Pipe,
            '>' if !(self.has_condition && ends_in_field(&self.recent)) => {
                let append = self.rest.starts_with(">>");
                self.rest = &self.rest[if append { 2 } else { 1 }..];
                self.starts_command = false;
                return Ok(Some(Token::Redirect(append)));
            }
            _ => {
                let word = self.word()?;
                self.starts_command = false;
                self.remember(&word);
                return Ok(Some(Token::Word(word)));
            }
        };

        self.rest = &self.rest[1..];
        self.starts_command = true;
        self.recent.clear();
        self.has_condition = false;
        Ok(Some(token))
    }

    /// Records a word of the current command, for the decision whether a later `>` is a comparison.
    fn remember(&mut self, word: &Word) {
        if self.recent.len() == 2 {
            self.recent.remove(0);
        }
        self.recent.push(word.clone());

        let recent = self.recent.iter().map(Word::to_string);
        self.has_condition |= recent.eq(["pins", "where"]);
    }

    /// Reads one word, removes its quotes and backslashes, and expands its variables.
    fn word(&mut self) -> Result<Word, Error> {
        let mut word = Word::default();
        let mut quote: Option<char> = None;
        let mut opened_at = 0;
        let mut chars = self.rest.char_indices().peekable();

        while let Some((at, c)) = chars.next() {
            match (quote, c) {
                (None, ' ' | '\t' | '\r' | '\n' | ';' | '|') => {
                    self.rest = &self.rest[at..];
                    return Ok(word);
                }
                (None, '\'' | '"') => {
                    quote = Some(c);
                    opened_at = at;
                }
                (Some(open), _) if c == open => {
                    quote = None;
                    if at == opened_at + 1 {
                        word.empty_quotes.push(word.chars.len());
                    }
                }
                (None | Some('"'), '\\') => match chars.peek().copied() {
                    Some((_, '\n')) => drop(chars.next()),
                    Some((_, next)) if quote.is_none() || matches!(next, '"' | '\\' | '$') => {
                        word.chars.push((next, true));
                        chars.next();
                    }
                    // A backslash at the end of the input is dropped.
                    None => {}
                    Some(_) => word.chars.push(('\\', true)),
                },
                (None | Some('"'), '$') => {
                    let rest = &self.rest[at + 1..];
                    let (name, n_bytes) = variable_name(rest);
                    if name.is_empty() {
                        word.chars.push(('$', quote.is_some()));
                        continue;
                    }

                    let value =
                        (self.variable)(name).ok_or_else(|| Error::Unset(name.to_owned()))?;
                    word.chars.extend(value.chars().map(|c| (c, true)));
                    let name_end = at + 1 + n_bytes;
                    while chars.next_if(|(next, _)| *next < name_end).is_some() {}
                }
                (quote, c) => word.chars.push((c, quote.is_some())),
            }
        }

        if let Some(open) = quote {
            return Err(Error::Quote(open));
        }
        self.rest = "";
        Ok(word)
    }
}

/// Returns the variable name that follows a `$`, and its length in bytes including any braces.
fn variable_name(rest: &str) -> (&str, usize) {
    if let Some(inner) = rest.strip_prefix('{') {
        return inner
            .find('}')
            .map_or(("", 0), |end| (&inner[..end], end + 2));
    }
    if rest.starts_with(|c: char| c.is_ascii_digit()) {
        return (&rest[..1], 1);
    }

    let end = rest
        .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .unwrap_or(rest.len());
    (&rest[..end], end)
}

#[cfg(test)]
mod tests {
    use ctl::escape::quote;

    use super::*;

    fn read(line: &str) -> Result<Vec<Statement>, Error> {
        let known = |name: &str| match name {
            "x" => Some("a b".to_owned()),
            "_" => Some("Qm".to_owned()),
            "1" => Some("one".to_owned()),
            _ => None,
        };
        statements(line, &known)
    }

    fn words(line: &str) -> Vec<String> {
        let statements = read(line).unwrap();
        assert_eq!(statements.len(), 1, "{line}");
        statements[0].words.iter().map(Word::to_string).collect()
    }

    #[test]
    fn words_are_split_as_in_a_posix_shell() {
        for (line, expected) in [
            ("pin  add x", &["pin", "add", "x"][..]),
            ("a 'b c' \"d e\"f", &["a", "b c", "d ef"]),
            (
                r#"a\ b "c\"d" 'e\f' "g\h" ''"#,
                &["a b", "c\"d", "e\\f", "g\\h", ""],
            ),
            (
                "a $x \"$x\" '$x' ${x}y $_ $1z $ a$",
                &["a", "a b", "a b", "$x", "a by", "Qm", "onez", "$", "a$"],
            ),
            ("a # b", &["a"]),
            ("a#b", &["a#b"]),
            ("a;", &["a"]),
            ("a \\\n  b\\\nc", &["a", "bc"]),
            (
                "pins where created > 2026-01-01",
                &["pins", "where", "created", ">", "2026-01-01"],
            ),
            ("pins where size>1GiB", &["pins", "where", "size>1GiB"]),
        ] {
            assert_eq!(words(line), expected, "{line}");
        }
    }

    #[test]
    fn pipes_programs_and_files_end_a_command() {
        let all =
            read("a 1 | head 3 | json > 'f g'; b >> h\n!ls -l; x | y\nc | !grep ';' | wc").unwrap();
        assert_eq!(all.len(), 4);
        assert_eq!(all[0].stages.len(), 2);
        assert_eq!(
            all[0].redirect,
            Some(Redirect {
                path: "f g".into(),
                append: false
            })
        );
        assert_eq!(
            all[1].redirect,
            Some(Redirect {
                path: "h".into(),
                append: true
            })
        );
        assert_eq!(all[2].program.as_deref(), Some("ls -l; x | y"));
        assert_eq!(
            (all[3].words.len(), all[3].program.as_deref()),
            (1, Some("grep ';' | wc"))
        );
        assert!(all[3].stages.is_empty());
        assert_eq!(read("  # nothing").unwrap(), []);
    }

    #[test]
    fn greater_than_compares_only_after_a_field_in_a_condition() {
        for (line, file) in [
            ("pins where age > 30d", None),
            ("pins where AGE >30d", None),
            ("pins where name=x and not (copies >= 2)", None),
            ("pins where (min=1)or(age > 1d)", None),
            ("pins where nosuch > 1", None),
            ("@all watch pins where meta.size > 1", None),
            ("pins where age > 30d > f", Some("f")),
            ("pins where name = age > f", Some("f")),
            ("pins where name='' > f", Some("f")),
            ("pins where (age > 1d) >> f", Some("f")),
            ("pins where age > 1d sort added > f", Some("f")),
            ("pins where age > 1d | sort added > f", Some("f")),
            ("find max > f", Some("f")),
        ] {
            let statement = read(line).unwrap().remove(0);
            assert_eq!(
                statement.redirect.as_ref().map(|to| to.path.as_str()),
                file,
                "{line}"
            );
        }
    }

    #[test]
    fn syntax_errors_have_specific_messages() {
        for (line, expected) in [
            ("a 'b", "the quote ' is not closed"),
            ("a \"b'", "the quote \" is not closed"),
            ("a |", "nothing follows |"),
            ("a | ; b", "nothing follows |"),
            ("| a", "a command is missing before |"),
            ("a | | b", "a command is missing before |"),
            ("a >", "nothing follows >"),
            ("> f", "a command is missing before >"),
            (
                "a > f g",
                "unexpected \"g\" after the file name; a redirection must come last",
            ),
            ("a $nosuch", "$nosuch is not set"),
            ("!", "nothing follows !"),
        ] {
            assert_eq!(read(line).unwrap_err().to_string(), expected, "{line}");
        }
        let long = "a".repeat(MAX_LINE_BYTES + 1);
        assert_eq!(read(&long), Err(Error::TooLong(MAX_LINE_BYTES + 1)));
        assert_eq!(words(&long[1..]).len(), 1);
    }

    #[test]
    fn input_continues_after_a_backslash_and_inside_quotes() {
        assert!(
            is_incomplete("a \\")
                && is_incomplete("a 'b")
                && !is_incomplete("a \\\\")
                && !is_incomplete("a 'b'")
        );
    }

    #[test]
    fn quoted_text_round_trips_as_one_word() {
        let signs =
            (' '..='~').flat_map(|c| [format!("{c}a"), format!("a{c}"), format!("a {c} b")]);
        for text in signs.chain(["beta | !touch ran".to_owned(), "$x '\"é".to_owned()]) {
            assert_eq!(
                words(&format!("diff {} z", quote(&text))),
                ["diff", text.as_str(), "z"]
            );
            assert_eq!(unquote(&quote(&text)), text);
        }
    }
}
