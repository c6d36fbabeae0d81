//! Commands that show or change the settings of the session.

use std::ffi::OsString;

use crate::cli::table::Run;
use crate::parse::Word;
use crate::pipe::{Format, Pipe};
use crate::session::{Done, Fault, Host, Session};
use crate::view::brief;
use crate::{connect, diff, errors, pins, top, why};

/// Names of the commands that manage the session rather than the cluster.
pub(crate) const SESSION: [&str; 12] = [
    "connect", "use", "hosts", "format", "timing", "absolute", "set", "source", "history", "clear", "help",
    "exit",
];

/// Returns whether the shell implements a command itself instead of delegating it to ctl.
pub(crate) fn is_own(run: &Run) -> bool {
    is_of_the_session(run)
        || matches!(run.path[..], ["top" | "pins" | "errors" | "find" | "diff" | "why" | "repin"])
}

/// Returns whether a command manages the session rather than the cluster.
pub(crate) fn is_of_the_session(run: &Run) -> bool {
    run.path.len() == 1 && SESSION.contains(&run.path[0])
}

fn texts(args: &[OsString]) -> Vec<String> {
    args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect()
}

pub(crate) async fn run(session: &mut Session, run: &Run, words: &[Word], pipe: &mut Pipe) -> Done {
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

async fn of_the_session(session: &mut Session, name: &str, args: &[&str], pipe: &mut Pipe) -> Done {
    match (name, args) {
        ("exit", _) => return Err(Fault::Exit),
        ("clear", _) => session.screen.clear(),
        ("use", [name]) => session.current = session.host_named(name)?,
        ("hosts", _) => hosts(&session.hosts, session.current, pipe),
        ("format", []) => _ = pipe.print_line(session.format.name()),
        ("format", [name]) => {
            session.format = Format::parse(name).ok_or_else(|| {
                let known = Format::ALL.map(|(name, _)| name).join(", ");
                Fault::Usage(format!("there is no format \"{}\"; there are {known}", brief(name, 40)))
            })?;
        }
        ("timing", args) => switch(name, args, &mut session.has_timing, pipe)?,
        ("absolute", args) => switch(name, args, &mut session.is_absolute, pipe)?,
        ("set", []) => {
            for (name, value) in &session.variables {
                pipe.print_line(&format!("{name}={value}"));
            }
        }
        ("set", [name, value]) => {
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            if name.is_empty() || !name.chars().all(is_name) || name.starts_with(|c: char| c.is_ascii_digit())
            {
                let name = brief(name, 40);
                return Err(Fault::Usage(format!("\"{name}\" is no name: letters, digits and _ make one")));
            }
            session.variables.insert((*name).to_owned(), (*value).to_owned());
        }
        ("source", [path, arguments @ ..]) => {
            let arguments: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
            return session.source(path, &arguments).await;
        }
        ("history", args) => {
            let text = args.join(" ");
            for line in session.typed.iter().filter(|line| line.contains(&text)) {
                pipe.print_line(line);
            }
        }
        _ => {
            let usage = session.app.commands.iter().find(|command| command.name == name);
            let usage = usage.map_or("", |command| command.args_usage);
            return Err(Fault::Usage(format!("what is needed is {name} {usage}")));
        }
    }
    Ok(())
}

fn switch(name: &str, args: &[&str], value: &mut bool, pipe: &mut Pipe) -> Done {
    match args {
        [] => _ = pipe.print_line(if *value { "on" } else { "off" }),
        ["on"] => *value = true,
        ["off"] => *value = false,
        other => {
            let other = brief(&other.join(" "), 40);
            return Err(Fault::Usage(format!("{name} is on or off, not \"{other}\"")));
        }
    }
    Ok(())
}

fn hosts(hosts: &[Host], current: usize, pipe: &mut Pipe) {
    for (at, host) in hosts.iter().enumerate() {
        let mark = if at == current { "*" } else { " " };
        let state = if host.is_reached { "" } else { "  offline" };
        pipe.print_line(&format!("{mark} {:12}  {}{state}", host.name, host.address));
    }
}
