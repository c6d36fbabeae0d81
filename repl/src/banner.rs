//! The summary of the cluster that the interactive shell prints at startup.

use std::time::Duration;

use cluster_client::RestClient;
use cluster_types::go::size;
use cluster_types::text::counted;
use cluster_types::{Headline, HealthState, HealthSummary, Id, Summary};
use ctl::escape::clean;

/// Maximum number of problems that the banner lists.
const MAX_PROBLEMS: usize = 3;

/// Timeout for fetching the peer's identity, and again for fetching the cluster statistics.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The statistics in the banner. A field is `None` if its request failed or timed out.
#[derive(Debug, Default)]
struct Statistics {
    id: Id,
    summary: Option<Summary>,
    free: Option<u64>,
    health: Option<HealthSummary>,
    headlines: Vec<Headline>,
}

/// Returns the banner text, or a message that explains why the peer cannot be queried.
pub(crate) async fn lines(client: &RestClient) -> Result<String, String> {
    let timed_out = |_| "the peer does not respond".to_owned();
    let id = tokio::time::timeout(TIMEOUT, client.id())
        .await
        .map_err(timed_out)?;
    let id = id.map_err(|error| crate::shell::error::describe_call_error(&error))?;

    let others = async {
        tokio::join!(
            client.summary(),
            client.metrics("freespace"),
            client.capacity(None),
            client.health_headlines()
        )
    };

    let mut statistics = Statistics {
        id,
        ..Statistics::default()
    };
    if let Ok((summary, free, capacity, health)) = tokio::time::timeout(TIMEOUT, others).await {
        statistics.summary = summary.ok();
        // A Go peer knows only the sum, which does not allow for copies.
        let total_free = free.ok().map(|metrics| {
            let weights = metrics
                .unwrap_or_default()
                .into_iter()
                .map(|metric| metric.weight);
            weights
                .filter_map(|weight| u64::try_from(weight).ok())
                .sum()
        });
        let capacity = capacity.ok().filter(|capacity| capacity.peers > 0);
        let usable_free = capacity.map(|capacity| capacity.usable_free_bytes);
        statistics.free = usable_free.or(total_free);
        if let Ok(report) = health {
            statistics.health = Some(report.health);
            statistics.headlines = report.headlines;
        }
    }

    Ok(statistics.text())
}

impl Statistics {
    fn text(&self) -> String {
        let state = self
            .health
            .as_ref()
            .map_or(HealthState::Unknown, |health| health.state);
        let mut lines = vec![self.identity_line(), self.status_line(state)];

        for headline in self.headlines.iter().take(MAX_PROBLEMS) {
            lines.push(format!("{}: {}", headline.severity, clean(&headline.text)));
        }
        if state != HealthState::Healthy {
            lines.push("Type errors for details.".to_owned());
        }

        lines.join("\n") + "\n"
    }

    /// Returns the peer's name and version, the consensus, and the number of members.
    fn identity_line(&self) -> String {
        let peers = self.health.iter().flat_map(|health| &health.peers);
        let build = peers
            .filter(|peer| Some(peer.id) == self.id.id)
            .find_map(|peer| peer.build.clone());
        let version = build.unwrap_or_else(|| format!("ipfs-cluster {}", self.id.version));

        let n_members = match &self.summary {
            Some(summary) => Some(summary.members),
            None => self
                .id
                .cluster_peers
                .as_ref()
                .map(|peers| peers.len() as u64),
        };

        let mut parts = vec![
            clean(&self.id.peername).into_owned(),
            clean(&version).into_owned(),
        ];
        if let Some(summary) = &self.summary {
            parts.push(clean(&summary.consensus).into_owned());
        }
        parts.push(statistic(n_members, "peer", "peers"));
        parts.join(" · ")
    }

    /// Returns the cluster's health, the number of pins, and the free space.
    fn status_line(&self, state: HealthState) -> String {
        let summary = self.summary.as_ref();
        let mut parts = vec![
            format!("Health: {state}"),
            statistic(summary.map(|summary| summary.pins), "pin", "pins"),
        ];

        let n_in_progress = summary.map_or(0, |summary| summary.queued + summary.pinning);
        if n_in_progress > 0 {
            parts.push(format!("{n_in_progress} in progress"));
        }
        parts.push(match self.free {
            Some(free) => format!("{} free", size::bytes(free)),
            None => "… free".into(),
        });
        if !self.id.ipfs.error.is_empty() {
            parts.push("its IPFS daemon is offline".into());
        }

        parts.join(" · ")
    }
}

/// Formats a number with a noun. An unknown number is shown as `…`.
fn statistic(n: Option<u64>, singular: &str, plural: &str) -> String {
    n.map_or_else(|| format!("… {plural}"), |n| counted(n, singular, plural))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_statistics_are_shown_as_ellipses() {
        let id = Id {
            peername: "a\x1b".into(),
            version: "1.1.6".into(),
            ..Id::default()
        };
        let mut statistics = Statistics {
            id,
            ..Statistics::default()
        };
        assert_eq!(
            statistics.text(),
            "a\\u{1b} · ipfs-cluster 1.1.6 · … peers\nHealth: unknown · … pins · … free\nType errors for details.\n"
        );
        statistics.summary = Some(Summary {
            consensus: "crdt".into(),
            members: 3,
            pins: 1,
            errors: 2,
            ..Summary::default()
        });
        statistics.free = Some(1 << 30);
        statistics.health = Some(HealthSummary {
            state: HealthState::Healthy,
            ..HealthSummary::default()
        });
        let expected = "a\\u{1b} · ipfs-cluster 1.1.6 · crdt · 3 peers\nHealth: healthy · 1 pin · 1.1 GB free\n";
        assert_eq!(statistics.text(), expected);
    }
}
