//! The memory budget of uploads, lists and downloads (`cluster.memory_limit`).
//!
//! A request that needs a lot of memory first reserves a share of the limit, and releases the share
//! when it ends. The [`Pool`] decides the order of the requests that do not fit, and ends those of
//! stalled clients.

use cluster_http::admission::Pool;
pub use cluster_http::admission::Share;

/// A peer's memory budget for large requests. Clones share the budget.
#[derive(Clone)]
pub struct Memory {
    /// `None` if there is no limit.
    pool: Option<Pool>,
}

impl Memory {
    /// Creates a budget of `limit_bytes`; 0 means unlimited.
    pub fn new(limit_bytes: u64) -> Self {
        Self {
            pool: (limit_bytes > 0).then(|| Pool::new("memory", limit_bytes)),
        }
    }

    /// Returns this budget if it is limited, and otherwise a new budget of `limit_bytes`.
    pub fn or_limit(&self, limit_bytes: u64) -> Self {
        if self.is_limited() {
            self.clone()
        } else {
            Self::new(limit_bytes)
        }
    }

    /// Whether the budget has a limit, so that requests may have to wait.
    pub const fn is_limited(&self) -> bool {
        self.pool.is_some()
    }

    /// Returns the pool of a limited budget.
    pub fn pool(&self) -> Option<Pool> {
        self.pool.clone()
    }

    /// Waits for memory. A client's request keeps it until the response is complete, and any other
    /// caller until it drops the share.
    pub async fn take(&self, n_bytes: u64) -> Share {
        match &self.pool {
            Some(pool) => pool.reserve(n_bytes).await,
            None => Share::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn requests_over_the_limit_wait_in_arrival_order() {
        let memory = Memory::new(10 << 20);
        let first = memory.take(6 << 20).await;
        let mut large = std::pin::pin!(memory.take(u64::MAX));
        assert!(large.as_mut().now_or_never().is_none());
        let mut small = std::pin::pin!(memory.take(1));
        assert!(
            small.as_mut().now_or_never().is_none(),
            "requests are served in arrival order"
        );
        drop(first);
        drop(
            large
                .as_mut()
                .now_or_never()
                .expect("an oversized request is admitted"),
        );
        assert!(small.now_or_never().is_some());
        let unlimited = Memory::new(0);
        let shares = [
            unlimited.take(u64::MAX).await,
            unlimited.take(u64::MAX).await,
        ];
        assert_eq!(shares.len(), 2);
    }
}
