//! The middleware that names the principal of a request for [`Admission`].

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use cluster_http::admission::Admission;
use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_http::respond::Response;
use futures::FutureExt as _;
use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};

use crate::Code;
use crate::access::Caller;

/// Wraps `handler`, which must come after authentication. `error` builds an error response in the
/// format of the API.
pub fn layer(
    handler: Handler,
    admission: Option<Arc<Admission>>,
    error: impl Fn(StatusCode, &str) -> Response + Send + Sync + 'static,
) -> Handler {
    let Some(admission) = admission else {
        return handler;
    };

    Arc::new(move |request, peer| {
        let caller = Caller::of(&request);
        let token = Caller::session(&request).map(|session| session.token.name.as_str());

        match admission.admit(principal(caller, &peer), token) {
            Ok(admitted) => admitted.during(handler(request, peer)),
            Err(cause) => {
                let mut response = error(StatusCode::TOO_MANY_REQUESTS, &cause.to_string());
                response.extensions_mut().insert(Code::TooManyRequests);
                // The lowest rate is one request a second, so the next one is allowed within a
                // second.
                let one_second = HeaderValue::from_static("1");
                response.headers_mut().insert(RETRY_AFTER, one_second);
                async { response }.boxed()
            }
        }
    })
}

/// Names the party to which the capacity of a request is charged.
fn principal(caller: Option<&Caller>, peer: &PeerAddr) -> String {
    match caller {
        Some(Caller::Token(session)) => format!("token {:?}", session.token.name),
        Some(Caller::User(user)) => format!("user {:?}", user.name()),
        Some(Caller::Secret(secret)) => format!("secret {:?}", secret.name()),
        Some(Caller::Anonymous) | None => format!("the anonymous client at {peer}"),
    }
}

/// Returns the address by which memory is shared. A reverse proxy on this machine appends its
/// client to `X-Forwarded-For`. An IPv6 client has a whole /64 network.
#[doc(hidden)]
pub fn client_of(request: &Request, peer: PeerAddr) -> PeerAddr {
    let address = match peer {
        PeerAddr::Ip(direct) if direct.to_canonical().is_loopback() => {
            forwarded_client(request).or(Some(direct))
        }
        PeerAddr::Ip(direct) => Some(direct),
        PeerAddr::Unix => forwarded_client(request),
        PeerAddr::Libp2p(_) => None,
    };
    let Some(address) = address else {
        return peer;
    };

    let client = match address.to_canonical() {
        IpAddr::V6(ip) if !ip.is_loopback() => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    };
    PeerAddr::Ip(client)
}

/// Returns the last address in `X-Forwarded-For`.
fn forwarded_client(request: &Request) -> Option<IpAddr> {
    let lines = request.headers().get_all("x-forwarded-for");
    let last_line = lines.into_iter().next_back()?.to_str().ok()?;
    last_line.rsplit(',').next()?.trim().parse().ok()
}
