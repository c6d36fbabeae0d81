//! Runs any command without a request body, for callers that relay or parse the output themselves.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http::HeaderMap;
use serde::de::DeserializeOwned;

use super::reply::Reply;
use super::request::Limit;
use super::upload::Outgoing;
use super::{Client, Error};

/// The output of a running command. Dropping it cancels the command.
pub struct Output {
    /// The response headers.
    pub headers: HeaderMap,
    /// The response body. It ends with an error if the command fails after its first output.
    pub body: BoxStream<'static, Result<Bytes, Error>>,
}

impl Client {
    /// Starts a command, which has no timeout. `command` is the path and query after `/api/v0/`.
    pub async fn run(&self, command: &str) -> Result<Output, Error> {
        let mut reply = self.open_reply(command, Limit::NONE).await?;

        let headers = std::mem::take(&mut reply.headers);
        let body = stream::try_unfold(reply, |mut reply| async move {
            Ok(reply.chunk().await?.map(|chunk| (chunk, reply)))
        });
        Ok(Output {
            headers,
            body: body.boxed(),
        })
    }

    /// Runs a short command and parses its JSON output. No output is parsed as `null`.
    pub async fn call<T: DeserializeOwned>(&self, command: &str) -> Result<T, Error> {
        let body = self.request(command).await?;

        let json: &[u8] = if body.is_empty() { b"null" } else { &body };
        serde_json::from_slice(json).map_err(|cause| {
            Error::Reply(format!("cannot read the response to {command}: {cause}"))
        })
    }

    /// Sends a command with the timeout for ordinary requests, and returns the response body.
    pub(super) async fn request(&self, command: &str) -> Result<Bytes, Error> {
        self.request_within(command, self.request_limit()).await
    }

    /// Like [`Self::request`], with another time limit.
    pub(super) async fn request_within(&self, command: &str, limit: Limit) -> Result<Bytes, Error> {
        self.inner.daemon.call(command, limit).await
    }

    /// Sends a command without a body, and returns the response for streaming.
    pub(super) async fn open_reply(&self, command: &str, limit: Limit) -> Result<Reply, Error> {
        let daemon = &self.inner.daemon;
        daemon.post(command, None, Outgoing::Empty, limit).await
    }
}
