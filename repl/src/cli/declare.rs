//! Declarations of programs, commands and flags, which the parser and the help pages read.

use cluster_compat::go::time::Duration;

/// A program.
#[derive(Debug, Clone, Default)]
pub struct App {
    /// Its name; that of a program within another has two words.
    pub name: String,
    /// One line about it.
    pub usage: String,
    /// What `--version` prints after the name.
    pub version: String,
    /// Paragraphs for the help page; a line end first and last.
    pub description: &'static str,
    /// Flags before the command.
    pub flags: Vec<Flag>,
    /// The commands.
    pub commands: Vec<Command>,
    /// Whether a line without a known command is an error: help and exit code 1. If not, help and exit code 0,
    /// and an unknown word is no help topic.
    pub needs_command: bool,
}

/// A command, or a group of commands.
#[derive(Debug, Clone, Default)]
pub struct Command {
    /// Its name.
    pub name: &'static str,
    /// One line about it.
    pub usage: &'static str,
    /// What it takes; empty: `[arguments...]`.
    pub args_usage: &'static str,
    /// Paragraphs for the help page; a line end first and last.
    pub description: &'static str,
    /// Its flags.
    pub flags: Vec<Flag>,
    /// The commands of a group.
    pub commands: Vec<Command>,
    /// Not listed in help.
    pub hidden: bool,
}

/// A flag.
#[derive(Debug, Clone)]
pub struct Flag {
    /// Its names, the first is the canonical one.
    pub names: Vec<&'static str>,
    /// One line about it; a word in back-quotes names the value.
    pub usage: &'static str,
    /// What it holds, with the default.
    pub kind: Kind,
    /// The variable that gives the value where the command line does not.
    pub env: Option<&'static str>,
    /// Not listed in help.
    pub hidden: bool,
}

/// What a flag holds, with its default.
#[derive(Debug, Clone, PartialEq)]
pub enum Kind {
    /// True when given.
    Bool,
    /// A text.
    String(String),
    /// A number, with Go's prefixes.
    Int(i64),
    /// A duration as Go writes it.
    Duration(Duration),
    /// A text each time it is given.
    List,
}

impl Flag {
    /// A flag without a value. `names` is `name, alias`.
    pub fn bool(names: &'static str, usage: &'static str) -> Self {
        Self::new(names, usage, Kind::Bool)
    }

    /// A text with a default.
    pub fn string(names: &'static str, usage: &'static str, default: impl Into<String>) -> Self {
        Self::new(names, usage, Kind::String(default.into()))
    }

    /// A number with a default.
    pub fn int(names: &'static str, usage: &'static str, default: i64) -> Self {
        Self::new(names, usage, Kind::Int(default))
    }

    /// A duration with a default.
    pub fn duration(names: &'static str, usage: &'static str, default: Duration) -> Self {
        Self::new(names, usage, Kind::Duration(default))
    }

    /// Texts.
    pub fn list(names: &'static str, usage: &'static str) -> Self {
        Self::new(names, usage, Kind::List)
    }

    /// The variable that gives the value where the command line does not.
    #[must_use]
    pub fn env(self, name: &'static str) -> Self {
        Self { env: Some(name), ..self }
    }

    /// Not listed in help.
    #[must_use]
    pub fn hidden(self) -> Self {
        Self { hidden: true, ..self }
    }

    fn new(names: &'static str, usage: &'static str, kind: Kind) -> Self {
        Self { names: names.split(", ").collect(), usage, kind, env: None, hidden: false }
    }

    /// The canonical name.
    pub fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }
}

/// A command without subcommands.
pub(crate) fn command(
    name: &'static str,
    args_usage: &'static str,
    usage: &'static str,
    description: &'static str,
    flags: Vec<Flag>,
) -> Command {
    Command { name, usage, args_usage, description, flags, ..Command::default() }
}

/// The same command, not listed in help.
pub(super) fn hidden(command: Command) -> Command {
    Command { hidden: true, ..command }
}
