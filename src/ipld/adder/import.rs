//! Drives an import: turns entries into DAG nodes, writes the nodes to the sink and reports events to the client.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use cluster_compat::api::{Entry, EntryKind, Upload};
use cluster_compat::types::{AddParams, AddedOutput, Block, Cid, Format, Layout as LayoutParam};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::buffer::{Buffer, Pool};
use super::chunker::{Chunker, Chunks, Next};
use super::directory::{DirectoryNodes, Step as DirectoryStep};
use super::extras::{self, Extras};
use super::layout::{Balanced, Finished, Layout, MAX_LINKS, Trickle};
use super::paths::{self, Step, Walk};
use super::placement::PinRollback;
use super::sink::Sink;
use super::tree::{Dir, Tree};
use super::{BATCH_BYTES, Error, Host, MAX_QUEUED_BATCHES, MAX_QUEUED_OUTPUTS, car, transfer};
use crate::builder::{LEAF_HEAD, LeafKind, Node, leaf, symlink};
use crate::cids::CidBuilder;

/// Minimum size of a chunk that is hashed on a blocking thread. Smaller chunks are not worth the thread switch.
const MIN_OFFLOADED_BYTES: usize = 128 * 1024;

/// Upper bound on the number of chunks that are hashed concurrently, which is otherwise one per CPU core.
const MAX_HASHING: usize = 16;

fn max_hashing() -> usize {
    std::thread::available_parallelism().map_or(2, usize::from).clamp(2, MAX_HASHING)
}

/// Estimated memory use of an import, excluding its chunks.
const FIXED_BYTES: usize = 4 << 20;

/// Estimates the memory that an import needs in bytes, excluding the names of its entries.
pub fn memory_of(params: &AddParams) -> u64 {
    // With an invalid chunker, the import fails at its first file, so no memory is counted for chunks.
    let chunk = Chunker::parse(&params.chunker).map_or(0, Chunker::max);
    // Block batches are counted twice, because they queue both in the importer's channel and in the connection to the
    // slowest destination.
    let n_chunks = max_hashing() + 2 * MAX_QUEUED_BATCHES;
    (FIXED_BYTES + n_chunks * chunk.max(BATCH_BYTES)) as u64
}

/// Imports an upload: sends its blocks to the peers that `host` allocates, then pins its roots.
///
/// The stream yields an event for each file, symlink and directory, plus progress events if requested. An error is
/// always the last item. Dropping the stream cancels the import and rolls back the shard pins that it made.
pub fn import(
    params: AddParams,
    upload: Box<dyn Upload>,
    host: Arc<dyn Host>,
) -> BoxStream<'static, Result<AddedOutput, Error>> {
    import_shaped(params, Shape::default(), upload, host)
}

/// DAG options that Kubo's `add` command has but the cluster's add parameters lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    /// Blocks up to this size are inlined into identity CIDs.
    pub inline_limit: Option<usize>,
    /// Maximum number of links in a file node. Values below 2 are treated as 2.
    pub max_file_links: usize,
}

impl Default for Shape {
    fn default() -> Self {
        Self { inline_limit: None, max_file_links: MAX_LINKS }
    }
}

/// Like [`import`], but with a custom DAG shape.
pub fn import_shaped(
    params: AddParams,
    shape: Shape,
    upload: Box<dyn Upload>,
    host: Arc<dyn Host>,
) -> BoxStream<'static, Result<AddedOutput, Error>> {
    let (outputs, received) = mpsc::channel(MAX_QUEUED_OUTPUTS);
    let work = run(params, shape, upload, host, outputs);
    Import { work: Some(Box::pin(work)), outputs: received, failure: None }.boxed()
}

/// The event stream of an import. The import makes progress only while the stream is polled.
struct Import {
    work: Option<BoxFuture<'static, Result<(), Error>>>,
    outputs: mpsc::Receiver<AddedOutput>,
    failure: Option<Error>,
}

impl Stream for Import {
    type Item = Result<AddedOutput, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match self.outputs.poll_recv(cx) {
                Poll::Ready(Some(output)) => return Poll::Ready(Some(Ok(output))),
                // The import has finished and all its events have been delivered.
                Poll::Ready(None) if self.work.is_none() => {
                    return Poll::Ready(self.failure.take().map(Err));
                }
                Poll::Ready(None) | Poll::Pending => {}
            }
            match &mut self.work {
                Some(work) => match work.as_mut().poll(cx) {
                    Poll::Ready(result) => {
                        self.work = None;
                        self.failure = result.err();
                    }
                    // If polling the import sent an event, the event channel has already woken this task, so no event
                    // is missed.
                    Poll::Pending => return Poll::Pending,
                },
                None => return Poll::Pending,
            }
        }
    }
}

