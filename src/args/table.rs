//! The table-driven command-line parser. The same declarations drive parsing, help pages and tests.
//!
//! Syntax and error messages match Go's `flag` package and urfave/cli v1. `-name` is equivalent to
//! `--name`, a command's flags may appear anywhere among its arguments, and `--` ends the flags.
//! `habits` adds further spellings, and hints.
//!
//! Parsing has no side effects. [`App::parse`] returns either the command to run, or text to print
//! with an exit code.

use std::collections::BTreeMap;
use std::ffi::OsString;

pub use super::declare::{App, Argument, Command, Flag, Kind};
use super::habits::{hints, spelling};
pub use super::values::Values;
use super::{arity, empty, help};

/// The result of parsing a command line.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a program has one such value")]
pub enum Parsed {
    /// The program should print a message and exit.
    Done(Done),
    /// The program should run a command.
    Run(Run),
}

/// The output and exit code of a command line that runs no command, such as `--help` or a usage
/// error.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// Text for standard output, including its newlines.
    pub stdout: String,
    /// Text for standard error, including its newlines.
    pub stderr: String,
    /// The process exit code.
    pub code: u8,
}

impl Done {
    /// Moves the text of a usage error to standard error, which a script does not discard.
    pub fn move_error_to_stderr(&mut self) {
        if self.code != 0 {
            self.stderr.insert_str(0, &std::mem::take(&mut self.stdout));
        }
    }
}

/// A parsed command with its flags and arguments.
#[derive(Debug, Clone)]
pub struct Run {
    /// The command name followed by any subcommand names, for example `["pin", "add"]`.
    pub path: Vec<&'static str>,
    /// The values of the global flags.
    pub globals: Values,
    /// The values of the command's own flags.
    pub flags: Values,
    /// The positional arguments.
    pub args: Vec<OsString>,
    /// The command's [`Command::kinds`].
    pub kinds: &'static [Argument],
}

/// The reason why flag parsing stopped early.
pub enum Stop {
    /// The user gave `--help` or `-h`.
    Help,
    /// A usage error, such as `flag provided but not defined: -x`.
    Usage(String),
    /// The same flag was given under two of its names.
    TwoForms(String),
    /// A flag has an empty value that it does not accept.
    Empty(String),
    /// A flag has an invalid value. No help page is printed.
    Value {
        /// Go's message, which names the flag and the value.
        reason: String,
        /// A sentence about the values that the flag takes.
        advice: String,
    },
}

impl Stop {
    fn value(flag: &Flag, reason: String) -> Self {
        Self::Value {
            reason,
            advice: format!("--{} takes {}", flag.name(), flag.expected()),
        }
    }
}

/// Parses the flags in `args` into `values` and returns the remaining arguments. Unless `anywhere`
/// is set, the first positional argument ends the flags.
pub fn parse_flags(
    flags: &[Flag],
    values: &mut Values,
    args: Vec<OsString>,
    anywhere: bool,
) -> Result<Vec<OsString>, Stop> {
    let mut rest = Vec::new();
    let mut typed: BTreeMap<&'static str, Vec<String>> = BTreeMap::new();
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy().into_owned();
        if text.len() < 2 || !text.starts_with('-') {
            rest.push(arg);
            if anywhere {
                continue;
            }
            break;
        }
        if text == "--" {
            break;
        }

        let body = text.strip_prefix("--").unwrap_or(&text[1..]);
        if body.is_empty() || body.starts_with('-') || body.starts_with('=') {
            return Err(Stop::Usage(format!("bad flag syntax: {text}")));
        }

        let (name, inline) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (body, None),
        };
        let Some(flag) = spelling::find(flags, name) else {
            if name == "help" || name == "h" {
                return Err(Stop::Help);
            }

            let switches = spelling::bundle(flags, &text)
                .ok_or_else(|| Stop::Usage(format!("flag provided but not defined: -{name}")))?;
            for switch in switches {
                values.put_bool(switch.name(), true);
                values.mark_as_argument(switch);
            }
            continue;
        };

        let value = match (inline, &flag.kind) {
            (Some(value), _) => value,
            (None, Kind::Bool) => "true".to_owned(),
            (None, _) => match args.next() {
                Some(value) => value.to_string_lossy().into_owned(),
                None => return Err(Stop::Usage(format!("flag needs an argument: -{name}"))),
            },
        };

        let is_text = matches!(flag.kind, Kind::String(_) | Kind::List);
        if is_text && value.is_empty() && !flag.accepts_empty {
            let dashes = if name.len() == 1 { "-" } else { "--" };
            return Err(Stop::Empty(empty::refusal(&format!("{dashes}{name}"))));
        }

        values
            .set(flag, name, &value)
            .map_err(|reason| Stop::value(flag, reason))?;
        values.mark_as_argument(flag);
        typed.entry(flag.name()).or_default().push(name.to_owned());
    }
    rest.extend(args);

    check_one_form(flags, &typed)?;
    Ok(rest)
}

