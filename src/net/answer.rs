//! Accept loop for inbound streams, with admission control.

use std::sync::Arc;

use base::task::Tasks;
use cluster_types::PeerId;
use tokio::sync::mpsc;

use crate::{Admission, Network, Stream};

/// Handles each inbound stream in its own task, called `name`, once the peer is admitted. Runs
/// until `tasks` is stopped. The network's per-peer stream limit bounds the number of streams that
/// wait for admission.
pub async fn answer_each<F: Future<Output = ()> + Send + 'static>(
    mut streams: mpsc::Receiver<(PeerId, Stream)>,
    name: String,
    (network, admission): (Network, Admission),
    tasks: Tasks,
    answer: impl Fn(PeerId, Stream) -> F,
) {
    let stop = tasks.token();
    let admission = Arc::new(admission);

    while let Some(Some((peer, stream))) = stop.run_until_cancelled(streams.recv()).await {
        let answer = answer(peer, stream);
        let admission = Arc::clone(&admission);
        let is_trusted = network.has_trusted_quota(&peer);
        tasks.spawn_until_stopped(name.as_str(), async move {
            if let Some(_permit) = admission.admit(peer, is_trusted, 1).await {
                answer.await;
            }
        });
    }
}
