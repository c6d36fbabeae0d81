//! The shell's command table, which extends that of ctl. It drives parsing, help, completion and the manual page.

use std::ffi::OsString;

use crate::cli::ctl;
use crate::cli::declare::command;
use crate::cli::table::{App, Command, Flag, Run, Stop, Values, parse_flags};
use crate::render::view::excerpt;
use crate::shell::parse::Word;

/// The name of the shell's executable.
pub(crate) const NAME: &str = "ipfs-cluster-repl";

const ABOUT: &str = "
A console for one cluster or several: it has the commands of ipfs-cluster-ctl, and
answers what takes several of them: why a pin is where it is, what failed and why,
which pins are old or on the wrong peer.

Without arguments it is interactive on a terminal. With -c, -f or a pipe it runs a
script: no prompt, no questions; what would ask needs --yes.

Exit codes: 0, 1 (a command failed), 2 (a line or a flag cannot be read).
";

/// Commands of ctl that the shell omits because they are useless there or have replacements.
const EXCLUDED: [&str; 6] = ["commands", "sync", "member", "completion", "man", "shell"];

const FORMATS: &str = "
table  for people: as wide as the terminal, peers by name, times from now
json   what the REST API sends, unchanged, a document a line
csv    for spreadsheets
ctl    what ipfs-cluster-ctl prints

One command alone: put | json behind it.
";

const WHERE: &str = "
Without arguments it lists the pinset. Conditions compare a field with = != ~ !~ < >
<= >= and are joined by and, or, not and parentheses; ~ searches for an expression.

  pins where status=error
  pins where name~backup and age>30d sort created limit 20
  pins where peer=alpha and not status=pinned
  pins where name~^tmp- | each pin rm

Fields:
  name, cid, type, mode, min, max, meta.KEY
  peer             a peer that shall hold it, by name or id
  status           on any peer: pinned, pinning, queued, error, pin_error, …
  error            text of an error on any peer
  created, expires 2026-01-31, 2026-01-31T10:00:00Z (UTC); expires=never
  age              30m, 12h, 7d
";

/// Returns the declaration of the shell: the flags and commands of ctl, plus the shell's own.
pub(crate) fn app() -> App {
    let ctl = ctl::app();
    let mut flags = ctl.flags;
    for flag in &mut flags {
        flag.hidden = false;
        // In the shell, `-f` means `--file` instead of `--force-http`.
        flag.names.retain(|name| *name != "f");
    }
    flags.extend(ctl::script_flags());
    let mut commands: Vec<Command> =
        ctl.commands.into_iter().filter(|command| !EXCLUDED.contains(&command.name)).collect();
    commands.iter_mut().for_each(unhide);
    commands.extend(shell_commands());
    App {
        name: NAME.to_owned(),
        usage: "An interactive console for IPFS Cluster".to_owned(),
        version: ctl.version,
        description: ABOUT,
        flags,
        commands,
        needs_command: false,
    }
}

/// Makes a command and its subcommands visible in help. ctl hides the commands that the Go implementation lacks, but
/// the shell shows them.
fn unhide(command: &mut Command) {
    command.hidden = false;
    command.commands.iter_mut().for_each(unhide);
}

