//! Typed calls: the trait that declares one, and the registry of their handlers.
//!
//! The generic functions here only encode and box. Everything else is compiled once.

use std::sync::Arc;

use bytes::Bytes;
use cluster_types::{PeerId, api};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use wire::daemon::{decode_bytes, encode_bytes, encode_head};

use super::methods::{self, Form, Lookup, Method};
use super::{CommandError, Error, Failure, Outcome, Outcomes};

/// The encoding of a request and of its reply.
pub type Encoding<R> = wire::encoding::Encoding<R, <R as Request>::Reply>;

/// The argument of a call between Rust peers. The component that serves the call declares it, and
/// registers its handler with [`Registry::serve`]. Callers use
/// [`Client::send`](super::Client::send).
pub trait Request: Sized + Send + Sync + 'static {
    /// The reply, or each of the replies of a streaming method.
    type Reply: Send + 'static;
    /// The name of the call, who may make it, and its size limit.
    const METHOD: Method;
    /// `Encoding::<Self>::JSON`, unless peers of an earlier release expect other bytes.
    const ENCODING: Encoding<Self>;

    /// Returns the argument on the wire.
    fn to_argument(&self) -> Vec<u8> {
        let written = (Self::ENCODING.write)(self);
        match Self::METHOD.form {
            Form::Command(name) => encode_bytes(&[name.as_bytes(), &written].concat()),
            Form::Ordinary | Form::Variant => written,
        }
    }

    /// Decodes what the peer `from` has replied to this request.
    fn read_reply(&self, reply: &Bytes, from: PeerId) -> Result<Self::Reply, Error> {
        (Self::ENCODING.read_reply)(self, reply, from)
            .map_err(|cause| unreadable(Self::METHOD.form, cause, &(Self::ENCODING.write)(self)))
    }
}

fn unreadable(form: Form, cause: wire::Error, options: &[u8]) -> Error {
    let Form::Command(name) = form else {
        return cause.into();
    };
    let command = format!("{name}{}", String::from_utf8_lossy(options));
    CommandError::Unreadable { command, cause }.into()
}

/// Decodes an argument and, if the caller is admitted, starts its handler. Returns `None` if the
/// argument belongs to another request.
type Start =
    Box<dyn Fn(&[u8], Result<(), Failure>) -> Result<Option<Outcomes>, Failure> + Send + Sync>;

/// The handlers of all typed calls of a peer.
#[derive(Default)]
pub struct Routes(Vec<(Method, Start)>);

/// Collects the handlers while the components of a peer are built. Clones share them.
///
/// [`Registry::finish`] moves the handlers out, so a component may keep the registry without
/// keeping itself alive.
#[derive(Clone)]
pub struct Registry(Arc<Mutex<Option<Routes>>>);

impl Default for Registry {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Some(Routes::default()))))
    }
}

impl Registry {
    /// Has `handler` serve a request with a clone of `owner`. The failure of a command is sent as
    /// the daemon's message.
    ///
    /// # Panics
    /// If another handler or a method of Go could get the same message, if two requests of one
    /// method disagree about its policy or limits, or after [`Registry::finish`].
    pub fn serve<R, T, F>(&self, owner: &T, handler: fn(T, R) -> F)
    where
        R: Request,
        T: Clone + Send + Sync + 'static,
        F: Future<Output = Result<R::Reply, Failure>> + Send + 'static,
    {
        const { assert!(!R::METHOD.has_many_replies()) };
        self.add(owner, move |owner, request| {
            let reply = handler(owner, request).map(|reply| reply.map(R::ENCODING.write_reply));
            one_reply(R::METHOD.form, Box::pin(reply))
        });
    }

    /// Like [`Registry::serve`], for a streaming method.
    pub fn serve_stream<R, T>(
        &self,
        owner: &T,
        handler: fn(T, R) -> BoxStream<'static, api::Result<R::Reply>>,
    ) where
        R: Request,
        T: Clone + Send + Sync + 'static,
    {
        const { assert!(R::METHOD.has_many_replies()) };
        self.add(owner, move |owner, request| {
            let replies = handler(owner, request);
            Box::pin(replies.map(|reply| Ok((R::ENCODING.write_reply)(reply?))))
        });
    }

