//! The RPC client, which calls methods of other peers.

use std::sync::Arc;
use std::time::Duration;

use base::observe::trace::Kind;
use bytes::Bytes;
use cluster_types::PeerId;
use cluster_types::api::phrases::OTHER_CLUSTER_NAME;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt as _};
use wire::call::{Response, ServiceId};
use wire::daemon::{decode_bytes, decode_head};

use super::codec::{self, Incoming};
use super::methods::{Call, Form, Method};
use super::{CommandError, Error, MAX_HEAD_BYTES, Request, TYPE_AUTHORIZATION, traced};
use crate::{Network, SharedNetwork};

/// The replies of a streaming call. The stream ends after an error. Dropping it cancels the call.
pub type Replies = BoxStream<'static, Result<Bytes, Error>>;

/// Maximum size of a reply from an untrusted peer, enough for the status of the largest pin that
/// can be replicated.
const MAX_UNTRUSTED_REPLY_BYTES: usize = 5 << 20;

/// A cloneable RPC client.
#[derive(Clone)]
pub struct Client {
    network: SharedNetwork,
}

impl Client {
    /// Creates a client that opens its streams on `network`.
    pub fn new(network: Network) -> Self {
        Self::on(Arc::new(network))
    }

    /// Like [`Client::new`], for any kind of network.
    pub const fn on(network: SharedNetwork) -> Self {
        Self { network }
    }

    /// Returns whether there is a connection to `peer`.
    pub fn is_connected(&self, peer: &PeerId) -> bool {
        self.network.connected_peers().contains(peer)
    }

    fn method_for(&self, peer: &PeerId, method: &Method) -> Method {
        let is_trusted = self.network.has_trusted_quota(peer);
        let max_bytes = if is_trusted {
            usize::MAX
        } else {
            MAX_UNTRUSTED_REPLY_BYTES
        };
        method.limited_to(max_bytes)
    }

    fn refuse_foreign(&self, peer: &PeerId) -> Result<(), Error> {
        if self.network.foreign_peers().contains(peer) {
            return Err(Error::Authorization(format!("{peer} {OTHER_CLUSTER_NAME}")));
        }
        Ok(())
    }

    /// Makes a typed call that has one reply, with `limit` as an optional timeout. Dropping the
    /// future cancels the call.
    pub async fn send<R: Request>(
        &self,
        peer: PeerId,
        request: &R,
        limit: Option<Duration>,
    ) -> Result<R::Reply, Error> {
        const { assert!(!R::METHOD.has_many_replies()) };
        let reply = self.exchange(peer, R::METHOD, request.to_argument(), limit);
        request.read_reply(&reply.await?, peer)
    }

    /// Like [`Client::send`], for a method of Go.
    pub async fn call(
        &self,
        peer: PeerId,
        call: Call,
        argument: Vec<u8>,
        limit: Option<Duration>,
    ) -> Result<Bytes, Error> {
        self.exchange(peer, *call.method(), argument, limit).await
    }

    /// Sends an encoded argument, and returns the one reply or the output of a command.
    pub fn exchange(
        &self,
        peer: PeerId,
        method: Method,
        argument: Vec<u8>,
        limit: Option<Duration>,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        match method.form {
            Form::Ordinary | Form::Variant => self.run_unary(peer, method, argument, limit).boxed(),
            Form::Command(_) => within(limit, self.run_command(peer, method, argument)).boxed(),
        }
    }

    async fn run_command(
        &self,
        peer: PeerId,
        method: Method,
        argument: Vec<u8>,
    ) -> Result<Bytes, Error> {
        let mut replies = self.open_stream(peer, method, stream::iter([argument.into()]).boxed());
        let head = replies.try_next().await?;
        decode_head(&head.ok_or(CommandError::NoResponse(peer))?)?.map_err(CommandError::Failed)?;

        let mut output = Vec::new();
        while output.len() <= method.max_output_bytes
            && let Some(reply) = replies.try_next().await?
        {
            output.extend(decode_bytes(&reply)?);
        }
        Ok(output.into())
    }

    async fn run_unary(
        &self,
        peer: PeerId,
        method: Method,
        argument: Vec<u8>,
        limit: Option<Duration>,
    ) -> Result<Bytes, Error> {
        let mut span = traced::span(Kind::Client, &method, &peer);
        let called = async {
            let stream = open(&self.network, peer).await?;
            let method = self.method_for(&peer, &method);
            if method.call.is_some() {
                return unary(stream, &method, None, &argument).await;
            }

            // The peer's own topic may become known during the call.
            self.refuse_foreign(&peer)?;
            let topic = self.network.foreign_peers().own_topic();
            let reply = unary(stream, &method, topic, &argument).await;
            self.refuse_foreign(&peer).and(reply)
        };

        let reply = within(limit, called).await;
        if let Err(cause) = &reply {
            span.fail(|| cause.to_string());
        }
        reply
    }

