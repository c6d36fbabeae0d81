//! Uploads. Their stream of results ends without an error only if the root is pinned.

use std::time::Duration;

use cluster_api::Upload;
use cluster_types::go::query::Query;
use cluster_types::{AddParams, AddedOutput, Cid};
use futures::TryStreamExt as _;
use futures::stream::{self, StreamExt as _};
use http::Method;
use tokio::time::Instant;

use super::request::Payload;
use super::{Error, Items, RestClient, Result};

/// How long a root may take to appear in the pinset, for example on a Raft follower.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two requests for the root's pin.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(250);

/// Advice for a failure whose cause did not arrive.
const LOST_ERROR: &str = "A reverse proxy may have dropped the error; see the peer's log";

impl RestClient {
    /// Uploads files and pins their root (`POST /add`). Build `query` with [`AddParams::to_query`].
    /// The results are provisional until the stream has ended without an error.
    pub fn add(&self, query: &Query, upload: Box<dyn Upload>) -> Items<AddedOutput> {
        let client = self.clone();
        let target = format!("/add?{}", query.encode());
        let params = AddParams::from_query(query).unwrap_or_default();
        let pins = !params.no_pin && query.get("only-hash") != "true";
        let is_sharded = params.shard;
        let is_wrapped = params.wrap_with_directory;
        let outputs = async move {
            let documents = client
                .documents(Method::POST, &target, Payload::Files(upload))
                .await?;
            // The state holds the last result with a CID, and whether that can be a root.
            let start = (client, documents, None::<(Cid, bool)>);
            Ok::<_, Error>(stream::try_unfold(
                start,
                move |(client, mut documents, last)| async move {
                    if let Some(output) = documents.next::<AddedOutput>().await? {
                        let is_root = is_sharded
                            || output.name.is_empty()
                            || !(is_wrapped || output.name.contains('/'));
                        let last = output.cid.map(|cid| (cid, is_root)).or(last);
                        return Ok::<_, Error>(Some((output, (client, documents, last))));
                    }
                    match last {
                        Some(_) if !documents.may_hide_error() => {}
                        Some((root, true)) if pins => client.confirm_pin(root).await?,
                        Some((_, true)) => {}
                        _ => {
                            return Err(failure(format!(
                                "the upload ended without a root. {LOST_ERROR}"
                            )));
                        }
                    }
                    Ok(None)
                },
            ))
        };
        stream::once(outputs).try_flatten().boxed()
    }

    /// Checks that the root of an upload is in the pinset. The errors omit the CID, which scripts
    /// may take for success.
    async fn confirm_pin(&self, root: Cid) -> Result<()> {
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        loop {
            match self.allocation(root).await {
                Ok(_) => return Ok(()),
                Err(error) if error.code != 404 => {
                    let message = format!("cannot confirm that the upload is pinned: {error}");
                    return Err(Error {
                        message: message.replace(&root.to_string(), "CID"),
                        ..error
                    });
                }
                Err(_) if Instant::now() < deadline => tokio::time::sleep(CONFIRM_INTERVAL).await,
                Err(_) => {
                    return Err(failure(format!(
                        "the upload is not in the pinset. {LOST_ERROR}"
                    )));
                }
            }
        }
    }
}

fn failure(message: String) -> Error {
    Error { code: 500, message }
}