/// Fails if a flag was given under two of its names. `typed` has the names that were given, by
/// canonical name.
fn check_one_form(flags: &[Flag], typed: &BTreeMap<&'static str, Vec<String>>) -> Result<(), Stop> {
    for flag in flags {
        let Some(names) = typed.get(flag.name()) else {
            continue;
        };

        let mut used = flag
            .names
            .iter()
            .filter(|name| names.iter().any(|typed| typed == *name));
        if let (Some(first), Some(second)) = (used.next(), used.next()) {
            let text = format!("Cannot use two forms of the same flag: {second} {first}");
            return Err(Stop::TwoForms(text));
        }
    }
    Ok(())
}

/// Overrides the defaults of `flags` with the values of their environment variables.
pub fn apply_env(
    flags: &[Flag],
    values: &mut Values,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<(), Stop> {
    for flag in flags {
        if let Some(text) = flag.env.and_then(env) {
            values
                .set(flag, flag.name(), &text)
                .map_err(|reason| Stop::value(flag, reason))?;
        }
    }
    Ok(())
}

/// Identifies a help page by the names of its command and subcommands.
enum Page<'a> {
    App,
    Group(&'a [&'a Command]),
    Leaf(&'a [&'a Command]),
}

impl Page<'_> {
    fn names(&self) -> Vec<&'static str> {
        match self {
            Self::App => Vec::new(),
            Self::Group(path) | Self::Leaf(path) => {
                path.iter().map(|command| command.name).collect()
            }
        }
    }

    /// Returns the words with which Go begins a usage error.
    fn error_prefix(&self) -> &'static str {
        match self {
            Self::Leaf(_) => "Incorrect Usage:",
            Self::App | Self::Group(_) => "Incorrect Usage.",
        }
    }
}

impl App {
    /// Parses a command line. `args` excludes the program name.
    pub fn parse(&self, args: Vec<OsString>, env: &dyn Fn(&str) -> Option<String>) -> Parsed {
        match self.walk(args, env) {
            Ok(run) => Parsed::Run(run),
            Err(done) => Parsed::Done(done),
        }
    }

