//! The shell's command table, which extends that of ctl. It drives parsing, help, completion and
//! the manual page.

use std::ffi::OsString;

use args::arity::Surplus;
use args::declare::command;
use args::empty;
use args::habits::hints;
use args::table::{App, Argument, Command, Flag, Run, Stop, Values, nearest, parse_flags};
use ctl::folders::{remove, search};
use ctl::render::view::excerpt;

use crate::shell::parse::Word;

/// The name of the shell's executable.
pub(crate) const NAME: &str = "ipfs-cluster-repl";

const ABOUT: &str = "
A console for one or several clusters. It has the commands of ipfs-cluster-ctl, and
it also shows what failed and why, and which pins are old or on the wrong peer.

Without arguments it is interactive on a terminal. With -c, -f or a pipe it runs a
script. A script cannot ask for confirmation. To confirm in advance, pass --yes to
the program, as in ipfs-cluster-repl --yes -c 'ipfs gc'.

Exit codes: 0 (success), 1 (a command failed), 2 (invalid syntax or flag).
";

/// The commands of ctl that the shell omits. It has its own `find`.
const EXCLUDED: [&str; 2] = ["shell", "find"];

const FORMATS: &str = "
table  a table that fits the terminal, with peer names and relative times
json   the JSON that the REST API sends, one document per line
csv    comma-separated values for spreadsheets
ctl    the text that ipfs-cluster-ctl prints

To change the format of one command only, append | json to it, for example.
";

const WHERE: &str = "
Without arguments it lists the pinset. A condition compares a field with = != ~ !~ <
> <= or >=, where ~ matches a regular expression. Combine conditions with and, or,
not and parentheses. a!=b is not a=b, so status!=pinned means pinned on no peer.

  pins where status=error
  pins where name~backup and age > 30d sort created limit 20
  pins where copies < 2 | columns name,copies,peers
  pins where name~^tmp- | each pin rm

Fields:
  name              the name of the pin or, if it has none, of its file
  size              10MB, 1.5GiB; a pin of unknown size matches no comparison
  cid, type, mode, min, max, meta.KEY
  peer              a peer that the pin is allocated to, by name or ID
  copies            the number of peers that have pinned it now
  status            the status on any peer: pinned, pinning, queued, error, …
  error             the error message on any peer
  created, expires  2026-01-31, 2026-01-31T10:00:00Z (UTC); expires=never
  age               30m, 12h, 7d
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

    let mut commands: Vec<Command> = ctl
        .commands
        .into_iter()
        .filter(|command| !EXCLUDED.contains(&command.name))
        .collect();
    for command in &mut commands {
        unhide(command);
    }
    commands.extend(shell_commands());

    App {
        name: NAME.to_owned(),
        usage: "An interactive console for IPFS Cluster".to_owned(),
        version: ctl.version,
        description: ABOUT,
        flags,
        commands,
        ..App::default()
    }
}

/// Makes a command and its subcommands visible in help. ctl hides the commands that the Go
/// implementation lacks, but the shell shows them.
fn unhide(command: &mut Command) {
    command.hidden = false;
    for subcommand in &mut command.commands {
        unhide(subcommand);
    }
}