/// Declares the commands that exist only in the shell.
fn shell_commands() -> Vec<Command> {
    vec![
        command(
            "top",
            " ",
            "The cluster live: peers, pins by state, alerts",
            "\nKeys: s sorts, / filters, space stops and goes on, q leaves.\n",
            vec![],
        ),
        command(
            "watch",
            "COMMAND",
            "Run a command again and again",
            "
What changed is marked with * at the left. With --until it ends as soon as all peers
have a state, or as soon as any other output holds the text:

  watch status Qm… --until pinned --timeout 5m
",
            vec![
                Flag::string("every", "pause between runs: 500ms, 2s, 1m", "2s"),
                Flag::string("until", "a state that all peers shall have, or a text", ""),
                Flag::string("timeout", "longest time for --until", ""),
            ],
        ),
        command(
            "pins",
            "[where CONDITION] [sort FIELD [desc]] [limit N]",
            "List or search the pinset",
            WHERE,
            vec![],
        ),
        command(
            "errors",
            "[retry [N]]",
            "Failed pins by cause, and trying them again",
            "\nGroups are numbered; \"errors retry 2\" recovers the pins of the second, \"errors retry\" all.\n",
            vec![],
        ),
        command(
            "repin",
            "CID...",
            "Choose peers again for a pin, in place of those that are gone",
            "\nName, copies, expiry and metadata stay; \"pin add\" would replace them.\n",
            vec![],
        ),
        command("find", "TEXT", "Pins by a part of their name, their metadata or their CID", "", vec![]),
        command(
            "diff",
            "PEER [PEER]",
            "What two peers disagree on",
            "
Compares what both say of every pin that is for both of them, and shows where they
differ. Without the second one, it is the contacted peer. Peers go by name or id.
",
            vec![],
        ),
        command(
            "connect",
            "ADDRESS [as NAME]",
            "Use another peer too",
            "
The address is a multiaddress or a URL: /ip4/10.0.0.2/tcp/9094, https://peer:9094.
Flags of this program, such as --basic-auth, hold for it too.
",
            vec![],
        ),
        command("use", "NAME", "Switch to a peer that is connected", "", vec![]),
        command(
            "hosts",
            " ",
            "Peers that are connected; @NAME COMMAND and @all COMMAND ask them",
            "",
            vec![],
        ),
        command("format", "[table|json|csv|ctl]", "How answers are printed", FORMATS, vec![]),
        command("timing", "[on|off]", "Show how long commands take", "", vec![]),
        command("absolute", "[on|off]", "Show dates instead of times from now", "", vec![]),
        command(
            "set",
            "[NAME VALUE]",
            "Set a variable, which $NAME stands for",
            "\n$_ is the last CID that was printed.\n",
            vec![],
        ),
        command("source", "FILE [ARGUMENT]...", "Run the commands of a file", "", vec![]),
        command("history", "[TEXT]", "Lines that were typed", "", vec![]),
        command("clear", " ", "Clear the screen", "", vec![]),
        command("help", "[COMMAND]", "Show all commands, or one", "", vec![]),
        command("exit", " ", "Leave", "\nSo do quit and Ctrl-D.\n", vec![]),
    ]
}

/// The action that a statement requests.
#[derive(Debug)]
pub(crate) enum Action {
    /// Run a command.
    Run(Run),
    /// Show the help page of the command with this path.
    Help(Vec<String>),
}

/// Name of the flag that prints a write command's requests instead of sending them.
pub(crate) const DRY_RUN: &str = "dry-run";

/// Names of the commands that manage the session rather than the cluster.
pub(crate) const SESSION_COMMANDS: [&str; 12] = [
    "connect", "use", "hosts", "format", "timing", "absolute", "set", "source", "history", "clear", "help",
    "exit",
];

/// Returns whether a command manages the session rather than the cluster.
pub(crate) fn is_session_command(run: &Run) -> bool {
    run.path.len() == 1 && SESSION_COMMANDS.contains(&run.path[0])
}

/// Returns whether a command modifies the cluster.
pub(crate) fn writes(path: &[&str]) -> bool {
    matches!(
        path,
        ["add" | "repin"]
            | ["pin", "add" | "rm" | "update" | "move"]
            | ["recover"]
            | ["peers", "rm" | "add" | "drain" | "undrain" | "replace" | "maintenance"]
            | ["moves", "cancel"]
            | ["token", "create" | "revoke"]
            | ["rebalance"]
            | ["ipfs", "gc" | "restore-mfs"]
    )
}

/// Returns whether the shell adds `--dry-run` to a command. This includes `errors`, because `errors retry` writes.
pub(crate) fn supports_dry_run(path: &[&str]) -> bool {
    // `rebalance` has its own `--dry-run` flag, which the peer implements.
    writes(path) && path != ["rebalance"] || path == ["errors"]
}

/// Looks up the command that `words` name and parses its flags. Errors are one-line messages.
pub(crate) fn resolve(app: &App, words: &[Word]) -> Result<Action, String> {
    let texts: Vec<String> = words.iter().map(Word::to_string).collect();
    let mut path: Vec<&'static str> = Vec::new();
    let mut commands = &app.commands;
    let mut rest = &texts[..];
    let command = loop {
        let at = path.join(" ");
        let Some((word, others)) = rest.split_first() else {
            // A group without a subcommand runs its `ls` subcommand if it has one.
            match commands.iter().find(|command| command.name == "ls") {
                Some(command) => {
                    path.push(command.name);
                    break command;
                }
                None => return Ok(Action::Help(path.iter().map(|name| (*name).to_owned()).collect())),
            }
        };
        let name = match word.as_str() {
            "quit" if path.is_empty() => "exit",
            "help" if path.is_empty() => return Ok(Action::Help(others.to_vec())),
            "--help" | "-h" | "help" => {
                return Ok(Action::Help(path.iter().map(|name| (*name).to_owned()).collect()));
            }
            name => name,
        };
        let Some(command) = commands.iter().find(|command| command.name == name) else {
            return Err(unknown_command(&at, name, commands));
        };
        rest = others;
        path.push(command.name);
        if command.commands.is_empty() {
            break command;
        }
        commands = &command.commands;
    };
    // These commands take free text or expressions, in which a leading dash does not mark a flag.
    let (args, tail) = match path[..] {
        ["pins" | "source" | "find" | "history" | "set"]
            if rest.first().is_none_or(|word| !is_help(word)) =>
        {
            (&rest[..0], rest)
        }
        _ => (rest, &rest[..0]),
    };
    let mut flags = command.flags.clone();
    if supports_dry_run(&path) {
        flags.push(Flag::bool(DRY_RUN, ""));
    }
    let is_watch = path == ["watch"];
    let mut values = Values::defaults(&flags);
    let args: Vec<OsString> = args.iter().map(OsString::from).collect();
    let parsed = if is_watch {
        parse_watch_flags(&flags, &mut values, args)
    } else {
        parse_flags(&flags, &mut values, args, true)
    };
    match parsed {
        Ok(mut args) => {
            args.extend(tail.iter().map(OsString::from));
            Ok(Action::Run(Run { path, globals: Values::default(), flags: values, args }))
        }
        Err(Stop::Help) => Ok(Action::Help(path.iter().map(|name| (*name).to_owned()).collect())),
        Err(Stop::Usage(reason) | Stop::TwoForms(reason)) => {
            let name = path.join(" ");
            Err(format!("{name}: {}; help {name} shows its flags", excerpt(&reason, 200)))
        }
    }
}