    /// Returns the path of the command that a line names, even if the line cannot be parsed.
    pub fn named_command(&self, args: &[OsString]) -> Vec<&'static str> {
        let mut path = Vec::new();
        let mut commands = &self.commands;
        for arg in args {
            if let Some(command) = commands.iter().find(|command| arg == command.name) {
                path.push(command.name);
                commands = &command.commands;
            }
        }
        path
    }

    fn walk(&self, args: Vec<OsString>, env: &dyn Fn(&str) -> Option<String>) -> Result<Run, Done> {
        let args = spelling::with_globals_first(self, args);
        let (globals, rest) = self.globals(args, env)?;
        self.descend(globals, rest)
    }

    /// Parses the global flags and returns their values with the remaining arguments.
    pub fn globals(
        &self,
        args: Vec<OsString>,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(Values, Vec<OsString>), Done> {
        let mut globals = Values::defaults(&self.flags);
        apply_env(&self.flags, &mut globals, env)
            .map_err(|stop| self.stop_output(stop, &Page::App))?;

        let mut own = self.flags.clone();
        own.push(Flag::bool("version, v", ""));
        globals.declare("version");
        let rest = self.flags_of(&Page::App, &own, &mut globals, &args)?;

        if globals.bool("version") {
            return Err(printed(format!("{} version {}\n", self.name, self.version)));
        }
        Ok((globals, rest))
    }

    /// Follows the command names at the start of `rest` down to a command, and parses its flags.
    fn descend(&self, globals: Values, mut rest: Vec<OsString>) -> Result<Run, Done> {
        let mut path: Vec<&Command> = Vec::new();
        let mut commands = &self.commands;
        loop {
            let page = if path.is_empty() {
                Page::App
            } else {
                Page::Group(&path)
            };
            if rest.is_empty() {
                let implied = path.last().and_then(|group| group.implied);
                rest.extend(implied.map(OsString::from));
            }
            if rest.is_empty() {
                let help = self.page(&page);
                let code = u8::from(path.is_empty() && self.needs_command);
                return Err(Done {
                    stdout: help,
                    code,
                    ..Done::default()
                });
            }

            let word = rest.remove(0).to_string_lossy().into_owned();
            if word == "help" || word == "h" {
                return Err(self.help_on(&path, commands, &page, &rest));
            }
            let Some(command) = commands.iter().find(|command| command.name == word) else {
                return Err(self.refuse_command(&page, &word, commands));
            };

            path.push(command);
            if command.commands.is_empty() {
                let mut flags = Values::defaults(&command.flags);
                let args = self.flags_of(&Page::Leaf(&path), &command.flags, &mut flags, &rest)?;
                let path: Vec<_> = path.iter().map(|command| command.name).collect();
                check_empty(command, &path, &args).map_err(|reason| refused(&reason))?;
                return Ok(Run {
                    path,
                    globals,
                    flags,
                    args,
                    kinds: command.kinds,
                });
            }

            rest = self.flags_of(&Page::Group(&path), &[], &mut Values::default(), &rest)?;
            commands = &command.commands;
        }
    }

    /// Parses the flags of the program, a group or a command. If there is a hint for an unknown
    /// flag, it replaces the help page.
    fn flags_of(
        &self,
        page: &Page<'_>,
        flags: &[Flag],
        values: &mut Values,
        args: &[OsString],
    ) -> Result<Vec<OsString>, Done> {
        let is_leaf = matches!(page, Page::Leaf(_));
        let reason = match parse_flags(flags, values, args.to_vec(), is_leaf) {
            Ok(rest) => return Ok(rest),
            Err(Stop::Usage(reason)) => reason,
            Err(stop) => return Err(self.stop_output(stop, page)),
        };

        if let Some(hint) = hints::for_flag(self, &page.names(), flags, args) {
            return Err(Done {
                stdout: format!("{} {reason}\n", page.error_prefix()),
                stderr: format!("{hint}\n"),
                code: 1,
            });
        }

        let mut done = self.stop_output(Stop::Usage(reason), page);
        if let Some(name) = hints::nearest_flag(flags, args) {
            done.stdout.push_str(&format!("Did you mean --{name}?\n"));
        }
        Err(done)
    }

    /// Returns the error for a `word` that is none of `commands`.
    fn refuse_command(&self, page: &Page<'_>, word: &str, commands: &[Command]) -> Done {
        let prints_help = matches!(page, Page::App) && self.needs_command;
        let mut done = match hints::for_command(self, &page.names(), word) {
            Some(hint) => {
                let mut done = no_topic(word);
                done.stderr.push_str(&format!("{hint}\n"));
                done
            }
            None if prints_help => printed(self.page(page)),
            None => unknown_command(word, commands),
        };

        if prints_help {
            done.code = 1;
        }
        done
    }

    /// Handles `help` and `help COMMAND`. If `COMMAND` is a command group, its page uses the layout
    /// of a single command.
    fn help_on<'a>(
        &self,
        path: &[&'a Command],
        commands: &'a [Command],
        page: &Page<'_>,
        topics: &[OsString],
    ) -> Done {
        let Some((topic, below)) = topics.split_first() else {
            return printed(self.page(page));
        };
        let topic = topic.to_string_lossy();
        match commands.iter().find(|command| command.name == topic) {
            Some(command) => {
                let path: Vec<&Command> = path.iter().copied().chain([command]).collect();
                let is_named = |sub: &Command| below.first().is_some_and(|word| word == sub.name);
                if command.commands.iter().any(is_named) {
                    return self.help_on(&path, &command.commands, page, below);
                }
                printed(self.page(&Page::Leaf(&path)))
            }
            None => unknown_command(&topic, commands),
        }
    }

    fn stop_output(&self, stop: Stop, page: &Page<'_>) -> Done {
        let help = self.page(page);
        let prefix = page.error_prefix();

        let stdout = match stop {
            Stop::Help => return printed(help),
            Stop::Empty(reason) => return refused(&reason),
            Stop::Value { reason, advice } => {
                format!("{prefix} {reason}\n{advice}.\n")
            }
            Stop::TwoForms(text) => match page {
                Page::Leaf(_) => format!("Incorrect Usage: {text}\n\n{help}"),
                Page::App | Page::Group(_) => format!("{text}\n{help}"),
            },
            Stop::Usage(reason) => format!("{prefix} {reason}\n\n{help}"),
        };

        usage_error(stdout)
    }

    fn page(&self, page: &Page<'_>) -> String {
        match page {
            Page::App => help::app(self),
            Page::Group(path) => help::group(&self.name, path),
            Page::Leaf(path) => help::leaf(&self.name, path),
        }
    }
}

