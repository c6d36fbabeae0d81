//! The kinds of the positional arguments of all commands of ctl and the shell. Name lookup,
//! completion and the expansion of local paths follow from them. They are not a field of `Command`,
//! because that struct is released.

use crate::cli::complete::SHELLS;

/// What a positional argument stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Argument {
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

const SWITCH: Argument = Argument::Word(&["on", "off"]);

/// Returns the kinds of a command's arguments. The last kind also applies to all further arguments.
pub(crate) fn kinds(path: &[&str]) -> &'static [Argument] {
    use Argument::{
        Cid, Command, Condition, Connection, Content, Local, Locals, Peer, PeerName, Pin,
        Published, Removed, Target, Text, Token, Unpinned, Word,
    };
    match path {
        ["status" | "recover" | "sync" | "why" | "repin"]
        | ["pin", "ls" | "edit" | "move"]
        | ["moves", "cancel"] => &[Pin],
        ["pin", "rm"] | ["rm"] => &[Unpinned],
        ["pin", "update"] => &[Pin, Cid],
        ["pin", "add"] | ["orphans", "rm"] | ["find"] => &[Cid],
        ["ls" | "cat" | "share" | "mkdir" | "cp" | "mv" | "versions" | "cd"] => &[Content],
        ["get"] => &[Content, Local],
        ["pin", "restore" | "forget"] => &[Removed],
        ["add"] => &[Locals],
        ["put"] => &[Locals, Target],
        ["publish"] => &[Published, Locals],
        ["names", _] => &[Published, Text],
        ["token", "quota"] => &[Token, Text],
        ["token", "revoke"] | ["pin", "release"] => &[Token],
        ["peers", "admit"] => &[Text],
        ["peers", "maintenance"] => &[SWITCH, Peer],
        [
            "peers",
            "rm" | "drain" | "undrain" | "replace" | "safe-to-stop",
        ]
        | ["activity"]
        | ["ipfs", "restore-mfs"] => &[Peer],
        ["diff"] => &[PeerName],
        ["backup"] | ["pin", "import"] => &[Local],
        ["archive", _] | ["source"] => &[Local, Text],
        ["health", "metrics"] => &[Word(&["freespace", "ping", "pinqueue"])],
        ["completion"] => &[Word(&SHELLS)],
        ["format"] => &[Word(&["table", "json", "csv", "ctl"])],
        ["timing" | "absolute" | "pager"] => &[SWITCH],
        ["errors"] => &[Word(&["retry"]), Text],
        ["use"] => &[Connection],
        ["pins"] => &[Condition],
        ["shell" | "watch" | "help"] => &[Command],
        ["connect" | "set" | "history"] | ["token", "create"] => &[Text],
        _ => &[],
    }
}

/// Returns the kind of the argument at index `n`, or `None` if the command takes no arguments.
pub(crate) fn kind(path: &[&str], n: usize) -> Option<Argument> {
    let kinds = kinds(path);
    kinds.get(n).or(kinds.last()).copied()
}

/// The flags whose value is a path on this machine, in any command.
pub(crate) const LOCAL_FLAGS: [&str; 3] = ["file", "output", "token-file"];
