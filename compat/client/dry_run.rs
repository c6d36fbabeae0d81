//! Dry runs: a client mode that records write requests instead of sending them.

use std::sync::Arc;

use http::Method;
use parking_lot::Mutex;

use super::request::Payload;
use super::{Error, RestClient};

/// Maximum number of write requests that a dry run records. Further requests are left out of the
/// record.
const MAX_RECORDED: usize = 10_000;

/// The write requests recorded by a dry-run client; see [`RestClient::rehearsing`].
#[derive(Debug, Clone, Default)]
pub struct Rehearsal {
    /// The recorded requests, one line of text each. The lock is never held across an await.
    requests: Arc<Mutex<Vec<String>>>,
}

impl Rehearsal {
    /// Returns the recorded requests, one line each, and clears the record.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock())
    }

    /// Records a request and returns the error that the caller gets instead of a response.
    pub(super) fn record(&self, method: &Method, target: &str, payload: &Payload) -> Error {
        let body = match payload {
            Payload::None | Payload::Range(_) => String::new(),
            Payload::Document(bytes) => format!(" {}", String::from_utf8_lossy(bytes)),
            Payload::Files(_) => " (files)".to_owned(),
        };

        let mut requests = self.requests.lock();
        if requests.len() < MAX_RECORDED {
            requests.push(format!("{method} {target}{body}"));
        }

        Error::unanswered("the request was not sent")
    }
}

impl RestClient {
    /// Returns a dry-run copy of this client and its request log. The copy sends `GET` requests
    /// normally. Any other request is recorded in the log and fails without being sent.
    pub fn rehearsing(&self) -> (Self, Rehearsal) {
        let rehearsal = Rehearsal::default();
        let client = Self {
            rehearsal: Some(rehearsal.clone()),
            ..self.clone()
        };
        (client, rehearsal)
    }
}
