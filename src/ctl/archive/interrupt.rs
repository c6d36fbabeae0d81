//! Lets an `archive` command in the shell release its lock before Ctrl-C cancels the line.

use std::sync::Arc;

use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

/// What a line of the shell shares with its `archive` commands.
#[derive(Default)]
struct Line {
    stop: CancellationToken,
    /// Each running command holds a read guard. It guards no data, and only tells when they have
    /// ended.
    running: RwLock<()>,
}

tokio::task_local! {
    static LINE: Arc<Line>;
}

/// Runs a line until `interrupt` completes, and then returns `None`. It first waits for an
/// `archive` command to release its lock, unless `interrupt` completes again.
pub async fn until_interrupted<T>(
    work: impl Future<Output = T>,
    mut interrupt: impl AsyncFnMut(),
) -> Option<T> {
    let line = Arc::new(Line::default());
    let stopped = async {
        interrupt().await;
        line.stop.cancel();
        tokio::select! {
            biased;
            _ended = line.running.write() => {}
            () = interrupt() => {}
        }
    };

    tokio::select! {
        biased;
        () = stopped => None,
        result = LINE.scope(Arc::clone(&line), work) => Some(result),
    }
}

/// Runs a command that ends when its token is cancelled. The rest of an interrupted line does not
/// run.
pub(crate) async fn stoppable<T>(command: impl AsyncFnOnce(CancellationToken) -> T) -> T {
    let line = LINE.try_with(Arc::clone).unwrap_or_default();
    let running = line.running.read().await;
    let result = command(line.stop.clone()).await;
    drop(running);

    if line.stop.is_cancelled() {
        std::future::pending().await
    } else {
        result
    }
}
