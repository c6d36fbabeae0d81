//! Sends requests and runs programs. Either may fail, and may have taken effect all the same.

use std::process::Stdio;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use reqwest::{RequestBuilder, Response};
use serde_json::Value;
use tokio::process::Command;

/// Returns the body of a successful response.
pub(super) async fn fetch(request: RequestBuilder) -> Result<Bytes, String> {
    let response = request.send().await.map_err(|cause| format!("{cause:?}"))?;
    body_of(response).await
}

/// Returns the body of a response, if it is successful.
pub(super) async fn body_of(response: Response) -> Result<Bytes, String> {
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
    let document = last_document(request).await?;
    match document.pointer(pointer).and_then(Value::as_str) {
        Some(text) => Ok(text.to_owned()),
        None => Err(format!("{document} lacks {pointer}")),
    }
}

/// Returns the standard output of a program that exits with 0.
pub(super) async fn output(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = output.await.map_err(|cause| cause.to_string())?;

    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}: {stderr:.2000} {stdout:.2000}", output.status));
    }
    Ok(stdout.trim().to_owned())
}
