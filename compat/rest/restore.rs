//! The handler of `POST /restore`, which restores a pin from an archive.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{Entry, Result, Upload};
use cluster_http::multipart::Multipart;
use cluster_http::{admission, respond};
use cluster_types::Pin;
use http::StatusCode;

use super::error::Failure;
use super::{Answer, Call};

/// Maximum size of the JSON of a pin.
const MAX_PIN_BYTES: usize = 8 << 20;

/// Handles `POST /restore`. The first part of the body is the pin, and the optional second part is
/// a CAR file. `lost=true` says that some of the content is missing, and was stored once.
pub(super) async fn restore(call: Call) -> Answer {
    let is_lost = call.flag("lost")?;
    let (head, body) = call.request.into_parts();
    let (mut upload, _) = Multipart::new(&head.headers, body).map_err(Failure::bad_request)?;

    let json = match upload.next_entry().await? {
        Some(_) => admission::read_part(&mut upload, MAX_PIN_BYTES).await?,
        None => Some(Bytes::new()),
    };
    let json = json.ok_or_else(|| {
        Failure::bad_request(format!("the pin has more than {MAX_PIN_BYTES} bytes"))
    })?;
    let pin: Pin = serde_json::from_slice(&json).map_err(|cause| {
        Failure::bad_request(format!("the first part must be a pin in JSON: {cause}"))
    })?;

    let car = upload.next_entry().await?;
    let car = car.map(|entry| {
        Box::new(Peeked {
            entry: Some(entry),
            upload,
        }) as Box<dyn Upload>
    });

    let operations = call.api.operations()?;
    let restored = operations.restore_archived(pin, car).await?;
    if is_lost {
        operations.report_lost_content(restored.cid).await;
    }
    Ok(respond::json(StatusCode::OK, &restored))
}

/// An upload whose next entry has been read already.
struct Peeked<U> {
    entry: Option<Entry>,
    upload: U,
}

#[async_trait]
impl<U: Upload> Upload for Peeked<U> {
    async fn next_entry(&mut self) -> Result<Option<Entry>> {
        match self.entry.take() {
            None => self.upload.next_entry().await,
            entry => Ok(entry),
        }
    }

    async fn read(&mut self) -> Result<Option<Bytes>> {
        self.upload.read().await
    }
}
