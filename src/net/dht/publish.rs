//! Sends values and provider records to DHT servers. Many provider records can share one stream.
//!
//! `ADD_PROVIDER` has no response. Go and Rust servers handle the messages of a stream in order and
//! drop the stream at the first one that they reject. The response to a final `FIND_NODE` therefore
//! confirms all records before it.

use std::io;
use std::time::Duration;

use cluster_types::{Cid, Multiaddr};
use futures::stream::FuturesUnordered;
use futures::{AsyncReadExt as _, AsyncWriteExt as _, StreamExt as _};
use libp2p::kad;
use tokio::sync::oneshot;
use tokio::time::timeout;
use wire::dht_pb::{Peer, Request};

use super::{REPLICATION, Scope};
use crate::{Cmd, Contact, Error, Network, Stream, addrs};

/// Maximum number of this peer's addresses in a provider record, which repeats them for each block.
const MAX_RECORD_ADDRS: usize = 16;

/// Size from which collected messages are written to the stream.
const WRITE_BYTES: usize = 16 << 10;

/// Timeout for each write, and for the confirmation. Go resets a stream that is idle for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Time that a server has to confirm a single record for which a caller waits.
const SINGLE_RECORD_TIMEOUT: Duration = Duration::from_secs(15);

/// What is published under a key.
#[derive(Clone)]
enum Record {
    Provider,
    Value(Vec<u8>),
}

impl Network {
    /// Announces this peer as a provider of a block in both DHTs. Succeeds if at least one server
    /// has confirmed it.
    pub async fn provide(&self, cid: &Cid) -> Result<(), Error> {
        self.publish_record(cid.hash().to_bytes(), Record::Provider)
            .await
    }

    /// Puts a value into both DHTs. Succeeds if at least one server has confirmed it.
    pub async fn put_value(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), Error> {
        self.publish_record(key, Record::Value(value)).await
    }

    async fn publish_record(&self, key: Vec<u8>, record: Record) -> Result<(), Error> {
        match tokio::join!(
            self.publish_in(Scope::Wan, key.clone(), record.clone()),
            self.publish_in(Scope::Lan, key, record)
        ) {
            (Ok(()), _) | (_, Ok(())) => Ok(()),
            (Err(Error::NoDhtPeers), Err(cause)) | (Err(cause), _) => Err(cause),
        }
    }

    /// Publishes a record in a task of its own, which continues if the caller stops waiting.
    async fn publish_in(&self, scope: Scope, key: Vec<u8>, record: Record) -> Result<(), Error> {
        let slot = self.shared.dht.slots.publications.acquire().await?;
        let (respond_to, outcome) = oneshot::channel();
        let network = self.clone();

        let tasks = &self.shared.tasks;
        tasks.spawn_until_stopped("dht publication", async move {
            let _slot = slot;
            let servers = match network.prepare(scope, &key, &record).await {
                Ok(servers) => servers,
                Err(cause) => return drop(respond_to.send(Err(cause))),
            };

            let mut sends = FuturesUnordered::new();
            for server in &servers {
                sends.push(network.send_record(scope, server, &key, &record));
            }
            let _ = respond_to.send(until_majority(&mut sends).await);
            while sends.next().await.is_some() {}
        });
        outcome.await.map_err(|_| Error::Stopped)?
    }

    /// Finds the servers for a record. A value must also pass the check of this peer's own store.
    async fn prepare(
        &self,
        scope: Scope,
        key: &[u8],
        record: &Record,
    ) -> Result<Vec<Contact>, Error> {
        let servers = self.closest_servers(scope, key).await?;

        if let Record::Value(value) = record {
            let (respond_to, answer) = oneshot::channel();
            let cmd = Cmd::StoreValue {
                scope,
                record: kad::Record::new(key.to_vec(), value.clone()),
                respond_to,
            };
            if !self.ask(cmd, answer).await? {
                return Err(Error::NotProvided);
            }
        }
        Ok(servers)
    }

