//! The memory of long request heads that have not arrived in full.
//!
//! Their clients are not authenticated yet, so there is no principal to charge. If the budget is
//! used up, the oldest heads lose their connections. A client that sends its head at once is
//! therefore served, however many others stall.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Client;
use crate::exchange::Shared;

/// A head of up to this size counts as part of its connection.
const FREE_BYTES: usize = 16 << 10;

/// Maximum size of the longer heads of one listener together. A single head may exceed it.
const BUDGET_BYTES: usize = 16 << 20;

/// The long unfinished heads of one listener.
#[derive(Default)]
pub(crate) struct HeadBudget {
    /// Their clients and sizes, oldest first. The lock is never held across an await.
    heads: Mutex<VecDeque<(Client, usize)>>,
}

/// The part of the budget that one connection uses. Dropping it releases that part.
pub(crate) struct HeadCharge {
    connection: Arc<Shared>,
    is_listed: bool,
}

impl HeadCharge {
    pub(crate) fn new(connection: Arc<Shared>) -> Self {
        Self {
            connection,
            is_listed: false,
        }
    }

    /// Records the size of the unfinished head, and closes other connections until it fits.
    pub(crate) fn grow_to(&mut self, n_bytes: usize) {
        if n_bytes <= FREE_BYTES {
            return;
        }

        let mut heads = self.connection.head_budget.heads.lock();
        if !self.is_listed {
            self.is_listed = true;
            heads.push_back((Client(Arc::clone(&self.connection)), n_bytes));
        } else if let Some((_, size)) = heads.iter_mut().find(|(client, _)| self.is_of(client)) {
            *size = n_bytes;
        }

        let mut total: usize = heads.iter().map(|(_, size)| size).sum();
        while total > BUDGET_BYTES
            && let Some(oldest) = heads.iter().position(|(client, _)| !self.is_of(client))
            && let Some((client, size)) = heads.remove(oldest)
        {
            client.close();
            total -= size;
        }
    }

    /// Records that the head is complete.
    pub(crate) fn release(&mut self) {
        if std::mem::take(&mut self.is_listed) {
            let mut heads = self.connection.head_budget.heads.lock();
            heads.retain(|(client, _)| !self.is_of(client));
        }
    }

    fn is_of(&self, client: &Client) -> bool {
        Arc::ptr_eq(&client.0, &self.connection)
    }
}

impl Drop for HeadCharge {
    fn drop(&mut self) {
        self.release();
    }
}
