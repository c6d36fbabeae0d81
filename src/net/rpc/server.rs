//! The RPC server, which handles each inbound stream in its own task.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use base::task::wake_order;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use cluster_types::PeerId;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadHalf};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};
use wire::call::{Response, ServiceId};

use super::codec::{self, Incoming};
use super::methods::{self, Call, Kind, Lookup, Method, Policy};
use super::traced::Served;
use super::{
    Failure, MAX_HEAD_BYTES, Routes, RpcStream, TYPE_AUTHORIZATION, TYPE_SERVER, UNFINISHED_HEADER,
    UNKNOWN_PREFIX,
};
use crate::ForeignPeers;
use crate::{Admission, Permit, Quota};

/// Quotas of concurrent calls. Further calls wait, bounded by the network's stream limits. Control
/// calls share one such quota, and each method that is a transfer has another.
const TRUSTED_CALLS: Quota = Quota::each(64);
const UNTRUSTED_CALLS: Quota = Quota {
    per_peer: 8,
    total: 64,
};

/// Size limit of a method name or argument from an untrusted peer. The methods that such a peer may
/// call take at most a peer id or a CID.
const MAX_UNTRUSTED_BYTES: usize = 4096;

/// Timeout for a call from an untrusted peer. It starts when the concurrency limit admits the call,
/// and includes writing the response.
const UNTRUSTED_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for receiving the method name, and again for the argument of a unary call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for each write of a response. It is long because the caller may be merging lists from
/// several peers, and then reads only as fast as the slowest peer sends.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);

/// Interval between checks of whether the caller has reset the stream.
const PROBE_EVERY: Duration = Duration::from_secs(2);

/// Streaming replies that are ready are batched up to this many bytes before they are written.
const WRITE_BYTES: usize = 32 << 10;

/// Time that running calls get to finish when the server stops.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// A msgpack-encoded reply, or the failure of the method.
pub type Outcome = Result<Vec<u8>, Failure>;

/// The replies of a streaming method. The stream ends after a failure.
pub type Outcomes = BoxStream<'static, Outcome>;

/// The arguments of a streaming method. The stream ends after a failure.
pub type Arguments = BoxStream<'static, Result<Bytes, Failure>>;

/// The implementation of Go's methods, and the access control of all methods.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Whether `peer` may call the methods that are restricted to trusted peers.
    fn is_trusted(&self, peer: &PeerId) -> bool;
    /// The peers that get none of the methods that only Rust peers have.
    fn foreign_peers(&self) -> Option<&ForeignPeers> {
        None
    }
    /// Whether the method is disabled for all remote callers.
    fn is_closed(&self, method: &Method) -> bool;
    /// Whether the cluster is private although the daemon of `peer` is public. A handler that
    /// cannot tell refuses.
    fn is_exposed(&self, _peer: &PeerId) -> bool {
        true
    }
    /// The handlers of the calls that only Rust peers have.
    fn routes(&self) -> Option<&Routes> {
        None
    }
    /// Runs a unary method. The future is dropped if the caller resets the stream or disconnects.
    async fn call(&self, call: Call, argument: Bytes) -> Outcome;
    /// Runs a streaming method.
    fn stream(&self, call: Call, arguments: Arguments) -> Outcomes;
    /// Like [`Handler::stream`], for a handler that needs to know the caller.
    fn stream_for(&self, _caller: PeerId, call: Call, arguments: Arguments) -> Outcomes {
        self.stream(call, arguments)
    }
}

/// Serves RPC calls from other peers.
pub struct Server {
    handler: Arc<dyn Handler>,
    quotas: Arc<Quotas>,
}

struct Quotas {
    /// Every call starts in this quota, because its method is not known yet.
    control: Admission,
    transfers: Vec<(Method, Admission)>,
}

impl Quotas {
    /// Returns the separate quota of a method, if it is a transfer.
    fn of_transfer(&self, method: &Method) -> Option<&Admission> {
        let mut transfers = self.transfers.iter();
        let (_, quota) = transfers.find(|(transfer, _)| transfer.has_name_of(method))?;
        Some(quota)
    }
}

