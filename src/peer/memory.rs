//! The memory budget of uploads, lists and downloads (`cluster.memory_limit`).
//!
//! A request that needs a lot of memory first takes a share of the limit, which may then grow or
//! shrink, and releases the share when it ends. The [`Pool`] decides the order of the requests that do not fit, and ends those of
//! stalled clients.

use cluster_api::Items;
pub use cluster_http::admission::Share;
use cluster_http::admission::{self, Pool};
use futures::{StreamExt as _, TryStreamExt as _};

use crate::LIST_BYTES;

/// A list holds up to this multiple of its largest pin: in the pages that are read ahead, and
/// escaped in the response.
const N_LISTED_COPIES: u64 = 16;

/// The share of an ordinary list covers pins with up to this many excess bytes.
const MAX_COVERED_BYTES: usize = 32 << 10;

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

/// Waits until the current request's list may have a pin with this many excess bytes.
pub(crate) async fn hold_large_pin(n_excess_bytes: usize) {
    if n_excess_bytes > MAX_COVERED_BYTES {
        admission::hold(LIST_BYTES + N_LISTED_COPIES * n_excess_bytes as u64).await;
    }
}

/// Delays each large pin of a list until there is memory for it.
pub fn charging_large_pins<T: Send + 'static>(
    items: Items<T>,
    excess_bytes: fn(&T) -> usize,
) -> Items<T> {
    let charged = items.and_then(move |item| async move {
        hold_large_pin(excess_bytes(&item)).await;
        Ok(item)
    });
    charged.boxed()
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
