//! Splits oversized inbound yamux frames. js-libp2p fills the whole receive window with one frame,
//! which the protocol allows, but the yamux crate closes the connection at a frame of more than
//! 1 MiB.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{AsyncRead, AsyncWrite};

/// The largest frame body that the yamux crate accepts.
const MAX_BODY_BYTES: u32 = 1 << 20;

/// A header has a version, a type, two bytes of flags, a stream ID and a length. Only data frames
/// have a body.
const HEADER_BYTES: usize = 12;
const DATA: u8 = 0;

/// The flags SYN and ACK, which belong to the first part of a frame, and FIN and RST, which belong
/// to the last.
const OPENING_FLAGS: u8 = 0b0011;
const CLOSING_FLAGS: u8 = 0b1100;

/// A socket on which no data frame is longer than [`MAX_BODY_BYTES`]. It buffers only one header.
pub(super) struct SplitFrames<S> {
    socket: S,
    /// The header of the current frame, with the flags that have not been passed on yet.
    received: [u8; HEADER_BYTES],
    /// Number of the current frame's body bytes that belong to no part yet.
    n_unassigned: u32,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    ReceivingHeader {
        n_received: usize,
    },
    PassingHeader {
        header: [u8; HEADER_BYTES],
        n_passed: usize,
        n_body: usize,
    },
    PassingBody {
        n_left: usize,
    },
}

impl<S> SplitFrames<S> {
    pub(super) const fn new(socket: S) -> Self {
        let state = State::ReceivingHeader { n_received: 0 };
        Self {
            socket,
            received: [0; HEADER_BYTES],
            n_unassigned: 0,
            state,
        }
    }

    /// Starts the next part of the current frame.
    fn next_part(&mut self) -> State {
        let mut header = self.received;
        let n_body = self.n_unassigned.min(MAX_BODY_BYTES);
        self.n_unassigned -= n_body;

        if header[1] == DATA {
            header[8..].copy_from_slice(&n_body.to_be_bytes());
        }
        if self.n_unassigned > 0 {
            header[3] &= !CLOSING_FLAGS;
            self.received[3] &= !OPENING_FLAGS;
        }

        State::PassingHeader {
            header,
            n_passed: 0,
            n_body: n_body as usize,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SplitFrames<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        loop {
            this.state = match this.state {
                State::ReceivingHeader {
                    n_received: HEADER_BYTES,
                } => {
                    let [_, kind, .., a, b, c, d] = this.received;
                    this.n_unassigned = if kind == DATA {
                        u32::from_be_bytes([a, b, c, d])
                    } else {
                        0
                    };
                    this.next_part()
                }

                State::ReceivingHeader { n_received } => {
                    let unfilled = &mut this.received[n_received..];
                    match ready!(Pin::new(&mut this.socket).poll_read(cx, unfilled))? {
                        0 if n_received == 0 => return Poll::Ready(Ok(0)),
                        0 => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                        n => State::ReceivingHeader {
                            n_received: n_received + n,
                        },
                    }
                }

                State::PassingHeader {
                    n_passed: HEADER_BYTES,
                    n_body,
                    ..
                } => State::PassingBody { n_left: n_body },
                State::PassingHeader {
                    header,
                    n_passed,
                    n_body,
                } => {
                    let n = buf.len().min(HEADER_BYTES - n_passed);
                    buf[..n].copy_from_slice(&header[n_passed..n_passed + n]);
                    this.state = State::PassingHeader {
                        header,
                        n_passed: n_passed + n,
                        n_body,
                    };
                    return Poll::Ready(Ok(n));
                }

                State::PassingBody { n_left: 0 } if this.n_unassigned > 0 => this.next_part(),
                State::PassingBody { n_left: 0 } => State::ReceivingHeader { n_received: 0 },
                State::PassingBody { n_left } => {
                    let n_wanted = buf.len().min(n_left);
                    let n = ready!(Pin::new(&mut this.socket).poll_read(cx, &mut buf[..n_wanted]))?;
                    this.state = State::PassingBody { n_left: n_left - n };
                    return Poll::Ready(Ok(n));
                }
            };
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SplitFrames<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::{AsyncReadExt as _, TryStreamExt as _};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn frame(kind: u8, flags: u8, length: u32, body: &[u8]) -> Vec<u8> {
        [
            &[0, kind, 0, flags, 0, 0, 0, 7][..],
            &length.to_be_bytes(),
            body,
        ]
        .concat()
    }

    /// Reads `input`, which arrives in pieces of random sizes.
    async fn split(input: &[u8], seed: u64) -> io::Result<Vec<u8>> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rest = input;
        let pieces = std::iter::from_fn(|| {
            let n_max = 1_usize << rng.random_range(0..18);
            let piece = rest.split_off(..rest.len().min(rng.random_range(1..=n_max)))?;
            (!piece.is_empty()).then_some(Ok(piece))
        });
        let mut output = Vec::new();
        SplitFrames::new(futures::stream::iter(pieces).into_async_read())
            .read_to_end(&mut output)
            .await?;
        Ok(output)
    }

    #[tokio::test]
    async fn long_data_frame_is_split_and_other_frames_are_unchanged() {
        let max = MAX_BODY_BYTES;
        let body = (0..=250).cycle().take((2 << 20) + 5).collect::<Vec<u8>>();
        let parts: Vec<&[u8]> = body.chunks(1 << 20).collect();
        let others = [
            frame(1, 1, 9 << 20, &[]),
            frame(DATA, 4, 0, &[]),
            frame(DATA, 5, max, parts[0]),
        ]
        .concat();
        let input = [
            others.clone(),
            frame(DATA, 0b0101, 2 * max + 5, &body),
            others.clone(),
        ]
        .concat();
        let pieces = [
            frame(DATA, 1, max, parts[0]),
            frame(DATA, 0, max, parts[1]),
            frame(DATA, 4, 5, parts[2]),
        ];
        let expected = [others.clone(), pieces.concat(), others].concat();
        for seed in 0..20 {
            assert!(
                split(&input, seed).await.unwrap() == expected,
                "seed {seed}"
            );
        }
    }

    #[tokio::test]
    async fn random_input_ends_without_a_panic_and_does_not_grow() {
        for seed in 0..2000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let input: Vec<u8> = (0..rng.random_range(0..80))
                .map(|_| rng.random::<u8>() / 200)
                .collect();
            match split(&input, seed).await {
                Ok(output) => assert_eq!(output.len(), input.len(), "seed {seed}"),
                Err(cause) => assert_eq!(cause.kind(), io::ErrorKind::UnexpectedEof, "seed {seed}"),
            }
        }
    }
}
