//! Refuses the connections of some peers, and tells them so.
//!
//! The transport asks the gate once it has authenticated the other end, so a refused peer reaches
//! no protocol. In place of a stream multiplexer, the two ends may agree on
//! [`wire::bars::REFUSAL_PROTOCOL`]. Each then sends one notice, and the connection is closed.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use cluster_types::PeerId;
use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use parking_lot::RwLock;
use tokio::sync::{mpsc, watch};
use wire::bars::MAX_MESSAGE_BYTES;

use super::framing;

/// The peers that a swarm refuses. Clones share their state. The default refuses nobody, and
/// exchanges no notices.
#[derive(Debug, Clone, Default)]
pub struct Gate(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The locks are held for one lookup or replacement.
    refused: RwLock<BTreeSet<PeerId>>,
    notice: RwLock<Bytes>,
    received: Option<mpsc::Sender<(PeerId, Vec<u8>)>>,
    evictions: watch::Sender<()>,
}

impl Gate {
    /// Creates a gate that exchanges notices, and passes those of other peers to `received`.
    pub fn with_notices(received: mpsc::Sender<(PeerId, Vec<u8>)>) -> Self {
        Self(Arc::new(Inner {
            received: Some(received),
            ..Inner::default()
        }))
    }

    /// Refuses new connections of exactly these peers.
    pub fn set_refused(&self, peers: BTreeSet<PeerId>) {
        *self.0.refused.write() = peers;
    }

    /// Sets what the other end of a refused connection is told.
    pub fn set_notice(&self, notice: Vec<u8>) {
        *self.0.notice.write() = notice.into();
    }

    /// Closes the connections that refused peers still have.
    pub fn evict(&self) {
        self.0.evictions.send_replace(());
    }

    pub fn refuses(&self, peer: &PeerId) -> bool {
        self.0.refused.read().contains(peer)
    }

    pub(super) fn evictions(&self) -> watch::Receiver<()> {
        self.0.evictions.subscribe()
    }

    pub(super) fn has_notices(&self) -> bool {
        self.0.received.is_some()
    }

    /// Sends this end's notice on a connection that one of the ends refuses, and reads the other's.
    pub(super) async fn exchange_notices(
        &self,
        peer: PeerId,
        socket: impl AsyncRead + AsyncWrite,
    ) -> io::Result<()> {
        let own = self.0.notice.read().clone();
        let (mut reader, mut writer) = socket.split();
        let ((), theirs) = futures::try_join!(
            framing::write_bytes(&mut writer, &own),
            framing::read_bytes(&mut reader, MAX_MESSAGE_BYTES)
        )?;

        // A notice that does not fit into the queue comes again with the next dial.
        if let Some(received) = &self.0.received {
            let _ = received.try_send((peer, theirs));
        }
        writer.close().await
    }
}
