//! The last line of `add` on a terminal.

use args::exit;
use cluster_api::Code;
use cluster_client::{self as client, RestClient};
use cluster_types::api::space::MAKE_ROOM;
use cluster_types::go::size;
use cluster_types::text::counted;
use cluster_types::{Cid, TrackerStatus};
use parking_lot::Mutex;

use super::tally::Tally;
use crate::output::Failure;

/// Says what was added, and how many copies the `awaited` pin has by now.
pub(super) async fn line(
    client: &RestClient,
    tally: &Mutex<Tally>,
    awaited: Option<Cid>,
) -> String {
    let added = {
        let tally = tally.lock();
        let files = counted(tally.n_files, "file", "files");
        format!("Added {files} ({})", size::bytes(tally.n_bytes))
    };

    let Some(cid) = awaited else {
        return format!("{added}.");
    };
    let peers = client.status(cid, false).await.unwrap_or_default().peer_map;
    let holders = peers
        .values()
        .filter(|info| info.status == TrackerStatus::PINNED);
    match holders.count() {
        0 => format!("{added}."),
        n => format!("{added}, with {}.", counted(n, "copy", "copies")),
    }
}

/// Says that several arguments have become one directory, which has no name to be found by.
pub(super) fn unnamed_directory(root: Cid) -> String {
    format!("They form one directory. To name it, run \"pin edit --name NAME {root}\".")
}

/// Replaces the advice for a full cluster with the usual remedy. The free space is not given,
/// because the blocks of the failed upload count against it until they are collected.
pub(super) fn explain_failure(error: client::Error) -> Failure {
    if error.is(Code::Full) {
        let cause = format!("no space left for the whole upload. {MAKE_ROOM}");
        return Failure::Line(exit::Failure::new("adding", cause).with_code(2));
    }
    Failure::Call(error)
}

/// Gives a lack of space the remedy for a folder, whose history keeps what `rm` removes.
pub(super) fn explain_failure_in_folder(error: client::Error) -> Failure {
    if error.is(Code::NoSpace) || error.is(Code::Full) {
        let cause = "no space left for the whole upload. \"du\" shows what takes it. Drop a \
                     folder's older versions with \"versions --drop-older FOLDER\", run \"trash \
                     empty\", or raise the limit with \"up --storage\".";
        return Failure::Line(exit::Failure::new("storing", cause).with_code(2));
    }
    Failure::Call(error)
}