/// Declares the commands that exist only in the shell.
fn shell_commands() -> Vec<Command> {
    vec![
        command(
            "top",
            " ",
            "Show a live dashboard of health, peers and problems",
            "\nSelect a peer or a problem with the arrow keys or j and k, and open it with \
             Enter.\nEsc goes back, Tab switches between the lists, s sorts, / filters, Space \
             pauses\nand q quits.\n",
            vec![],
        ),
        command(
            "watch",
            "COMMAND...",
            "Run a command repeatedly",
            "
Changed lines are marked with *. With --until STATUS, watch ends when all peers have
that status. With --until TEXT, it ends when the output contains the text.

  watch status Qm… --until pinned --timeout 5m
",
            vec![
                Flag::string("every", "pause between runs: 500ms, 2s, 1m", "2s"),
                Flag::string("until", "the status or text to wait for", ""),
                Flag::string("timeout", "maximum time to wait for --until", ""),
            ],
        ).taking(&[Argument::Command]),
        command(
            "pins",
            "[where CONDITION...] [sort FIELD [desc]] [limit N]",
            "List or search the pinset",
            WHERE,
            vec![],
        ).taking(&[Argument::Condition]),
        command(
            "errors",
            "[retry [N]]",
            "Show health problems and failed pins, or retry the pins",
            "\nFailed pins are grouped by cause. \"errors retry 2\" retries the pins of group 2, \
             and\n\"errors retry\" retries all of them.\n",
            vec![],
        ).taking(&[Argument::Word(&["retry"]), Argument::Text]),
        command(
            "repin",
            "CID...",
            "Reallocate the replicas that are on offline peers",
            "\nThe pin keeps its name, date, replication factors, expiry and metadata.\n",
            vec![],
        ).taking(&[Argument::Pin]),
        command(
            "find",
            "TEXT...",
            "Search the names in folders, and the pins",
            "\nA pin matches by part of its name, metadata or CID. \"| each\" gets only the pins.\n",
            search::flags(),
        ).taking(&[Argument::Cid]),
        command(
            "cd",
            "[PATH]",
            "Change into a folder or a stored directory",
            "\nStored paths then start there, unless they begin with a slash or a CID.\n",
            vec![],
        ).taking(&[Argument::Content]),
        command("pwd", " ", "Show the current directory", "", vec![]),
        command(
            "diff",
            "PEER [PEER]",
            "List the pins whose status differs between two peers",
            "
Compares the status of every pin that is allocated to both peers. If you give one
peer, it is compared with the contacted peer. Give peers by name or ID.
",
            vec![],
        ).taking(&[Argument::PeerName]),
        command(
            "connect",
            "ADDRESS [as NAME]",
            "Connect to another peer",
            "
The address is a multiaddress or a URL: /ip4/10.0.0.2/tcp/9094, https://peer:9094.
The shell's credentials apply only to its --host. Give others in the URL, as
in https://user:password@peer:9094, or with --token-file.
",
            vec![Flag::string(
                "token-file",
                "`FILE` that holds the token for this address",
                "",
            )],
        ).taking(&[Argument::Text]),
        command(
            "use",
            "NAME",
            "Switch to a peer that is connected",
            "",
            vec![],
        ).taking(&[Argument::Connection]),
        command(
            "hosts",
            " ",
            "List the connections, for use with @NAME COMMAND and @all COMMAND",
            "",
            vec![],
        ),
        command(
            "format",
            "[table|json|csv|ctl]",
            "Show or set the output format",
            FORMATS,
            vec![],
        ).taking(&[Argument::Word(&["table", "json", "csv", "ctl"])]),
        command(
            "timing",
            "[on|off]",
            "Show how long commands take",
            "",
            vec![],
        ).taking(&[Argument::SWITCH]),
        command(
            "absolute",
            "[on|off]",
            "Show dates instead of relative times",
            "",
            vec![],
        ).taking(&[Argument::SWITCH]),
        command(
            "pager",
            "[on|off]",
            "Pause long output after each screenful",
            "\nSpace shows the next page, Enter the next line, b the previous page, and a the \
             rest.\nAny other key stops.\n",
            vec![],
        ).taking(&[Argument::SWITCH]),
        command(
            "set",
            "[NAME VALUE]",
            "Set the variable $NAME, or list all variables",
            "\n$_ is the last CID that was printed. A command that fails or is stopped unsets it.\n",
            vec![],
        ).taking(&[Argument::Text]),
        command(
            "source",
            "FILE [ARGUMENT]...",
            "Run the commands of a file",
            "",
            vec![],
        ).taking(&[Argument::Local, Argument::Text]),
        command(
            "history",
            "[TEXT...]",
            "List the lines that you typed",
            "",
            vec![],
        ).taking(&[Argument::Text]),
        command("clear", " ", "Clear the screen", "", vec![]),
        command("help", "[COMMAND]", "Show all commands, or one", "", vec![]).taking(&[Argument::Command]),
        command(
            "exit",
            " ",
            "Exit the shell",
            "\nYou can also type quit or \\q, or press Ctrl-D.\n",
            vec![],
        ),
    ]
}

/// The action that a statement requests.
#[derive(Debug)]
pub(crate) enum Action {
    /// Run a command.
    Run(Box<Run>),
    /// Show the help page of the command with this path.
    Help(Vec<String>),
}

/// Name of the flag that prints a write command's requests instead of sending them.
pub(crate) const DRY_RUN: &str = "dry-run";

/// Names of the commands that manage the session rather than the cluster.
pub(crate) const SESSION_COMMANDS: [&str; 13] = [
    "connect", "use", "hosts", "format", "timing", "absolute", "pager", "set", "source", "history",
    "clear", "help", "exit",
];

/// Returns whether a command manages the session rather than the cluster.
pub(crate) fn is_session_command(run: &Run) -> bool {
    run.path.len() == 1 && SESSION_COMMANDS.contains(&run.path[0])
}

