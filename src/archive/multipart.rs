//! Writes a large file in parts, and aborts the uploads that do not finish. A provider charges for
//! their parts until then, although no listing of the bucket shows them.

use std::io;
use std::time::Duration;

use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt as _};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::requests::{Failed, Requests};
use crate::scratch::Scratch;

/// Size of each part but the last. Amazon requires at least 5 MiB, and R2 requires equal sizes.
pub(crate) const PART_BYTES: u64 = 10 << 20;

/// How long a command that ends tries to abort its uploads.
const ABORT_TIMEOUT: Duration = Duration::from_secs(20);

/// The multipart uploads of a command.
#[derive(Default)]
pub(crate) struct Uploads {
    /// The uploads that are neither completed nor aborted, at most one for each attempt. They are
    /// kept here because an interruption drops the future that writes them. An attempt holds the
    /// lock until it ends.
    unfinished: Mutex<Vec<Upload>>,
}

struct Upload {
    path: Path,
    handle: Box<dyn MultipartUpload>,
}

impl Uploads {
    /// Makes one attempt to write a file. The inner error is that of reading `content`.
    pub(crate) async fn write(
        &self,
        requests: &Requests,
        path: &Path,
        content: &Scratch,
    ) -> object_store::Result<io::Result<()>> {
        // The parts of the previous attempt may take up space that this one needs. If they stay,
        // `abort_all` tries again and reports them.
        let mut unfinished = self.unfinished.lock().await;
        if let Some(previous) = unfinished.last_mut()
            && previous.abort().await.is_ok()
        {
            unfinished.pop();
        }

        let handle = requests.store.put_multipart(path).await?;
        let upload = unfinished.push_mut(Upload {
            path: path.clone(),
            handle,
        });

        // The parts are sent one by one, because a part that is under way can survive an abort.
        for part in content.chunks_of(PART_BYTES) {
            match part {
                Ok(part) => upload.handle.put_part(part.into()).await?,
                Err(cause) => return Ok(Err(cause)),
            }
        }

        upload.handle.complete().await?;
        unfinished.pop();
        Ok(Ok(()))
    }

    /// Aborts the unfinished uploads. Returns the path of each one that stays, with the cause.
    pub(crate) async fn abort_all(&self, requests: &Requests) -> Vec<(Path, String)> {
        let unfinished = std::mem::take(&mut *self.unfinished.lock().await);
        let deadline = Instant::now() + ABORT_TIMEOUT;

        let mut remaining = Vec::new();
        for upload in unfinished {
            let path = upload.path.clone();
            let upload = Mutex::new(upload);
            let abort = requests.run(None, async |_| upload.lock().await.abort().await);

            let cause = match timeout_at(deadline, abort).await {
                Ok(Ok(()) | Err(Failed::Missing(_))) => continue,
                Ok(Err(
                    Failed::Refused(cause) | Failed::Outage(cause) | Failed::Unreadable(cause),
                )) => cause.to_string(),
                Err(_elapsed) => format!("the storage was unavailable for {ABORT_TIMEOUT:?}"),
            };
            remaining.push((path, cause));
        }
        remaining
    }
}

impl Upload {
    async fn abort(&mut self) -> object_store::Result<()> {
        match self.handle.abort().await {
            // A completion or an abort has succeeded, although its response did not arrive.
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            result => result,
        }
    }
}