/// Runs the import and its block transfers concurrently. On failure, rolls back the pins made so far.
async fn run(
    params: AddParams,
    shape: Shape,
    upload: Box<dyn Upload>,
    host: Arc<dyn Host>,
    outputs: mpsc::Sender<AddedOutput>,
) -> Result<(), Error> {
    let (starts, started) = transfer::starts();
    let rollback = Arc::new(PinRollback::new(host.clone()));
    let sink = Sink::new(&params, &rollback, starts, outputs.clone());
    let mut import = pin!(import_and_pin(params, shape, upload, sink, outputs));
    let mut transfers = pin!(transfer::run(host, started));
    let mut transfers_ended = false;
    let result = loop {
        tokio::select! {
            result = &mut import => break result,
            () = &mut transfers, if !transfers_ended => transfers_ended = true,
        }
    };
    if result.is_err() {
        rollback.roll_back_from(0).await;
    }
    result
}

/// Reads the upload into the sink and pins the roots. The caller must poll the block transfers concurrently.
async fn import_and_pin(
    params: AddParams,
    shape: Shape,
    mut upload: Box<dyn Upload>,
    mut sink: Sink,
    outputs: mpsc::Sender<AddedOutput>,
) -> Result<(), Error> {
    if params.format == Format::Car {
        if params.wrap_with_directory {
            return Err(Error::car("cannot wrap a CAR file upload"));
        }
        let roots = car::read(&mut *upload, &mut sink, &outputs).await?;
        return sink.finish(&roots).await;
    }
    let mut importer = Importer::new(params, shape, sink, outputs)?;
    importer.read(&mut *upload).await?;
    importer.sink.finish(&importer.roots).await
}

/// The state of a running UnixFS import.
struct Importer {
    sink: Sink,
    outputs: mpsc::Sender<AddedOutput>,
    cids: CidBuilder,
    /// The parsed chunker, or its parse error. As in Go, the error is reported only when the first file arrives.
    chunker: Result<Chunker, Error>,
    layout: LayoutParam,
    max_file_links: usize,
    raw_leaves: bool,
    progress: bool,
    no_copy: bool,
    wrap: bool,
    walk: Walk,
    /// The open directories of the upload, outermost first, as IDs in the in-memory directory tree.
    dirs: Vec<Dir>,
    tree: Tree,
    /// The most recently written block. After a file or symlink is finished, this is that entry's root block.
    last: Option<Block>,
    extras: Extras,
    roots: Vec<Cid>,
    buffers: Pool,
    /// Number of chunks that may be hashed concurrently, at most [`MAX_HASHING`].
    max_hashing: usize,
}

/// The root CID and cumulative size of an imported entry.
struct Root {
    cid: Cid,
    tsize: u64,
}

impl Importer {
    fn new(
        params: AddParams,
        shape: Shape,
        sink: Sink,
        outputs: mpsc::Sender<AddedOutput>,
    ) -> Result<Self, Error> {
        let cids = CidBuilder::new(params.cid_version, &params.hash)?.with_inline(shape.inline_limit);
        Ok(Self {
            sink,
            outputs,
            extras: Extras::new(cids),
            cids,
            chunker: Chunker::parse(&params.chunker),
            layout: params.layout,
            max_file_links: shape.max_file_links.max(2),
            raw_leaves: params.raw_leaves,
            progress: params.progress,
            no_copy: params.no_copy,
            wrap: params.wrap_with_directory,
            walk: Walk::default(),
            dirs: Vec::new(),
            tree: Tree::default(),
            last: None,
            roots: Vec::new(),
            buffers: Pool::default(),
            max_hashing: max_hashing(),
        })
    }

    /// Imports all entries of the upload.
    async fn read(&mut self, upload: &mut dyn Upload) -> Result<(), Error> {
        while let Some(entry) = upload.next_entry().await? {
            debug_assert_eq!(self.dirs.len(), self.walk.depth(), "each open directory must have a tree ID");
            let path = paths::clean(&entry.path)?;
            loop {
                match self.walk.step(&path) {
                    Step::Leave => self.leave().await?,
                    Step::Enter => {
                        let (dir, is_new) = self.tree.child(self.dir(), self.walk.name())?;
                        self.dirs.push(dir);
                        if self.walk.depth() == 1 {
                            self.begin_root(&path, is_new).await?;
                        }
                        self.extras.directory(is_new, self.walk.depth(), self.wrap, &mut self.sink).await?;
                    }
                    Step::Entry(name) => {
                        self.import_entry(name, &path, entry, upload).await?;
                        break;
                    }
                    Step::Skip => break,
                }
            }
        }
        while self.walk.depth() > 0 {
            self.leave().await?;
        }
        if self.wrap {
            self.finish_directory(Dir::ROOT, Vec::new()).await?;
        } else if self.roots.is_empty() {
            return Err(if self.sink.needs_contiguous_roots() { Error::NoShard } else { Error::NoParts });
        }
        Ok(())
    }

