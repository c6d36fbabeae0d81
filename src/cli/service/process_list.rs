//! Keeps an invitation out of the process list, which every user of the machine can read.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use crate::cli::exit::{Failure, failed};
use crate::cli::table::Run;

const OPERATION: &str = "hiding the invitation from the process list";

/// If `up` has an invitation among its arguments, replaces the process with one that has it in its
/// environment, which only its own user can read. The process keeps its ID.
pub(super) fn hide_invitation(run: &Run) -> Result<(), Failure> {
    if run.path != ["up"] {
        return Ok(());
    }

    // `up` refuses an empty invitation, one beside a file, and further arguments.
    let invitation = run.flags.string("join");
    if invitation.is_empty() || run.flags.is_set("join-file") || !run.args.is_empty() {
        return Ok(());
    }

    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let program = std::env::current_exe().map_err(failed(OPERATION))?;
    let cause = Command::new(program)
        .arg0(name)
        .args(without_join(args))
        .env("IPFS_CLUSTER_JOIN", invitation)
        .env_remove("IPFS_CLUSTER_JOIN_FILE")
        .exec();

    let cause = format!("{cause}; give the invitation in IPFS_CLUSTER_JOIN or with --join-file");
    Err(Failure::new(OPERATION, cause))
}

/// Removes each `--join` with its value.
fn without_join(mut args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut kept = Vec::new();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy();
        let flag = text.strip_prefix("--").or_else(|| text.strip_prefix('-'));
        match flag {
            Some("join") => drop(args.next()),
            Some(flag) if flag.starts_with("join=") => {}
            _ => kept.push(arg),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_the_flag_is_removed() {
        let line = "-c join up --join a -join b --storage 1GB --join=c -join=d --public";
        let kept = without_join(line.split(' ').map(OsString::from));
        assert_eq!(kept, ["-c", "join", "up", "--storage", "1GB", "--public"]);
    }
}
