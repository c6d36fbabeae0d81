//! Uploads. Their stream of results ends without an error only if the root is pinned.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_api::Upload;
use cluster_types::api::phrases::ON_ONE_MACHINE;
use cluster_types::go::query::Query;
use cluster_types::{AddParams, AddedOutput, Cid};
use futures::TryStreamExt as _;
use futures::stream::{self, StreamExt as _};
use http::{Method, StatusCode};
use serde::Deserialize;
use tokio::time::Instant;

use super::request::{Documents, Payload};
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
            let reader = OutputReader {
                client,
                documents,
                pins,
                is_sharded,
                is_wrapped,
                last: None,
            };
            Ok::<_, Error>(stream::try_unfold(reader, OutputReader::next_output))
        };
        stream::once(outputs).try_flatten().boxed()
    }

    /// Returns whether the peer honours `preserve-mode` and `preserve-mtime` in an upload. Go peers
    /// and early Rust peers ignore them without an error.
    pub async fn can_preserve_metadata(&self) -> Result<bool> {
        let api: serde_json::Value = match self.document(Method::GET, "/openapi.json").await {
            Ok(api) => api,
            Err(error) if error.code == 404 => return Ok(false),
            // A token with the scope `own` may read only `/about`. That scope is newer than the
            // parameters.
            Err(error) if error.code == 403 => return self.about().await.map(|_| true),
            Err(error) => return Err(error),
        };

        let parameters = api["paths"]["/add"]["post"]["parameters"].as_array();
        Ok(parameters.is_some_and(|all| all.iter().any(|one| one["name"] == "preserve-mode")))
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

/// One line of the response.
#[derive(Deserialize)]
struct Line {
    #[serde(flatten)]
    output: AddedOutput,
    #[serde(default)]
    warning: String,
}

/// Reads the results of an upload, and checks at their end that it has succeeded.
struct OutputReader {
    client: RestClient,
    documents: Documents,
    /// Whether the request asks for the root to be pinned.
    pins: bool,
    is_sharded: bool,
    is_wrapped: bool,
    /// The CID of the last result that had one, and whether that result can be a root.
    last: Option<(Cid, bool)>,
}

impl OutputReader {
    async fn next_output(mut self) -> Result<Option<(AddedOutput, Self)>> {
        if let Some(Line { output, warning }) = self.documents.next().await? {
            if warning == ON_ONE_MACHINE {
                let has_unconfirmed_writes = &self.client.has_unconfirmed_writes;
                has_unconfirmed_writes.store(true, Ordering::Relaxed);
            }
            if let Some(cid) = output.cid {
                self.last = Some((cid, self.can_be_root(&output.name)));
            }
            return Ok(Some((output, self)));
        }

        // The response has ended without an error, but a reverse proxy may have dropped one.
        if self.last.is_some() && !self.documents.may_hide_error() {
            return Ok(None);
        }

        let Some((root, true)) = self.last else {
            return Err(failure(format!(
                "the upload ended without a root. {LOST_ERROR}"
            )));
        };
        if self.pins {
            self.client.confirm_pin(root).await?;
        }
        Ok(None)
    }

    /// Returns whether a result with this name can be the root of the upload.
    fn can_be_root(&self, name: &str) -> bool {
        let is_top_level = !self.is_wrapped && !name.contains('/');
        self.is_sharded || name.is_empty() || is_top_level
    }
}

fn failure(message: String) -> Error {
    Error::bad_response(StatusCode::INTERNAL_SERVER_ERROR, message)
}