impl Server {
    /// Creates a server that dispatches calls to `handler`.
    pub fn new(handler: Arc<dyn Handler>) -> Self {
        let quota = || Admission::new(TRUSTED_CALLS, UNTRUSTED_CALLS);
        let mut quotas = Quotas {
            control: quota(),
            transfers: Vec::new(),
        };
        let extensions = handler.routes().into_iter().flat_map(Routes::methods);
        for method in methods::all().iter().chain(extensions) {
            if method.is_transfer && quotas.of_transfer(method).is_none() {
                quotas.transfers.push((*method, quota()));
            }
        }

        Self {
            handler,
            quotas: Arc::new(quotas),
        }
    }

    /// Serves inbound streams until `stop` is cancelled, then waits briefly for running calls.
    pub async fn run<T: Into<Box<dyn RpcStream>>>(
        self,
        streams: mpsc::Receiver<(PeerId, T)>,
        stop: CancellationToken,
    ) {
        self.serve(streams, T::into, stop).await;
    }

    pub(super) async fn serve<T, S>(
        self,
        mut streams: mpsc::Receiver<(PeerId, T)>,
        open: fn(T) -> S,
        stop: CancellationToken,
    ) where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let mut calls = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(ended) = calls.join_next() => on_end(ended),
                stream = streams.recv() => {
                    let Some((peer, stream)) = stream else { break };
                    let handler = Arc::clone(&self.handler);
                    let quotas = Arc::clone(&self.quotas);
                    let call = admit_and_serve(open(stream), peer, handler, quotas);
                    calls.spawn(wake_order::apply(Box::pin(call)));
                }
            }
        }

        let all = async {
            while let Some(ended) = calls.join_next().await {
                on_end(ended);
            }
        };
        let _ = tokio::time::timeout(SHUTDOWN_GRACE, all).await;
    }
}

fn on_end(ended: Result<(), tokio::task::JoinError>) {
    if let Err(failure) = ended
        && failure.is_panic()
    {
        error!(target: "p2p-gorpc", %failure, "a call ended in a panic");
    }
}

async fn admit_and_serve<S>(stream: S, peer: PeerId, handler: Arc<dyn Handler>, quotas: Arc<Quotas>)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let is_trusted = handler.is_trusted(&peer);
    let Some(permit) = quotas.control.admit(peer, is_trusted, 1).await else {
        return;
    };

    let quotas = &*quotas;
    // A transfer leaves the quota of control calls once its method is known.
    let readmit = move |method: Method| async move {
        let Some(quota) = quotas.of_transfer(&method) else {
            return Some(permit);
        };
        drop(permit);
        quota.admit(peer, is_trusted, 1).await
    };

    let answered = tokio::select! {
        biased;
        answered = serve_call(stream, peer, &*handler, readmit) => answered,
        () = tokio::time::sleep(UNTRUSTED_TIMEOUT), if !is_trusted => {
            Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into())
        }
    };

    if let Err(cause) = answered {
        debug!(target: "p2p-gorpc", %peer, "call not answered: {cause}");
    }
}

