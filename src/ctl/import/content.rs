//! Content that ctl passes on to the peer, from an HTTP gateway or from CAR files. The cluster
//! needs no IPFS network for it.
//!
//! The stream of a pin ends with an error unless it had the whole DAG. That aborts the upload, so
//! nothing is pinned.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cluster_api as api;
use cluster_client::{self as client, RestClient};
use cluster_types::{AddParams, Cid, Format, PeerId, PinMode, PinOptions};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::adder::Completeness;
use ipld::car::{self, Sections};

use super::cars::Index;
use super::listing::Entry;
use super::remote::{Remote, describe};
use crate::upload::car_files::{CarUpload, SectionStream};

/// The code of an error that the gateway or a CAR file has caused, and not the peer.
pub(super) const SOURCE_FAILED: u16 = 424;

/// How often a DAG is requested from a gateway whose response breaks off or is wrong.
const MAX_DOWNLOADS: usize = 3;

pub(super) enum Content {
    Gateway(Remote),
    Cars(Arc<Index>),
}

impl Content {
    /// Sends the blocks of an entry to the peers that `options` select, and returns those. `pins`
    /// also pins the entry.
    pub(super) async fn upload(
        &self,
        client: &RestClient,
        entry: &Entry,
        options: PinOptions,
        pins: bool,
    ) -> client::Result<Vec<PeerId>> {
        if contains_its_dag(&entry.cid) {
            return Ok(Vec::new());
        }

        let query = AddParams {
            options,
            no_pin: !pins,
            format: Format::Car,
            ..AddParams::default()
        }
        .to_query();
        let failed = |message: String| client::Error::refusal(SOURCE_FAILED, message);

        let mut n_downloads = 0;
        loop {
            let sections = match self {
                Self::Gateway(gateway) => download(gateway, entry).await.map_err(failed)?,
                Self::Cars(index) => Arc::clone(index).dag(entry.cid),
            };
            n_downloads += 1;

            // The client reports an error of the body like a lost connection.
            let fault = Arc::new(OnceLock::<String>::new());
            let seen = Arc::clone(&fault);
            let sections = sections.inspect_err(move |cause| drop(seen.set(cause.clone())));
            let upload = CarUpload::new(
                entry.cid.to_string().as_bytes(),
                &[entry.cid],
                sections.boxed(),
            );
            let outputs: client::Result<Vec<_>> =
                client.add(&query, Box::new(upload)).try_collect().await;

            match fault.get() {
                None => {
                    let root = outputs?.pop();
                    return Ok(root.map(|root| root.allocations).unwrap_or_default());
                }
                Some(cause) if matches!(self, Self::Cars(_)) => return Err(failed(cause.clone())),
                Some(cause) if n_downloads == MAX_DOWNLOADS => {
                    return Err(failed(format!(
                        "the gateway's response is unusable: {cause}"
                    )));
                }
                Some(_) => {}
            }
        }
    }
}

/// Returns whether all blocks of a DAG are inlined in its CID. A gateway sends no block for it.
fn contains_its_dag(cid: &Cid) -> bool {
    let Some(block) = ipld::inline_block(cid) else {
        return false;
    };

    let mut has_all = true;
    let visited = ipld::each_nested_link(cid, &block, &mut |link| {
        has_all &= link.is_inline();
        Ok(())
    });
    visited.is_ok() && has_all
}

/// Requests the blocks of an entry from a trustless gateway. See
/// <https://specs.ipfs.tech/http-gateways/trustless-gateway/>.
async fn download(gateway: &Remote, entry: &Entry) -> Result<SectionStream, String> {
    let root = entry.cid;
    let is_whole = entry.mode == PinMode::Recursive;
    let mut url = gateway.url("/ipfs", &format!("/{root}"));
    // Kubo redirects from this name to `CID.ipfs.localhost`, which many systems cannot resolve.
    if url.scheme() == "http" && url.host_str() == Some("localhost") {
        url.set_host(Some("127.0.0.1"))
            .map_err(|cause| cause.to_string())?;
    }
    url.set_query(Some(if is_whole {
        "format=car&dag-scope=all"
    } else {
        "format=car&dag-scope=block"
    }));

    let response = gateway
        .get(&url, "application/vnd.ipld.car")
        .await
        .map_err(|error| error.message)?;

    let pieces = response
        .bytes_stream()
        .map_err(|cause| api::Error::internal(describe(cause)));
    let mut sections = Sections::new(pieces.boxed(), car::MAX_SECTION_BYTES);
    sections
        .roots()
        .await
        .map_err(|cause| format!("the gateway's response is not a CAR file: {cause}"))?;

    let download = Download {
        sections,
        root,
        is_whole,
        blocks: Completeness::default(),
    };
    let sections = stream::try_unfold(download, |mut download| async move {
        Ok::<_, String>(download.next().await?.map(|section| (section, download)))
    });
    Ok(sections.boxed())
}

/// A gateway's response that is being verified.
struct Download {
    sections: Sections<'static>,
    root: Cid,
    /// Whether the blocks below the root are needed.
    is_whole: bool,
    blocks: Completeness,
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let section = self
            .sections
            .next()
            .await
            .map_err(|cause| cause.to_string())?;

        // A gateway that lacks a block can only end its response early, because the status has been
        // sent.
        let Some(section) = section else {
            let root = self.tracked(self.root);
            self.blocks
                .check(root)
                .map_err(|_| "it lacks blocks".to_owned())?;
            return Ok(None);
        };

        let is_inlined = matches!(car::split(&section), Ok(None));
        if !is_inlined {
            let block = car::check(section.clone()).map_err(|cause| cause.to_string())?;
            let cid = self.tracked(block.cid);
            self.blocks
                .add(&cid, &block.data)
                .map_err(|_| format!("the links of {cid} cannot be read"))?;
        }
        Ok(Some(section))
    }

    /// Returns the CID under which a block is checked for completeness. If only the root is needed,
    /// that is a raw CID, because a raw block has no links.
    fn tracked(&self, cid: Cid) -> Cid {
        if self.is_whole {
            cid
        } else {
            Cid::new_v1(ipld::RAW, *cid.hash())
        }
    }
}
