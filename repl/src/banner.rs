//! The two-line summary of the cluster that the interactive shell prints at startup.

use std::time::Duration;

use cluster_compat::client::RestClient;
use cluster_compat::go::size;
use cluster_compat::types::{Id, Summary};

use crate::escape::clean;

/// Timeout for fetching the peer's identity, and again for fetching the cluster statistics.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The statistics in the banner. A field is `None` if its request failed or timed out.
#[derive(Debug, Default)]
struct Statistics {
    id: Id,
    summary: Option<Summary>,
    free: Option<u64>,
    n_alerts: Option<usize>,
}

/// Returns the banner text, or a message that explains why the peer cannot be queried.
pub(crate) async fn lines(client: &RestClient) -> Result<String, String> {
    let timed_out = |_| "the peer does not answer".to_owned();
    let id = tokio::time::timeout(TIMEOUT, client.id()).await.map_err(timed_out)?;
    let id = id.map_err(|error| crate::shell::error::describe_call_error(&error))?;
    let others = async { tokio::join!(client.summary(), client.metrics("freespace"), client.alerts()) };
    let mut statistics = Statistics { id, ..Statistics::default() };
    if let Ok((summary, free, alerts)) = tokio::time::timeout(TIMEOUT, others).await {
        statistics.summary = summary.ok();
        statistics.free = free.ok().map(|metrics| {
            let weights = metrics.unwrap_or_default().into_iter().map(|metric| metric.weight);
            weights.filter_map(|weight| u64::try_from(weight).ok()).sum()
        });
        statistics.n_alerts = alerts.ok().map(|alerts| alerts.map_or(0, |alerts| alerts.len()));
    }
    Ok(statistics.text())
}

impl Statistics {
    fn text(&self) -> String {
        let pluralize = |n: Option<u64>, one: &str| match n {
            Some(1) => format!("1 {one}"),
            Some(n) => format!("{n} {one}s"),
            None => format!("… {one}s"),
        };
        let summary = self.summary.as_ref();
        let members = match summary {
            Some(summary) => Some(summary.members),
            None => self.id.cluster_peers.as_ref().map(|peers| peers.len() as u64),
        };
        let mut first =
            vec![clean(&self.id.peername).into_owned(), format!("ipfs-cluster {}", clean(&self.id.version))];
        first.extend(summary.map(|summary| clean(&summary.consensus).into_owned()));
        first.push(pluralize(members, "peer"));
        let mut second = vec![pluralize(summary.map(|summary| summary.pins), "pin")];
        if let Some(summary) = summary {
            second.push(pluralize(Some(summary.errors), "error"));
            if summary.queued + summary.pinning > 0 {
                second.push(format!("{} on their way", summary.queued + summary.pinning));
            }
        }
        second.push(self.free.map_or("… free".into(), |free| format!("{} free", size::ibytes(free))));
        second.push(pluralize(self.n_alerts.map(|n| n as u64), "alert"));
        if !self.id.ipfs.error.is_empty() {
            second.push("its IPFS daemon is down".into());
        }
        format!("{}\n{}\n", first.join(" · "), second.join(" · "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_statistics_are_shown_as_ellipses() {
        let id = Id { peername: "a\x1b".into(), version: "1.1.6".into(), ..Id::default() };
        let mut statistics = Statistics { id, ..Statistics::default() };
        assert_eq!(
            statistics.text(),
            "a\\u{1b} · ipfs-cluster 1.1.6 · … peers\n… pins · … free · … alerts\n"
        );
        statistics.summary =
            Some(Summary { consensus: "crdt".into(), members: 3, pins: 1, errors: 2, ..Summary::default() });
        (statistics.free, statistics.n_alerts) = (Some(1 << 30), Some(0));
        let expected =
            "a\\u{1b} · ipfs-cluster 1.1.6 · crdt · 3 peers\n1 pin · 2 errors · 1.0 GiB free · 0 alerts\n";
        assert_eq!(statistics.text(), expected);
    }
}
