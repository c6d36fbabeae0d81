//! Commands that show or change the settings of the session.

use std::ffi::OsString;

use crate::cli::table::Run;
use crate::shell::parse::Word;
use crate::shell::pipe::{Format, Pipe};
use crate::session::{CommandResult, CommandError, Host, Session};
use crate::render::view::excerpt;
use crate::shell::commands::connect;
use crate::shell::commands::diff;
use crate::shell::commands::errors;
use crate::shell::commands::pins;
use crate::shell::commands::top;
use crate::why;

/// Names of the commands that manage the session rather than the cluster.
pub(crate) const SESSION_COMMANDS: [&str; 12] = [
    "connect", "use", "hosts", "format", "timing", "absolute", "set", "source", "history", "clear", "help",
    "exit",
];

/// Returns whether the shell implements a command itself instead of delegating it to ctl.
pub(crate) fn is_shell_command(run: &Run) -> bool {
    is_session_command(run)
        || matches!(run.path[..], ["top" | "pins" | "errors" | "find" | "diff" | "why" | "repin"])
}

/// Returns whether a command manages the session rather than the cluster.
pub(crate) fn is_session_command(run: &Run) -> bool {
    run.path.len() == 1 && SESSION_COMMANDS.contains(&run.path[0])
}

fn texts(args: &[OsString]) -> Vec<String> {
    args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect()
}

pub(crate) async fn run(session: &mut Session, run: &Run, words: &[Word], pipe: &mut Pipe) -> CommandResult {
    let args = texts(&run.args);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match run.path[..] {
        ["why"] => why::run(session, &args, pipe).await,
        ["pins"] => pins::pins(session, &words[1..], pipe).await,
        ["find"] => pins::find(session, &args, pipe).await,
        ["errors"] => errors::run(session, run, &args, pipe).await,
        ["diff"] => diff::run(session, &args, pipe).await,
        ["repin"] => pins::repin(session, run, &args, pipe).await,
        ["top"] => top::run(session).await,
        ["connect"] => connect::run(session, &args, pipe).await,
        _ => of_the_session(session, run.path[0], &args, pipe).await,
    }
}

async fn of_the_session(session: &mut Session, name: &str, args: &[&str], pipe: &mut Pipe) -> CommandResult {
    match (name, args) {
        ("exit", _) => return Err(CommandError::Exit),
        ("clear", _) => session.screen.clear(),
        ("use", [name]) => session.current = session.host_index(name)?,
        ("hosts", _) => hosts(&session.hosts, session.current, pipe),
        ("format", []) => _ = pipe.print_line(session.format.name()),
        ("format", [name]) => {
            session.format = Format::parse(name).ok_or_else(|| {
                let known = Format::ALL.map(|(name, _)| name).join(", ");
                CommandError::Usage(format!("there is no format \"{}\"; there are {known}", excerpt(name, 40)))
            })?;
        }
        ("timing", args) => switch(name, args, &mut session.show_timing, pipe)?,
        ("absolute", args) => switch(name, args, &mut session.absolute_times, pipe)?,
        ("set", []) => {
            for (name, value) in &session.variables {
                pipe.print_line(&format!("{name}={value}"));
            }
        }
        ("set", [name, value]) => {
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            if name.is_empty() || !name.chars().all(is_name) || name.starts_with(|c: char| c.is_ascii_digit())
            {
                let name = excerpt(name, 40);
                return Err(CommandError::Usage(format!("\"{name}\" is no name: letters, digits and _ make one")));
            }
            session.variables.insert((*name).to_owned(), (*value).to_owned());
        }
        ("source", [path, arguments @ ..]) => {
            let arguments: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
            return session.source(path, &arguments).await;
        }
        ("history", args) => {
            let text = args.join(" ");
            for line in session.history.iter().filter(|line| line.contains(&text)) {
                pipe.print_line(line);
            }
        }
        _ => {
            let usage = session.app.commands.iter().find(|command| command.name == name);
            let usage = usage.map_or("", |command| command.args_usage);
            return Err(CommandError::Usage(format!("what is needed is {name} {usage}")));
        }
    }
    Ok(())
}

fn switch(name: &str, args: &[&str], value: &mut bool, pipe: &mut Pipe) -> CommandResult {
    match args {
        [] => _ = pipe.print_line(if *value { "on" } else { "off" }),
        ["on"] => *value = true,
        ["off"] => *value = false,
        other => {
            let other = excerpt(&other.join(" "), 40);
            return Err(CommandError::Usage(format!("{name} is on or off, not \"{other}\"")));
        }
    }
    Ok(())
}

fn hosts(hosts: &[Host], current: usize, pipe: &mut Pipe) {
    for (at, host) in hosts.iter().enumerate() {
        let mark = if at == current { "*" } else { " " };
        let state = if host.is_reachable { "" } else { "  offline" };
        pipe.print_line(&format!("{mark} {:12}  {}{state}", host.name, host.address));
    }
}