    /// Makes a typed call that has any number of replies.
    pub fn send_stream<R: Request>(
        &self,
        peer: PeerId,
        request: R,
    ) -> BoxStream<'static, Result<R::Reply, Error>> {
        const { assert!(R::METHOD.has_many_replies()) };
        let arguments = stream::iter([request.to_argument().into()]).boxed();
        let replies = self.open_stream(peer, R::METHOD, arguments);
        Box::pin(replies.map(move |reply| request.read_reply(&reply?, peer)))
    }

    /// Like [`Client::open_stream`], for a method of Go.
    pub fn stream(
        &self,
        peer: PeerId,
        call: Call,
        arguments: BoxStream<'static, Bytes>,
    ) -> Replies {
        self.open_stream(peer, *call.method(), arguments)
    }

    /// Makes a bidirectional streaming call. Arguments are sent only while the reply stream is
    /// being polled.
    pub fn open_stream(
        &self,
        peer: PeerId,
        method: Method,
        arguments: BoxStream<'static, Bytes>,
    ) -> Replies {
        let network = self.network.clone();
        let method = self.method_for(&peer, &method);
        let mut span = traced::span(Kind::Client, &method, &peer);
        let is_traced = base::observe::trace::is_on();

        // Only a stream that is open in both directions can be reset, which cancels the call. Go
        // peers need the end of the arguments, and do not speak the token protocol.
        let stays_open = method.stays_open
            || (method.call == Some(Call::StatusAll)
                && network.speaks(&peer, wire::tokens::PROTOCOL));
        let opened = async move {
            match open(&network, peer).await {
                Ok(stream) => streaming(stream, &method, arguments, stays_open),
                Err(cause) => stream::iter([Err(cause)]).boxed(),
            }
        };

        let replies = opened.into_stream().flatten();
        if !is_traced {
            return replies.boxed();
        }
        let traced = replies.inspect(move |reply| {
            if let Err(cause) = reply {
                span.fail(|| cause.to_string());
            }
        });
        traced.boxed()
    }
}

async fn within(
    limit: Option<Duration>,
    called: impl Future<Output = Result<Bytes, Error>>,
) -> Result<Bytes, Error> {
    match limit {
        None => called.await,
        Some(limit) => tokio::time::timeout(limit, called)
            .await
            .unwrap_or(Err(Error::Deadline(limit))),
    }
}

fn service_id(method: &Method) -> ServiceId {
    ServiceId {
        service: method.service.into(),
        method: method.name.into(),
    }
}

/// Opens the stream for one call.
async fn open(network: &SharedNetwork, peer: PeerId) -> Result<Box<dyn RpcStream>, Error> {
    match network.open_rpc(peer).await {
        Ok(stream) => Ok(stream),
        Err(crate::Error::Dial { .. }) if network.addrs_of(&[peer]).is_empty() => {
            Err(Error::Unknown)
        }
        Err(cause) => Err(cause.into()),
    }
}

/// Runs a unary call. The write side stays open until the reply arrives, because Go peers treat EOF
/// as cancellation.
pub(super) async fn unary<S: AsyncRead + AsyncWrite>(
    stream: S,
    method: &Method,
    topic: Option<String>,
    argument: &[u8],
) -> Result<Bytes, Error> {
    let (reader, mut writer) = tokio::io::split(stream);
    let header = service_id(method).encode_with_topic(topic.as_deref());
    let request = [&header, argument].concat();

    // A server that rejects the call may stop reading, which makes our write fail. If the server
    // sent a response, report that instead of the write error.
    let sent = async {
        writer.write_all(&request).await?;
        writer.flush().await
    };
    let sent = sent.await;

    let mut incoming = Incoming::new(reader);
    let mut head = None;
    let reply = match read_reply(&mut incoming, &mut head, &[], method).await {
        Ok(Some(reply)) => Ok(reply),
        Ok(None) => Err(Error::NoAnswer),
        Err(Error::Broken(codec::Error::Cut)) if head.is_none() => Err(Error::NoAnswer),
        Err(error) => Err(error),
    };
    if let (Err(Error::NoAnswer | Error::Broken(_)), Err(cause)) = (&reply, sent) {
        return Err(Error::Broken(cause.into()));
    }

    // Close the write side gracefully, without waiting.
    let _ = writer.shutdown().now_or_never();
    reply
}

/// Reads the next response header and reply, or returns `None` at EOF. Cancel-safe: a header that
/// has been read is saved in `head` for the next call.
async fn read_reply<R: AsyncRead + Unpin>(
    incoming: &mut Incoming<R>,
    head: &mut Option<Response>,
    success: &[u8],
    method: &Method,
) -> Result<Option<Bytes>, Error> {
    let response = match head {
        Some(response) => response,
        None => {
            let Some(data) = incoming.value(MAX_HEAD_BYTES).await? else {
                return Ok(None);
            };
            // Successful replies all have the same header, so comparing bytes avoids decoding it.
            let is_success = data.as_ref() == success;
            head.insert(if is_success {
                Response::default()
            } else {
                Response::decode(&data)?
            })
        }
    };

    if !response.error.is_empty() {
        let text = std::mem::take(&mut response.error);
        return Err(match response.error_type {
            TYPE_AUTHORIZATION => Error::Authorization(text),
            0 => Error::Method(text),
            _ => Error::Server(text),
        });
    }

    let body = incoming
        .value(method.max_bytes)
        .await?
        .ok_or(Error::NoAnswer)?;
    *head = None;
    Ok(Some(body))
}

