//! A queue of bytes that a request holds back, such as the output of an upload.
//!
//! ```text
//!   push ─┬─ while the pool has memory to spare ──────────────▶ front ─▶ pop
//!         └─ otherwise ─▶ back ─▶ unlinked temporary file ─────▶
//! ```
//!
//! A spool never waits for memory, so a request may use one while it holds other shares.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::Stream;

use super::client::Client;
use super::pool::{Pool, Share};

/// A spool takes no share for this many bytes. Its share then grows, and its file is written, in
/// steps of that size.
const STEP_BYTES: usize = 64 << 10;

/// A spool keeps at most this much in memory, even if there is no limit.
const MAX_MEMORY_BYTES: usize = 32 << 20;

/// The temporary files of all spools may have this size together.
const MAX_DISK_BYTES: u64 = 4 << 30;

/// The directory for the files of spools, and the space that they may take.
#[derive(Clone)]
pub(super) struct SpillArea {
    directory: Arc<Path>,
    space: Pool,
}

impl SpillArea {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.into(),
            space: Pool::new("temporary files", MAX_DISK_BYTES),
        }
    }
}

/// A first-in, first-out queue of records. It is charged to the current request's client, and
/// spills to disk if memory is scarce.
#[derive(Default)]
pub struct Spool {
    /// The oldest records.
    front: VecDeque<Bytes>,
    n_front_bytes: usize,
    /// The share that covers `front`, once that has outgrown one step, and its size.
    memory: Option<(Share, usize)>,
    file: Option<SpillFile>,
    /// The newest records, each after its length.
    back: Vec<u8>,
    n_bytes: usize,
}

struct SpillFile {
    file: Arc<File>,
    space: Share,
    /// The unread parts of the file. Each has whole records.
    segments: VecDeque<Range<u64>>,
    len: u64,
}

impl Spool {
    /// Returns the total length of the records.
    pub const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Appends a record.
    pub async fn push(&mut self, record: Bytes) -> io::Result<()> {
        self.n_bytes += record.len();
        if !self.has_spilled() && self.make_space(self.n_front_bytes + memory_of(&record)) {
            self.push_front(record);
            return Ok(());
        }

        self.back.put_u64(record.len() as u64);
        self.back.extend_from_slice(&record);
        if self.back.len() >= STEP_BYTES {
            Box::pin(self.write_back()).await.map_err(explain)?;
        }
        Ok(())
    }

    /// Removes the oldest record.
    pub async fn pop(&mut self) -> io::Result<Option<Bytes>> {
        if self.front.is_empty() && self.has_spilled() {
            Box::pin(self.refill()).await.map_err(explain)?;
        }
        let Some(record) = self.front.pop_front() else {
            return Ok(None);
        };

        self.n_bytes -= record.len();
        self.n_front_bytes -= memory_of(&record);
        if self.front.is_empty() && self.memory.take().is_some() {
            self.front.shrink_to_fit();
        }
        Ok(Some(record))
    }

