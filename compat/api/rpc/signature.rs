//! Declarations of the arguments and options of Kubo's commands.

/// The arguments and options of one command.
pub struct Signature {
    /// URL path of the command, relative to `/api/v0/`.
    pub path: &'static str,
    /// The positional arguments, in order.
    pub args: &'static [Arg],
    /// The command's own options. It also accepts those in [`GLOBAL`].
    pub options: &'static [Opt],
}

/// How a positional argument is passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArgKind {
    /// Text in the query string.
    Text,
    /// Text in the query string, or one argument per line in the request body.
    TextOrBody,
    /// A file in the multipart body.
    File,
}

/// Definition of a positional argument of an endpoint.
pub struct Arg {
    /// The name that error messages use.
    pub name: &'static str,
    /// Whether a request must have the argument.
    pub required: bool,
    /// How the argument is passed.
    pub kind: ArgKind,
}

/// Value type of an RPC option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// True or false.
    Bool,
    /// A signed 32-bit integer.
    Int,
    /// A signed 64-bit integer.
    Int64,
    /// An unsigned 32-bit integer.
    Uint,
    /// Any text.
    Text,
    /// Text that may be given several times.
    Texts,
}

/// What a server that implements a command does with one of its options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    /// The handler reads the option.
    Handled,
    /// Only Kubo's command line or its text output interprets the option. It does not change a JSON
    /// response.
    ClientSide,
    /// The server's behaviour satisfies every value of the option.
    Satisfied,
    /// A request is refused unless the option has its default value.
    Unsupported,
}

/// Definition of an RPC option. The first name is canonical, and the others are aliases.
pub struct Opt {
    /// The canonical name, followed by the aliases.
    pub names: &'static [&'static str],
    /// The type of the value.
    pub kind: Kind,
    /// The default value, or an empty string if there is none.
    pub default: &'static str,
    /// What the server does with the option.
    pub treatment: Treatment,
}

impl Opt {
    /// Declares an option that the handler reads.
    pub const fn new(names: &'static [&'static str], kind: Kind, default: &'static str) -> Self {
        Self {
            names,
            kind,
            default,
            treatment: Treatment::Handled,
        }
    }

    /// Marks the option as [`Treatment::ClientSide`].
    pub const fn client_side(self) -> Self {
        Self {
            treatment: Treatment::ClientSide,
            ..self
        }
    }

    /// Marks the option as [`Treatment::Satisfied`].
    pub const fn satisfied(self) -> Self {
        Self {
            treatment: Treatment::Satisfied,
            ..self
        }
    }

    /// Marks the option as [`Treatment::Unsupported`].
    pub const fn unsupported(self) -> Self {
        Self {
            treatment: Treatment::Unsupported,
            ..self
        }
    }
}

/// Declares a required argument in the query.
pub const fn arg(name: &'static str) -> Arg {
    Arg {
        name,
        required: true,
        kind: ArgKind::Text,
    }
}

/// Declares a required argument that may also be sent in the body.
pub const fn arg_or_body(name: &'static str) -> Arg {
    Arg {
        name,
        required: true,
        kind: ArgKind::TextOrBody,
    }
}

/// Declares an optional argument in the query.
pub const fn optional_arg(name: &'static str) -> Arg {
    Arg {
        name,
        required: false,
        kind: ArgKind::Text,
    }
}

/// Declares a required file argument.
pub const fn file(name: &'static str) -> Arg {
    Arg {
        name,
        required: true,
        kind: ArgKind::File,
    }
}

/// Declares a boolean option without a default.
pub const fn bool(names: &'static [&'static str]) -> Opt {
    Opt::new(names, Kind::Bool, "")
}

/// Declares a boolean option that is true by default.
pub const fn default_true(names: &'static [&'static str]) -> Opt {
    Opt::new(names, Kind::Bool, "true")
}

/// Declares a text option. An empty `default` means that it has none.
pub const fn text(names: &'static [&'static str], default: &'static str) -> Opt {
    Opt::new(names, Kind::Text, default)
}

/// Declares a 32-bit integer option. An empty `default` means that it has none.
pub const fn int(names: &'static [&'static str], default: &'static str) -> Opt {
    Opt::new(names, Kind::Int, default)
}

/// Declares a 64-bit integer option without a default.
pub const fn int64(names: &'static [&'static str]) -> Opt {
    Opt::new(names, Kind::Int64, "")
}

/// Declares an unsigned 32-bit option without a default.
pub const fn uint(names: &'static [&'static str]) -> Opt {
    Opt::new(names, Kind::Uint, "")
}

/// Options that every RPC endpoint accepts.
pub const GLOBAL: &[Opt] = &[
    text(&["encoding", "enc"], ""),
    bool(&["stream-channels"]).satisfied(),
    text(&["timeout"], ""),
    text(&["cid-base"], ""),
    bool(&["upgrade-cidv0-in-output"]),
    bool(&["offline"]),
    text(&["api"], "").client_side(),
    text(&["repo-dir"], "").client_side(),
    text(&["config-file"], "").client_side(),
    text(&["config", "c"], "").client_side(),
    bool(&["debug", "D"]).client_side(),
    bool(&["help"]).client_side(),
    bool(&["h"]).client_side(),
    bool(&["local", "L"]),
    text(&["api-auth"], "").client_side(),
];