struct Streaming<S> {
    incoming: Incoming<ReadHalf<S>>,
    head: Option<Response>,
    /// The encoded header of a successful reply, which is identical for Go and Rust peers.
    success: Vec<u8>,
    method: Method,
    stays_open: bool,
    /// The future that sends the method name and the arguments, and then closes the write side.
    /// `None` once it has completed.
    sending: Option<BoxFuture<'static, (WriteHalf<S>, std::io::Result<()>)>>,
    /// The write half of the stream, once sending has finished.
    writer: Option<WriteHalf<S>>,
    /// The I/O error that interrupted sending the call's arguments, if any.
    unsent: Option<std::io::Error>,
}

/// Runs a streaming call. With `stays_open`, the write side is closed only after the last reply.
pub(super) fn streaming<S: RpcStream>(
    stream: S,
    method: &Method,
    mut arguments: BoxStream<'static, Bytes>,
    stays_open: bool,
) -> Replies {
    let (reader, mut writer) = tokio::io::split(stream);
    let method = *method;

    let sending = async move {
        let sent = async {
            writer.write_all(&service_id(&method).encode()).await?;
            writer.flush().await?;
            while let Some(argument) = arguments.next().await {
                writer.write_all(&argument).await?;
                writer.flush().await?;
            }

            if stays_open {
                return Ok(());
            }
            // A Go server closes its side of the stream only after the client has closed its side.
            writer.shutdown().await
        };
        let sent = sent.await;
        (writer, sent)
    };

    let incoming = Incoming::new(reader);
    let sending = Some(sending.boxed());
    let success = Response {
        service: service_id(&method),
        ..Response::default()
    }
    .encode();

    let state = Streaming {
        incoming,
        head: None,
        success,
        method,
        stays_open,
        sending,
        writer: None,
        unsent: None,
    };
    stream::unfold(Some(state), |state| async move { state?.next().await }).boxed()
}

impl<S: RpcStream> Streaming<S> {
    /// Returns the next reply, together with the call state if more replies may follow.
    async fn next(mut self) -> Option<(Result<Bytes, Error>, Option<Self>)> {
        loop {
            let next = read_reply(
                &mut self.incoming,
                &mut self.head,
                &self.success,
                &self.method,
            );
            let reply = match &mut self.sending {
                None => next.await,
                Some(sending) => tokio::select! {
                    biased;
                    reply = next => reply,
                    (writer, sent) = sending => {
                        self.sending = None;
                        self.writer = Some(writer);
                        // A server that rejects the call may stop reading, which makes our write
                        // fail. Keep the write error for later and read the server's response
                        // first.
                        self.unsent = sent.err();
                        continue;
                    }
                },
            };

            return match reply {
                Ok(Some(reply)) => Some((Ok(reply), Some(self))),
                Ok(None) => match self.check_complete().await {
                    Ok(()) => None,
                    Err(error) => Some((Err(error), None)),
                },
                Err(error) => Some((Err(error), None)),
            };
        }
    }

    /// Decides whether the end of the reply stream means that the call succeeded.
    async fn check_complete(self) -> Result<(), Error> {
        if let Some(cause) = self.unsent {
            return Err(Error::Broken(cause.into()));
        }

        // The call failed if the replies ended before all arguments were sent.
        let mut writer = self.writer.ok_or(Error::NoAnswer)?;
        if self.stays_open {
            // All replies have arrived, and a lost connection is detected below.
            let _ = writer.shutdown().await;
        }

        let mut stream = self.incoming.into_reader().unsplit(writer);
        if stream.is_cut().await {
            Err(Error::NoAnswer)
        } else {
            Ok(())
        }
    }
}

/// The stream of one call. It can tell a lost connection from a normal EOF.
pub trait RpcStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Whether the stream ended because its connection was lost.
    fn is_cut(&mut self) -> BoxFuture<'_, bool>;
}

impl RpcStream for Compat<crate::Stream> {
    fn is_cut(&mut self) -> BoxFuture<'_, bool> {
        self.get_mut().is_cut().boxed()
    }
}

impl RpcStream for Box<dyn RpcStream> {
    fn is_cut(&mut self) -> BoxFuture<'_, bool> {
        (**self).is_cut()
    }
}

impl From<crate::Stream> for Box<dyn RpcStream> {
    fn from(stream: crate::Stream) -> Self {
        Box::new(stream.compat())
    }
}
