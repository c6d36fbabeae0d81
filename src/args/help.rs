//! Renders help pages in the layout of the Go library urfave/cli v1.

use super::declare::{App, Command, Flag, Kind};

/// Placeholder for the program name in descriptions of commands that several programs share.
pub const PROGRAM: &str = "PROGRAM";

/// Maximum length of a line, which the Go implementation's tests check. Go: `sharness/t0010`.
const MAX_COLUMNS: usize = 120;

/// The commands of ctl by task, with daily work first.
const TASKS: [(&str, &[&str]); 6] = [
    (
        "Store and get back",
        &[
            "add", "ls", "find", "pins", "get", "cat", "share", "rm", "pin", "publish", "names",
        ],
    ),
    (
        "Change folders",
        &["put", "mkdir", "mv", "cp", "versions", "trash", "cd", "pwd"],
    ),
    (
        "Check and repair",
        &[
            "health", "top", "errors", "du", "gc", "status", "why", "audit", "diff", "recover",
            "repin", "activity", "events",
        ],
    ),
    ("Back up", &["archive", "backup"]),
    (
        "Manage the cluster",
        &[
            "peers",
            "rebalance",
            "moves",
            "ipfs",
            "orphans",
            "token",
            "id",
            "version",
        ],
    ),
    ("Other", &[]),
];

/// Renders the help page of a program.
pub fn app(app: &App) -> String {
    let mut page = format!("NAME:\n   {} - {}\n\n", app.name, app.usage);
    page += &format!(
        "USAGE:\n   {} [global options] command [command options] [arguments...]\n\n",
        app.name
    );
    page += &format!("VERSION:\n   {}\n\n", app.version);
    page += &described(app.description);

    page += "COMMANDS:\n";
    let has_own_help = app.commands.iter().any(|command| command.name == "help");
    page += &by_task(commands(&app.commands, !has_own_help));

    page += "\nGLOBAL OPTIONS:\n";
    wrapped(&(page + &aligned(&options(global_flags(app).iter()))))
}

/// Lists the commands of a program. Those of ctl and the shell are grouped by task.
pub fn by_task(mut rows: Vec<(String, String)>) -> String {
    if !rows.iter().any(|(name, _)| name == "pin") {
        return aligned(&rows);
    }

    rows.sort_by_key(|(name, _)| place(name));
    let mut text = String::new();
    let mut last = None;
    for ((name, _), line) in rows.iter().zip(aligned(&rows).lines()) {
        let (task, _) = place(name);
        if last.replace(task) != Some(task) {
            text += &format!("\n {}:\n", TASKS[task].0);
        }
        text += &format!("{line}\n");
    }
    text
}

/// Returns the index of a command's task in [`TASKS`], and its position among that task's commands.
fn place(name: &str) -> (usize, usize) {
    for (task, (_, names)) in TASKS.iter().enumerate() {
        if let Some(position) = names.iter().position(|known| *known == name) {
            return (task, position);
        }
    }
    (TASKS.len() - 1, 0)
}

/// Breaks the lines that are too long. The rest of a row continues in its second column.
fn wrapped(page: &str) -> String {
    let mut out = String::new();
    for line in page.lines() {
        let second = line
            .trim_start()
            .split_once("  ")
            .map_or(line, |(_, right)| right)
            .trim_start();
        let indent = " ".repeat((line.len() - second.len()).min(MAX_COLUMNS / 2));

        let mut rest = line.to_owned();
        while rest.len() > MAX_COLUMNS {
            let space = rest.as_bytes()[..=MAX_COLUMNS]
                .iter()
                .rposition(|byte| *byte == b' ');
            let Some(at) = space.filter(|at| *at > indent.len()) else {
                break;
            };
            out += &format!("{}\n", rest[..at].trim_end());
            rest = format!("{indent}{}", &rest[at + 1..]);
        }
        out += &format!("{rest}\n");
    }
    out
}

/// Returns the global flags of a program, followed by the two that the parser handles itself.
pub(super) fn global_flags(app: &App) -> Vec<Flag> {
    let built_in = [
        Flag::bool("help, h", "show help"),
        Flag::bool("version, v", "print the version"),
    ];
    app.flags.iter().cloned().chain(built_in).collect()
}

/// Renders the help page of a command group.
pub fn group(program: &str, path: &[&Command]) -> String {
    let name = full_name(program, path);
    let Some(group) = path.last() else {
        return String::new();
    };

    let mut page = format!("NAME:\n   {name} - {}\n\n", group.usage);
    page += &format!("USAGE:\n   {name} command [command options] [arguments...]\n\nCOMMANDS:\n");
    page += &aligned(&commands(&group.commands, false));
    page += "\nOPTIONS:\n";
    page += &aligned(&options([Flag::bool("help, h", "show help")].iter()));
    wrapped(&(page + "   \n"))
}