/// Reads, authorizes and dispatches one call, and writes its response. `admit` returns the permit
/// for the method.
pub(super) async fn serve_call<S, P>(
    stream: S,
    peer: PeerId,
    handler: &dyn Handler,
    admit: impl FnOnce(Method) -> P,
) -> Result<(), codec::Error>
where
    P: Future<Output = Option<Permit>>,
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    let mut incoming = Incoming::new(reader);
    let mut outgoing = Outgoing {
        writer: Box::pin(writer),
        pending: BytesMut::new(),
        served: None,
        looks_complete: false,
    };

    let max_bytes = if handler.is_trusted(&peer) {
        usize::MAX
    } else {
        MAX_UNTRUSTED_BYTES
    };

    let named = with_request_timeout(incoming.value(MAX_HEAD_BYTES.min(max_bytes))).await?;
    if let (Ok(Some(header)), Some(foreign)) = (&named, handler.foreign_peers())
        && let Some(topic) = ServiceId::topic_in(header)
    {
        foreign.note(peer, &topic);
    }

    let service = match named {
        Ok(Some(data)) => ServiceId::decode(&data).map_err(|e| e.to_string()),
        Ok(None) => Err("EOF".to_owned()),
        Err(codec::Error::Io(cause)) => return Err(cause.into()),
        Err(cause) => Err(cause.to_string()),
    };
    let service = match service {
        Ok(service) => service,
        Err(cause) => {
            outgoing.service_error(
                ServiceId::default(),
                format!("error reading service ID: {cause}"),
            );
            return outgoing.finish().await;
        }
    };

    let method = match authorize(&service, &peer, handler) {
        Ok(method) => method,
        Err(Refusal { error, error_type }) => {
            let head = Response {
                service,
                error,
                error_type,
            };
            outgoing.put(head, NIL);
            return outgoing.finish().await;
        }
    };

    outgoing.looks_complete = matches!(method.kind, Kind::Streaming);
    let _permit = tokio::select! {
        biased;
        permit = admit(method) => permit,
        cause = outgoing.wait_for_reset() => return Err(cause.into()),
    };

    let served = Served::begin(&method, &peer);
    outgoing.served.clone_from(&served);
    let method = &method.limited_to(max_bytes);
    let answered = async {
        match method.kind {
            Kind::Unary { zero } => {
                unary(incoming, outgoing, service, method, zero, peer, handler).await
            }
            Kind::Streaming => streaming(incoming, outgoing, service, method, peer, handler).await,
        }
    };

    match served {
        // The traced future is boxed so that it does not enlarge the future of untraced calls.
        Some(served) => Box::pin(served.span.scope(answered)).await,
        None => answered.await,
    }
}

/// Why a call is not dispatched, in the terms of a response header.
struct Refusal {
    error: String,
    error_type: i64,
}

/// Returns the method that `service` names, if it exists and `peer` may call it.
fn authorize(service: &ServiceId, peer: &PeerId, handler: &dyn Handler) -> Result<Method, Refusal> {
    let unknown = |error| Refusal {
        error,
        error_type: TYPE_SERVER,
    };

    let found = match handler.routes() {
        Some(routes) => routes.find(&service.service, &service.method),
        None => methods::find(&service.service, &service.method),
    };
    match found {
        Lookup::NoService => Err(unknown(format!(
            "{UNKNOWN_PREFIX} service {}",
            service.service
        ))),
        Lookup::NoMethod => Err(unknown(format!(
            "{UNKNOWN_PREFIX} method {}",
            service.method
        ))),
        Lookup::Method(method) if may_call(&method, peer, handler) => Ok(method),
        Lookup::Method(_) | Lookup::Closed => {
            let error = format!(
                "client does not have permissions to call {}.{}",
                service.service, service.method
            );
            debug!(target: "p2p-gorpc", %peer, "{error}");
            Err(Refusal {
                error,
                error_type: TYPE_AUTHORIZATION,
            })
        }
    }
}

fn may_call(method: &Method, peer: &PeerId, handler: &dyn Handler) -> bool {
    let is_foreign = handler
        .foreign_peers()
        .is_some_and(|foreign| foreign.contains(peer));
    if is_foreign && method.call.is_none() {
        return false;
    }

    !handler.is_closed(method) && (method.policy == Policy::Open || handler.is_trusted(peer))
}

/// Starts the typed handler that takes an argument, if there is one.
fn start_typed(
    handler: &dyn Handler,
    method: &Method,
    caller: PeerId,
    argument: &[u8],
) -> Result<Option<Outcomes>, Failure> {
    match handler.routes() {
        Some(routes) => routes.start(method, argument, &|| handler.is_exposed(&caller)),
        None => Ok(None),
    }
}

fn unclaimed() -> Failure {
    Failure::Argument("the method has no request of this form".into())
}

/// Runs a unary call. A method of Go can have a typed variant, which is tried first.
async fn dispatch(
    handler: &dyn Handler,
    method: &Method,
    caller: PeerId,
    argument: Bytes,
) -> Outcome {
    match start_typed(handler, method, caller, &argument)? {
        Some(mut outcomes) => outcomes.next().await.ok_or_else(unclaimed)?,
        None => {
            handler
                .call(method.call.ok_or_else(unclaimed)?, argument)
                .await
        }
    }
}

