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
        "Remove stored files or directories",
        "
For a pin, it runs \"pin rm\", and \"pin restore\" undoes that. A path in a folder
stays in its history: \"versions\" lists it, and \"cp --at\" brings it back.
",
        flags,
    )
    .taking(&[Argument::Unpinned])
}

pub(super) fn du_command(flags: Vec<Flag>) -> Command {
    command(
        "du",
        " ",
        "Show what takes the space, and what is free",
        "\nRuns \"health capacity\". \"ls\" shows the size of each pin.\n",
        flags,
    )
}

pub(super) fn gc_command(flags: Vec<Flag>) -> Command {
    command(
        "gc",
        " ",
        "Empty the trash",
        "\nRuns \"ipfs gc\". Afterwards, \"pin restore\" cannot bring removed content back.\n\
         On a terminal and in JSON, it reports the bytes that it has freed.\n",
        flags,
    )
}

/// Returns the command for which `name` is an alias.
pub fn alias(name: &str) -> Option<[&'static str; 2]> {
    let (_, path) = ALIASES.iter().find(|(alias, _)| *alias == name)?;
    Some(*path)
}

/// Returns the commands that a shortcut stands for, or `None` if `run` is no shortcut. `rm` stands
/// for one command for each argument.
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
        (_, args) => Ok(Some(vec![with_args(args)])),
    }
}
