//! Types that declare programs, commands and flags. The parser and the help pages are driven by
//! these declarations.

use cluster_types::go::time::Duration;

/// The declaration of a command-line program.
#[derive(Debug, Clone, Default)]
pub struct App {
    /// The program name shown in help pages. It can include an argument, as in
    /// `ipfs-cluster-follow CLUSTER`.
    pub name: String,
    /// One-line summary of the program.
    pub usage: String,
    /// The version that `--version` prints after the program name.
    pub version: String,
    /// Long description for the help page. It starts and ends with a newline.
    pub description: &'static str,
    /// Global flags, which precede the command.
    pub flags: Vec<Flag>,
    /// The top-level commands.
    pub commands: Vec<Command>,
    /// Whether a missing or unknown command prints the help page and exits with code 1. If `false`,
    /// a missing command prints the help page with code 0, and an unknown command is reported as an
    /// unknown help topic.
    pub needs_command: bool,
    /// The commands of ctl, if this is the service. Whoever types one is sent to that program.
    pub other_commands: Vec<&'static str>,
}

impl App {
    /// Returns the command or group at `path`.
    pub fn command(&self, path: &[&str]) -> Option<&Command> {
        let (name, above) = path.split_last()?;
        let siblings = match above {
            [] => &self.commands,
            _ => &self.command(above)?.commands,
        };
        siblings.iter().find(|command| command.name == *name)
    }
}

/// The declaration of a command or of a group of subcommands.
#[derive(Debug, Clone, Default)]
pub struct Command {
    /// The command name.
    pub name: &'static str,
    /// One-line summary of the command.
    pub usage: &'static str,
    /// Synopsis of the positional arguments. If it is empty, the help page shows `[arguments...]`.
    /// It also declares [how many the command takes](super::arity).
    pub args_usage: &'static str,
    /// The kinds of the positional arguments. The last one also applies to all further arguments.
    pub kinds: &'static [Argument],
    /// Long description for the help page. It starts and ends with a newline.
    pub description: &'static str,
    /// The flags of the command.
    pub flags: Vec<Flag>,
    /// The subcommands, if this command is a group.
    pub commands: Vec<Command>,
    /// Whether the command is omitted from help pages.
    pub hidden: bool,
    /// Whether the parser lets an empty positional argument pass.
    pub accepts_empty: bool,
    /// The subcommand that a group runs if none is given. Without one, it prints its help.
    pub implied: Option<&'static str>,
}

impl Command {
    /// Declares the kinds of the positional arguments.
    pub fn taking(self, kinds: &'static [Argument]) -> Self {
        Self { kinds, ..self }
    }
}

/// What a positional argument stands for. Name lookup, completion and the expansion of local paths
/// follow from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Argument {
    /// A pin, by its CID or by any of its names.
    Pin,
    /// A pin that the command removes, or an IPFS path.
    Unpinned,
    /// A CID that need not be pinned, or an IPFS path. Names are not looked up.
    Cid,
    /// A CID or a name, with an optional path inside the content.
    Content,
    /// A path in a folder if it is the last argument, and otherwise paths on this machine.
    Target,
    /// A removed pin, by its CID or by any of its names.
    Removed,
    /// A published name.
    Published,
    /// The name of a token.
    Token,
    /// A peer, by its ID or its name.
    Peer,
    /// A peer, for which completion inserts the name.
    PeerName,
    /// One path on this machine.
    Local,
    /// Any number of paths on this machine.
    Locals,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A connection of the shell.
    Connection,
    /// A word of the query of `pins`.
    Condition,
    /// A word of another command.
    Command,
    /// Text that only the user knows.
    Text,
}

impl Argument {
    pub const SWITCH: Self = Self::Word(&["on", "off"]);

    /// Returns the kind of the argument at index `n`, or `None` if there are no `kinds`.
    pub fn at(kinds: &[Self], n: usize) -> Option<Self> {
        kinds.get(n).or(kinds.last()).copied()
    }
}

/// The declaration of a command-line flag.
#[derive(Debug, Clone)]
pub struct Flag {
    /// The canonical name of the flag, followed by its aliases.
    pub names: Vec<&'static str>,
    /// One-line description of the flag. A word in backticks becomes the placeholder for the value.
    pub usage: &'static str,
    /// The value type and default of the flag.
    pub kind: Kind,
    /// The environment variable that supplies the value if the flag is not given.
    pub env: Option<&'static str>,
    /// Whether the flag is omitted from help pages.
    pub hidden: bool,
    /// Whether the parser lets an empty value pass.
    pub accepts_empty: bool,
}