/// Returns whether a command modifies the cluster.
pub(crate) fn writes(path: &[&str]) -> bool {
    matches!(
        path,
        ["add" | "repin" | "sync"]
            | ["put" | "mkdir" | "cp" | "mv" | "rm"]
            | ["archive", "create" | "restore" | "prune"]
            | [
                "pin",
                "add" | "rm" | "update" | "edit" | "move" | "restore" | "forget"
            ]
            | ["pin", "import" | "release" | "hand-over"]
            | ["trash", "restore" | "empty"]
            | ["orphans", "rm"]
            | ["recover"]
            | [
                "peers",
                "rm" | "admit" | "drain" | "undrain" | "replace" | "maintenance"
            ]
            | ["moves", "cancel"]
            | ["token", "create" | "quota" | "revoke"]
            | ["publish" | "share"]
            | ["names", "rollback" | "rm"]
            | ["rebalance"]
            | ["health", "assume-synced"]
            | ["ipfs", "gc" | "restore-mfs"]
    )
}

/// Returns whether a command with its arguments and flags modifies the cluster.
pub(crate) fn is_write(run: &Run) -> bool {
    let writes = match run.path[..] {
        ["errors"] => !run.args.is_empty(),
        ["versions"] => run.flags.bool("drop-older"),
        _ => writes(&run.path),
    };
    writes && !run.flags.bool(DRY_RUN)
}

/// Returns whether a command removes something, now or through an expiry time.
pub(crate) fn removes(run: &Run) -> bool {
    let removes = match run.path[..] {
        [_, "rm" | "forget" | "release" | "revoke" | "prune" | "gc"] => true,
        ["trash", "empty"] | ["versions"] => true,
        ["pin", "edit"] => !matches!(run.flags.string("expire-in"), "" | "never"),
        _ => false,
    };
    removes && is_write(run)
}

/// Returns whether the shell adds `--dry-run` to a command. This includes `errors` and `versions`,
/// because `errors retry` and `versions --drop-older` write.
pub(crate) fn supports_dry_run(path: &[&str]) -> bool {
    // `rebalance` has its own `--dry-run` flag, which the peer implements.
    // So have `pin import`, `pin release`, `pin hand-over` and `archive prune`. The other `archive`
    // commands send too many requests to print.
    let is_excepted = matches!(
        path,
        ["rebalance"] | ["pin", "import" | "release" | "hand-over"] | ["archive", ..]
    );
    (writes(path) && !is_excepted) || matches!(path, ["errors" | "versions"])
}

/// Returns whether the shell runs a command of ctl once for each argument.
pub(crate) fn repeats(path: &[&str]) -> bool {
    matches!(
        path,
        ["pin", "add" | "rm" | "ls" | "edit" | "move"] | ["recover" | "sync" | "why"]
    )
}

/// Fails if a command has more arguments than it takes in the shell.
pub(crate) fn check_arity(app: &App, run: &Run) -> Result<(), String> {
    // Scripts end with `exit 0`, which asks for what `exit` does.
    if repeats(&run.path) || (run.path == ["exit"] && run.args == ["0"]) {
        return Ok(());
    }
    Surplus::of(app, run).map_or(Ok(()), |surplus| Err(surplus.refusal()))
}

