//! Fetches the peer's health summary and formats it for the banner, `errors`, `peers` and `top`.

use std::time::Duration;

use cluster_client::RestClient;
use cluster_types::{HealthProblem, HealthReport, HealthSummary};
use ctl::escape::clean;

use crate::shell::error::describe_call_error;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the health summary, or the reason why there is none.
pub(crate) async fn fetch(client: &RestClient) -> Result<HealthSummary, String> {
    Ok(diagnose(client).await?.health)
}

/// Like [`fetch`], with the headlines.
pub(crate) async fn diagnose(client: &RestClient) -> Result<HealthReport, String> {
    match tokio::time::timeout(TIMEOUT, client.health_headlines()).await {
        Ok(Ok(health)) => Ok(health),
        Ok(Err(error)) if error.code == 404 => Err("this peer has no health summary".to_owned()),
        Ok(Err(error)) => Err(describe_call_error(&error)),
        Err(_) => Err(format!(
            "the peer sent no health summary within {TIMEOUT:?}"
        )),
    }
}

/// Returns escaped lines with a problem's message, its example pins and the next command in the
/// shell's syntax.
pub(crate) fn details(problem: &HealthProblem) -> Vec<String> {
    let mut lines = vec![format!("{}: {}", problem.severity, clean(&problem.message))];
    lines.extend(problem.examples.iter().map(|cid| format!("  Pin: {cid}")));
    if !problem.command.is_empty() {
        lines.push(format!(
            "  Next: {}",
            clean(problem.command.trim_start_matches("ipfs-cluster-ctl "))
        ));
    }
    lines
}
