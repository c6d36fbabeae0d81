//! Sends requests and runs programs. Either may fail, and may have taken effect all the same.

use std::process::Stdio;

use bytes::Bytes;
use cluster_types::api::phrases::ON_ONE_MACHINE;
use cluster_types::headers::ONE_MACHINE;
use http_body_util::BodyExt as _;
use reqwest::{RequestBuilder, Response};
use serde_json::Value;
use tokio::process::Command;
use tokio::time::Instant;

/// How many machines have a write, by its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// The response has a warning, or is of a kind that promises no second machine.
    OneMachine,
    TwoMachines,
}

impl Confirmation {
    fn unless_warned(has_warning: bool) -> Self {
        if has_warning {
            Self::OneMachine
        } else {
            Self::TwoMachines
        }
    }
}

/// The result of a successful write.
pub(super) struct Receipt {
    /// The body of the response, or the standard output of the program.
    pub(super) text: String,
    pub(super) confirmation: Confirmation,
    pub(super) sent_at: Instant,
}

impl Receipt {
    /// Returns the text at a JSON pointer in the last line.
    pub(super) fn field(&self, pointer: &str) -> Result<String, String> {
        let last = self.text.lines().next_back().unwrap_or_default();
        let last = serde_json::from_str(last).map_err(|cause| format!("{}: {cause}", self.text))?;
        text_at(&last, pointer)
    }
}

/// Sends a request that changes the cluster.
pub(super) async fn send_write(request: RequestBuilder) -> Result<Receipt, String> {
    let sent_at = Instant::now();
    let response = request.send().await.map_err(|cause| format!("{cause:?}"))?;
    let has_header = response.headers().contains_key(ONE_MACHINE);

    let text = String::from_utf8_lossy(&body_of(response).await?).into_owned();
    let confirmation = Confirmation::unless_warned(has_header || text.contains(ON_ONE_MACHINE));
    Ok(Receipt {
        text,
        confirmation,
        sent_at,
    })
}

/// Returns the body of a successful response.
pub(super) async fn fetch(request: RequestBuilder) -> Result<Bytes, String> {
    let response = request.send().await.map_err(|cause| format!("{cause:?}"))?;
    body_of(response).await
}

/// Returns the body of a response, if it is successful.
async fn body_of(response: Response) -> Result<Bytes, String> {
    let status = response.status();
    let url = response.url().clone();

    let body = reqwest::Body::from(response).collect().await;
    let body = body.map_err(|cause| format!("{url}: {cause:?}"))?;

    // A streamed response reports a late failure in its trailer.
    let late_error = body.trailers().and_then(|all| all.get("x-stream-error"));
    if let Some(error) = late_error.filter(|error| !error.is_empty()) {
        return Err(format!("{url}: {error:?}"));
    }

    let body = body.to_bytes();
    if !status.is_success() {
        let text = String::from_utf8_lossy(&body);
        return Err(format!("{url}: {status} {text}"));
    }
    Ok(body)
}

/// Returns the JSON documents of a successful response.
pub(super) async fn documents(request: RequestBuilder) -> Result<Vec<Value>, String> {
    let body = fetch(request).await?;
    let documents = serde_json::Deserializer::from_slice(&body).into_iter();
    let documents: Result<_, _> = documents.collect();
    documents.map_err(|cause| cause.to_string())
}

pub(super) async fn last_document(request: RequestBuilder) -> Result<Value, String> {
    let last = documents(request).await?.pop();
    last.ok_or_else(|| "the response is empty".to_owned())
}

/// Returns the text at a JSON pointer in the last document of a successful response.
pub(super) async fn field(request: RequestBuilder, pointer: &str) -> Result<String, String> {
    text_at(&last_document(request).await?, pointer)
}

fn text_at(document: &Value, pointer: &str) -> Result<String, String> {
    match document.pointer(pointer).and_then(Value::as_str) {
        Some(text) => Ok(text.to_owned()),
        None => Err(format!("{document} lacks {pointer}")),
    }
}

/// Returns the standard output of a program that exits with 0.
pub(super) async fn output(command: &mut Command) -> Result<String, String> {
    Ok(run_program(command).await?.text)
}

/// Runs a program that must exit with 0, and that may change the cluster.
pub(super) async fn run_program(command: &mut Command) -> Result<Receipt, String> {
    let sent_at = Instant::now();
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = output.await.map_err(|cause| cause.to_string())?;

    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        return Err(format!("{}: {stderr:.2000} {stdout:.2000}", output.status));
    }

    Ok(Receipt {
        text: stdout.trim().to_owned(),
        confirmation: Confirmation::unless_warned(stderr.contains(ON_ONE_MACHINE)),
        sent_at,
    })
}
