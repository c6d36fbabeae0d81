//! Explains to the user why the list of pin statuses is empty.
//!
//! The Go implementation omits peers whose IPFS daemon does not respond. If all daemons are down,
//! the list therefore looks like that of an empty cluster.

use std::time::Duration;

use args::exit;
use cluster_types::Id;
use cluster_types::api::phrases::lacks_only_unreachable;
use cluster_types::text::one_line;
use futures::{StreamExt as _, stream};

use crate::answer::essence;
use crate::output::{Failure, Output};
use crate::request::Request;

/// Timeout for asking the members whether their IPFS daemons respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of failing members named in the error message.
const MAX_NAMED: usize = 5;

/// If nothing was listed, names the members whose IPFS daemons do not respond. If no daemon
/// responds, the command fails with exit code 2, as for an error response.
pub(super) async fn explain(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if output.has_items() {
        return Ok(());
    }

    let client = &request.client;
    let members = if request.local() {
        stream::once(async { client.id().await }).boxed()
    } else {
        client.peers()
    };
    let members = members.take_until(Box::pin(tokio::time::sleep(TIMEOUT)));
    let members: Vec<Id> = members
        .filter_map(|member| async { member.ok() })
        .collect()
        .await;

    let failures: Vec<String> = members.iter().filter_map(failure).collect();
    if failures.is_empty() {
        return Ok(());
    }

    let mut text = failures[..failures.len().min(MAX_NAMED)].join("; ");
    if failures.len() > MAX_NAMED {
        text.push_str(&format!("; {} more", failures.len() - MAX_NAMED));
    }
    let failure = exit::Failure::new("asking the IPFS daemons", text).with_code(2);

    if failures.len() == members.len() {
        return Err(Failure::Line(failure));
    }
    output.note(&failure.line);
    Ok(())
}

/// Returns the result of a list, but prefers [`explain`] to the peer's own error if all daemons are
/// down. A member that has just gone offline fails no command, as in Go.
pub(super) async fn check(
    listed: Result<(), Failure>,
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    if let Err(Failure::Call(cause)) = &listed
        && lacks_only_unreachable(&cause.message)
    {
        output.note(&format!("Warning: {}", one_line(&cause.message)));
        return Ok(());
    }

    if matches!(&listed, Err(Failure::Call(cause)) if cause.code == 500) {
        explain(request, output).await?;
    }
    listed
}

/// Returns the error that prevents a member from querying its IPFS daemon, if any.
fn failure(member: &Id) -> Option<String> {
    let cause = [&member.error, &member.ipfs.error]
        .into_iter()
        .find(|cause| !cause.is_empty())?;
    let name = match (&member.peername[..], member.id) {
        ("", Some(id)) => id.to_string(),
        (name, _) => name.to_owned(),
    };
    Some(format!("{name}: {}", essence(cause)))
}
