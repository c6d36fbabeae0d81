//! Sends provider records to DHT servers, many on one stream. libp2p's Kademlia would make a lookup
//! for each record.
//!
//! `ADD_PROVIDER` has no response. Go and Rust servers handle the messages of a stream in order and
//! drop the stream at the first one that they reject. The response to a final `FIND_NODE` therefore
//! confirms all records before it.

use std::io;
use std::time::Duration;

use cluster_types::{Cid, Multiaddr};
use futures::future::join_all;
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::kad::RecordKey as Key;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::dht::{MAX_ADDRS_PER_PEER, Scope};
use super::{Cmd, Contact, Error, Network, Stream, addrs};

/// Types of DHT messages, and the protobuf tags of their fields. Go: go-libp2p-kad-dht
/// `pb/dht.proto`.
const ADD_PROVIDER: u8 = 2;
const FIND_NODE: u8 = 4;
const TYPE_TAG: u8 = 1 << 3;
const KEY_TAG: u8 = (2 << 3) | 2;
const PROVIDER_TAG: u8 = (9 << 3) | 2;
const PEER_ID_TAG: u8 = (1 << 3) | 2;
const PEER_ADDR_TAG: u8 = (2 << 3) | 2;

/// Size from which collected messages are written to the stream.
const WRITE_BYTES: usize = 16 << 10;

/// Timeout for connecting, for each write, and for the confirmation. Go resets a stream that is
/// idle for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Time that a server has to confirm a single record for which a caller waits.
const SINGLE_RECORD_TIMEOUT: Duration = Duration::from_secs(15);

impl Network {
    /// Announces this peer as a provider of a block in both DHTs. Succeeds if at least one server
    /// has confirmed it.
    pub async fn provide(&self, cid: &Cid) -> Result<(), Error> {
        let key = cid.hash().to_bytes();
        match tokio::join!(
            self.provide_in(Scope::Wan, &key),
            self.provide_in(Scope::Lan, &key)
        ) {
            (Ok(()), _) | (_, Ok(())) => Ok(()),
            (Err(Error::NoDhtPeers), Err(cause)) | (Err(cause), _) => Err(cause),
        }
    }

    async fn provide_in(&self, scope: Scope, key: &[u8]) -> Result<(), Error> {
        let servers = self.closest_servers(scope, key).await?;

        let mut sends = Vec::new();
        for server in &servers {
            sends.push(timeout(
                SINGLE_RECORD_TIMEOUT,
                self.add_provider(scope, server, std::iter::once(key)),
            ));
        }

        let is_confirmed = join_all(sends)
            .await
            .iter()
            .any(|sent| matches!(sent, Ok(Ok(()))));
        if is_confirmed {
            Ok(())
        } else {
            Err(Error::NotProvided)
        }
    }

    /// Looks up the twenty servers of a DHT that are closest to a key and respond.
    pub async fn closest_servers(&self, scope: Scope, key: &[u8]) -> Result<Vec<Contact>, Error> {
        let (respond_to, answer) = oneshot::channel();
        let cmd = Cmd::FindServers {
            scope,
            key: Key::from(key.to_vec()),
            respond_to,
        };
        self.ask(cmd, answer).await?
    }

    /// Tells a DHT server that this peer provides the blocks with these multihashes, and waits for
    /// its confirmation.
    pub async fn add_provider<'a>(
        &self,
        scope: Scope,
        server: &Contact,
        multihashes: impl Iterator<Item = &'a [u8]>,
    ) -> io::Result<()> {
        timeout(STALL_TIMEOUT, self.dial_at(server))
            .await?
            .map_err(io::Error::other)?;
        let protocols = [scope.protocol_name()];
        let (mut stream, _) = self
            .open_connected(server.peer, &protocols)
            .await
            .map_err(io::Error::other)?;

        let local_peer = self.local_peer.to_bytes();
        let mut provider = field(PEER_ID_TAG, &local_peer);
        for addr in record_addrs(scope, self.listen_addrs()) {
            provider.extend(field(PEER_ADDR_TAG, &addr.to_vec()));
        }
        let provider = field(PROVIDER_TAG, &provider);

        let mut messages = Vec::new();
        for multihash in multihashes {
            append_message(&mut messages, ADD_PROVIDER, multihash, &provider);
            if messages.len() >= WRITE_BYTES {
                write(&mut stream, &mut messages).await?;
            }
        }

        append_message(&mut messages, FIND_NODE, &local_peer, &[]);
        write(&mut stream, &mut messages).await?;
        let mut first_byte = [0];
        timeout(STALL_TIMEOUT, stream.read_exact(&mut first_byte)).await??;

        // The records are confirmed, whether or not the stream closes in order.
        let _ = timeout(STALL_TIMEOUT, stream.close()).await;
        Ok(())
    }
}

/// Selects the addresses for a provider record. The WAN DHT gets no private addresses, unless there
/// are no others: servers reject a record without any address.
fn record_addrs(scope: Scope, mut own: Vec<Multiaddr>) -> Vec<Multiaddr> {
    if scope == Scope::Wan && own.iter().any(addrs::is_public) {
        own.retain(addrs::is_public);
    }

    // Host names come from the operator and are all that browsers can use, so they must survive the
    // truncation.
    own.sort_by_key(|addr| !addrs::is_dns(addr) || addrs::is_relayed(addr));
    own.truncate(MAX_ADDRS_PER_PEER);
    own
}

async fn write(stream: &mut Stream, messages: &mut Vec<u8>) -> io::Result<()> {
    timeout(STALL_TIMEOUT, stream.write_all(messages)).await??;
    messages.clear();
    timeout(STALL_TIMEOUT, stream.flush()).await?
}

/// Appends a DHT message with its length prefix. `rest` holds its further encoded fields.
fn append_message(messages: &mut Vec<u8>, kind: u8, key: &[u8], rest: &[u8]) {
    append_with_length(
        messages,
        &[&[TYPE_TAG, kind][..], &field(KEY_TAG, key)[..], rest].concat(),
    );
}

/// Encodes a length-delimited protobuf field.
fn field(tag: u8, value: &[u8]) -> Vec<u8> {
    let mut encoded = vec![tag];
    append_with_length(&mut encoded, value);
    encoded
}

fn append_with_length(out: &mut Vec<u8>, value: &[u8]) {
    let mut buffer = unsigned_varint::encode::usize_buffer();
    out.extend_from_slice(unsigned_varint::encode::usize(value.len(), &mut buffer));
    out.extend_from_slice(value);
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
        let many = [vec![own[1].clone(); MAX_ADDRS_PER_PEER], own[..1].to_vec()].concat();
        assert_eq!(record_addrs(Scope::Wan, many)[0], own[0]);
    }
}
