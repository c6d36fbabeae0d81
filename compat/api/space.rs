//! Replaces the error of a write that has failed for lack of space with advice.

use std::sync::Arc;

use cluster_types::api::space::{NOT_ENOUGH_PEERS, lacks_only_space};
use futures::StreamExt as _;

use crate::{ClusterApi, Code, Error, Items, is_no_space, no_space_message};

/// Replaces the message of a failed write with [`no_space_message`] if space is the reason.
pub async fn explain(api: &dyn ClusterApi, error: &mut Error) {
    // A daemon's and the allocator's words may be wrapped in an error of any code.
    let message = &error.message;
    let is_certain = is_no_space(message);
    if !is_certain && !message.contains(NOT_ENOUGH_PEERS) {
        return;
    }

    let report = async { api.operations()?.diagnose().await };
    let health = report.await.ok().map(|report| report.health);
    let is_for_lack_of_space = is_certain
        || health
            .as_ref()
            .is_some_and(|health| lacks_only_space(message, &health.peers));
    if !is_for_lack_of_space {
        return;
    }

    tracing::warn!(target: "cluster", routine = true, "a write has failed for lack of space: {message}");
    error.message = no_space_message(health.as_ref());
    if error.status().is_server_error() {
        error.code = Code::of_text(error.status(), &error.message);
    }
}

/// Applies [`explain`] to an error.
pub async fn explained<T>(api: &dyn ClusterApi, mut result: Result<T, Error>) -> Result<T, Error> {
    if let Err(error) = &mut result {
        explain(api, error).await;
    }
    result
}

/// Applies [`explain`] to the errors of a stream.
pub fn explained_items<T: Send + 'static>(api: Arc<dyn ClusterApi>, items: Items<T>) -> Items<T> {
    let explain = move |item| {
        let api = Arc::clone(&api);
        async move { explained(&*api, item).await }
    };
    items.then(explain).boxed()
}
