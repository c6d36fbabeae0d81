//! Reads the steps of a page: the commands of its `console` blocks, and the `<!-- test: … -->`
//! directives.

/// Code blocks in these languages contain commands that the test would not run.
const UNTESTED_LANGUAGES: [&str; 4] = ["", "sh", "bash", "shell"];

/// How the commands of a block are run and compared.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Mode {
    /// The command is repeated until its output matches.
    pub(crate) retry: bool,
    /// The command keeps running, and the shown output must appear.
    pub(crate) background: bool,
    /// The lines may come in any order.
    pub(crate) unordered: bool,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Runs a command that the reader sees, and compares its output with the lines shown.
    Run {
        command: String,
        shown: Vec<String>,
        mode: Mode,
    },
    /// Runs hidden commands.
    Setup(String),
    /// Replaces a placeholder in later commands with the output of a hidden command.
    Let {
        placeholder: String,
        command: String,
    },
    /// Runs the following steps on this machine.
    On(String),
    /// Skips the rest of the page unless this program is available.
    Needs(Program),
    /// Skips the rest of the page unless this hidden command succeeds.
    OnlyIf(String),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Program {
    Kubo,
    Go,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Step {
    pub(crate) line: usize,
    pub(crate) action: Action,
}

/// Returns the steps of a page, or an error that begins with a line number.
pub(crate) fn parse(text: &str) -> Result<Vec<Step>, String> {
    let mut steps = Vec::new();
    let mut lines = (1..).zip(text.lines());
    let mut mode = Mode::default();
    let mut skip = false;
    while let Some((line, content)) = lines.next() {
        let trimmed = content.trim();
        if let Some(language) = trimmed.strip_prefix("```") {
            let indent = &content[..content.len() - content.trim_start().len()];
            let block = lines
                .by_ref()
                .take_while(|(_, content)| content.trim() != "```");
            let block: Vec<_> = block
                .map(|(line, content)| (line, content.strip_prefix(indent).unwrap_or(content)))
                .collect();
            if language == "console" && !skip {
                steps.extend(commands(&block, mode)?);
            } else if !skip && (UNTESTED_LANGUAGES.contains(&language) || mode != Mode::default()) {
                return Err(format!(
                    "{line}: make this a console block, or skip it with a reason"
                ));
            }
            mode = Mode::default();
            skip = false;
        } else if let Some(start) = trimmed.strip_prefix("<!-- test:") {
            let mut directive = start.to_owned();
            while !directive.ends_with("-->") {
                let (_, next) = lines
                    .next()
                    .ok_or(format!("{line}: the comment does not end"))?;
                directive = format!("{directive}\n{}", next.trim_end());
            }
            let directive = directive.trim_end_matches("-->").trim();
            let action = match first_word(directive) {
                ("setup", script) => Action::Setup(script.to_owned()),
                ("let", rest) if !first_word(rest).1.is_empty() => {
                    let (placeholder, command) = first_word(rest);
                    Action::Let {
                        placeholder: placeholder.to_owned(),
                        command: command.to_owned(),
                    }
                }
                ("on", name)
                    if !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric()) =>
                {
                    Action::On(name.to_owned())
                }
                ("only-if", command) => Action::OnlyIf(command.to_owned()),
                ("needs", "kubo") => Action::Needs(Program::Kubo),
                ("needs", "go") => Action::Needs(Program::Go),
                ("skip", reason) if !reason.is_empty() => {
                    skip = true;
                    continue;
                }
                _ => {
                    for word in directive.split(' ') {
                        match word {
                            "retry" => mode.retry = true,
                            "background" => mode.background = true,
                            "unordered" => mode.unordered = true,
                            _ => return Err(format!("{line}: invalid directive {directive:?}")),
                        }
                    }
                    continue;
                }
            };
            steps.push(Step { line, action });
        } else if content.contains("<!-- test") {
            return Err(format!(
                "{line}: a directive must begin its line with \"<!-- test:\""
            ));
        }
    }
    Ok(steps)
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace)
        .map_or((text, ""), |(word, rest)| (word, rest.trim()))
}

/// Splits a `console` block into commands and their output. Only the last command of a block can be
/// in the background without ending in `&`.
fn commands(block: &[(usize, &str)], mode: Mode) -> Result<Vec<Step>, String> {
    let mut steps = Vec::new();
    let mut lines = block.iter().peekable();
    while let Some(&(line, first)) = lines.next() {
        let first = first
            .strip_prefix("$ ")
            .ok_or(format!("{line}: a console block must begin with \"$ \""))?;
        let mut command = first.to_owned();
        while command.ends_with('\\') {
            let (_, next) = lines
                .next()
                .ok_or(format!("{line}: the command does not end"))?;
            command = format!("{command}\n{next}");
        }
        if let Some(end) = here_document_end(&command) {
            loop {
                let (_, next) = lines.next().ok_or(format!("{line}: {end} is missing"))?;
                command = format!("{command}\n{next}");
                if *next == end {
                    break;
                }
            }
        } else if let Some((code, _comment)) = command.rsplit_once("  # ") {
            command = code.trim_end().to_owned();
        }
        let output = std::iter::from_fn(|| lines.next_if(|(_, next)| !next.starts_with("$ ")));
        let shown = output
            .map(|(_, next)| next.to_string())
            .filter(|next| !next.trim().is_empty())
            .collect();
        let background = command.ends_with('&') || (mode.background && lines.peek().is_none());
        steps.push(Step {
            line,
            action: Action::Run {
                command,
                shown,
                mode: Mode { background, ..mode },
            },
        });
    }
    Ok(steps)
}

/// Returns the word that ends the command's here-document, if it has one.
fn here_document_end(command: &str) -> Option<String> {
    let word = first_word(command.split_once("<<")?.1.trim_start())
        .0
        .trim_matches(['\'', '"']);
    (!word.is_empty() && word.chars().all(|c| c.is_ascii_uppercase())).then(|| word.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(line: usize, command: &str, shown: &[&str], mode: Mode) -> Step {
        let shown = shown.iter().map(|line| line.to_string()).collect();
        Step {
            line,
            action: Action::Run {
                command: command.to_owned(),
                shown,
                mode,
            },
        }
    }

    #[test]
    fn a_directive_applies_to_the_next_block_only() {
        let page = "<!-- test: retry -->\n```console\n$ a \\\n  b\nout\n$ c &  # why\n```\n\
            <!-- test: skip Docker -->\n```sh\nd\n```\n```console\n$ cat <<'EOF'\n$ e\nEOF\n$ f\n```\n";
        let retry = Mode {
            retry: true,
            ..Mode::default()
        };
        let expected = [
            run(3, "a \\\n  b", &["out"], retry),
            run(
                6,
                "c &",
                &[],
                Mode {
                    background: true,
                    ..retry
                },
            ),
            run(13, "cat <<'EOF'\n$ e\nEOF", &[], Mode::default()),
            run(16, "f", &[], Mode::default()),
        ];
        assert_eq!(parse(page).unwrap(), expected);
    }

    #[test]
    fn commands_that_would_not_run_are_errors() {
        for page in [
            "```sh\nls\n```",
            "```\nls\n```",
            "```console\nls\n```",
            "<!-- test: skip -->",
            "<!-- test: retyr -->",
            "<!-- test: needs docker -->",
            "<!-- test: setup\nls",
            "text <!-- test: retry -->",
        ] {
            assert!(parse(page).is_err(), "{page}");
        }
    }
}