/// Runs a streaming call. A typed one reads only its first argument.
fn dispatch_stream<'a>(
    handler: &'a dyn Handler,
    method: &'a Method,
    caller: PeerId,
    mut arguments: Arguments,
) -> BoxStream<'a, Outcome> {
    if let Some(call) = method.call {
        return handler.stream_for(caller, call, arguments);
    }

    let started = async move {
        let argument = arguments.next().await.transpose()?.unwrap_or_default();
        start_typed(handler, method, caller, &argument)?.ok_or_else(unclaimed)
    };
    started.try_flatten_stream().boxed()
}

/// The msgpack `nil`, sent as the body of an error response.
const NIL: &[u8] = b"\xc0";

async fn with_request_timeout<T>(future: impl Future<Output = T>) -> Result<T, codec::Error> {
    let late = |_| std::io::Error::new(std::io::ErrorKind::TimedOut, "the request does not arrive");
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, future)
        .await
        .map_err(late)?)
}

async fn unary<S: AsyncRead + AsyncWrite>(
    mut incoming: Incoming<ReadHalf<S>>,
    mut outgoing: Outgoing,
    service: ServiceId,
    method: &Method,
    zero: &[u8],
    caller: PeerId,
    handler: &dyn Handler,
) -> Result<(), codec::Error> {
    let outcome = match with_request_timeout(incoming.value(method.max_bytes)).await? {
        Ok(Some(argument)) => {
            if let Some(served) = &outgoing.served {
                served.received(argument.len());
            }
            tokio::select! {
                biased;
                outcome = dispatch(handler, method, caller, argument) => outcome,
                cause = outgoing.wait_for_reset() => return Err(cause.into()),
            }
        }
        Ok(None) => {
            outgoing.failure(service, &Failure::Method("EOF".into()), NIL);
            return outgoing.finish().await;
        }
        Err(codec::Error::Io(cause)) => return Err(cause.into()),
        Err(cause) => Err(Failure::Argument(cause.to_string())),
    };

    match outcome {
        Ok(reply) => outgoing.reply(service, &reply),
        Err(failure) => outgoing.failure(service, &failure, zero),
    }
    outgoing.finish().await
}

async fn streaming<S: AsyncRead + AsyncWrite + Send + 'static>(
    incoming: Incoming<ReadHalf<S>>,
    mut outgoing: Outgoing,
    service: ServiceId,
    method: &Method,
    caller: PeerId,
    handler: &dyn Handler,
) -> Result<(), codec::Error> {
    let max = method.max_bytes;
    let start = Some((incoming, outgoing.served.clone()));
    let arguments = stream::unfold(start, move |state| async move {
        let (mut incoming, served) = state?;
        match incoming.value(max).await {
            Ok(Some(value)) => {
                if let Some(served) = &served {
                    served.received(value.len());
                }
                Some((Ok(value), Some((incoming, served))))
            }
            Ok(None) => None,
            Err(cause) => Some((Err(Failure::Argument(cause.to_string())), None)),
        }
    });

    let mut outcomes = dispatch_stream(handler, method, caller, arguments.boxed());
    let success = Response {
        service: service.clone(),
        ..Response::default()
    }
    .encode();

    loop {
        // Replies that are ready are batched. The batch is flushed before waiting for the next
        // reply.
        let next = match futures::poll!(outcomes.next()) {
            Poll::Ready(next) => next,
            Poll::Pending => {
                outgoing.flush().await?;
                tokio::select! {
                    biased;
                    next = outcomes.next() => next,
                    cause = outgoing.wait_for_reset() => return Err(cause.into()),
                }
            }
        };

        match next {
            Some(Ok(reply)) => {
                outgoing.pending.put_slice(&success);
                outgoing.pending.put_slice(&reply);
                if outgoing.pending.len() >= WRITE_BYTES {
                    outgoing.flush().await?;
                }
            }
            Some(Err(failure)) => {
                outgoing.failure(service, &failure, NIL);
                return outgoing.finish().await;
            }
            None => return outgoing.finish().await,
        }
    }
}