fn is_help(word: &str) -> bool {
    matches!(word, "--help" | "-h" | "-help")
}

/// Extracts the flags of `watch` from `args` and returns the remaining words, which form the watched command.
fn parse_watch_flags(
    flags: &[Flag],
    values: &mut Values,
    args: Vec<OsString>,
) -> Result<Vec<OsString>, Stop> {
    let mut rest = Vec::new();
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy().into_owned();
        let name = text.trim_start_matches('-').split('=').next().unwrap_or_default();
        if text.starts_with('-') && flags.iter().any(|flag| flag.names.contains(&name)) {
            let mut flag_args = vec![arg];
            if !text.contains('=') {
                flag_args.extend(args.next());
            }
            parse_flags(flags, values, flag_args, true)?;
        } else if rest.is_empty() && is_help(&text) {
            return Err(Stop::Help);
        } else {
            rest.push(arg);
        }
    }
    Ok(rest)
}

fn unknown_command(at: &str, name: &str, commands: &[Command]) -> String {
    let shown = excerpt(name, 40);
    let nearest = nearest(name, commands.iter().map(|command| command.name));
    let where_ = if at.is_empty() { String::new() } else { format!(" {at}") };
    match nearest {
        Some(near) => format!("there is no command{where_} {shown}; did you mean{where_} {near}?"),
        None => format!("there is no command{where_} {shown}; help{where_} shows what there is"),
    }
}

/// Returns the name with the smallest edit distance to `word`, if it is close enough to suggest.
pub(crate) fn nearest<'a>(word: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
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
    use super::*;

    fn resolved(line: &str) -> String {
        let words: Vec<Word> = line.split(' ').map(Word::bare).collect();
        match resolve(&app(), &words) {
            Ok(Action::Run(run)) => format!("{} {:?}", run.path.join(" "), run.args),
            Ok(Action::Help(path)) => format!("help {}", path.join(" ")),
            Err(error) => error,
        }
    }

    #[test]
    fn words_resolve_to_commands_help_or_errors() {
        for (line, expected) in [
            ("peers", "peers ls []"),
            ("pin", "pin ls []"),
            ("pin add x --name n", "pin add [\"x\"]"),
            ("health", "help health"),
            ("quit", "exit []"),
            ("help pin add", "help pin add"),
            ("pin add --help", "help pin add"),
            ("pins where name~-x", "pins [\"where\", \"name~-x\"]"),
            ("watch status --filter error --every 1s", "watch [\"status\", \"--filter\", \"error\"]"),
            ("staus", "there is no command staus; did you mean status?"),
            ("pin ad x", "there is no command pin ad; did you mean pin add?"),
            ("frobnicate", "there is no command frobnicate; help shows what there is"),
            ("status --foo", "status: flag provided but not defined: -foo; help status shows its flags"),
            ("watch --every", "watch: flag needs an argument: -every; help watch shows its flags"),
        ] {
            assert_eq!(resolved(line), expected, "{line}");
        }
    }

    #[test]
    fn shell_includes_the_commands_of_ctl() {
        let shell = app();
        for command in ctl::app().commands.iter().filter(|command| !EXCLUDED.contains(&command.name)) {
            let here = shell.commands.iter().find(|known| known.name == command.name).unwrap();
            assert_eq!(here.commands.len(), command.commands.len());
        }
    }
}
