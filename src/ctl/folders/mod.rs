//! The commands that change a folder and read its history. `put` is among the uploads.
//!
//! | module | contents |
//! | --- | --- |
//! | `path` | a folder's name with a path in it |
//! | `change` | `mkdir`, `cp` and `mv` |
//! | `remove` | `rm` of a path |
//! | `history` | `versions` and `--at` |
//! | `search` | `find --inside` |
//! | `rows` | the one row of a folder in `ls` |

pub(super) mod change;
pub(super) mod history;
pub(super) mod path;
pub mod remove;
pub(super) mod rows;
pub mod search;

use cluster_types::{ChangedFolder, NameVersion};

use super::output::{Failure, Output};

/// Prints the version that a change has made, and what has become of shares.
pub(super) fn report(changed: &ChangedFolder, output: &mut Output<'_>) -> Result<(), Failure> {
    let NameVersion {
        name, version, cid, ..
    } = &changed.version;
    output.record(changed, &format!("{name} | Version {version} | {cid}"))?;

    for share in &changed.ended_links {
        output.note(&format!("The link {share} has ended."));
    }
    for share in &changed.remaining_links {
        output.note(&format!(
            "Warning: the link {share} still shows what was removed. To end it, run \"token revoke \
             {share}\"."
        ));
    }
    Ok(())
}
