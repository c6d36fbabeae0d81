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
struct Counts {
    id: Id,
    summary: Option<Summary>,
    free: Option<u64>,
    n_alerts: Option<usize>,
}

/// Returns the banner text, or a message that explains why the peer cannot be queried.
pub(crate) async fn lines(client: &RestClient) -> Result<String, String> {
    let late = |_| "the peer does not answer".to_owned();
    let id = tokio::time::timeout(TIMEOUT, client.id()).await.map_err(late)?;
    let id = id.map_err(|error| crate::help::of_call(&error))?;
    let others = async { tokio::join!(client.summary(), client.metrics("freespace"), client.alerts()) };
    let mut counts = Counts { id, ..Counts::default() };
    if let Ok((summary, free, alerts)) = tokio::time::timeout(TIMEOUT, others).await {
        counts.summary = summary.ok();
        counts.free = free.ok().map(|metrics| {
            let weights = metrics.unwrap_or_default().into_iter().map(|metric| metric.weight);
            weights.filter_map(|weight| u64::try_from(weight).ok()).sum()
        });
        counts.n_alerts = alerts.ok().map(|alerts| alerts.map_or(0, |alerts| alerts.len()));
    }
    Ok(counts.text())
}

impl Counts {
    fn text(&self) -> String {
        let counted = |n: Option<u64>, one: &str| match n {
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
        first.push(counted(members, "peer"));
        let mut second = vec![counted(summary.map(|summary| summary.pins), "pin")];
        if let Some(summary) = summary {
            second.push(counted(Some(summary.errors), "error"));
            if summary.queued + summary.pinning > 0 {
                second.push(format!("{} on their way", summary.queued + summary.pinning));
            }
        }
        second.push(self.free.map_or("… free".into(), |free| format!("{} free", size::ibytes(free))));
        second.push(counted(self.n_alerts.map(|n| n as u64), "alert"));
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
    fn what_is_late_is_left_open() {
        let id = Id { peername: "a\x1b".into(), version: "1.1.6".into(), ..Id::default() };
        let mut counts = Counts { id, ..Counts::default() };
        assert_eq!(counts.text(), "a\\u{1b} · ipfs-cluster 1.1.6 · … peers\n… pins · … free · … alerts\n");
        counts.summary =
            Some(Summary { consensus: "crdt".into(), members: 3, pins: 1, errors: 2, ..Summary::default() });
        (counts.free, counts.n_alerts) = (Some(1 << 30), Some(0));
        let expected =
            "a\\u{1b} · ipfs-cluster 1.1.6 · crdt · 3 peers\n1 pin · 2 errors · 1.0 GiB free · 0 alerts\n";
        assert_eq!(counts.text(), expected);
    }
}