/// Returns a result that prints `stdout` and exits with code 0.
pub fn printed(stdout: String) -> Done {
    Done {
        stdout,
        ..Done::default()
    }
}

/// Returns a result that prints `stdout` and exits with code 1.
pub fn usage_error(stdout: String) -> Done {
    Done {
        stdout,
        code: 1,
        ..Done::default()
    }
}

/// Returns the error for an argument that is refused, with exit code 1.
pub fn refused(reason: &str) -> Done {
    Done {
        stderr: format!("error reading the arguments: {reason}\n"),
        code: 1,
        ..Done::default()
    }
}

/// Fails if an argument that a command uses is empty. Further arguments are left to [`arity`].
fn check_empty(command: &Command, path: &[&str], args: &[OsString]) -> Result<(), String> {
    if command.accepts_empty {
        return Ok(());
    }

    let n_used = arity::max_arguments(command).unwrap_or(usize::MAX);
    empty::check(&path.join(" "), &args[..n_used.min(args.len())])
}

/// Returns the error for an unknown help topic, with exit code 3.
pub fn no_topic(word: &str) -> Done {
    Done {
        stderr: format!("No help topic for '{word}'\n"),
        code: 3,
        ..Done::default()
    }
}

/// Returns the error for an unknown command, and suggests the nearest of `commands`.
fn unknown_command(word: &str, commands: &[Command]) -> Done {
    let mut done = no_topic(word);
    let names = commands
        .iter()
        .filter(|command| !command.hidden)
        .map(|command| command.name);
    // A word of one or two letters is close to too many commands for a useful suggestion.
    if word.len() > 2
        && let Some(name) = nearest(word, names)
    {
        done.stderr.push_str(&format!("Did you mean '{name}'?\n"));
    }
    done
}

