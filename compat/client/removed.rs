//! The [`RestClient`] methods that list, restore and forget removed pins.

use cluster_types::go::query::escape;
use cluster_types::go::time::Duration;
use cluster_types::{Cid, RemovedPin, RestoredPin};
use futures::{StreamExt as _, TryStreamExt as _};
use http::Method;
use serde::de::IgnoredAny;

use super::request::Payload;
use super::{Error, Items, RestClient, Result};

/// The error message for a peer that lacks the routes below `/removed`.
const UNSUPPORTED: &str = "this peer does not remember removed pins; contact a peer that runs a \
    recent release of ipfs-cluster-rs";

impl RestClient {
    /// Lists the removed and expired pins that the peer remembers, the most recent first
    /// (`GET /removed`). With `since`, lists only those that were removed within that time.
    pub fn removed_pins(&self, since: Option<Duration>) -> Items<RemovedPin> {
        self.list_removed(format!(
            "/removed{}",
            since.map(since_query).unwrap_or_default()
        ))
    }

    /// Like [`Self::removed_pins`], but with the sizes, kinds and file names, unless the peer is
    /// too old to know them.
    pub fn removed_files(&self, since: Option<Duration>) -> Items<RemovedPin> {
        let query = since.map_or_else(|| "?".to_owned(), |since| since_query(since) + "&");
        self.list_removed(format!("/removed{query}files=true"))
    }

    /// Like [`Self::removed_files`], and says whether the content is still there, unless the peer
    /// is too old to tell. That costs requests to the IPFS daemons.
    pub fn trash(&self, since: Option<Duration>) -> Items<RemovedPin> {
        let query = since.map_or_else(|| "?".to_owned(), |since| since_query(since) + "&");
        self.list_removed(format!("/removed{query}files=true&content=true"))
    }

    fn list_removed(&self, target: String) -> Items<RemovedPin> {
        self.stream::<RemovedPin>(Method::GET, target, Payload::None)
            .map_err(explain_unknown_route)
            .boxed()
    }

    /// Restores a removed pin with its options and claims (`POST /removed/{cid}/restore`).
    pub async fn restore_pin(&self, cid: Cid) -> Result<RestoredPin> {
        self.restore_one(format!("/removed/{cid}/restore")).await
    }

    /// Like [`Self::restore_pin`], but fails if the content is gone. An earlier release restores
    /// the pin anyway.
    pub async fn restore_if_present(&self, cid: Cid) -> Result<RestoredPin> {
        self.restore_one(format!("/removed/{cid}/restore?if-present=true"))
            .await
    }

    async fn restore_one(&self, target: String) -> Result<RestoredPin> {
        self.document(Method::POST, &target)
            .await
            .map_err(explain_unknown_route)
    }

    /// Restores the pins of users, tokens and secrets that were removed within the given time
    /// (`POST /removed/restore`).
    pub fn restore_pins(&self, since: Duration) -> Items<RestoredPin> {
        self.restore_all(since_query(since))
    }

    /// Like [`Self::restore_pins`], but a pin whose content is gone gets an error in its result.
    pub fn restore_present(&self, since: Duration) -> Items<RestoredPin> {
        self.restore_all(since_query(since) + "&if-present=true")
    }

    fn restore_all(&self, query: String) -> Items<RestoredPin> {
        let target = format!("/removed/restore{query}");
        self.stream::<RestoredPin>(Method::POST, target, Payload::None)
            .map_err(explain_unknown_route)
            .boxed()
    }

    /// Makes all members forget a removed pin (`DELETE /removed/{cid}`).
    pub async fn forget_pin(&self, cid: Cid) -> Result<()> {
        let target = format!("/removed/{cid}");
        let response = self
            .optional::<IgnoredAny>(Method::DELETE, &target, Payload::None)
            .await;
        response.map(drop).map_err(explain_unknown_route)
    }
}

impl Error {
    /// Returns whether the request failed because the peer cannot list, restore or forget removed
    /// pins at all.
    pub fn is_undo_unsupported(&self) -> bool {
        self.message == UNSUPPORTED
    }

    /// Replaces the router's response to an unknown route, which Go peers and older Rust peers
    /// send. A peer that has the route may also respond with 404, and its message is kept.
    pub(super) fn for_unknown_route(self, message: &str) -> Self {
        match (self.code, self.message.trim()) {
            (404, "not found" | "404 page not found") | (405, _) => Self {
                code: 404,
                message: message.into(),
            },
            _ => self,
        }
    }
}

fn since_query(since: Duration) -> String {
    format!("?since={}", escape(&since.to_string()))
}

fn explain_unknown_route(error: Error) -> Error {
    error.for_unknown_route(UNSUPPORTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_route_means_that_undo_is_unsupported() {
        let error = |code: u16, message: &str| Error {
            code,
            message: message.to_owned(),
        };
        for (code, message) in [(404, "not found"), (404, "404 page not found\n"), (405, "")] {
            assert!(
                explain_unknown_route(error(code, message)).is_undo_unsupported(),
                "{code} {message}"
            );
        }
        for (code, message) in [(404, "no removed pin has this CID"), (500, "not found")] {
            assert_eq!(
                explain_unknown_route(error(code, message)),
                error(code, message)
            );
        }
    }
}
