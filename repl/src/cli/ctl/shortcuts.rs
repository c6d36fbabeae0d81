//! The commands `rm`, `find`, `du` and `gc`, which stand for longer ones.

use std::ffi::OsString;

use super::app;
use super::folders::{remove, search};
use super::output::Failure;
use crate::cli::declare::command;
use crate::cli::table::{Command, Parsed, Run};

/// The shortcuts that take the arguments of the command that they stand for.
const ALIASES: [(&str, [&str; 2]); 3] = [
    ("rm", ["pin", "rm"]),
    ("du", ["health", "capacity"]),
    ("gc", ["ipfs", "gc"]),
];

pub(super) fn rm_command() -> Command {
    command(
        "rm",
        "<name|CID|folder/path>...",
        "Remove stored files or directories",
        "
For a pin, it runs \"pin rm\", and \"pin restore\" undoes that. A path in a folder
stays in its history: \"versions\" lists it, and \"cp --at\" brings it back.
",
        remove::flags(),
    )
}

pub(super) fn find_command() -> Command {
    command(
        "find",
        "TEXT...",
        "Search the names and the metadata of what is stored",
        "\nWithout a flag, it runs \"pin ls --long --text TEXT\".\n",
        search::flags(),
    )
}

pub(super) fn du_command() -> Command {
    command(
        "du",
        " ",
        "Show the used and the free space",
        "\nRuns \"health capacity\". \"ls\" shows the size of each pin.\n",
        vec![],
    )
}

pub(super) fn gc_command() -> Command {
    command(
        "gc",
        " ",
        "Free the space of removed pins",
        "\nRuns \"ipfs gc\". Afterwards, \"pin restore\" cannot bring their content back.\n",
        vec![],
    )
}

/// Returns the command for which `name` is an alias.
pub(crate) fn alias(name: &str) -> Option<[&'static str; 2]> {
    let (_, path) = ALIASES.iter().find(|(alias, _)| *alias == name)?;
    Some(*path)
}

/// Returns the commands that a shortcut stands for, or `None` if `run` is no shortcut.
pub(super) fn expand(run: &Run) -> Result<Option<Vec<Run>>, Failure> {
    let lines: Vec<Vec<OsString>> = match run.path[..] {
        ["find"] if search::is_requested(&run.flags) => return Ok(None),
        ["find"] if run.args.is_empty() => {
            return Err(Failure::new("", "give a part of a name to search for"));
        }
        ["find"] => {
            let words = ["pin", "ls", "--long", "--filter=pin,meta-pin", "--text"];
            vec![with_argument(&words, run.args.join(" ".as_ref()))]
        }
        ["rm"] if run.args.is_empty() => {
            return Err(Failure::new("", "give the name or the CID to remove"));
        }
        ["rm"] => {
            let words = ["pin", "rm", "--no-status", "--"];
            let args = run.args.iter().cloned();
            args.map(|arg| with_argument(&words, arg)).collect()
        }
        [name] => match alias(name) {
            Some(path) => vec![path.map(OsString::from).into()],
            None => return Ok(None),
        },
        _ => return Ok(None),
    };

    let app = app();
    let parse = |line| match app.parse(line, &|_| None) {
        Parsed::Run(run) => Ok(run),
        Parsed::Done(done) => Err(Failure::new("reading the arguments", done.stderr.trim())),
    };
    lines
        .into_iter()
        .map(parse)
        .collect::<Result<_, _>>()
        .map(Some)
}

fn with_argument(words: &[&str], argument: OsString) -> Vec<OsString> {
    words.iter().map(OsString::from).chain([argument]).collect()
}
