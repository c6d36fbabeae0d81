//! Adds a file through the peer on this machine, and waits until all its replicas are stored.
//!
//! ```sh
//! cargo run --example add_and_wait -- photo.jpg
//! ```

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use cluster_compat::api::{self, Entry, EntryKind, Upload};
use cluster_compat::client::{Options, RestClient, Wait};
use cluster_compat::types::{AddParams, TrackerStatus, parse_multiaddr};
use futures::TryStreamExt as _;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let paths: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [path] = paths.as_slice() else {
        return Err("usage: add_and_wait FILE".into());
    };
    let name = path.file_name().ok_or("the path must name a file")?;
    let upload = OneFile {
        entry: Some(Entry {
            path: name.as_encoded_bytes().to_vec(),
            kind: EntryKind::File,
            abspath: None,
        }),
        file: File::open(path).await?,
    };

    let options = Options {
        hosts: vec![parse_multiaddr("/ip4/127.0.0.1/tcp/9094")?],
        ..Options::default()
    };
    let client = RestClient::new(options).await?;

    // An upload can still fail after it has reported a CID, so read all results first.
    let query = AddParams::default().to_query();
    let added: Vec<_> = client.add(&query, Box::new(upload)).try_collect().await?;
    let root = added.last().and_then(|output| output.cid);
    let cid = root.ok_or("the peer reported no CID")?;

    let wait = Wait {
        cid,
        target: TrackerStatus::PINNED,
        limit: 0, // All peers that should store the file.
        every: Duration::from_millis(500),
        timeout: Duration::from_secs(600),
    };
    client.wait(wait).await?;
    println!("pinned {cid}");
    Ok(())
}

/// Streams one file to the client, so that a file of any size needs little memory.
struct OneFile {
    entry: Option<Entry>,
    file: File,
}

#[async_trait]
impl Upload for OneFile {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        Ok(self.entry.take())
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        let mut chunk = BytesMut::with_capacity(256 * 1024);
        match self.file.read_buf(&mut chunk).await {
            Ok(0) => Ok(None),
            Ok(_) => Ok(Some(chunk.freeze())),
            Err(cause) => Err(api::Error::internal(cause.to_string())),
        }
    }
}
