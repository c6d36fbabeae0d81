//! Checks the help pages, manual pages and completion scripts against the command tables.

use std::ffi::OsString;
use std::path::Path;

use super::table::{App, Command, Flag, Parsed};
use super::{follow, service};

/// Returns the flags as they are typed, under all their names.
fn flag_names(flags: &[Flag]) -> Vec<String> {
    let names = flags.iter().flat_map(|flag| &flag.names);
    names
        .map(|name| format!("{}{name}", if name.len() == 1 { "-" } else { "--" }))
        .collect()
}

fn has_word(text: &str, word: &str) -> bool {
    text.split(|c: char| !c.is_alphanumeric() && c != '-')
        .any(|other| other == word)
}

/// The manual page and the bash completion script of a program, and a function that returns its
/// help pages.
struct Documents<'a> {
    help: &'a dyn Fn(&[&str]) -> String,
    manual: String,
    completion: String,
}

impl Documents<'_> {
    /// Checks that the documents list the flags and subcommands of the command at `path`, and all
    /// those below them.
    fn check(&self, path: &[&str], flags: &[Flag], commands: &[Command]) {
        let page = (self.help)(path);
        // `commands` is a tool for developers, which the Go implementation hides too.
        let commands: Vec<&Command> = commands
            .iter()
            .filter(|command| command.name != "commands")
            .collect();
        let manual = self.manual.replace("\\-", "-");
        for name in flag_names(flags)
            .into_iter()
            .chain(commands.iter().map(|command| command.name.to_owned()))
        {
            let mut rows = page
                .lines()
                .map(|line| line.trim_start().split("  ").next().unwrap());
            assert!(
                rows.any(|row| has_word(row, &name)),
                "the help of {path:?} lacks {name}"
            );
            assert!(
                has_word(&manual, &name),
                "the manual page lacks {name} of {path:?}"
            );
            assert!(
                has_word(&self.completion, &name),
                "the completion lacks {name} of {path:?}"
            );
        }
        assert!(
            flags.iter().all(|flag| !flag.hidden),
            "{path:?} has a hidden flag"
        );
        for command in commands {
            assert!(!command.hidden, "{} of {path:?} is hidden", command.name);
            self.check(
                &[path, &[command.name][..]].concat(),
                &command.flags,
                &command.commands,
            );
        }
    }
}

fn help_args(path: &[&str]) -> Vec<OsString> {
    path.iter().chain(&["--help"]).map(OsString::from).collect()
}

fn help_page(app: &App, args: Vec<OsString>) -> String {
    match app.parse(args, &|_| None) {
        Parsed::Done(done) => done.stdout,
        Parsed::Run(run) => panic!("expected a help page, not {run:?}"),
    }
}

#[test]
fn ctl_and_service_document_every_command_and_flag() {
    for app in [::ctl::app(), service::app(Path::new("/x"))] {
        let documents = Documents {
            help: &|path| help_page(&app, help_args(path)),
            manual: super::man::page(&app),
            completion: super::complete::script(&app.name, &super::complete::levels(&app), "bash")
                .unwrap(),
        };
        documents.check(&[], &app.flags, &app.commands);
    }
}

#[test]
fn follower_documents_every_command_and_flag() {
    let home = Path::new("/x");
    let output = |args: Vec<OsString>| {
        follow::app::parse(home, args, &|_| None)
            .unwrap_err()
            .stdout
    };
    let documents = Documents {
        help: &|path| output(help_args(path)),
        manual: output(vec!["--man".into()]),
        completion: output(vec!["--completion=bash".into()]),
    };
    documents.check(&[], &follow::app::program(home).flags, &[]);
    documents.check(&["one"], &[], &follow::app::cluster("one").commands);
}

#[test]
fn help_on_a_group_lists_its_commands() {
    let page = help_page(&::ctl::app(), vec!["help".into(), "peers".into()]);
    assert!(page.contains("\n   drain "), "{page}");
}

#[test]
fn service_and_follower_refuse_empty_arguments_unless_they_are_harmless() {
    let words = |line: &str| -> Vec<OsString> {
        let words = line.split(' ').map(|word| word.trim_matches('\''));
        words.map(OsString::from).collect()
    };

    for (line, is_refused) in [
        ("-c '' state cleanup -f", true),
        ("state import -f ''", true),
        ("state export -f ''", true),
        ("up --kubo ''", true),
        ("adopt ''", true),
        ("-l '' daemon --bootstrap ''", false),
        ("init --peers '' ''", false),
        ("config set cluster.peername ''", false),
    ] {
        match service::app(Path::new("/x")).parse(words(line), &|_| None) {
            Parsed::Done(done) => assert!(is_refused && done.stderr.contains("is empty"), "{line}"),
            Parsed::Run(_) => assert!(!is_refused, "{line}"),
        }
    }

    for (line, is_refused) in [
        ("'' init url", true),
        ("-c '' one run", true),
        ("one run --init ''", false),
    ] {
        let request = follow::app::parse(Path::new("/x"), words(line), &|_| None);
        assert_eq!(request.is_err(), is_refused, "{line}");
    }
}
