//! The number of arguments that a command takes, so that none is dropped silently.
//!
//! The synopsis in [`Command::args_usage`] is the declaration. `<from> [to]` allows two arguments,
//! `...` allows any number, and a blank synopsis allows none. A command reports missing arguments
//! itself, because their errors must match those of the Go implementation.

use super::exit::{self, Failure};
use super::table::{App, Command, Run};

/// Number of further arguments that a message quotes.
const MAX_QUOTED: usize = 3;

/// The arguments of a command line beyond those that its command takes.
pub struct Surplus {
    /// Number of arguments that the command takes.
    pub n_taken: usize,
    command: String,
    synopsis: &'static str,
    quoted: String,
}

impl Surplus {
    /// Returns `None` if the command takes all its arguments.
    pub fn of(app: &App, run: &Run) -> Option<Self> {
        let command = app.command(&run.path)?;
        let n_taken = max_arguments(command)?;
        let further = run.args.get(n_taken..).filter(|args| !args.is_empty())?;

        let mut quoted: Vec<String> = further
            .iter()
            .take(MAX_QUOTED)
            .map(|arg| format!("{:?}", arg.to_string_lossy()))
            .collect();
        if further.len() > MAX_QUOTED {
            quoted.push(format!("and {} more", further.len() - MAX_QUOTED));
        }

        Some(Self {
            n_taken,
            command: run.path.join(" "),
            synopsis: command.args_usage,
            quoted: quoted.join(", "),
        })
    }

    /// Returns the error of a command that refuses to run.
    pub fn refusal(&self) -> String {
        let command = &self.command;
        let quoted = &self.quoted;
        let synopsis = self.synopsis;

        match self.n_taken {
            0 => format!(
                "{command} takes no argument, but got {quoted}; \"{command} --help\" lists its \
                 flags"
            ),
            1 => format!(
                "{command} takes one argument, but also got {quoted}; nothing was done, so run \
                 \"{command} {synopsis}\" once for each"
            ),
            _ => format!("{command} takes {synopsis}, but also got {quoted}; nothing was done"),
        }
    }

    /// Returns the warning of a command that runs without the further arguments.
    pub fn warning(&self) -> String {
        let command = &self.command;
        let quoted = &self.quoted;

        match self.n_taken {
            0 => format!("Warning: {command} takes no argument, and ignores {quoted}."),
            1 => format!(
                "Warning: {command} uses only its first argument, and ignores {quoted}. Run it \
                 once for each."
            ),
            n => format!("Warning: {command} takes {n} arguments, and ignores {quoted}."),
        }
    }
}

/// Fails if a command has more arguments than it takes. A command of the Go implementation only
/// warns on standard error, because scripts may rely on Go ignoring them.
pub fn check(app: &App, run: &Run, is_from_go: bool) -> Result<(), Failure> {
    let Some(surplus) = Surplus::of(app, run) else {
        return Ok(());
    };
    if !is_from_go {
        return Err(Failure::new("reading the arguments", surplus.refusal()));
    }

    exit::print_error(&format!("{}\n", surplus.warning()));
    Ok(())
}

/// Returns the most arguments that a command takes, or `None` if there is no limit.
pub(super) fn max_arguments(command: &Command) -> Option<usize> {
    if command.args_usage.contains("...") {
        return None;
    }

    // A placeholder such as `<peer ID>` has several words.
    let mut n_arguments = 0;
    let mut is_in_placeholder = false;
    for word in command.args_usage.split_whitespace() {
        if !is_in_placeholder {
            n_arguments += 1;
        }
        is_in_placeholder = (is_in_placeholder || word.contains('<')) && !word.contains('>');
    }
    Some(n_arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn synopsis_declares_the_most_arguments() {
        for (args_usage, expected) in [
            ("", Some(0)),
            (" ", Some(0)),
            ("<peer name or ID>", Some(1)),
            ("on|off [<peer ID>]", Some(2)),
            ("ADDRESS [as NAME]", Some(3)),
            ("[CID1] [CID2]...", None),
        ] {
            let command = Command {
                args_usage,
                ..Command::default()
            };
            assert_eq!(max_arguments(&command), expected, "{args_usage}");
        }
    }
}