/// Renders the help page of a command.
pub fn leaf(program: &str, path: &[&Command]) -> String {
    let name = full_name(program, path);
    let Some(command) = path.last() else {
        return String::new();
    };

    let flags = aligned(&options(command.flags.iter()));
    let args = if command.args_usage.is_empty() {
        "[arguments...]"
    } else {
        command.args_usage
    };
    let bracket = if flags.is_empty() {
        ""
    } else {
        " [command options]"
    };

    let mut page = format!(
        "NAME:\n   {name} - {}\n\nUSAGE:\n   {name}{bracket} {args}\n",
        command.usage
    );
    if !command.description.is_empty() {
        page += "\n";
        page += described(command.description)
            .trim_end_matches('\n')
            .replace(PROGRAM, program)
            .as_str();
        page += "\n\n";
    }

    if !command.commands.is_empty() {
        page += &format!(
            "\nCOMMANDS:\n{}",
            aligned(&commands(&command.commands, false))
        );
    }
    if !flags.is_empty() {
        page += &format!("\nOPTIONS:\n{flags}   \n");
    }
    wrapped(&page)
}

fn full_name(program: &str, path: &[&Command]) -> String {
    let names = path.iter().map(|command| command.name);
    [program]
        .into_iter()
        .chain(names)
        .collect::<Vec<_>>()
        .join(" ")
}

fn described(description: &str) -> String {
    if description.is_empty() {
        String::new()
    } else {
        format!("DESCRIPTION:\n   {description}\n\n")
    }
}

/// Returns the name and summary of each visible command, followed by `help` if `with_help` is set.
pub fn commands(commands: &[Command], with_help: bool) -> Vec<(String, String)> {
    let listed = commands.iter().filter(|command| !command.hidden);
    let mut rows: Vec<_> = listed
        .map(|command| (command.name.to_owned(), command.usage.to_owned()))
        .collect();
    if with_help {
        rows.push((
            "help, h".to_owned(),
            "Shows a list of commands or help for one command".to_owned(),
        ));
    }
    rows
}

/// Returns the names and description of each visible flag.
pub fn options<'a>(flags: impl Iterator<Item = &'a Flag>) -> Vec<(String, String)> {
    flags.filter(|flag| !flag.hidden).map(option).collect()
}

/// Formats a flag as the two columns `--long value, -s value` and `usage (default: X) [$ENV]`.
fn option(flag: &Flag) -> (String, String) {
    let (placeholder, usage) = match flag.usage.split('`').collect::<Vec<_>>()[..] {
        [before, word, after] => (word, format!("{before}{word}{after}")),
        _ => ("value", flag.usage.to_owned()),
    };

    let name = |name: &&str| {
        let dashes = if name.len() == 1 { "-" } else { "--" };
        let value = if flag.kind == Kind::Bool {
            String::new()
        } else {
            format!(" {placeholder}")
        };
        format!("{dashes}{name}{value}")
    };
    let names: Vec<String> = flag.names.iter().map(name).collect();

    let default = match &flag.kind {
        Kind::Bool | Kind::List => String::new(),
        Kind::String(text) if text.is_empty() => String::new(),
        Kind::String(text) => format!(" (default: {text:?})"),
        Kind::Int(number) | Kind::Size(number) | Kind::Seconds(number) => {
            format!(" (default: {number})")
        }
        Kind::Duration(span) => format!(" (default: {span})"),
    };
    let env = flag
        .env
        .map(|name| format!(" [${name}]"))
        .unwrap_or_default();
    (names.join(", "), format!("{usage}{default}{env}"))
}

/// Aligns rows in two columns, indented by three spaces and separated by two. The rows after a
/// multi-line row are aligned separately.
pub fn aligned(rows: &[(String, String)]) -> String {
    let mut text = String::new();
    let mut rest = rows;
    while !rest.is_empty() {
        let block = rest
            .iter()
            .position(|(_, right)| right.contains('\n'))
            .map_or(rest.len(), |at| at + 1);
        let (rows, others) = rest.split_at(block);

        let width = rows
            .iter()
            .map(|(left, _)| left.chars().count())
            .max()
            .unwrap_or_default();
        for (left, right) in rows {
            text += &format!("   {left:width$}  {right}\n");
        }
        rest = others;
    }
    text
}
