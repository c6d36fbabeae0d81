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

/// Definition of an RPC option. The first name is canonical, and the others are aliases.
pub struct Opt {
    /// The canonical name, followed by the aliases.
    pub names: &'static [&'static str],
    /// The type of the value.
    pub kind: Kind,
    /// The default value, or an empty string if there is none.
    pub default: &'static str,
}

/// Declares a required argument in the query.
pub const fn arg(name: &'static str) -> Arg {
    Arg { name, required: true, kind: ArgKind::Text }
}

/// Declares a required argument that may also be sent in the body.
pub const fn arg_or_body(name: &'static str) -> Arg {
    Arg { name, required: true, kind: ArgKind::TextOrBody }
}

/// Declares an optional argument in the query.
pub const fn optional_arg(name: &'static str) -> Arg {
    Arg { name, required: false, kind: ArgKind::Text }
}

/// Declares a required file argument.
pub const fn file(name: &'static str) -> Arg {
    Arg { name, required: true, kind: ArgKind::File }
}

/// Declares a boolean option without a default.
pub const fn bool(names: &'static [&'static str]) -> Opt {
    Opt { names, kind: Kind::Bool, default: "" }
}

/// Declares a boolean option that is true by default.
pub const fn default_true(names: &'static [&'static str]) -> Opt {
    Opt { names, kind: Kind::Bool, default: "true" }
}

/// Declares a text option. An empty `default` means that it has none.
pub const fn text(names: &'static [&'static str], default: &'static str) -> Opt {
    Opt { names, kind: Kind::Text, default }
}

/// Declares a 32-bit integer option. An empty `default` means that it has none.
pub const fn int(names: &'static [&'static str], default: &'static str) -> Opt {
    Opt { names, kind: Kind::Int, default }
}

/// Declares a 64-bit integer option without a default.
pub const fn int64(names: &'static [&'static str]) -> Opt {
    Opt { names, kind: Kind::Int64, default: "" }
}

/// Declares an unsigned 32-bit option without a default.
pub const fn uint(names: &'static [&'static str]) -> Opt {
    Opt { names, kind: Kind::Uint, default: "" }
}

/// Options that every RPC endpoint accepts.
pub const GLOBAL: &[Opt] = &[
    text(&["encoding", "enc"], ""),
    bool(&["stream-channels"]),
    text(&["timeout"], ""),
    text(&["cid-base"], ""),
    bool(&["upgrade-cidv0-in-output"]),
    bool(&["offline"]),
    text(&["api"], ""),
    text(&["repo-dir"], ""),
    text(&["config-file"], ""),
    text(&["config", "c"], ""),
    bool(&["debug", "D"]),
    bool(&["help"]),
    bool(&["h"]),
    bool(&["local", "L"]),
    text(&["api-auth"], ""),
];
