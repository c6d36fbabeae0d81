//! Deprecated methods that earlier releases made public.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::Cluster;

impl Cluster {
    /// Like [`Self::collection_gate`], for a node that cannot spare DAGs. It therefore fails while
    /// there is an incomplete pin to spare.
    #[deprecated(note = "use `collection_gate`")]
    pub fn collection_check(
        &self,
    ) -> impl Fn(Duration) -> BoxFuture<'static, Result<(), String>> + Send + Sync + use<> {
        let gate = self.collection_gate();
        move |timeout| {
            let passed = gate(timeout);
            Box::pin(async move {
                match passed.await?.first() {
                    None => Ok(()),
                    Some(cid) => Err(format!("an incomplete pin needs the block {cid}")),
                }
            })
        }
    }
}