/// Looks up the command that `words` name and parses its flags. Errors are one-line messages.
pub(crate) fn resolve(app: &App, words: &[Word]) -> Result<Action, String> {
    let mut texts: Vec<String> = words.iter().map(Word::to_string).collect();
    let is_rm = is_rm(words);
    let is_gc = texts.first().is_some_and(|name| name == "gc");

    // `du PATH` stands for no other command, so ctl expands that shortcut itself.
    let shortcut = texts.first().filter(|name| *name != "du");
    if let Some(path) = shortcut.and_then(|name| ctl::shortcuts::alias(name)) {
        texts.splice(..1, path.map(str::to_owned));
    }

    let mut path: Vec<&'static str> = Vec::new();
    let mut commands = &app.commands;
    let mut rest = &texts[..];

    let command = loop {
        let at = path.join(" ");
        let Some((word, others)) = rest.split_first() else {
            // A group without a subcommand lists what it manages. `archive ls` needs an argument.
            let listing = commands
                .iter()
                .find(|command| matches!(command.name, "ls" | "summary") && at != "archive");
            let Some(command) = listing else {
                return Ok(help_on(&path));
            };
            path.push(command.name);
            break command;
        };

        let name = match word.as_str() {
            // The parser has removed the backslash of `\q` and `\?`.
            "quit" | "q" if path.is_empty() => "exit",
            "help" | "?" if path.is_empty() => return Ok(Action::Help(others.to_vec())),
            "--help" | "-h" | "help" => return Ok(help_on(&path)),
            name => name,
        };
        let Some(command) = commands.iter().find(|command| command.name == name) else {
            return Err(unknown_command(app, &path, name, commands));
        };

        rest = others;
        path.push(command.name);
        if command.commands.is_empty() {
            break command;
        }
        commands = &command.commands;
    };

    let mut flags = command.flags.clone();
    if is_rm {
        flags.extend(remove::flags());
    }

    match parse_arguments(flags, &path, rest) {
        Ok((mut flags, args)) => {
            // Unlike `ipfs gc`, the shortcut also deletes the removed folders.
            flags.is_shortcut = is_gc;
            Ok(Action::Run(Box::new(Run {
                path,
                globals: Values::default(),
                flags,
                args,
                kinds: command.kinds,
            })))
        }
        Err(Stop::Empty(reason)) => Err(reason),
        Err(Stop::Help) if is_rm => Ok(help_on(&["rm"])),
        Err(Stop::Help) => Ok(help_on(&path)),
        Err(Stop::Value { reason, advice }) => Err(format!(
            "{}: {}; {advice}",
            path.join(" "),
            excerpt(&reason, 200)
        )),
        Err(Stop::Usage(reason) | Stop::TwoForms(reason)) => {
            let name = path.join(" ");
            let reason = excerpt(&reason, 200);
            let args: Vec<OsString> = rest.iter().map(OsString::from).collect();
            Err(match hints::for_flag(app, &path, &command.flags, &args) {
                Some(hint) => format!("{name}: {reason}. {hint}"),
                None => format!("{name}: {reason}; help {name} shows its flags"),
            })
        }
    }
}

/// Returns whether a command is `rm`, which resolves to `pin rm`, but also removes paths in folders.
pub(crate) fn is_rm(words: &[Word]) -> bool {
    words.first().is_some_and(|word| word.to_string() == "rm")
}

fn help_on(path: &[&str]) -> Action {
    Action::Help(path.iter().map(|name| (*name).to_owned()).collect())
}

/// Splits the words after a command's name into its flags and its positional arguments.
fn parse_arguments(
    mut flags: Vec<Flag>,
    path: &[&str],
    words: &[String],
) -> Result<(Values, Vec<OsString>), Stop> {
    if supports_dry_run(path) {
        flags.push(Flag::bool(DRY_RUN, ""));
    }
    let mut values = Values::defaults(&flags);

    let asks_for_help = words.first().is_some_and(|word| is_help(word));
    let args: Vec<OsString> = words.iter().map(OsString::from).collect();
    let has_search_flag = words
        .iter()
        .any(|word| word == "--inside" || word == "--in");
    let args = match path {
        ["find"] if has_search_flag => parse_flags(&flags, &mut values, args, true)?,
        // These commands take free text or expressions, in which a leading dash does not mark a
        // flag.
        ["pins" | "source" | "find" | "history" | "set"] if !asks_for_help => args,
        ["watch"] => parse_watch_flags(&flags, &mut values, args)?,
        _ => parse_flags(&flags, &mut values, args, true)?,
    };

    // A condition may compare with empty text, and `watch` resolves its command later.
    if !matches!(path, ["pins" | "set" | "watch"]) {
        empty::check(&path.join(" "), &args).map_err(Stop::Empty)?;
    }
    Ok((values, args))
}

fn is_help(word: &str) -> bool {
    matches!(word, "--help" | "-h" | "-help")
}