    fn add<R: Request, T: Clone + Send + Sync + 'static>(
        &self,
        owner: &T,
        run: impl Fn(T, R) -> Outcomes + Send + Sync + 'static,
    ) {
        let owner = owner.clone();
        let start: Start = Box::new(move |argument, admitted| {
            let Some(request) = (R::ENCODING.read)(argument)? else {
                return Ok(None);
            };
            admitted?;
            Ok(Some(run(owner.clone(), request)))
        });
        self.insert(R::METHOD, start);
    }

    fn insert(&self, method: Method, start: Start) {
        let name = method.full_name();
        let mut routes = self.0.lock();
        let Some(Routes(routes)) = &mut *routes else {
            panic!("{name} is registered after the server has started");
        };

        let is_free = match methods::find(method.service, method.name) {
            Lookup::Method(of_go) => method.form == Form::Variant && method == of_go.variant(),
            Lookup::Closed => false,
            Lookup::NoMethod | Lookup::NoService => true,
        };
        assert!(is_free, "{name} is a method of Go");
        for (other, _) in routes.iter().filter(|(it, _)| it.has_name_of(&method)) {
            assert!(other.form != method.form, "{name} has two handlers");
            let is_same = other.common_part() == method.common_part();
            assert!(is_same, "{name} has two declarations that differ");
        }

        // The ordinary request of a method is tried last.
        match method.form {
            Form::Ordinary => routes.push((method, start)),
            Form::Variant | Form::Command(_) => routes.insert(0, (method, start)),
        }
    }

    /// Ends the registration. The server then owns the handlers, and frees them when it stops.
    pub fn finish(&self) -> Routes {
        let routes = self.0.lock().take();
        routes.unwrap_or_else(|| panic!("a registry has only one server"))
    }
}

/// Returns the messages that carry a single reply.
fn one_reply(form: Form, reply: BoxFuture<'static, Outcome>) -> Outcomes {
    if !matches!(form, Form::Command(_)) {
        return reply.into_stream().boxed();
    }

    let messages = reply.map(|output| match output {
        Ok(output) => vec![encode_head(&Ok(Default::default())), encode_bytes(&output)],
        Err(cause) => vec![encode_head(&Err(cause.to_string()))],
    });
    messages.map(stream::iter).flatten_stream().map(Ok).boxed()
}

impl Routes {
    pub(super) fn methods(&self) -> impl Iterator<Item = &Method> {
        self.0.iter().map(|(method, _)| method)
    }

    /// Looks up a method of Go or of ours.
    pub(super) fn find(&self, service: &str, name: &str) -> Lookup {
        let of_go = methods::find(service, name);
        if matches!(of_go, Lookup::Method(_) | Lookup::Closed) {
            return of_go;
        }

        let mut found = of_go;
        for method in self.methods().filter(|method| method.service == service) {
            if method.name == name {
                return Lookup::Method(*method);
            }
            found = Lookup::NoMethod;
        }
        found
    }

    /// Starts the handler that takes an argument of `method`. Returns `None` if none does.
    pub(super) fn start(
        &self,
        method: &Method,
        argument: &[u8],
        is_exposed: &dyn Fn() -> bool,
    ) -> Result<Option<Outcomes>, Failure> {
        // The ordinary request reports an argument that is no command at all.
        let mut command = Vec::new();
        if method.has_name_of(&Method::QUERY) {
            command = decode_bytes(argument).unwrap_or_default();
        }
        let name_end = command.iter().position(|byte| *byte == b'?');
        let (name, options) = command.split_at(name_end.unwrap_or(command.len()));

        for (route, start) in self.0.iter().filter(|(it, _)| it.has_name_of(method)) {
            let input = match route.form {
                Form::Command(own) if own.as_bytes() == name => options,
                Form::Command(_) => continue,
                Form::Ordinary | Form::Variant => argument,
            };

            let mut admitted = Ok(());
            if route.is_private && is_exposed() {
                admitted = Err(api::Error::forbidden(PUBLIC_CALLER).into());
            }
            if let Some(outcomes) = start(input, admitted)? {
                return Ok(Some(outcomes));
            }
        }
        Ok(None)
    }
}

const PUBLIC_CALLER: &str =
    "the cluster is private, but the IPFS daemon of the asking peer is public";
