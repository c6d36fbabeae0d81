//! Drives an import: turns entries into DAG nodes, writes the nodes to the sink and reports events
//! to the client.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, LazyLock};

use cluster_types::api::{self, Entry, EntryKind, Upload};
use cluster_types::{
    AddParams, AddedOutput, Block, Cid, DirectoryLimits, FileKind, FileMetadata, Format,
    ImportEvent, ImportOptions, Imported, Layout as LayoutParam,
};
use futures::stream::{BoxStream, StreamExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::buffer::{Buffer, Pool};
use super::chunker::{Chunker, Chunks, Next};
use super::describe::Describer;
use super::directory::{DirectoryNodes, Step as DirectoryStep};
use super::event_stream::Import;
use super::extras::{self, Extras};
use super::layout::{Balanced, Layout, Trickle};
use super::meter::Meter;
use super::omission::{self, Reason};
use super::paths::{self, Step, Walk};
use super::placement::PinRollback;
use super::sink::Sink;
use super::tree::{Dir, Tree};
use super::{BATCH_BYTES, Error, Host, MAX_QUEUED_BATCHES, MAX_QUEUED_OUTPUTS, car, transfer};
use crate::builder::{LEAF_HEAD, LeafKind, Node, leaf, symlink, with_metadata};
use crate::cids::CidBuilder;
use crate::names;

/// Minimum size of a chunk that is hashed on a blocking thread. Smaller chunks are not worth the
/// thread switch.
const MIN_OFFLOADED_BYTES: usize = 128 * 1024;

/// Upper bound on the number of chunks that are hashed concurrently, which is otherwise one per CPU
/// core.
const MAX_HASHING: usize = 16;

fn max_hashing() -> usize {
    // Counting the cores reads several cgroup files, which takes longer than importing a small
    // file.
    static N_CORES: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(2, usize::from));
    (*N_CORES).clamp(2, MAX_HASHING)
}

/// The mode that Kubo reports for every symbolic link: Go's symlink bit and all permissions.
const SYMLINK_MODE: u32 = (1 << 27) | 0o777;

/// Estimated memory use of an import, excluding its chunks.
const FIXED_BYTES: usize = 4 << 20;

/// The memory of a root until it is pinned: its CID, its description and its guard.
const ROOT_BYTES: usize = 1024;

/// Estimates the memory that an import needs at full speed, excluding the names of its entries.
pub fn memory_of(params: &AddParams) -> u64 {
    // With an invalid chunker, the import fails at its first file, so no memory is counted for
    // chunks.
    let chunk = Chunker::parse(&params.chunker).map_or(0, Chunker::max);
    // Block batches are counted twice, because they queue both in the importer's channel and in the
    // connection to the slowest destination.
    let n_chunks = max_hashing() + 2 * MAX_QUEUED_BATCHES;
    (FIXED_BYTES + n_chunks * chunk.max(BATCH_BYTES)) as u64
}

/// Imports an upload: sends its blocks to the peers that `host` allocates, then pins its roots.
///
/// The stream yields an event for each file, symlink and directory, plus progress events if
/// requested. An error is always the last item. Dropping the stream cancels the import and rolls
/// back the shard pins that it made. With `only_hash`, `host` only limits the memory.
pub fn import(
    params: AddParams,
    options: ImportOptions,
    upload: Box<dyn Upload>,
    host: Arc<dyn Host>,
) -> BoxStream<'static, Result<ImportEvent, Error>> {
    let (outputs, received) = mpsc::channel(MAX_QUEUED_OUTPUTS);
    Import::new(
        Box::pin(run(params, options, upload, host, outputs)),
        received,
    )
    .boxed()
}

/// Runs the import and its block transfers concurrently. On failure, rolls back the pins made so
/// far.
async fn run(
    params: AddParams,
    options: ImportOptions,
    upload: Box<dyn Upload>,
    host: Arc<dyn Host>,
    outputs: mpsc::Sender<ImportEvent>,
) -> Result<(), Error> {
    let (starts, started) = transfer::starts();
    let rollback = Arc::new(PinRollback::new(host.clone()));
    let sink = Sink::new(&params, &options, &rollback, starts, outputs.clone());
    let describer = Describer::new((!options.only_hash).then(|| host.clone()));
    let meter = Meter::new(&host);

    let mut import = pin!(import_and_pin(
        params, options, upload, sink, describer, meter, outputs
    ));
    // The transfers are cancelled before the rollback. Otherwise a destination would take its
    // stream for complete, and protect those blocks until their pin arrives.
    let result = {
        let mut transfers = pin!(transfer::run(host, started));
        let mut transfers_ended = false;
        loop {
            tokio::select! {
                result = &mut import => break result,
                () = &mut transfers, if !transfers_ended => transfers_ended = true,
            }
        }
    };

    if result.is_err() {
        rollback.roll_back_from(0).await;
    }
    result
}

