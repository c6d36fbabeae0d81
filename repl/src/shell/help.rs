//! The shell's help pages, generated from its command table.

use crate::cli::help;
use crate::cli::table::{App, Command};
use crate::render::view::excerpt;
use crate::shell::catalog;
use crate::shell::error::CommandError;
use crate::shell::pipe::STAGES;

/// Returns the help page of the command at `path`, or the overview if `path` is empty.
pub(crate) fn page(app: &App, path: &[String]) -> Result<String, CommandError> {
    let mut found: Vec<&Command> = Vec::new();
    let mut commands = &app.commands;
    for name in path {
        let Some(command) = commands.iter().find(|command| command.name == name) else {
            if let Some((name, usage, about)) = STAGES.iter().find(|(known, ..)| known == name) {
                return Ok(format!("| {name} {usage}\n{about}\n"));
            }
            let near = catalog::nearest(name, commands.iter().map(|command| command.name));
            let near = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
            return Err(CommandError::Usage(format!("there is no help about {}{near}", excerpt(name, 40))));
        };
        found.push(command);
        commands = &command.commands;
    }
    match found.last() {
        None => Ok(overview(app)),
        Some(last) if !last.commands.is_empty() => {
            let rows: Vec<_> = last.commands.iter().map(|command| row(last.name, command)).collect();
            Ok(help::aligned(&rows))
        }
        Some(_) => Ok(leaf(&found)),
    }
}

fn row(group: &str, command: &Command) -> (String, String) {
    let name = format!("{group} {} {}", command.name, command.args_usage.trim());
    (name.trim().to_owned(), command.usage.to_owned())
}

/// The only ctl command whose summary appears in the help overview, because most troubleshooting starts with this
/// command.
const FEATURED_COMMAND: &str = "why";

/// Renders the command overview, which fits 80 columns by 24 lines. Commands of ctl and session commands are listed by
/// name only, and the other commands with their summaries.
fn overview(app: &App) -> String {
    let ctl = crate::cli::ctl::app();
    let names = |wanted: &dyn Fn(&Command) -> bool| {
        let found = app.commands.iter().filter(|command| wanted(command)).map(|command| command.name);
        found.collect::<Vec<_>>().join(" ")
    };
    let in_ctl = |command: &Command| {
        ctl.commands.iter().find(|known| known.name == command.name && known.name != FEATURED_COMMAND)
    };
    let is_of_ctl = |command: &Command| in_ctl(command).is_some();
    let is_in_go = |command: &Command| in_ctl(command).is_some_and(|known| !crate::cli::ctl::is_extension(known.name));
    let is_added = |command: &Command| is_of_ctl(command) && !is_in_go(command);
    let is_session_command = |command: &Command| catalog::SESSION_COMMANDS.contains(&command.name);
    let others = app.commands.iter().filter(|command| !is_of_ctl(command) && !is_session_command(command));
    let others: Vec<_> = others.map(|command| (command.name.to_owned(), command.usage.to_owned())).collect();
    let stages: Vec<&str> = STAGES.iter().map(|(name, ..)| *name).collect();
    format!(
        "As in ipfs-cluster-ctl:\n   {}\n   {}\n\n{}\nThe session:\n   {}\n\nBehind a command: | and one of\n   {}\n   or > FILE\n\n\
         help COMMAND tells more. Tab completes, Ctrl-R searches, Ctrl-C stops.\n",
        names(&is_in_go),
        names(&is_added),
        help::aligned(&others),
        names(&is_session_command),
        stages.join(" ")
    )
}

/// Renders the help page of a command that has no subcommands.
fn leaf(path: &[&Command]) -> String {
    let Some(command) = path.last() else { return String::new() };
    let names: Vec<&str> = path.iter().map(|command| command.name).collect();
    let mut flags = help::options(command.flags.iter());
    if catalog::supports_dry_run(&names) {
        flags.push(("--dry-run".to_owned(), "print the requests instead of sending them".to_owned()));
    }
    let bracket = if flags.is_empty() { "" } else { " [FLAGS]" };
    let head = format!("{}{bracket} {}", names.join(" "), command.args_usage.trim());
    let mut page = format!("{}\n{}\n", head.trim_end(), command.usage);
    if !command.description.is_empty() {
        page.push_str(&format!("\n{}\n", command.description.trim_matches('\n')));
    }
    if !flags.is_empty() {
        page.push_str(&format!("\n{}", help::aligned(&flags)));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_help_page_without_the_ctl_program_name() {
        let app = catalog::app();
        let text = overview(&app);
        assert!(text.lines().all(|line| line.chars().count() <= 80) && text.lines().count() < 24, "{text}");
        for command in &app.commands {
            let page = page(&app, &[command.name.to_owned()]).unwrap();
            assert!(!page.is_empty() && !page.starts_with(' ') || !command.commands.is_empty(), "{page}");
            assert!(!page.contains("ipfs-cluster-ctl ") || command.name == "format", "{page}");
        }
    }
}
