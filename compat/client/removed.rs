//! The [`RestClient`] methods that list, restore and forget removed pins.

use cluster_types::go::query::escape;
use cluster_types::go::time::Duration;
use cluster_types::{Cid, RemovedPin, RestoredPin};
use http::Method;
use serde::de::IgnoredAny;

use super::request::Payload;
use super::{Items, RestClient, Result};

impl RestClient {
    /// Lists the removed and expired pins that the peer remembers, the most recent first
    /// (`GET /removed`). With `since`, lists only those that were removed within that time.
    pub fn removed_pins(&self, since: Option<Duration>) -> Items<RemovedPin> {
        let query = since.map(since_query).unwrap_or_default();
        self.stream(Method::GET, format!("/removed{query}"), Payload::None)
    }

    /// Like [`Self::removed_pins`], with the sizes, kinds and file names.
    pub fn removed_files(&self, since: Option<Duration>) -> Items<RemovedPin> {
        self.stream(Method::GET, files_target(since), Payload::None)
    }

    /// Like [`Self::removed_files`], and says whether the content is still there. That costs
    /// requests to the IPFS daemons.
    pub fn trash(&self, since: Option<Duration>) -> Items<RemovedPin> {
        let target = files_target(since) + "&content=true";
        self.stream(Method::GET, target, Payload::None)
    }

    /// Restores a removed pin with its options and claims (`POST /removed/{cid}/restore`). With
    /// `needs_content`, it fails if the content is gone.
    pub async fn restore_pin(&self, cid: Cid, needs_content: bool) -> Result<RestoredPin> {
        let query = if needs_content {
            "?if-present=true"
        } else {
            ""
        };
        let target = format!("/removed/{cid}/restore{query}");
        self.document(Method::POST, &target).await
    }

    /// Restores the pins of users, tokens and secrets that were removed within the given time
    /// (`POST /removed/restore`). With `needs_content`, a pin whose content is gone gets an error
    /// in its result.
    pub fn restore_pins(&self, since: Duration, needs_content: bool) -> Items<RestoredPin> {
        let condition = if needs_content {
            "&if-present=true"
        } else {
            ""
        };
        let target = format!("/removed/restore{}{condition}", since_query(since));
        self.stream(Method::POST, target, Payload::None)
    }

    /// Makes all members forget a removed pin (`DELETE /removed/{cid}`).
    pub async fn forget_pin(&self, cid: Cid) -> Result<()> {
        let target = format!("/removed/{cid}");
        self.optional::<IgnoredAny>(Method::DELETE, &target, Payload::None)
            .await
            .map(drop)
    }
}

fn since_query(since: Duration) -> String {
    format!("?since={}", escape(&since.to_string()))
}

fn files_target(since: Option<Duration>) -> String {
    let query = since.map_or_else(|| "?".to_owned(), |since| since_query(since) + "&");
    format!("/removed{query}files=true")
}
