//! The shell's help pages, generated from its command table.

use args::help;
use args::table::{App, Command};
use ctl::render::table::wrap;
use ctl::render::view::{excerpt, width};

use crate::shell::catalog;
use crate::shell::error::CommandError;
use crate::shell::pipe::STAGES;

/// Returns the help page of the command at `path`, or the overview if `path` is empty. With a
/// `width`, the page is wrapped to that many columns.
pub(crate) fn page(
    app: &App,
    path: &[String],
    width: Option<usize>,
) -> Result<String, CommandError> {
    let text = unwrapped_page(app, path, width.is_some())?;
    Ok(match width {
        Some(width) => text.lines().map(|line| wrap_line(line, width)).collect(),
        None => text,
    })
}

/// Wraps one line and ends it with a line feed. In a row of two columns, the second column keeps
/// its indentation if that leaves enough space.
fn wrap_line(line: &str, max: usize) -> String {
    if width(line) <= max {
        return format!("{line}\n");
    }

    let text = line.trim_start();
    let (left, right) = text
        .split_once("  ")
        .map_or(("", text), |(left, right)| (left, right.trim_start()));
    let head = &line[..line.len() - right.len()];
    let (mut out, indent) = if width(head) <= max / 2 {
        (head.to_owned(), width(head))
    } else {
        let mut out = "   ".to_owned();
        wrap(left, max.saturating_sub(3), "   ", &mut out);
        out.push_str("\n      ");
        (out, 6)
    };

    wrap(
        right,
        max.saturating_sub(indent),
        &" ".repeat(indent),
        &mut out,
    );
    out.push('\n');
    out
}

/// Joins the lines of each paragraph. Examples, lists and tables keep their lines.
fn join_paragraphs(text: &str) -> String {
    let mut out = String::new();
    let mut follows_prose = false;
    for (at, line) in text.lines().enumerate() {
        let is_prose = !line.is_empty() && !line.starts_with(' ') && !line.contains("  ");
        if at > 0 {
            out.push(if is_prose && follows_prose { ' ' } else { '\n' });
        }
        out.push_str(line);
        follows_prose = is_prose;
    }
    out
}

fn unwrapped_page(app: &App, path: &[String], joins_lines: bool) -> Result<String, CommandError> {
    let mut found: Vec<&Command> = Vec::new();
    let mut commands = &app.commands;
    for name in path {
        let Some(command) = commands.iter().find(|command| command.name == name) else {
            if let Some((name, usage, about)) = STAGES.iter().find(|(known, ..)| known == name) {
                return Ok(format!("| {name} {usage}\n{about}\n"));
            }
            let near = args::table::nearest(name, commands.iter().map(|command| command.name));
            let near = near
                .map(|near| format!("; did you mean {near}?"))
                .unwrap_or_default();
            return Err(CommandError::Usage(format!(
                "there is no help page for {}{near}",
                excerpt(name, 40)
            )));
        };

        found.push(command);
        commands = &command.commands;
    }

    match found.last() {
        None => Ok(overview(app)),
        Some(last) if !last.commands.is_empty() => {
            let rows: Vec<_> = last
                .commands
                .iter()
                .map(|command| row(last.name, command))
                .collect();
            Ok(help::aligned(&rows))
        }
        Some(_) => Ok(leaf(&found, joins_lines)),
    }
}

fn row(group: &str, command: &Command) -> (String, String) {
    let name = format!("{group} {} {}", command.name, command.args_usage.trim());
    (name.trim().to_owned(), command.usage.to_owned())
}

/// Renders the overview, which has a line for each command.
fn overview(app: &App) -> String {
    let (of_session, others): (Vec<_>, Vec<_>) = app
        .commands
        .iter()
        .filter(|command| !command.usage.starts_with("Deprecated"))
        .map(|command| (command.name.to_owned(), command.usage.to_owned()))
        .partition(|(name, _)| catalog::SESSION_COMMANDS.contains(&name.as_str()));
    let stages: Vec<&str> = STAGES.iter().map(|(name, ..)| *name).collect();

    format!(
        "Type help COMMAND for details. Tab completes, Ctrl-R searches, Ctrl-C stops.\n{}\n \
         Session:\n{}\nAfter a command, add > FILE, or | and one of:\n   {}\n",
        help::by_task(others),
        help::aligned(&of_session),
        stages.join(" ")
    )
}

/// Renders the help page of a command that has no subcommands.
fn leaf(path: &[&Command], joins_lines: bool) -> String {
    let Some(command) = path.last() else {
        return String::new();
    };

    let names: Vec<&str> = path.iter().map(|command| command.name).collect();
    let mut flags = help::options(command.flags.iter());
    if catalog::supports_dry_run(&names) {
        flags.push((
            "--dry-run".to_owned(),
            "print the requests instead of sending them".to_owned(),
        ));
    }

    let bracket = if flags.is_empty() { "" } else { " [FLAGS]" };
    let head = format!("{}{bracket} {}", names.join(" "), command.args_usage.trim());
    let mut page = format!("{}\n{}\n", head.trim_end(), command.usage);

    if !command.description.is_empty() {
        let text = command
            .description
            .trim_matches('\n')
            .replace(help::PROGRAM, catalog::NAME);
        let text = if joins_lines {
            join_paragraphs(&text)
        } else {
            text
        };
        page.push_str(&format!("\n{text}\n"));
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
    fn every_help_page_fits_the_terminal_and_keeps_its_text() {
        let app = catalog::app();
        let mut paths: Vec<Vec<String>> = vec![Vec::new()];
        for command in &app.commands {
            paths.push(vec![command.name.to_owned()]);
            paths.extend(
                command
                    .commands
                    .iter()
                    .map(|leaf| vec![command.name.to_owned(), leaf.name.to_owned()]),
            );
        }
        let letters = |text: &str| text.split_whitespace().collect::<String>();
        for path in &paths {
            for max in [20, 60, 80] {
                let text = page(&app, path, Some(max)).unwrap();
                assert!(
                    text.lines().all(|line| width(line.trim_end()) <= max),
                    "{text}"
                );
                assert_eq!(letters(&text), letters(&page(&app, path, None).unwrap()));
            }
        }
    }

    #[test]
    fn every_command_has_a_help_page_without_the_ctl_program_name() {
        let app = catalog::app();
        let text = page(&app, &[], Some(80)).unwrap();
        assert!(text.contains("Download a stored file"), "{text}");
        for command in &app.commands {
            let page = page(&app, &[command.name.to_owned()], None).unwrap();
            assert!(
                !page.is_empty() && !page.starts_with(' ') || !command.commands.is_empty(),
                "{page}"
            );
            assert!(
                !page.contains("ipfs-cluster-ctl ") || command.name == "format",
                "{page}"
            );
        }
    }
}
