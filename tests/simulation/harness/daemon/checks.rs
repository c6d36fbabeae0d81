//! Serves the requests with which a peer hashes a replica, although simulated leaves have no bytes.
//!
//! The peer cannot decode a simulated root, so it asks for the links. That request stands for the
//! check of all leaves: it reads the DAG, and lists either [`CORRUPT_LEAF`] or nothing.

use cluster_compat::types::Block;
use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use kubo::InProcessDaemon;
use serde_json::json;
use tokio::time::Instant;

use super::api::{Api, Response, body};
use super::{Blocks, Content};

/// A block that every daemon returns empty.
const CORRUPT_LEAF: &str = "bafkreifwvggzz2nc3ekjfch2hx2c2n34hzbhg6x5zwxxctrtycqqbniqma";

/// An RPC API whose replicas can be checked.
#[derive(Debug)]
pub(super) struct Checkable(pub(super) Api);

impl InProcessDaemon for Checkable {
    fn run(&self, command: &str) -> BoxFuture<'static, Response> {
        if let Some(response) = self.0.run_on_single_block(command) {
            return future::ready(response).boxed();
        }

        let between = |start: &str, end: &str| command.strip_prefix(start)?.strip_suffix(end);

        if let Some(dag) = between("refs?arg=", "&unique=true&offline=true")
            && !dag.contains('&')
        {
            return list_links(self.0.clone(), dag.to_owned()).boxed();
        }

        match between("block/get?arg=", "&offline=true") {
            Some(CORRUPT_LEAF) => future::ready(body(200, String::new())).boxed(),
            Some(dag) => self.read_root(dag, command),
            None => self.0.run(command),
        }
    }

    fn upload(&self, command: &str, blocks: &[Block]) -> BoxFuture<'static, Response> {
        match self.0.put_temp_pin(blocks) {
            Some(response) => future::ready(response).boxed(),
            None => self.run(command),
        }
    }
}

impl Checkable {
    fn read_root(&self, dag: &str, command: &str) -> BoxFuture<'static, Response> {
        let Some(block) = Content::root_block_of(dag) else {
            return self.0.run(command);
        };

        let is_served = self.0.ipfs.with(self.0.at, |daemon| {
            if daemon.run.is_cancelled() || daemon.disk_fault.is_some() {
                return false;
            }

            let has_root = daemon.is_lying || daemon.repo.stored(dag).contains(Blocks::ROOT);
            if !has_root && daemon.repo.pins.contains_key(dag) {
                daemon.usage_mut(dag).failed_read_at = Some(Instant::now());
            }
            has_root
        });
        if !is_served {
            return self.0.run(command);
        }

        future::ok((200, stream::iter([Ok(bytes::Bytes::from(block))]).boxed())).boxed()
    }
}

async fn list_links(api: Api, dag: String) -> Response {
    for command in ["dag/stat", "dag/export"] {
        let (status, output) = api
            .run(&format!("{command}?arg={dag}&offline=true"))
            .await?;
        if status != 200 {
            return Ok((status, output));
        }
    }

    let corrupt = api.ipfs.with(api.at, |daemon| daemon.repo.corrupt(&dag));
    if corrupt.is_empty() {
        return body(200, String::new());
    }
    body(200, json!({ "Ref": CORRUPT_LEAF }).to_string())
}