/// The value type of a flag, with its default value.
#[derive(Debug, Clone, PartialEq)]
pub enum Kind {
    /// A switch that is `true` if the flag is given.
    Bool,
    /// A flag that takes a string, with its default value.
    String(String),
    /// An integer, which may have one of Go's base prefixes such as `0x`.
    Int(i64),
    /// A number of bytes, with or without a unit.
    Size(i64),
    /// A number of seconds, for which a duration can also be given.
    Seconds(i64),
    /// A duration, such as `1h30m` or `30d`.
    Duration(Duration),
    /// A list of strings, with one element for each occurrence of the flag.
    List,
}

impl Flag {
    /// Declares a boolean flag. `names` has the form `name, alias`.
    pub fn bool(names: &'static str, usage: &'static str) -> Self {
        Self::new(names, usage, Kind::Bool)
    }

    /// Declares a string flag with a default value.
    pub fn string(names: &'static str, usage: &'static str, default: impl Into<String>) -> Self {
        Self::new(names, usage, Kind::String(default.into()))
    }

    /// Declares an integer flag with a default value.
    pub fn int(names: &'static str, usage: &'static str, default: i64) -> Self {
        Self::new(names, usage, Kind::Int(default))
    }

    /// Declares a duration flag with a default value.
    pub fn duration(names: &'static str, usage: &'static str, default: Duration) -> Self {
        Self::new(names, usage, Kind::Duration(default))
    }

    /// Declares a flag that takes a number of bytes, with a default value.
    pub fn size(names: &'static str, usage: &'static str, default: u64) -> Self {
        let default = i64::try_from(default).unwrap_or(i64::MAX);
        Self::new(names, usage, Kind::Size(default))
    }

    /// Declares a flag that takes a number of seconds, with a default value.
    pub fn seconds(names: &'static str, usage: &'static str, default: i64) -> Self {
        Self::new(names, usage, Kind::Seconds(default))
    }

    /// Describes the values that the flag takes.
    pub(super) fn expected(&self) -> &'static str {
        match self.kind {
            Kind::Bool => "true or false",
            Kind::Size(_) => "a size such as 4096, 50GB or 1.5GiB",
            Kind::Seconds(_) => "a number of seconds, or a duration such as 5m",
            Kind::Int(_) => "a whole number",
            Kind::Duration(_) => "a duration with a unit, such as 90s, 12h or 30d",
            Kind::String(_) | Kind::List => "text",
        }
    }

    /// Declares a string flag that can be repeated.
    pub fn list(names: &'static str, usage: &'static str) -> Self {
        Self::new(names, usage, Kind::List)
    }

    /// Sets the environment variable that supplies the value if the flag is not given.
    #[must_use]
    pub fn env(self, name: &'static str) -> Self {
        Self {
            env: Some(name),
            ..self
        }
    }

    /// Omits the flag from help pages.
    #[must_use]
    pub fn hidden(self) -> Self {
        Self {
            hidden: true,
            ..self
        }
    }

    /// Lets an empty value pass. That suits a flag that it clears, and a flag of the Go
    /// implementation for which it is harmless or has an error of its own.
    #[must_use]
    pub fn accepting_empty(self) -> Self {
        Self {
            accepts_empty: true,
            ..self
        }
    }

    fn new(names: &'static str, usage: &'static str, kind: Kind) -> Self {
        Self {
            names: names.split(", ").collect(),
            usage,
            kind,
            env: None,
            hidden: false,
            accepts_empty: false,
        }
    }

    /// Returns the canonical name of the flag.
    pub fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }
}

/// Declares a command without subcommands.
pub fn command(
    name: &'static str,
    args_usage: &'static str,
    usage: &'static str,
    description: &'static str,
    flags: Vec<Flag>,
) -> Command {
    Command {
        name,
        usage,
        args_usage,
        description,
        flags,
        ..Command::default()
    }
}

/// Declares a group of subcommands.
pub fn group(name: &'static str, usage: &'static str, commands: Vec<Command>) -> Command {
    Command {
        name,
        usage,
        commands,
        ..Command::default()
    }
}

/// Marks a command as omitted from help pages.
pub fn hidden(command: Command) -> Command {
    Command {
        hidden: true,
        ..command
    }
}

/// Lets an empty positional argument pass, for the reasons of [`Flag::accepting_empty`].
pub fn accepting_empty(command: Command) -> Command {
    Command {
        accepts_empty: true,
        ..command
    }
}
