//! The health summary for a person: one line for each cause, with the names of the affected files.

use std::collections::HashMap;

use cluster_client::RestClient;
use cluster_types::{Cid, Headline, HealthReport};

use crate::escape::{clean, pin_argument};
use crate::lookup::labels;

/// Maximum number of files that are named for one problem.
const MAX_NAMED: usize = 3;

/// Returns the escaped lines that describe the problems of a summary.
pub async fn lines(client: &RestClient, report: &HealthReport) -> Vec<String> {
    let headlines = &report.headlines;
    let examples = headlines
        .iter()
        .flat_map(|one| one.examples.iter().take(MAX_NAMED));
    let cids: Vec<Cid> = examples.copied().collect();

    // Without the names, the CIDs are shown.
    let pins = labels::pins_of(client, &cids).await.unwrap_or_default();
    let named = pins.iter().filter(|found| !found.label().is_empty());
    let names = named.map(|found| (found.pin.cid, found.label())).collect();

    let lines = headlines.iter().flat_map(|one| describe(one, &names));
    lines.map(|line| clean(&line).into_owned()).collect()
}

fn describe(headline: &Headline, names: &HashMap<Cid, &str>) -> Vec<String> {
    let mut lines = vec![format!("{}: {}", headline.severity, headline.text)];
    if !headline.advice.is_empty() {
        lines.push(format!("  {}", headline.advice));
    }

    let name = |cid: &Cid| {
        names
            .get(cid)
            .map_or_else(|| cid.to_string(), |&name| name.to_owned())
    };
    let files: Vec<String> = headline.examples.iter().take(MAX_NAMED).map(name).collect();
    if !files.is_empty() {
        let others = if headline.examples.len() > files.len() {
            " and others"
        } else {
            ""
        };
        lines.push(format!("  Files: {}{others}", files.join(", ")));
    }

    let explained = headline.examples.first().filter(|_| headline.step == "why");
    if let Some((cid, name)) = explained.and_then(|cid| names.get_key_value(cid)) {
        lines.push(format!("  Next: why {}", pin_argument(name, *cid)));
    } else if !headline.advice_has_command {
        let command = headline.command.trim_start_matches("ipfs-cluster-ctl ");
        lines.push(format!("  Next: {command}"));
    }
    lines
}
