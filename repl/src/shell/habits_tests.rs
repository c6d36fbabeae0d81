//! Types lines by habit, and follows the hints.

use std::ffi::OsString;

use args::arity::Surplus;
use args::habits::vocabulary::{CTL_COMMANDS, CTL_FLAGS, SHELL_FLAGS};
use args::table::{App, Parsed, Run};

use crate::shell::catalog;
use crate::shell::parse::Word;

fn parse(app: &App, line: &str) -> Result<Run, String> {
    match app.parse(line.split(' ').map(OsString::from).collect(), &|_| None) {
        Parsed::Run(run) => Ok(run),
        Parsed::Done(done) => {
            assert_ne!(done.code, 0, "{line}");
            Err(done.stdout + &done.stderr)
        }
    }
}

#[test]
fn other_spellings_mean_the_same_as_go_spellings() {
    let meaning = |line| format!("{:?}", parse(&ctl::app(), line).unwrap());

    for (habit, plain) in [
        ("add -rQ x", "add -r -Q x"),
        ("--json ls", "--encoding json ls"),
        ("pin ls x --json", "--encoding json pin ls x"),
        ("pin --enc=json ls", "--enc=json pin ls"),
        ("-d add x --host add y", "-d --host add add x y"),
        ("add --name --json x", "add --name=--json x"),
    ] {
        assert_eq!(meaning(habit), meaning(plain), "{habit}");
    }

    let run = parse(&ctl::app(), "add -- --json -rQ").unwrap();
    assert_eq!(run.args, ["--json", "-rQ"]);
}

#[test]
fn habit_gets_one_line_that_names_the_right_command() {
    for (line, right) in [
        ("delete a", "rm NAME"),
        ("undo", "trash restore"),
        ("search a", "find TEXT"),
        ("df", "du"),
        ("ls -l", "pin ls --long"),
        ("drain a", "peers drain"),
        ("token delete a", "token revoke"),
        ("doctor", "ipfs-cluster-service doctor"),
        ("archive init a", "archive create"),
        ("archive check a", "archive verify"),
        ("archive prune --keep-daily 7 a", "--keep-within"),
        ("pin add --copies 2 a", "--replication"),
        ("pin add --timeout 5 a", "--wait-timeout"),
        ("pin import --token secret a", "--source-token-file"),
        ("id --host", "with its value"),
    ] {
        let text = parse(&ctl::app(), line).unwrap_err();
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines.len() == 2 && lines[1].contains(right), "{text}");
    }
}

#[test]
fn shell_gives_hints_too() {
    for (line, right) in [
        ("upload a", "put -r"),
        ("undo", "trash restore"),
        ("invite", "ipfs-cluster-service invite"),
        ("ls --json", "| json"),
    ] {
        let words: Vec<Word> = line.split(' ').map(Word::bare).collect();
        let text = catalog::resolve(&catalog::app(), &words).unwrap_err();
        assert!(text.contains(right), "{text}");
    }
}

#[test]
fn every_command_in_a_hint_exists() {
    for (app, hints) in [
        (ctl::app(), [CTL_COMMANDS, CTL_FLAGS].concat()),
        (catalog::app(), SHELL_FLAGS.to_vec()),
    ] {
        let quoted = hints
            .iter()
            .flat_map(|(.., text)| text.split('"').skip(1).step_by(2));
        for line in quoted.filter(|line| !line.starts_with("ipfs-cluster-service")) {
            let run = parse(&app, line).unwrap();
            assert!(Surplus::of(&app, &run).is_none(), "{line}");
        }
    }
}