    /// Closes the innermost open directory. A top-level directory is then written as a root, unless the whole upload is
    /// wrapped in a directory.
    async fn leave(&mut self) -> Result<(), Error> {
        let is_root = self.walk.depth() == 1 && !self.wrap;
        let path = if is_root { self.walk.name().to_vec() } else { Vec::new() };
        let dir = self.dir();
        self.walk.leave();
        self.dirs.pop();
        if is_root { self.finish_directory(dir, path).await } else { Ok(()) }
    }

    /// Returns the directory of the upload that is currently receiving entries.
    fn dir(&self) -> Dir {
        self.dirs.last().copied().unwrap_or(Dir::ROOT)
    }

    /// Imports one file, symlink or directory called `name` into the current directory of the upload.
    async fn import_entry(
        &mut self,
        name: Vec<u8>,
        path: &[Vec<u8>],
        entry: Entry,
        upload: &mut dyn Upload,
    ) -> Result<(), Error> {
        let (dir, is_new) = match entry.kind {
            EntryKind::Directory => self.tree.child(self.dir(), &name)?,
            EntryKind::File | EntryKind::Symlink(_) => (self.dir(), true),
        };
        if self.walk.depth() == 0 {
            self.begin_root(path, is_new).await?;
        }
        let root = match &entry.kind {
            EntryKind::Directory => {
                self.walk.enter(name, path);
                self.dirs.push(dir);
                self.extras.directory(is_new, self.walk.depth(), self.wrap, &mut self.sink).await?;
                return Ok(());
            }
            EntryKind::Symlink(target) => {
                let node = symlink(self.cids, target);
                let root = Root { cid: node.block.cid, tsize: node.tsize };
                self.put(node.block).await?;
                root
            }
            EntryKind::File => self.import_file(&name, &entry, upload).await?,
        };
        let is_single_file = !self.wrap && self.walk.depth() == 0 && self.extras.is_unused();
        self.extras.entry(&mut self.sink).await?;
        if self.wrap || self.walk.depth() > 0 {
            // An unnamed directory entry gets its CID as its name, as in Kubo.
            let link = if name.is_empty() { root.cid.to_string().into_bytes() } else { name.clone() };
            self.tree.insert(dir, &link, root.cid, root.tsize)?;
        } else {
            self.add_root(root.cid);
        }
        let path = paths::join(self.walk.names().chain([&name[..]]));
        self.report(&path, &root).await;
        if is_single_file && let Some(block) = self.last.take() {
            self.extras.after_single_file(block, root.tsize, &mut self.sink).await?;
        }
        Ok(())
    }

    /// Tells a sharded import that the blocks of a new root follow. Called before the first block of each top-level
    /// entry.
    async fn begin_root(&mut self, path: &[Vec<u8>], is_new: bool) -> Result<(), Error> {
        if self.wrap || !self.sink.needs_contiguous_roots() {
            return Ok(());
        }
        if !is_new {
            let name = path.first().map(|name| paths::text(name)).unwrap_or_default();
            return Err(Error::PartedDirectory(name));
        }
        self.sink.begin_root().await
    }

    /// Imports the content of a file.
    async fn import_file(
        &mut self,
        name: &[u8],
        entry: &Entry,
        upload: &mut dyn Upload,
    ) -> Result<Root, Error> {
        let chunker = self.chunker.clone()?;
        if self.no_copy && entry.abspath.as_ref().is_none_or(String::is_empty) {
            return Err(Error::MissingPath);
        }
        // Paths in progress events omit their first component. Go: `adder/ipfsadd`.
        let skipped = usize::from(!self.wrap);
        let progress_name = paths::text(&paths::join(
            self.walk.names().chain([name]).skip(skipped).collect::<Vec<_>>().into_iter(),
        ));
        let mut layout = match self.layout {
            LayoutParam::Balanced => Layout::Balanced(Balanced::with_width(self.cids, self.max_file_links)),
            LayoutParam::Trickle => Layout::Trickle(Trickle::with_width(self.cids, self.max_file_links)),
        };
        let kind = if self.raw_leaves { LeafKind::Raw } else { layout.leaf_kind() };
        let mut chunks = Chunks::new(upload, chunker, self.buffers.clone(), self.progress);
        let mut buffer = Buffer::default();
        let mut hashing = VecDeque::with_capacity(self.max_hashing);
        loop {
            match chunks.next(&mut buffer).await? {
                Next::Chunk(chunk) => {
                    if hashing.len() == self.max_hashing {
                        self.push_oldest(&mut layout, &mut hashing).await?;
                    }
                    debug_assert!(hashing.len() < self.max_hashing, "too many chunks are being hashed");
                    hashing.push_back(PendingLeaf::start(kind, self.cids, chunk));
                }
                Next::Progress(bytes) => self.report_progress(&progress_name, bytes).await,
                Next::End => break,
            }
        }
        while !hashing.is_empty() {
            self.push_oldest(&mut layout, &mut hashing).await?;
        }
        let mut nodes = Vec::new();
        let finished = layout.finish(&mut nodes);
        self.put_all(nodes).await?;
        let Some(Finished { cid, tsize, reads_at_end }) = finished else {
            buffer = Buffer::default();
            buffer.resize(LEAF_HEAD, 0);
            let node = leaf(kind, self.cids, buffer);
            let root = Root { cid: node.block.cid, tsize: node.tsize };
            self.put(node.block).await?;
            return Ok(root);
        };
        if self.progress && chunks.ended_on_chunk_boundary() {
            for _ in 0..reads_at_end {
                self.report_progress(&progress_name, chunks.n_bytes()).await;
            }
        }
        Ok(Root { cid, tsize })
    }

