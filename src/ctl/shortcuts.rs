//! The commands `rm`, `du` and `gc`, which stand for longer ones.

use std::ffi::OsString;

use args::declare::command;
use args::table::{Argument, Command, Flag, Run};

use super::app;
use super::folders::remove;
use super::output::Failure;

/// The shortcuts, and the commands whose arguments and flags they take.
const ALIASES: [(&str, [&str; 2]); 3] = [
    ("rm", ["pin", "rm"]),
    ("du", ["health", "capacity"]),
    ("gc", ["ipfs", "gc"]),
];

pub(super) fn rm_command() -> Command {
    let mut flags = remove::flags();
    flags.extend(app::unpin_flags());

    command(
        "rm",
        "<name|CID|folder/path>...",
        "Remove files, directories, folders or pins",
        "
They go to the trash, and \"trash restore\" brings them back. A folder or a directory
needs -r. For a pin, it runs \"pin rm\".

--all-versions deletes a file from every version, under its earlier paths too, and ends
its links. It names what else still needs the content. The exit code is 4 if a member
was not reached.
",
        flags,
    )
    .taking(&[Argument::Unpinned])
}

pub(super) fn du_command(flags: Vec<Flag>) -> Command {
    command(
        "du",
        "[<CID|name>[/path]]",
        "Show what takes the space, and what is free",
        "
Without an argument, it runs \"health capacity\". With one, it lists the entries of that
directory, the largest first, and then the whole. These sizes are those of one copy of
the latest version.
",
        flags,
    )
    .taking(&[Argument::Content])
}

pub(super) fn gc_command(flags: Vec<Flag>) -> Command {
    command(
        "gc",
        " ",
        "Delete the content of removed pins and removed folders",
        "
Runs \"ipfs gc\". Afterwards, removed pins and removed folders cannot be restored. The
older versions and the removed files of other folders stay: see \"trash empty\".
On a terminal and in JSON, it reports the bytes that it has freed.
",
        flags,
    )
}

/// Returns the command for which `name` is an alias.
pub fn alias(name: &str) -> Option<[&'static str; 2]> {
    let (_, path) = ALIASES.iter().find(|(alias, _)| *alias == name)?;
    Some(*path)
}

/// Returns the commands that a shortcut stands for, or `None` if `run` is no shortcut. `rm` stands
/// for one command for each argument, and `du` of a path is a command of its own.
pub(super) fn expand(run: &Run) -> Result<Option<Vec<Run>>, Failure> {
    let [name] = run.path[..] else {
        return Ok(None);
    };
    let Some(path) = alias(name) else {
        return Ok(None);
    };

    let with_args = |args: &[OsString]| {
        let mut flags = run.flags.clone();
        flags.is_shortcut = true;
        Run {
            path: path.into(),
            globals: run.globals.clone(),
            flags,
            args: args.to_vec(),
            kinds: run.kinds,
        }
    };
    match (name, &run.args[..]) {
        ("rm", []) => Err(Failure::new("", "give the name or the CID to remove")),
        ("rm", args) => Ok(Some(args.chunks(1).map(with_args).collect())),
        ("du", [top]) if top == "/" => Ok(Some(vec![with_args(&[])])),
        ("du", [_, ..]) => Ok(None),
        (_, args) => Ok(Some(vec![with_args(args)])),
    }
}