    /// Streams the records. An error ends the stream.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        futures::stream::try_unfold(self, |mut spool| async move {
            let record = spool.pop().await?;
            Ok(record.map(|record| (record, spool)))
        })
    }

    fn has_spilled(&self) -> bool {
        let has_segments = |file: &SpillFile| !file.segments.is_empty();
        !self.back.is_empty() || self.file.as_ref().is_some_and(has_segments)
    }

    fn push_front(&mut self, record: Bytes) {
        self.n_front_bytes += memory_of(&record);
        self.front.push_back(record);
    }

    /// Returns whether `front` may have `n_bytes`, and grows its share if necessary.
    fn make_space(&mut self, n_bytes: usize) -> bool {
        let n_covered = self.memory.as_ref().map_or(STEP_BYTES, |(_, size)| *size);
        if n_bytes <= n_covered {
            return true;
        }
        if n_bytes > MAX_MEMORY_BYTES {
            return false;
        }
        let Some(pool) = Client::current().and_then(|client| client.memory()) else {
            return true;
        };

        let (share, size) = self
            .memory
            .get_or_insert_with(|| (pool.empty_share(), STEP_BYTES));
        let n_wanted = n_bytes.next_multiple_of(STEP_BYTES);
        let has_grown = share.grow_if_spare(n_wanted as u64);
        if has_grown {
            *size = n_wanted;
        }
        has_grown
    }

    /// Moves `back` to the end of the file.
    async fn write_back(&mut self) -> io::Result<()> {
        let spill = match &mut self.file {
            Some(spill) => spill,
            None => self.file.insert(SpillFile::create().await?),
        };

        let bytes = std::mem::take(&mut self.back);
        let segment = spill.len..spill.len + bytes.len() as u64;
        if !spill.space.try_grow(segment.end) {
            return Err(io::Error::other("other requests use all of its space"));
        }

        let file = Arc::clone(&spill.file);
        let at = segment.start;
        blocking(move || file.write_all_at(&bytes, at)).await?;
        spill.len = segment.end;
        spill.segments.push_back(segment);
        Ok(())
    }

    /// Moves the oldest spilled records to `front`.
    async fn refill(&mut self) -> io::Result<()> {
        let oldest = self.file.as_mut().and_then(|spill| {
            let segment = spill.segments.pop_front()?;
            Some((Arc::clone(&spill.file), segment))
        });
        let mut bytes = Bytes::from(match oldest {
            Some((file, segment)) => blocking(move || read(&file, segment)).await?,
            None => std::mem::take(&mut self.back),
        });

        while bytes.has_remaining() {
            let len = bytes.try_get_u64().ok();
            let len = len.and_then(|len| usize::try_from(len).ok());
            let len = len.filter(|len| *len <= bytes.len());
            let len = len.ok_or(io::ErrorKind::InvalidData)?;
            self.push_front(bytes.split_to(len));
        }
        Ok(())
    }
}

impl SpillFile {
    async fn create() -> io::Result<Self> {
        let area = Client::current().and_then(|client| client.spill_area());
        let area = area.unwrap_or_else(|| SpillArea::new(&std::env::temp_dir()));

        let space = area.space.empty_share();
        let file = blocking(move || tempfile::tempfile_in(&area.directory)).await?;
        Ok(Self {
            file: Arc::new(file),
            space,
            segments: VecDeque::new(),
            len: 0,
        })
    }
}

/// Returns the memory of a record in `front`, whose capacity can be twice its length.
fn memory_of(record: &Bytes) -> usize {
    record.len() + 2 * size_of::<Bytes>()
}

/// Performs blocking I/O.
fn read(file: &File, segment: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (segment.end - segment.start) as usize];
    file.read_exact_at(&mut bytes, segment.start)?;
    Ok(bytes)
}

async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(job).await?
}

fn explain(cause: io::Error) -> io::Error {
    let text = format!("cannot keep the response in a temporary file: {cause}");
    io::Error::new(cause.kind(), text)
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt as _;

    use super::super::Principal;
    use super::*;

    fn record(n: usize) -> Bytes {
        n.to_string().repeat(n % 700).into()
    }

    async fn with_limit(pool: &Pool, work: impl Future<Output = ()>) {
        let client = Client(Arc::default());
        client.begin_request(Principal::default(), Some(pool.clone()), None);
        client.serve(Box::pin(work)).await;
    }

    #[tokio::test]
    async fn records_keep_their_order_and_memory_stays_within_the_pool() {
        let capacity = 1 << 20;
        let pool = Pool::new("memory", capacity);

        with_limit(&pool, async {
            let mut spool = Spool::default();
            let mut popped = Vec::new();
            for n in 0..5000 {
                spool.push(record(n)).await.unwrap();
                if n % 3 == 0 {
                    popped.extend(spool.pop().await.unwrap());
                }
                assert!(spool.n_front_bytes as u64 <= capacity / 2);
            }
            assert!(spool.file.is_some());

            let rest: Vec<Bytes> = spool.into_stream().try_collect().await.unwrap();
            popped.extend(rest);
            assert!(popped.into_iter().eq((0..5000).map(record)));
        })
        .await;
    }

    #[tokio::test]
    async fn spool_needs_no_file_while_memory_is_spare() {
        with_limit(&Pool::new("memory", 64 << 20), async {
            let mut spool = Spool::default();
            for n in 0..5000 {
                spool.push(record(n)).await.unwrap();
            }
            assert!(spool.file.is_none() && spool.memory.is_some());
        })
        .await;
    }
}
