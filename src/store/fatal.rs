//! Reports a database that is damaged or can never write again, so that the process stops.
//!
//! After a failed write of a meta page, LMDB refuses every transaction with `MDB_PANIC` until the
//! database is reopened. The signal is process-wide, because the process must exit no matter which
//! of its databases failed.

use std::path::Path;
use std::sync::LazyLock;

use tokio::sync::watch;

/// The message of the first fatal database failure in this process.
static FAILURE: LazyLock<watch::Sender<Option<String>>> =
    LazyLock::new(|| watch::Sender::new(None));

pub(super) fn report(dir: &Path, cause: &dyn std::fmt::Display) {
    keep_first(format!(
        "the database in {} cannot write any more (MDB_PANIC): {cause}; check the disk, then \
         start the program again",
        dir.display()
    ));
}

pub(super) fn report_damage(damage: &crate::Error) {
    keep_first(damage.to_string());
}

fn keep_first(message: String) {
    FAILURE.send_modify(|failure| {
        failure.get_or_insert(message);
    });
}

/// Resolves with a message once a database of this process is damaged or can never write again.
pub async fn failure() -> String {
    let mut failure = FAILURE.subscribe();
    // Waiting cannot fail, because the sender is a static and is never dropped.
    failure
        .wait_for(Option::is_some)
        .await
        .ok()
        .and_then(|failure| failure.clone())
        .unwrap_or_default()
}
