//! The `refs` and `refs/local` endpoints, which list the links of a DAG and all stored blocks.

use std::sync::Arc;

use blockstore::gc;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::Cid;
use cluster_types::go::query::lossy;
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::Encoder;
use futures::stream;
use ipld::pb::PbLink;
use ipld::read::walk::{Fingerprint, LinkList, MAX_VISITED, Visited, Walk};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::pin::root_of;
use crate::content::source::Source;
use crate::error::Error;
use crate::{Core, blocking};

/// Number of buffered output rows. It is small, because one task both produces and consumes the
/// rows, and a row can be as large as a block.
const MAX_QUEUED: usize = 4;
/// Maximum length of the `format` option of `refs`.
const MAX_FORMAT_BYTES: usize = 4096;
/// Maximum total size of the link names that replace the `<linkname>` placeholders in one output
/// row of `refs`.
const MAX_NAME_BYTES: usize = 4 << 20;

#[derive(Serialize)]
struct Ref {
    #[serde(rename = "Ref")]
    text: String,
    #[serde(rename = "Err")]
    err: String,
}

fn row(text: String) -> Ref {
    Ref {
        text,
        err: String::new(),
    }
}

/// State of the DAG traversal that produces the output of `refs`.
struct Writer {
    source: Source,
    encoder: Encoder,
    /// Template of an output row, with the placeholders `<src>`, `<dst>` and `<linkname>`.
    format: String,
    unique: bool,
    max_depth: i64,
    seen: Visited<i64>,
    deadline: Option<Instant>,
}

/// The parent DAG node of a link that has not been visited yet.
#[derive(Clone)]
struct Parent {
    /// The parent's CID as text, present only if the format uses `<src>`.
    text: Option<Arc<str>>,
    /// The depth in the DAG at which this node's children are.
    depth: i64,
}

impl Writer {
    /// Sends a row for each link below `root`. Stops early if the client disconnects.
    async fn write(
        &mut self,
        root: Cid,
        rows: &mpsc::Sender<Result<Ref, Failure>>,
    ) -> Result<(), Error> {
        let mut walk = Walk::new(self.source.reader());
        self.open(&mut walk, &PbLink::unnamed(root, None), 1, true)
            .await?;

        while let Some((link, parent)) = walk.next().await? {
            let (goes_deeper, writes) = self.visit(&link.cid, parent.depth)?;
            if goes_deeper || writes {
                // The target block is loaded first, so that only available blocks are listed.
                self.open(&mut walk, &link, parent.depth + 1, goes_deeper)
                    .await?;
            }
            if writes {
                rows.send(Ok(self.edge(&parent, &link)?))
                    .await
                    .map_err(|_| Error::Stopped)?;
            }
        }

        Ok(())
    }

    /// Loads a DAG node, and visits its links next if `goes_deeper`. Fails if the call's deadline
    /// passes first.
    async fn open(
        &self,
        walk: &mut Walk<Parent>,
        node: &PbLink,
        depth: i64,
        goes_deeper: bool,
    ) -> Result<(), Error> {
        // A block either gives a row, or has been reached at a smaller depth than before.
        self.source.record_progress();

        let text = self
            .format
            .contains("<src>")
            .then(|| self.text(node).into());
        let cid = node.cid;
        let parent = Parent { text, depth };
        let links = walk.descend(cid, move |block| {
            let mut links = LinkList::new();
            let mut add = |link: PbLink| {
                if goes_deeper {
                    links.push(&link, parent.clone())
                } else {
                    Ok(())
                }
            };
            ipld::each_link(&cid, &block, &mut add)?;
            Ok(((), links))
        });

        let Some(deadline) = self.deadline else {
            return Ok(links.await?);
        };
        let late = |_| Error::message(Failure::deadline().to_string());
        Ok(tokio::time::timeout_at(deadline, links)
            .await
            .map_err(late)??)
    }

    /// Returns whether to descend into a CID, and whether to list it. Go: Kubo `commands/refs.go`,
    /// `visit`.
    fn visit(&mut self, cid: &Cid, depth: i64) -> Result<(bool, bool), Error> {
        let is_bounded = self.max_depth >= 0;
        if is_bounded && depth > self.max_depth {
            return Ok((false, false));
        }

        let goes_deeper = !(is_bounded && depth == self.max_depth);
        if !self.unique {
            return Ok((goes_deeper, true));
        }

        let fingerprint = Fingerprint::of(cid);
        let earlier_depth = self.seen.get(fingerprint);
        if earlier_depth.is_some_and(|earlier| !is_bounded || earlier <= depth) {
            return Ok((false, false));
        }

        let is_new = self.seen.insert(fingerprint, depth)?;
        Ok((goes_deeper, is_new))
    }

