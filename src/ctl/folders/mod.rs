//! The commands for the tree of files, whose top has the folders. `put` is among the uploads.
//!
//! The peer has the rules. These modules turn arguments into requests, and print the responses.
//!
//! | module | contents |
//! | --- | --- |
//! | `path` | the arguments that name a place to change |
//! | `source` | the arguments that name something to read |
//! | `moment` | the flag `--at` |
//! | `listing` | the rows of `ls` |
//! | `search` | `find` in folders and directories |
//! | `sizes` | `du` of a path |
//! | `change` | `mkdir`, `cp` and `mv` |
//! | `remove` | `rm` of paths and folders |
//! | `history` | `versions` |
//! | `trash` | the `trash` commands |
//! | `report` | what a change or a deletion has done |

pub(super) mod change;
pub(super) mod history;
pub(super) mod listing;
pub(super) mod moment;
pub(super) mod path;
pub mod remove;
pub(super) mod report;
pub mod search;
pub(super) mod sizes;
pub(super) mod source;
pub mod trash;