/// Reads the upload into the sink and pins the roots. The caller must poll the block transfers
/// concurrently.
async fn import_and_pin(
    params: AddParams,
    options: ImportOptions,
    mut upload: Box<dyn Upload>,
    mut sink: Sink,
    describer: Describer,
    meter: Meter,
    outputs: mpsc::Sender<ImportEvent>,
) -> Result<(), Error> {
    if params.format == Format::Car {
        if params.wrap_with_directory {
            return Err(Error::car("cannot wrap a CAR file upload"));
        }

        // A sharded upload refuses an incomplete file by itself.
        let reports_gaps = !params.no_pin && !params.shard;
        let roots = car::read(&mut *upload, &mut sink, meter, &outputs, reports_gaps).await?;
        return sink.finish(&roots).await;
    }

    let mut importer = Importer::new(params, options, sink, describer, meter, outputs)?;
    importer.read(&mut *upload).await?;
    importer.sink.finish(&importer.roots).await
}

/// The state of a running UnixFS import.
struct Importer {
    sink: Sink,
    describer: Describer,
    meter: Meter,
    /// The length of the longest path of the upload. Each queued event may have one.
    max_path_bytes: usize,
    outputs: mpsc::Sender<ImportEvent>,
    cids: CidBuilder,
    /// The parsed chunker, or its parse error. As in Go, the error is reported only when the first
    /// file arrives.
    chunker: Result<Chunker, Error>,
    layout: LayoutParam,
    options: ImportOptions,
    /// The metadata that was uploaded with the current top-level entry. It stays empty if the
    /// upload is wrapped.
    root_metadata: FileMetadata,
    /// The innermost open directory, if it is new and no part of the upload has been inside it.
    childless: Option<Dir>,
    raw_leaves: bool,
    progress: bool,
    no_copy: bool,
    wrap: bool,
    walk: Walk,
    /// The open directories of the upload, outermost first, as IDs in the in-memory directory tree.
    dirs: Vec<Dir>,
    tree: Tree,
    /// The most recently written block. After a file or symlink is finished, this is that entry's
    /// root block.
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
    kind: FileKind,
    /// The length of a file. For other kinds it equals `tsize`.
    size: u64,
}

impl Root {
    const fn of(node: &Node, kind: FileKind) -> Self {
        Self {
            cid: node.block.cid,
            tsize: node.tsize,
            kind,
            size: node.tsize,
        }
    }
}

impl Importer {
    fn new(
        params: AddParams,
        options: ImportOptions,
        sink: Sink,
        describer: Describer,
        meter: Meter,
        outputs: mpsc::Sender<ImportEvent>,
    ) -> Result<Self, Error> {
        let cids =
            CidBuilder::new(params.cid_version, &params.hash)?.with_inline(options.inline_limit);
        // The embedded node can still import such blocks, because an archive may have them.
        if names::hash_code(&params.hash.to_lowercase()) == Some(names::SHAKE_128) {
            return Err(api::Error::internal(names::INSECURE_HASH).into());
        }

        for limits in [Some(options.directories), options.root_directory]
            .into_iter()
            .flatten()
        {
            let fanout = i64::try_from(limits.hamt_fanout).unwrap_or(i64::MAX);
            DirectoryLimits::check_fanout(fanout).map_err(api::Error::bad_request)?;
        }

        let mut tree = Tree::default();
        if params.wrap_with_directory {
            tree.set_metadata(Dir::ROOT, options.metadata);
        }
        Ok(Self {
            sink,
            describer,
            meter,
            max_path_bytes: 0,
            outputs,
            extras: Extras::new(cids),
            cids,
            chunker: Chunker::parse(&params.chunker),
            layout: params.layout,
            options,
            root_metadata: FileMetadata::default(),
            childless: None,
            raw_leaves: params.raw_leaves,
            progress: params.progress,
            no_copy: params.no_copy,
            wrap: params.wrap_with_directory,
            walk: Walk::default(),
            dirs: Vec::new(),
            tree,
            last: None,
            roots: Vec::new(),
            buffers: Pool::default(),
            max_hashing: max_hashing(),
        })
    }

