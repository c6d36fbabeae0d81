//! Prints what a change of the tree or a deletion has done.

use args::exit;
use cluster_types::byte_text::printable;
use cluster_types::text::counted;
use cluster_types::{ChangedFolder, ChangedTree, Deletion, NameVersion};

use crate::output::{Failure, Output};

/// Exit code if the command has worked, but its result is incomplete.
pub(super) const INCOMPLETE: u8 = 4;

/// Exit code if some items were not deleted. It is not 2, because the shell discards buffered
/// results after that code.
const NOT_DELETED: u8 = 5;

/// Prints the versions that a request has made, and what has become of shares and replaced files.
pub(crate) fn changes(changed: &ChangedTree, output: &mut Output<'_>) -> Result<(), Failure> {
    for folder in &changed.folders {
        version(folder, output)?;
    }
    note_ended(&changed.ended_links, output);

    for id in &changed.replaced {
        output.note(&format!(
            "The replaced file is in the trash. To bring it back, run \"trash restore {id}\"."
        ));
    }

    match &changed.deletion {
        Some(deleted) => deletion(deleted, output),
        None => Ok(()),
    }
}

fn version(changed: &ChangedFolder, output: &mut Output<'_>) -> Result<(), Failure> {
    let NameVersion {
        name, version, cid, ..
    } = &changed.version;
    let name = printable(name);
    output.record(changed, &format!("{name} | Version {version} | {cid}"))?;

    note_ended(&changed.ended_links, output);
    for share in &changed.remaining_links {
        output.note(&format!(
            "Warning: the link {share} still shows what was removed. To end it, run \"token revoke \
             {share}\"."
        ));
    }
    Ok(())
}

fn note_ended(shares: &[String], output: &mut Output<'_>) {
    for share in shares {
        output.note(&format!("The link {share} has ended."));
    }
}

/// Prints what was deleted for good. Fails if an item is left, or if a member may still have one.
pub(crate) fn deletion(deleted: &Deletion, output: &mut Output<'_>) -> Result<(), Failure> {
    output.record(deleted, &format!("Deleted: {}", deleted.n_deleted))?;
    leftovers(deleted, output)
}

/// Like [`deletion`], without the line on standard output.
pub(crate) fn leftovers(deleted: &Deletion, output: &mut Output<'_>) -> Result<(), Failure> {
    note_ended(&deleted.ended_links, output);
    for holder in &deleted.still_needed_by {
        let holder = printable(holder);
        output.note(&format!("Some of the content stays stored for {holder}."));
    }
    for member in &deleted.unreached {
        output.note(&format!("Not reached: {member}"));
    }
    for error in &deleted.errors {
        output.note(&format!("Not deleted: {}", printable(error)));
    }

    let (cause, code) = if !deleted.errors.is_empty() {
        ("some items were not deleted".to_owned(), NOT_DELETED)
    } else if !deleted.unreached.is_empty() {
        let members = counted(deleted.unreached.len(), "member", "members");
        let cause = format!("{members} may keep the blocks until a garbage collection there");
        (cause, INCOMPLETE)
    } else {
        return Ok(());
    };
    let failure = exit::Failure::new("deleting", cause);
    Err(Failure::Line(failure.with_code(code)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit_code(deleted: &Deletion) -> u8 {
        let mut printed = Vec::new();
        let mut output = Output::new(false, &mut printed);
        let result = deletion(deleted, &mut output);
        output.finish(result)
    }

    #[test]
    fn unreached_members_and_errors_set_the_exit_code() {
        let mut deleted = Deletion::default();
        deleted.still_needed_by.push("another folder".to_owned());
        assert_eq!(exit_code(&deleted), 0);

        deleted.unreached.push("nas: offline".to_owned());
        assert_eq!(exit_code(&deleted), INCOMPLETE);

        deleted.errors.push("x is not in the trash".to_owned());
        assert_eq!(exit_code(&deleted), NOT_DELETED);
    }
}
