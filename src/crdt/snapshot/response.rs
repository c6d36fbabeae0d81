//! Sends the requests of a snapshot transfer, and reads the responses.

use std::time::Duration;

use cluster_types::PeerId;
use futures::io::{AsyncWriteExt as _, BufReader};
use net::{Network, Stream};
use prost::bytes::Bytes;
use tokio::time::timeout;

use crate::node_stream::{IO_TIMEOUT, read_length_prefixed};
use crate::protocol::set_pb::{
    Digest, Frame, MAX_FRAME_BYTES, MAX_ITEM_BYTES, MAX_UNTRUSTED_FRAME_BYTES, Request,
};
use crate::protocol::{context_pb, set_pb};
use crate::transfer_error::{BadResponse, TransferError};

/// Maximum number of range digests accepted from one peer. Typical pinsets have fewer ranges.
const MAX_DIGESTS: usize = 256 * 1024;

/// Timeout for the first frame of the context protocol. The server may have to read its whole set.
const COMPUTATION_TIMEOUT: Duration = Duration::from_secs(300);

/// Requests the digests of all key ranges from `peer`.
pub(crate) async fn fetch_digests(
    network: &Network,
    peer: PeerId,
) -> Result<Vec<Digest>, TransferError> {
    let mut response = Response::of(network, peer, &Request::Digests).await?;
    let mut digests = Vec::new();
    loop {
        match response.next().await?.0 {
            Frame::Digests(more) if digests.len() < MAX_DIGESTS => digests.extend(more),
            Frame::Digests(_) => {
                return Err(BadResponse::TooManyDigests { max: MAX_DIGESTS }.into());
            }
            Frame::End => return Ok(digests),
            other => return Err(BadResponse::unexpected(other, "digests").into()),
        }
    }
}

/// Reads the frames of a snapshot response.
pub(crate) struct Response {
    stream: BufReader<Stream>,
    /// Maximum size of a frame after its fragments have been reassembled.
    max_joined_bytes: usize,
    /// How long the next message may take.
    timeout: Duration,
}

impl Response {
    /// Sends a request of the snapshot protocol.
    pub(crate) async fn of(
        network: &Network,
        peer: PeerId,
        request: &Request,
    ) -> Result<Self, TransferError> {
        Self::open(network, peer, set_pb::PROTOCOL, &request.encode()).await
    }

    /// Sends a request of the context protocol.
    pub(super) async fn of_context(
        network: &Network,
        peer: PeerId,
        request: &context_pb::Request,
    ) -> Result<Self, TransferError> {
        let mut response =
            Self::open(network, peer, context_pb::PROTOCOL, &request.encode()).await?;
        response.timeout = COMPUTATION_TIMEOUT;
        Ok(response)
    }

    async fn open(
        network: &Network,
        peer: PeerId,
        protocol: &'static str,
        request: &[u8],
    ) -> Result<Self, TransferError> {
        let (mut stream, _) = network.open(peer, &[protocol]).await?;
        stream.write_all(request).await?;
        stream.close().await?;

        let max_joined_bytes = if network.has_trusted_quota(&peer) {
            MAX_ITEM_BYTES
        } else {
            MAX_UNTRUSTED_FRAME_BYTES
        };
        Ok(Self {
            stream: BufReader::with_capacity(256 * 1024, stream),
            max_joined_bytes,
            timeout: IO_TIMEOUT,
        })
    }

    /// Reads the next frame of the snapshot protocol. Also returns whether further versions of the
    /// same key follow in the next frame.
    pub(crate) async fn next(&mut self) -> Result<(Frame, bool), TransferError> {
        let message = Bytes::from(self.next_message().await?);
        let frame = Frame::decode(&message).map_err(BadResponse::Malformed)?;
        Ok((frame, set_pb::has_flag(&message)))
    }

    /// Reads the next frame of the context protocol. A refusal is an error.
    pub(super) async fn next_context(&mut self) -> Result<context_pb::Frame, TransferError> {
        let message = self.next_message().await?;
        match context_pb::Frame::decode(&message).map_err(BadResponse::Malformed)? {
            context_pb::Frame::Refused(reason) => Err(TransferError::Refused(reason)),
            frame => Ok(frame),
        }
    }

    /// Reads the next message, and reassembles its fragments.
    async fn next_message(&mut self) -> Result<Vec<u8>, TransferError> {
        let mut joined = Vec::new();
        loop {
            let limit = std::mem::replace(&mut self.timeout, IO_TIMEOUT);
            let read = read_length_prefixed(&mut self.stream, MAX_FRAME_BYTES);
            let message = timeout(limit, read)
                .await
                .map_err(|_| TransferError::Timeout(limit))??;
            let message = message.ok_or(BadResponse::Truncated)?;

            let bytes = match set_pb::as_fragment(&message) {
                Some(bytes) if !bytes.is_empty() => bytes,
                None if joined.is_empty() => return Ok(message),
                _ => return Err(BadResponse::IncompleteFrame.into()),
            };

            if joined.len() + bytes.len() > self.max_joined_bytes {
                let max_bytes = self.max_joined_bytes;
                return Err(BadResponse::PinTooLarge { max_bytes }.into());
            }
            joined.extend_from_slice(bytes);
            if !set_pb::has_flag(&message) {
                return Ok(joined);
            }
        }
    }
}