    async fn send_record(
        &self,
        scope: Scope,
        server: &Contact,
        key: &[u8],
        record: &Record,
    ) -> io::Result<()> {
        match record {
            Record::Provider => {
                let sent = self.add_provider(scope, server, std::iter::once(key));
                timeout(SINGLE_RECORD_TIMEOUT, sent).await?
            }
            Record::Value(value) => {
                let request = Request::PutValue(value);
                self.ask_server(scope, server, request, key).await?;
                Ok(())
            }
        }
    }

    /// Tells a DHT server that this peer provides the blocks with these multihashes, and waits for
    /// its confirmation.
    pub async fn add_provider<'a>(
        &self,
        scope: Scope,
        server: &Contact,
        multihashes: impl Iterator<Item = &'a [u8]>,
    ) -> io::Result<()> {
        self.connect_to_server(server).await?;
        let mut stream = self.open_to_server(scope, server.peer).await?;

        let provider = Peer {
            id: self.local_peer,
            addrs: record_addrs(scope, self.listen_addrs()),
        };
        let mut messages = Vec::new();
        for multihash in multihashes {
            Request::AddProvider(&provider).encode(multihash, &mut messages);
            if messages.len() >= WRITE_BYTES {
                write(&mut stream, &mut messages).await?;
            }
        }

        Request::FindNode.encode(&self.local_peer.to_bytes(), &mut messages);
        write(&mut stream, &mut messages).await?;
        let mut first_byte = [0];
        timeout(STALL_TIMEOUT, stream.read_exact(&mut first_byte)).await??;

        // The records are confirmed, whether or not the stream closes in order.
        let _ = timeout(STALL_TIMEOUT, stream.close()).await;
        Ok(())
    }
}

/// Waits until most servers have confirmed a record, or all have finished. Every lookup finds the
/// record by then, so the caller need not wait for the slowest.
async fn until_majority(
    sends: &mut FuturesUnordered<impl Future<Output = io::Result<()>>>,
) -> Result<(), Error> {
    let mut n_confirmed = 0;
    while n_confirmed <= REPLICATION / 2
        && let Some(sent) = sends.next().await
    {
        n_confirmed += usize::from(sent.is_ok());
    }

    if n_confirmed == 0 {
        return Err(Error::NotProvided);
    }
    Ok(())
}

/// Selects the addresses for a provider record. The WAN DHT gets no private addresses, unless there
/// are no others: servers reject a record without any address.
fn record_addrs(scope: Scope, mut own: Vec<Multiaddr>) -> Vec<Multiaddr> {
    if scope == Scope::Wan && own.iter().any(addrs::is_public) {
        own.retain(addrs::is_public);
    }

    // Host names come from the operator and are all that browsers can use, so they come first.
    own.sort_by_key(|addr| !addrs::is_dns(addr) || addrs::is_relayed(addr));
    addrs::most_useful(own, MAX_RECORD_ADDRS)
}

async fn write(stream: &mut Stream, messages: &mut Vec<u8>) -> io::Result<()> {
    timeout(STALL_TIMEOUT, stream.write_all(messages)).await??;
    messages.clear();
    timeout(STALL_TIMEOUT, stream.flush()).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wan_records_have_private_addresses_only_if_there_are_no_others() {
        let own = [
            "/dns4/example.com/tcp/1",
            "/ip4/11.1.0.1/tcp/1",
            "/ip4/10.0.0.7/tcp/1",
        ];
        let own: Vec<Multiaddr> = own.iter().map(|text| text.parse().unwrap()).collect();
        assert_eq!(record_addrs(Scope::Wan, own.clone()), own[..2]);
        assert_eq!(record_addrs(Scope::Wan, own[2..].to_vec()), own[2..]);
        assert_eq!(record_addrs(Scope::Lan, own.clone()), own);
        let many = [vec![own[1].clone(); MAX_RECORD_ADDRS], own[..1].to_vec()].concat();
        assert_eq!(record_addrs(Scope::Wan, many)[0], own[0]);
    }
}
