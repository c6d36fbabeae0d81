//! Checks that the pages in `docs/reference/commands` match the command tables of the four
//! programs.
//!
//! Each program renders its table as a manual page, which this test converts from roff to Markdown.
//! The text above [`MARKER`] is written by hand. `BLESS=1` rewrites the text below it.

use std::path::Path;
use std::process::Command;

const MARKER: &str =
    "<!-- The rest of this page is generated from the program's command table. To update it, run:
     BLESS=1 cargo test --test it command_reference -->\n";

/// A section of a manual page, in Markdown.
#[derive(PartialEq)]
struct Section {
    /// The title of the section, or the command with its arguments.
    title: String,
    is_command: bool,
    body: String,
}

/// Runs a program with the argument that prints its manual page, and returns the sections from
/// `DESCRIPTION` on.
fn manual(program: &str, argument: &str) -> Vec<Section> {
    let output = Command::new(program).arg(argument).output().unwrap();
    assert!(output.status.success(), "{program} {argument}: {output:?}");
    let roff = String::from_utf8(output.stdout).unwrap();
    sections(&roff[roff.find(".SH DESCRIPTION").unwrap()..])
}

/// Converts the roff requests that `args::man` writes.
fn sections(roff: &str) -> Vec<Section> {
    let mut sections = Vec::new();
    let mut lines = roff.lines();
    while let Some(line) = lines.next() {
        if let Some((request @ (".SH" | ".SS"), title)) = line.split_once(' ') {
            let title = literal(title);
            sections.push(Section {
                title,
                is_command: request == ".SS",
                body: String::new(),
            });
            continue;
        }
        let body = &mut sections.last_mut().unwrap().body;
        let converted = match line {
            ".PP" if body.is_empty() => String::new(),
            ".PP" => "\n".to_owned(),
            ".nf" => {
                let block = lines.by_ref().take_while(|line| *line != ".fi");
                format!(
                    "```text\n{}\n```\n",
                    block.map(literal).collect::<Vec<_>>().join("\n")
                )
            }
            ".TP" => {
                if !body.ends_with(" |\n") {
                    let gap = if body.is_empty() { "" } else { "\n" };
                    body.push_str(gap);
                    body.push_str("| option | meaning |\n| --- | --- |\n");
                }
                option_row(
                    lines.next().unwrap().strip_prefix(".B ").unwrap(),
                    lines.next().unwrap(),
                )
            }
            _ => {
                assert!(!line.starts_with('.'), "unknown roff request: {line}");
                prose(line) + "\n"
            }
        };
        body.push_str(&converted);
    }
    sections
}

fn option_row(names: &str, usage: &str) -> String {
    let names = literal(names).replace(", ", "`, `");
    let usage = match usage
        .strip_suffix(']')
        .and_then(|usage| usage.rsplit_once(" [$"))
    {
        Some((usage, variable)) => format!("{} (environment variable: `{variable}`)", prose(usage)),
        None => prose(usage),
    };
    format!("| `{names}` | {usage} |\n")
}

/// Removes roff's escapes from a line.
fn literal(line: &str) -> String {
    line.strip_prefix("\\&")
        .unwrap_or(line)
        .replace("\\-", "-")
        .replace("\\e", "\\")
}

/// Converts a line of roff text to Markdown that shows the same characters.
fn prose(line: &str) -> String {
    let mut text = String::new();
    for c in literal(line).chars() {
        if "\\`*<>|~$".contains(c) {
            text.push('\\');
        }
        text.push(c);
    }
    text
}

fn markdown(sections: &[Section]) -> String {
    let mut page = String::new();
    for Section {
        title,
        is_command,
        body,
    } in sections
    {
        let heading = if *is_command {
            format!("### `{title}`")
        } else {
            format!("## {}{}", &title[..1], title[1..].to_lowercase())
        };
        let gap = if body.is_empty() { "" } else { "\n" };
        page.extend(["\n", heading.as_str(), "\n", gap, body.as_str()]);
    }
    page
}

fn check(name: &str, sections: &[Section]) {
    assert!(
        sections.iter().any(|section| section.is_command),
        "{name} would list no command"
    );
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("docs/reference/commands")
        .join(name);
    let page = std::fs::read_to_string(&path).unwrap();
    let (introduction, written) = page
        .split_once(MARKER)
        .expect("the page has lost its marker");
    let expected = markdown(sections);
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(&path, format!("{introduction}{MARKER}{expected}")).unwrap();
    } else {
        let difference = written
            .lines()
            .zip(expected.lines())
            .find(|(old, new)| old != new);
        assert!(
            written == expected,
            "{name} is stale, and BLESS=1 rewrites it. Difference: {difference:?}"
        );
    }
}

#[test]
fn service_page_matches_the_command_table() {
    check(
        "service.md",
        &manual(env!("CARGO_BIN_EXE_ipfs-cluster-service"), "man"),
    );
}

#[test]
fn ctl_page_matches_the_command_table() {
    check(
        "ctl.md",
        &manual(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"), "man"),
    );
}

#[test]
fn follow_page_matches_the_command_table() {
    check(
        "follow.md",
        &manual(env!("CARGO_BIN_EXE_ipfs-cluster-follow"), "--man"),
    );
}

/// The shell's page leaves out the commands that ctl's page describes in the same words.
#[test]
fn repl_page_matches_the_command_table() {
    let ctl = manual(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"), "man");
    let mut repl = manual(env!("CARGO_BIN_EXE_ipfs-cluster-repl"), "man");
    repl.retain(|section| !section.is_command || !ctl.contains(section));
    check("repl.md", &repl);
}