/// Returns the name with the smallest edit distance to `word`, if it is close enough to suggest.
pub fn nearest<'a>(word: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if word.len() > 40 {
        return None;
    }

    let distances = names.map(|name| (strsim::damerau_levenshtein(word, name), name));
    distances
        .filter(|(distance, name)| *distance <= 1 + name.len() / 4)
        .min_by_key(|(n, _)| *n)
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use cluster_types::go::time::Duration;

    use super::*;

    fn app() -> App {
        App {
            name: "prog".to_owned(),
            usage: "does things".to_owned(),
            version: "1.1.6".to_owned(),
            flags: vec![
                Flag::string("host, l", "where", "here").env("HOST"),
                Flag::bool("debug, d", "talk"),
            ],
            commands: vec![
                Command {
                    name: "add",
                    usage: "adds",
                    args_usage: "<path>",
                    flags: vec![
                        Flag::string("name, n", "a name", ""),
                        Flag::bool("wait, w", "waits"),
                        Flag::int("replication-min, rmin", "how many", 0),
                        Flag::duration("wait-timeout, wt", "how long", Duration::ZERO),
                        Flag::list("metadata", "key=value"),
                        Flag::size("max-bytes", "how much", 0),
                        Flag::seconds("timeout", "how many seconds", 0),
                    ],
                    ..Command::default()
                },
                Command {
                    name: "peers",
                    usage: "group",
                    commands: vec![Command {
                        name: "ls",
                        usage: "lists",
                        ..Command::default()
                    }],
                    ..Command::default()
                },
            ],
            ..App::default()
        }
    }

    fn parse(line: &str) -> Parsed {
        parse_with(line, None)
    }

    fn parse_with(line: &str, host: Option<&str>) -> Parsed {
        let host = host.map(str::to_owned);
        let env = move |name: &str| if name == "HOST" { host.clone() } else { None };
        app().parse(line.split_whitespace().map(OsString::from).collect(), &env)
    }

    fn run(line: &str) -> Run {
        match parse(line) {
            Parsed::Run(run) => run,
            Parsed::Done(done) => panic!("{line}: {done:?}"),
        }
    }

    fn done(line: &str) -> Done {
        match parse(line) {
            Parsed::Done(done) => done,
            Parsed::Run(run) => panic!("{line}: {run:?}"),
        }
    }

    #[test]
    fn flags_are_found_before_and_after_arguments_with_one_dash_or_two() {
        for line in [
            "-l there add --wait --name n -rmin 2 cid --metadata a=b,c=d --metadata e=f",
            "--host=there add cid -w -n=n --replication-min=0x2 --metadata a=b,c=d --metadata=e=f",
        ] {
            let run = run(line);
            assert_eq!(run.path, ["add"]);
            assert_eq!(run.globals.string("host"), "there");
            assert_eq!(run.flags.string("n"), "n");
            assert!(run.flags.bool("wait") && run.flags.is_set("w") && !run.flags.is_set("wt"));
            assert_eq!(run.flags.int("rmin"), 2);
            assert_eq!(run.flags.list("metadata"), ["a=b,c=d", "e=f"]);
            assert_eq!(run.args, ["cid"]);
        }
        assert_eq!(run("add -- -w --name").args, ["-w", "--name"]);
        assert!(!run("add --wait=false a").flags.bool("wait"));
        assert_eq!(
            run("add -wt 1h30m").flags.duration("wait-timeout"),
            Duration::from_mins(90)
        );
        assert_eq!(run("add -rmin -1").flags.int("rmin"), -1);
    }

    /// The expected numbers are what the Go `ipfs-cluster-service` 1.1.6 parses from the same flag
    /// values.
    #[test]
    fn integers_may_have_a_prefix_and_underscores_between_digits() {
        for (text, number) in [
            ("1_0", 10),
            ("0x_1f", 31),
            ("017", 15),
            ("0b11", 3),
            ("+5", 5),
        ] {
            assert_eq!(
                run(&format!("add --replication-min {text}"))
                    .flags
                    .int("rmin"),
                number,
                "{text}"
            );
        }
        for text in ["1__0", "_1", "1_", "1e3"] {
            let refused = done(&format!("add --rmin {text}")).stdout;
            let reason =
                format!("Incorrect Usage: invalid value {text:?} for flag -rmin: parse error\n");
            assert!(refused.starts_with(&reason), "{refused}");
        }
    }

    #[test]
    fn durations_and_sizes_take_units() {
        assert_eq!(
            run("add -wt 30d").flags.duration("wt"),
            Duration::from_hours(720)
        );
        for (text, bytes) in [
            ("50GB", 50_000_000_000),
            ("1.5KiB", 1536),
            ("0x1b", 27),
            ("0GB", 0),
        ] {
            assert_eq!(
                run(&format!("add --max-bytes {text}"))
                    .flags
                    .size("max-bytes"),
                bytes,
                "{text}"
            );
        }
        for (text, seconds) in [("90", 90), ("2m", 120), ("1ms", 1)] {
            assert_eq!(
                run(&format!("add --timeout {text}")).flags.int("timeout"),
                seconds,
                "{text}"
            );
        }
    }

    #[test]
    fn mistyped_value_gets_two_lines_that_name_it() {
        for (flag, text, advice) in [
            ("wait-timeout", "30days", "a duration"),
            ("max-bytes", "5XB", "a size"),
            ("max-bytes", "-1", "a size"),
            ("max-bytes", "1.5", "a size"),
            ("max-bytes", "0.5B", "a size"),
            ("max-bytes", "10EB", "a size"),
            ("replication-min", "2k", "a whole number"),
        ] {
            let done = done(&format!("add --{flag} {text}"));
            let lines: Vec<&str> = done.stdout.lines().collect();
            assert_eq!((done.code, lines.len()), (1, 2), "{lines:?}");
            assert!(
                lines[0].contains(text)
                    && lines[1].starts_with(&format!("--{flag} takes {advice}"))
            );
        }
    }

    #[test]
    fn flag_overrides_environment_variable() {
        let host = |line, host| match parse_with(line, host) {
            Parsed::Run(run) => run.globals.string("host").to_owned(),
            Parsed::Done(done) => panic!("{done:?}"),
        };
        assert_eq!(host("add", None), "here");
        assert_eq!(host("add", Some("")), "");
        assert_eq!(host("-l x add", Some("y")), "x");
    }

    #[test]
    fn usage_errors_match_go() {
        for (line, first) in [
            (
                "--frob add",
                "Incorrect Usage. flag provided but not defined: -frob\n\nNAME:\n   prog - does things",
            ),
            (
                "-dl add",
                "Incorrect Usage. flag provided but not defined: -dl\n\n",
            ),
            (
                "--debug=maybe add",
                "Incorrect Usage. invalid boolean value \"maybe\" for -debug: parse error\n",
            ),
            (
                "add --name",
                "Incorrect Usage: flag needs an argument: -name\n\nNAME:\n   prog add - adds",
            ),
            (
                "add -rmin x",
                "Incorrect Usage: invalid value \"x\" for flag -rmin: parse error\n",
            ),
            (
                "add -wt 5",
                "Incorrect Usage: invalid value \"5\" for flag -wt: parse error\n",
            ),
            ("add ---x", "Incorrect Usage: bad flag syntax: ---x\n\n"),
            (
                "add -n a --name b",
                "Incorrect Usage: Cannot use two forms of the same flag: n name\n\nNAME:\n",
            ),
            (
                "-l a --host b",
                "Cannot use two forms of the same flag: l host\nNAME:\n",
            ),
            (
                "peers --frob",
                "Incorrect Usage. flag provided but not defined: -frob\n\nNAME:\n   prog peers - group",
            ),
        ] {
            let done = done(line);
            assert_eq!(done.code, 1, "{line}");
            assert!(
                done.stdout.starts_with(first) && done.stderr.is_empty(),
                "{line}: {}",
                done.stdout
            );
        }
    }

    #[test]
    fn unknown_help_topics_and_subcommands_exit_with_3() {
        for line in ["help frob", "peers frob", "peers help frob", "frob"] {
            let done = done(line);
            assert_eq!(
                (done.code, done.stderr.as_str()),
                (3, "No help topic for 'frob'\n"),
                "{line}"
            );
        }
        let strict = App {
            needs_command: true,
            ..app()
        };
        for args in [vec![], vec![OsString::from("frob")]] {
            let Parsed::Done(done) = strict.parse(args, &|_| None) else {
                panic!("expected a help page, not a command")
            };
            assert_eq!(done.code, 1);
            assert!(done.stdout.starts_with("NAME:\n   prog - does things\n"));
        }
    }

    #[test]
    fn mistyped_command_gets_a_suggestion() {
        for (line, word, name) in [
            ("peres ls", "peres", "peers"),
            ("help peer", "peer", "peers"),
            ("peers lss", "lss", "ls"),
        ] {
            let expected = format!("No help topic for '{word}'\nDid you mean '{name}'?\n");
            assert_eq!(
                done(line),
                Done {
                    stderr: expected,
                    code: 3,
                    ..Done::default()
                }
            );
        }
    }

    #[test]
    fn version_and_help_print_and_exit() {
        assert_eq!(done("-v"), printed("prog version 1.1.6\n".to_owned()));
        for (line, page) in [
            ("", "prog - does things"),
            ("-h", "prog - does things"),
            ("help", "prog - does things"),
            ("h add", "prog add - adds"),
            ("add x --help", "prog add - adds"),
            ("peers", "prog peers - group"),
            ("peers -h", "prog peers - group"),
            ("peers help", "prog peers - group"),
            ("help peers ls", "prog peers ls - lists"),
            ("peers h ls", "prog peers ls - lists"),
        ] {
            let done = done(line);
            assert!(
                done.code == 0 && done.stdout.starts_with(&format!("NAME:\n   {page}\n")),
                "{line}"
            );
        }
    }
}