struct Outgoing {
    writer: Pin<Box<dyn AsyncWrite + Send>>,
    /// The bytes that `writer` has not accepted yet.
    pending: BytesMut,
    /// The statistics and span of the call, if tracing is enabled.
    served: Option<Arc<Served>>,
    /// Whether the caller would wrongly take the end of the stream for a success.
    looks_complete: bool,
}

impl Drop for Outgoing {
    /// A streaming call has no final reply, and a dropped stream ends like a closed one. So a call
    /// that is aborted, for example by a shutdown, ends in the middle of a value.
    fn drop(&mut self) {
        if !self.looks_complete {
            return;
        }

        let mut writer = std::mem::replace(&mut self.writer, Box::pin(tokio::io::sink()));
        let mut rest = std::mem::take(&mut self.pending);
        rest.put_slice(UNFINISHED_HEADER);
        let mut write = Box::pin(async move {
            // If the write fails, the caller is gone.
            let _ = writer.write_all(&rest).await;
        });

        // The stream of a slow caller stays open, within that caller's quota of streams.
        if write.as_mut().now_or_never().is_none() && Handle::try_current().is_ok() {
            #[expect(
                clippy::disallowed_methods,
                reason = "the write must outlive the server, and ends with its connection"
            )]
            tokio::spawn(wake_order::apply(write));
        }
    }
}

impl Outgoing {
    fn reply(&mut self, service: ServiceId, body: &[u8]) {
        let head = Response {
            service,
            ..Response::default()
        };
        self.put(head, body);
    }

    fn failure(&mut self, service: ServiceId, failure: &Failure, zero: &[u8]) {
        match failure {
            Failure::Method(text) => {
                let head = Response {
                    service,
                    error: text.clone(),
                    error_type: 0,
                };
                self.put(head, zero);
            }
            Failure::Argument(_) => self.service_error(service, failure.to_string()),
        }
    }

    fn service_error(&mut self, service: ServiceId, error: String) {
        let head = Response {
            service,
            error,
            error_type: TYPE_SERVER,
        };
        self.put(head, NIL);
    }

    /// Buffers a response. The header says whether the call has failed.
    fn put(&mut self, head: Response, body: &[u8]) {
        if let Some(served) = &self.served
            && !head.error.is_empty()
        {
            served.failed(&head.error);
        }

        self.pending.put_slice(&head.encode());
        self.pending.put_slice(body);
    }

    async fn flush(&mut self) -> Result<(), codec::Error> {
        let late = |_| std::io::Error::new(std::io::ErrorKind::TimedOut, "the answer is not taken");
        if let Some(served) = &self.served {
            served.sent(self.pending.len());
        }

        // The timeout applies to each chunk, so that a large response can be read slowly.
        while !self.pending.is_empty() {
            let mut piece = (&mut self.pending).take(WRITE_BYTES);
            tokio::time::timeout(WRITE_TIMEOUT, self.writer.write_all_buf(&mut piece))
                .await
                .map_err(late)??;
        }

        tokio::time::timeout(WRITE_TIMEOUT, self.writer.flush())
            .await
            .map_err(late)??;
        Ok(())
    }

    /// Resolves when the caller has reset the stream or disconnected. It probes with empty writes,
    /// because a read cannot distinguish a reset from a half-close.
    async fn wait_for_reset(&mut self) -> std::io::Error {
        loop {
            tokio::time::sleep(PROBE_EVERY).await;
            let probe = std::future::poll_fn(|cx| {
                Poll::Ready(Pin::new(&mut self.writer).poll_write(cx, &[]))
            });
            if let Poll::Ready(Err(cause)) = probe.await {
                return cause;
            }
        }
    }

    /// Flushes the buffered response and closes the write side of the stream.
    async fn finish(mut self) -> Result<(), codec::Error> {
        self.flush().await?;
        self.looks_complete = false;

        let late =
            |_| std::io::Error::new(std::io::ErrorKind::TimedOut, "the stream does not close");
        tokio::time::timeout(WRITE_TIMEOUT, self.writer.shutdown())
            .await
            .map_err(late)??;
        Ok(())
    }
}