    /// Imports all entries of the upload.
    async fn read(&mut self, upload: &mut dyn Upload) -> Result<(), Error> {
        self.charge(0).await?;
        while let Some(entry) = upload.next_entry().await? {
            self.max_path_bytes = self.max_path_bytes.max(entry.path.len());
            self.charge(0).await?;

            debug_assert_eq!(
                self.dirs.len(),
                self.walk.depth(),
                "each open directory must have a tree ID"
            );
            self.place_entry(entry, upload).await?;
        }

        while self.walk.depth() > 0 {
            self.leave().await?;
        }

        if self.wrap {
            self.finish_directory(Dir::ROOT, Vec::new()).await?;
            return Ok(());
        }
        if !self.roots.is_empty() {
            Ok(())
        } else if self.sink.needs_contiguous_roots() {
            Err(Error::NoShard)
        } else {
            Err(Error::NoParts)
        }
    }

    /// Waits until the import may hold what it has, and `n_bytes` more.
    async fn charge(&mut self, n_bytes: usize) -> Result<(), Error> {
        let n_event_bytes = MAX_QUEUED_OUTPUTS * self.max_path_bytes;
        let n_buffer_bytes = n_bytes + n_event_bytes + self.buffers.n_idle_bytes();
        let n_entry_bytes = self.tree.n_bytes() + self.roots.len() * ROOT_BYTES;
        self.meter.charge(n_buffer_bytes, n_entry_bytes).await
    }

    /// Closes and opens directories until the parent of `entry` is the innermost one, and imports
    /// the entry.
    async fn place_entry(&mut self, entry: Entry, upload: &mut dyn Upload) -> Result<(), Error> {
        let path = paths::clean(&entry.path)?;
        loop {
            match self.walk.step(&path) {
                Step::Leave => self.leave().await?,
                Step::Enter => self.enter_implied(&path).await?,
                Step::Entry(name) => return self.import_entry(name, &path, entry, upload).await,
                Step::BelowFile => {
                    return omission::check(upload, &entry, Reason::IsBelowFile).await;
                }
            }
        }
    }

    /// Opens the directory that the walk has just entered, which has no part of its own.
    async fn enter_implied(&mut self, path: &[Vec<u8>]) -> Result<(), Error> {
        let (dir, is_new) = self.tree.child(self.dir(), self.walk.name())?;
        self.dirs.push(dir);
        self.childless = None;
        if is_new {
            self.tree.set_metadata(dir, self.options.metadata);
        }

        if self.walk.depth() == 1 {
            self.root_metadata = FileMetadata::default();
            self.begin_root(path, is_new).await?;
        }
        self.extras
            .directory(is_new, self.walk.depth(), self.wrap, &mut self.sink)
            .await
    }

    /// Closes the innermost open directory. A top-level directory is then written as a root, unless
    /// the whole upload is wrapped in a directory.
    async fn leave(&mut self) -> Result<(), Error> {
        let is_root = self.walk.depth() == 1 && !self.wrap;
        let path = if is_root {
            self.walk.name().to_vec()
        } else {
            Vec::new()
        };

        let dir = self.dir();
        self.walk.leave();
        self.dirs.pop();

        let is_childless = self.childless.take() == Some(dir);
        if is_childless && !is_root && !self.options.empty_dirs {
            self.tree.remove_if_last(dir);
        }

        if is_root {
            self.finish_directory(dir, path).await
        } else {
            Ok(())
        }
    }

    /// Returns the directory of the upload that is currently receiving entries.
    fn dir(&self) -> Dir {
        self.dirs.last().copied().unwrap_or(Dir::ROOT)
    }

    /// Imports one file, symlink or directory called `name` into the current directory of the
    /// upload.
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

        let is_root = self.walk.depth() == 0 && !self.wrap;
        // Reading the metadata takes time, so it is skipped for entries that neither store nor
        // report it.
        let is_needed = is_root || self.options.preserve_mode || self.options.preserve_mtime;
        let sent = if is_needed {
            upload.metadata()
        } else {
            FileMetadata::default()
        };
        let metadata = self.options.stored_metadata(sent);

        if is_root {
            let is_symlink = matches!(entry.kind, EntryKind::Symlink(_));
            self.root_metadata = FileMetadata {
                mode: if is_symlink { SYMLINK_MODE } else { sent.mode },
                ..sent
            };
            self.begin_root(path, is_new).await?;
        }

