//! Measures a DAG by reading it, because the sizes that its blocks state may be false.

use cluster_types::Cid;

use super::json::{self, Documents};
use super::request::Limit;
use super::upload::Outgoing;
use super::{Client, Error};

json::object! {
    /// A line of `dag/stat`. Only the last one has the number of blocks.
    StatLine {
        n_bytes: u64 = "TotalSize",
        n_blocks: u64 = "UniqueBlocks",
    }
}

/// The size of the distinct blocks of a DAG.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DagSize {
    pub n_bytes: u64,
    pub n_blocks: u64,
}

impl Client {
    /// Makes the daemon read a DAG, and fetch what it lacks. Stops and returns `None` once the DAG
    /// exceeds `max_bytes`. There is no deadline as long as blocks arrive.
    pub async fn measure(&self, root: &Cid, max_bytes: u64) -> Result<Option<DagSize>, Error> {
        let command = format!("dag/stat?arg={root}&progress=true");
        let stall_limit = || Limit::after(self.pin_timeout());
        let daemon = &self.inner.daemon;
        let mut reply = daemon
            .post(&command, None, Outgoing::Empty, stall_limit())
            .await?;

        let mut documents = Documents::default();
        let mut size = DagSize {
            n_bytes: 0,
            n_blocks: 0,
        };
        while let Some(chunk) = reply.chunk().await? {
            let read = documents.feed(&chunk, |lines| {
                while let Some(line) = lines.next::<StatLine<'_>>()? {
                    size.n_bytes = line.n_bytes;
                    size.n_blocks = line.n_blocks;
                }
                Ok(())
            });
            read.map_err(Error::Reply)?;

            if size.n_bytes > max_bytes {
                return Ok(None);
            }
            reply.limit = stall_limit();
        }

        if size.n_blocks == 0 {
            return Err(Error::Reply("dag/stat ended without a total".to_owned()));
        }
        Ok(Some(size))
    }
}
