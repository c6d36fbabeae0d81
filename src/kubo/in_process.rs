//! A daemon that is called without HTTP, for simulations.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use cluster_types::Block;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

use super::{Client, Error, Options};

/// The body of a response. An error stands for a broken connection.
pub type InProcessBody = BoxStream<'static, io::Result<Bytes>>;

/// An implementation of Kubo's RPC API in this process. Dropping a future or a body aborts its
/// request.
pub trait InProcessDaemon: Debug + Send + Sync + 'static {
    /// Runs a command, given as the path and query after `/api/v0/`. Returns the HTTP status and
    /// the body, or the reason why the daemon cannot be reached.
    fn run(&self, command: &str) -> BoxFuture<'static, io::Result<(u16, InProcessBody)>>;

    /// Like [`Self::run`], for a command that uploads blocks. No other request body is passed on.
    fn upload(
        &self,
        command: &str,
        _blocks: &[Block],
    ) -> BoxFuture<'static, io::Result<(u16, InProcessBody)>> {
        self.run(command)
    }

    /// Returns the headers of its responses, by which the proxy of a cluster is recognised.
    fn headers(&self) -> http::HeaderMap {
        http::HeaderMap::new()
    }
}

impl Client {
    /// Creates a client that sends its requests to `daemon`. The address in `options` appears only
    /// in errors.
    pub fn in_process(options: Options, daemon: Arc<dyn InProcessDaemon>) -> Result<Self, Error> {
        let client = Self::with_options(options)?;
        client.inner.daemon.in_process.get_or_init(|| daemon);
        Ok(client)
    }
}