        self.childless = (entry.kind == EntryKind::Directory && is_new).then_some(dir);
        let root = match &entry.kind {
            EntryKind::Directory => {
                omission::check(upload, &entry, Reason::IsDirectory).await?;

                if is_new || (is_root && name.is_empty()) {
                    self.tree.set_metadata(dir, metadata);
                }
                self.walk.enter(name, path);
                self.dirs.push(dir);
                self.extras
                    .directory(is_new, self.walk.depth(), self.wrap, &mut self.sink)
                    .await?;
                return Ok(());
            }
            EntryKind::Symlink(target) => {
                let node = symlink(self.cids, target);
                let metadata = FileMetadata {
                    mode: 0,
                    ..metadata
                };
                self.put_root(node, FileKind::Symlink, metadata).await?
            }
            EntryKind::File => self.import_file(&name, &entry, metadata, upload).await?,
        };

        self.attach_file(dir, &name, &root, is_root).await
    }

    /// Links an imported file or symlink into `dir`, or records it as a root, and reports it.
    async fn attach_file(
        &mut self,
        dir: Dir,
        name: &[u8],
        root: &Root,
        is_root: bool,
    ) -> Result<(), Error> {
        let is_single_file = is_root && self.extras.is_unused();
        self.extras.entry(&mut self.sink).await?;

        if self.wrap || self.walk.depth() > 0 {
            // An unnamed directory entry gets its CID as its name, as in Kubo.
            let link = if name.is_empty() {
                root.cid.to_string().into_bytes()
            } else {
                name.to_vec()
            };
            if self.options.unique_names && self.tree.has_other_file(dir, &link, &root.cid) {
                return Err(Error::EntryExists);
            }
            self.tree.insert(dir, &link, root.cid, root.tsize)?;
        } else {
            self.add_root(root.cid);
        }

        let path = paths::join(self.walk.names().chain([name]));
        self.report(&path, root, Imported::File, is_root).await;
        if is_single_file && let Some(block) = self.last.take() {
            self.extras
                .after_single_file(block, root.tsize, &mut self.sink)
                .await?;
        }
        Ok(())
    }

    /// Tells a sharded import that the blocks of a new root follow. Called before the first block
    /// of each top-level entry.
    async fn begin_root(&mut self, path: &[Vec<u8>], is_new: bool) -> Result<(), Error> {
        if self.wrap || !self.sink.needs_contiguous_roots() {
            return Ok(());
        }
        if !is_new {
            let name = path
                .first()
                .map(|name| paths::text(name))
                .unwrap_or_default();
            return Err(Error::PartedDirectory(name));
        }
        self.sink.begin_root().await
    }

    /// Imports the content of a file.
    async fn import_file(
        &mut self,
        name: &[u8],
        entry: &Entry,
        metadata: FileMetadata,
        upload: &mut dyn Upload,
    ) -> Result<Root, Error> {
        let chunker = self.chunker.clone()?;
        if self.no_copy && entry.abspath.as_ref().is_none_or(String::is_empty) {
            return Err(Error::MissingPath);
        }

        let progress_name = self.progress_name(name);

        let width = self.options.max_file_links.max(2);
        let mut layout = match self.layout {
            LayoutParam::Balanced => Layout::Balanced(Balanced::new(self.cids, width)),
            LayoutParam::Trickle => Layout::Trickle(Trickle::new(self.cids, width)),
        };
        let kind = if self.raw_leaves {
            LeafKind::Raw
        } else {
            layout.leaf_kind()
        };

        let mut chunks = Chunks::new(upload, chunker, self.buffers.clone(), self.progress);
        let mut buffer = Buffer::default();
        let mut hashing = VecDeque::with_capacity(self.max_hashing);
        loop {
            self.charge((hashing.len() + 1) * chunker.max()).await?;
            match chunks.next(&mut buffer).await? {
                Next::Chunk(chunk) => {
                    if hashing.len() == self.max_hashing {
                        self.push_oldest(&mut layout, &mut hashing).await?;
                    }
                    debug_assert!(
                        hashing.len() < self.max_hashing,
                        "too many chunks are being hashed"
                    );
                    hashing.push_back(PendingLeaf::start(kind, self.cids, chunk));
                }
                Next::Progress(bytes) => self.report_progress(&progress_name, bytes).await,
                Next::End => break,
            }
        }

        // The only leaf of a balanced file is its root, so it is held back until it has its
        // metadata.
        let mut only_leaf = None;
        if self.layout == LayoutParam::Balanced
            && hashing.len() == 1
            && let Some(pending) = hashing.pop_front()
        {
            let leaf = pending.finish().await?;
            layout.push(&leaf, &mut Vec::new());
            only_leaf = Some(leaf);
        }
        while !hashing.is_empty() {
            self.push_oldest(&mut layout, &mut hashing).await?;
        }

        let mut nodes = Vec::new();
        let reads_at_end = layout
            .finish(&mut nodes)
            .map_or(0, |finished| finished.reads_at_end);
        let root = nodes.pop().or(only_leaf).unwrap_or_else(|| {
            let mut empty = Buffer::default();
            empty.resize(LEAF_HEAD, 0);
            leaf(kind, self.cids, empty)
        });

        self.put_all(nodes).await?;
        let root = self.put_root(root, FileKind::File, metadata).await?;

        if self.progress && chunks.ended_on_chunk_boundary() {
            for _ in 0..reads_at_end {
                self.report_progress(&progress_name, chunks.n_bytes()).await;
            }
        }
        Ok(Root {
            size: chunks.n_bytes(),
            ..root
        })
    }

    /// Returns the path of the file `name` in progress events. By default it omits its first
    /// component. Go: `adder/ipfsadd`.
    fn progress_name(&self, name: &[u8]) -> String {
        let n_skipped = usize::from(!self.wrap && !self.options.full_progress_paths);
        let names = self.walk.names().chain([name]).skip(n_skipped);
        paths::text(&paths::join(names))
    }

    /// Adds the metadata of a file or symlink to its root node, and sends that node.
    async fn put_root(
        &mut self,
        node: Node,
        kind: FileKind,
        metadata: FileMetadata,
    ) -> Result<Root, Error> {
        let mode = Some(metadata.permissions()).filter(|mode| *mode != 0);
        let node = with_metadata(self.cids, node, mode, metadata.mtime);
        let root = Root::of(&node, kind);
        self.put(node.block).await?;
        Ok(root)
    }

    /// Waits until the oldest pending leaf is hashed, and adds it to the file's DAG. Sends any
    /// inner nodes that are now complete, and then the leaf.
    async fn push_oldest(
        &mut self,
        layout: &mut Layout,
        hashing: &mut VecDeque<PendingLeaf>,
    ) -> Result<(), Error> {
        let Some(oldest) = hashing.pop_front() else {
            return Ok(());
        };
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
        self.sink.put(self.meter.track(block)).await
    }

    /// Writes the directory `dir` at `path` and all its subdirectories, children first, and records
    /// `dir` as a root.
    async fn finish_directory(&mut self, dir: Dir, path: Vec<u8>) -> Result<(), Error> {
        self.extras.entry(&mut self.sink).await?;

        // The tree is moved out of `self` only temporarily, because a later part of the upload may
        // add to the same directory.
        let tree = std::mem::take(&mut self.tree);
        let n_tree_bytes = tree.n_bytes();
        let root_path_len = path.len();
        let mut nodes = DirectoryNodes::new(&tree, dir, path, self.cids, &self.options)?;
        let mut to_resend = nodes.is_chain().then(Vec::new);
        let mut root = None;

        while let Some(step) = nodes.next()? {
            self.charge(n_tree_bytes).await?;
            match step {
                DirectoryStep::Node(node) => self.put(node.block).await?,
                DirectoryStep::Directory {
                    path,
                    root: node,
                    is_sharded,
                } => {
                    let top = Root::of(&node, FileKind::Directory);
                    if is_sharded {
                        to_resend = None;
                    }
                    if let Some(to_resend) = &mut to_resend {
                        to_resend.push(node.block.clone());
                    }

                    self.put(node.block).await?;
                    let is_root = path.len() == root_path_len;
                    self.report(&path, &top, Imported::Directory, is_root).await;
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

    /// Reports a finished entry to the client.
    async fn report(&mut self, path: &[u8], root: &Root, subject: Imported, is_root: bool) {
        if is_root {
            self.describer
                .on_root(path, root.cid, root.kind, root.size, root.tsize);
        } else {
            self.describer.on_entry(path);
        }

        let output = AddedOutput {
            name: paths::text(path),
            cid: Some(root.cid),
            bytes: 0,
            size: root.tsize,
            allocations: self.sink.allocations(),
        };
        self.send(ImportEvent::new(output, subject, is_root)).await;
    }

    async fn report_progress(&self, name: &str, bytes: u64) {
        let output = AddedOutput {
            name: name.to_string(),
            bytes,
            ..AddedOutput::default()
        };
        self.send(ImportEvent::new(output, Imported::Other, false))
            .await;
    }

    /// Sends an event. A send error is ignored, because dropping the event stream also cancels the
    /// import.
    async fn send(&self, mut event: ImportEvent) {
        event.root_metadata = self.root_metadata;
        let _ = self.outputs.send(event).await;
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