/// Extracts the flags of `watch` from `args` and returns the remaining words, which form the
/// watched command.
fn parse_watch_flags(
    flags: &[Flag],
    values: &mut Values,
    args: Vec<OsString>,
) -> Result<Vec<OsString>, Stop> {
    let mut rest = Vec::new();
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy().into_owned();
        let name = text
            .trim_start_matches('-')
            .split('=')
            .next()
            .unwrap_or_default();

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

fn unknown_command(app: &App, path: &[&str], name: &str, commands: &[Command]) -> String {
    let shown = excerpt(name, 40);
    let nearest = nearest(name, commands.iter().map(|command| command.name));
    let group = if path.is_empty() {
        String::new()
    } else {
        format!(" {}", path.join(" "))
    };
    if let Some(hint) = hints::for_command(app, path, name) {
        return format!("there is no command{group} {shown}. {hint}");
    }

    match nearest {
        Some(near) => format!("there is no command{group} {shown}; did you mean{group} {near}?"),
        None => format!("there is no command{group} {shown}; help{group} lists the commands"),
    }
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
            ("health", "health summary []"),
            ("ipfs", "help ipfs"),
            ("quit", "exit []"),
            ("q", "exit []"),
            ("? pin", "help pin"),
            ("rm a b", "pin rm [\"a\", \"b\"]"),
            ("gc", "ipfs gc []"),
            ("du papers", "du [\"papers\"]"),
            ("trash", "trash ls []"),
            ("help pin add", "help pin add"),
            ("pin add --help", "help pin add"),
            ("pins where name~-x", "pins [\"where\", \"name~-x\"]"),
            (
                "watch status --filter error --every 1s",
                "watch [\"status\", \"--filter\", \"error\"]",
            ),
            ("staus", "there is no command staus; did you mean status?"),
            (
                "pin ad x",
                "there is no command pin ad; did you mean pin add?",
            ),
            (
                "frobnicate",
                "there is no command frobnicate; help lists the commands",
            ),
            (
                "status --foo",
                "status: flag provided but not defined: -foo; help status shows its flags",
            ),
            (
                "watch --every",
                "watch: flag needs an argument: -every; help watch shows its flags",
            ),
        ] {
            assert_eq!(resolved(line), expected, "{line}");
        }
    }

    /// A new command fails this test until it is listed here as read-only or in [`writes`].
    #[test]
    fn every_command_is_read_only_or_has_dry_run() {
        let read_only = "id version status why audit backup activity events top watch pins find diff \
                         ls cat get safe-to-stop graph metrics alerts bandwidth raft summary removed capacity \
                         du commands completion man verify versions cd pwd";
        let app = app();
        for command in app
            .commands
            .iter()
            .filter(|command| !SESSION_COMMANDS.contains(&command.name))
        {
            let mut paths: Vec<Vec<&str>> = command
                .commands
                .iter()
                .map(|leaf| vec![command.name, leaf.name])
                .collect();
            if paths.is_empty() {
                paths.push(vec![command.name]);
            }
            paths.retain(|path| !matches!(path[..], ["archive", "create" | "restore"]));
            for path in paths {
                if read_only.split(' ').any(|name| path.last() == Some(&name)) {
                    assert!(!writes(&path), "{path:?}");
                    continue;
                }
                let words: Vec<Word> = path
                    .iter()
                    .copied()
                    .chain(["--dry-run"])
                    .map(Word::bare)
                    .collect();
                let action = resolve(&app, &words);
                assert!(
                    matches!(&action, Ok(Action::Run(run)) if run.flags.bool(DRY_RUN)),
                    "{action:?}"
                );
            }
        }
    }

    /// Returns the commands that have no subcommands, each with its path.
    fn leaves(app: &App) -> Vec<(Vec<&'static str>, &Command)> {
        let mut found = Vec::new();
        for command in &app.commands {
            found.extend(
                command
                    .commands
                    .iter()
                    .map(|leaf| (vec![command.name, leaf.name], leaf)),
            );
            found.extend(
                command
                    .commands
                    .is_empty()
                    .then(|| (vec![command.name], command)),
            );
        }
        found
    }

    #[test]
    fn shell_has_every_command_of_ctl_and_every_argument_has_a_kind() {
        let shell = app();
        let ctl = ctl::app();
        let in_shell = leaves(&shell);
        for (path, _) in leaves(&ctl) {
            assert!(
                path == ["shell"] || in_shell.iter().any(|(known, _)| *known == path),
                "{path:?}"
            );
        }
        for (path, command) in leaves(&ctl).into_iter().chain(in_shell) {
            let has_kinds = !command.kinds.is_empty();
            assert_eq!(has_kinds, !command.args_usage.trim().is_empty(), "{path:?}");
        }
    }

    #[test]
    fn help_of_ctl_begins_with_daily_work_and_has_no_long_line() {
        let ctl = ctl::app();
        let page = |path: &[&str]| match ctl.parse(
            path.iter().chain(&["--help"]).map(OsString::from).collect(),
            &|_| None,
        ) {
            args::table::Parsed::Done(done) => done.stdout,
            args::table::Parsed::Run(run) => panic!("{run:?}"),
        };
        assert!(page(&[]).contains("COMMANDS:\n\n Store and get back:\n   add  "));
        for (path, _) in leaves(&ctl) {
            for text in [page(&[]), page(&path[..1]), page(&path)] {
                assert!(text.lines().all(|line| line.len() <= 120), "{text}");
            }
        }
    }
}