    fn text(&self, link: &PbLink) -> String {
        self.encoder.link(&link.cid, link.long_cid.as_deref())
    }

    fn edge(&self, parent: &Parent, link: &PbLink) -> Result<Ref, Error> {
        let n_bytes = self.format.matches("<linkname>").count() * link.name.len();
        if n_bytes > MAX_NAME_BYTES {
            let cid = link.cid;
            return Err(Error::message(format!(
                "the names in the row of {cid} have {n_bytes} bytes, the limit is {MAX_NAME_BYTES}"
            )));
        }

        let text = self
            .format
            .replace("<src>", parent.text.as_deref().unwrap_or_default());
        let text = text.replace("<dst>", &self.text(link));
        Ok(row(text.replace("<linkname>", &lossy(&link.name))))
    }
}

/// Handles the `refs` endpoint.
pub(super) async fn refs(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let mut max_depth = call.number("max-depth").unwrap_or(-1);
    if !call.flag("recursive") {
        max_depth = 1;
    }

    let mut format = call.text("format").to_owned();
    if format.len() > MAX_FORMAT_BYTES {
        return Err(Failure::new(format!(
            "the format has {} bytes, the limit is {MAX_FORMAT_BYTES}",
            format.len()
        )));
    }
    if call.flag("edges") {
        if format != "<dst>" {
            return Err(Failure::new(
                "using format argument with edges is not allowed",
            ));
        }
        format = "<src> -> <dst>".to_owned();
    }

    let source = core.source(call.is_offline());
    let mut writer = Writer {
        source: source.clone(),
        encoder: call.encoder()?,
        format,
        unique: call.flag("unique"),
        max_depth,
        seen: Visited::with_limit(MAX_VISITED),
        deadline: call.deadline,
    };

    let mut roots = Vec::new();
    for arg in call.take_args().await? {
        roots.push(root_of(&source, &arg).await?);
    }

    let rows = async_rows(move |rows| async move {
        for root in roots {
            let Err(cause) = writer.write(root, &rows).await else {
                continue;
            };

            // A traversal error is sent as a row, and the call itself succeeds. Go: Kubo
            // `WriteRefs`.
            let row = Ref {
                text: String::new(),
                err: cause.to_string(),
            };
            if rows.send(Ok(row)).await.is_err() {
                break;
            }
        }
        Ok(())
    });
    Ok(Reply::many(rows))
}

/// Turns a future that sends rows into a stream. Polling the stream drives the future, and dropping
/// it cancels the future.
pub(super) fn async_rows<T, F, W>(
    work: W,
) -> impl futures::Stream<Item = Result<T, Failure>> + Send + 'static
where
    T: Send + 'static,
    W: FnOnce(mpsc::Sender<Result<T, Failure>>) -> F,
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let (rows, received) = mpsc::channel(MAX_QUEUED);
    let work: futures::future::BoxFuture<'static, Result<(), Failure>> = Box::pin(work(rows));

    stream::unfold(
        (Some(work), received, None),
        |(mut work, mut received, mut failure)| async move {
            loop {
                let Some(running) = &mut work else {
                    // The producer has finished, so its buffered rows are drained before its
                    // failure is reported.
                    if let Some(row) = received.recv().await {
                        return Some((row, (work, received, failure)));
                    }
                    let failure = failure.take()?;
                    return Some((Err(failure), (work, received, None)));
                };

                tokio::select! {
                    biased;
                    Some(row) = received.recv() => return Some((row, (work, received, failure))),
                    done = running => {
                        failure = done.err();
                        work = None;
                    }
                }
            }
        },
    )
}

/// Handles the `refs/local` endpoint.
pub(super) async fn local(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let encoder = call.encoder()?;
    let repo = core.repo.clone();
    let rows = async_rows(move |rows| async move {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let repo = repo.clone();
            let from = after.take();
            let page = blocking(move || Ok(repo.blocks_after(from.as_deref())?)).await?;

            let Some((last, _)) = page.last() else {
                return Ok(());
            };
            after = Some(last.clone());
            for cid in page.iter().filter_map(|(key, _)| gc::raw_cid(key)) {
                if rows.send(Ok(row(encoder.text(&cid)))).await.is_err() {
                    return Ok(());
                }
            }
        }
    });
    Ok(Reply::many(rows))
}