    /// Waits until the oldest pending leaf is hashed, and adds it to the file's DAG. Sends any inner nodes that are now
    /// complete, and then the leaf.
    async fn push_oldest(
        &mut self,
        layout: &mut Layout,
        hashing: &mut VecDeque<PendingLeaf>,
    ) -> Result<(), Error> {
        let Some(oldest) = hashing.pop_front() else { return Ok(()) };
        let leaf = oldest.finish().await?;
        let mut nodes = Vec::new();
        layout.push(&leaf, &mut nodes);
        self.put_all(nodes).await?;
        self.put(leaf.block).await
    }

    async fn put_all(&mut self, nodes: Vec<Node>) -> Result<(), Error> {
        for node in nodes {
            self.put(node.block).await?;
        }
        Ok(())
    }

    async fn put(&mut self, block: Block) -> Result<(), Error> {
        self.last = Some(block.clone());
        self.sink.put(block).await
    }

    /// Writes the directory `dir` at `path` and all its subdirectories, children first, and records `dir` as a root.
    async fn finish_directory(&mut self, dir: Dir, path: Vec<u8>) -> Result<(), Error> {
        self.extras.entry(&mut self.sink).await?;
        // The tree is moved out of `self` only temporarily, because a later part of the upload may add to the same
        // directory.
        let tree = std::mem::take(&mut self.tree);
        let mut nodes = DirectoryNodes::new(&tree, dir, path, self.cids);
        let mut to_resend = nodes.is_chain().then(Vec::new);
        let mut root = None;
        while let Some(step) = nodes.next()? {
            match step {
                DirectoryStep::Node(node) => self.put(node.block).await?,
                DirectoryStep::Directory { path, root: node, is_sharded } => {
                    let top = Root { cid: node.block.cid, tsize: node.tsize };
                    to_resend = to_resend.filter(|_| !is_sharded);
                    if let Some(to_resend) = &mut to_resend {
                        to_resend.push(node.block.clone());
                    }
                    self.put(node.block).await?;
                    self.report(&path, &top).await;
                    root = Some(top.cid);
                }
            }
        }
        drop(nodes);
        self.tree = tree;
        extras::resend_chain(&to_resend.unwrap_or_default(), &mut self.sink).await?;
        if let Some(cid) = root {
            self.add_root(cid);
        }
        Ok(())
    }

    fn add_root(&mut self, cid: Cid) {
        self.sink.set_root(cid);
        if self.roots.last() != Some(&cid) {
            self.roots.push(cid);
        }
    }

    /// Reports a finished entry to the client. A send error is ignored, because dropping the event stream also cancels
    /// the import.
    async fn report(&self, path: &[u8], root: &Root) {
        let output = AddedOutput {
            name: paths::text(path),
            cid: Some(root.cid),
            bytes: 0,
            size: root.tsize,
            allocations: self.sink.allocations(),
        };
        let _ = self.outputs.send(output).await;
    }

    async fn report_progress(&self, name: &str, bytes: u64) {
        let output = AddedOutput { name: name.to_string(), bytes, ..AddedOutput::default() };
        let _ = self.outputs.send(output).await;
    }
}

/// A leaf that is being hashed.
enum PendingLeaf {
    Done(Node),
    Offloaded(JoinHandle<Node>),
}

impl PendingLeaf {
    fn start(kind: LeafKind, cids: CidBuilder, chunk: Buffer) -> Self {
        if chunk.len() < MIN_OFFLOADED_BYTES {
            Self::Done(leaf(kind, cids, chunk))
        } else {
            Self::Offloaded(tokio::task::spawn_blocking(move || leaf(kind, cids, chunk)))
        }
    }

    async fn finish(self) -> Result<Node, Error> {
        match self {
            Self::Done(node) => Ok(node),
            Self::Offloaded(task) => task.await.map_err(|_| Error::Interrupted),
        }
    }
}
