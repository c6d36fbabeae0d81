//! Parsing, formatting and JSON encoding of multiaddresses, compatible with go-multiaddr.
//!
//! A Unix path is stored without its leading slash (`/unix/run/x` holds `run/x`), so that the
//! address prints as it was written. Prepend `/` to get the file path.

use std::fmt;
use std::net::IpAddr;

pub use multiaddr::Multiaddr;
use multiaddr::Protocol;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::cid::read_multihash;
use super::length::{MAX_MULTIADDR_BYTES, TooLong, check_length, excerpt};
use super::memo::{Memo, memo, with_text};
use super::peer::{parse_peer_hash, peer_of_hash, peer_text};
use super::{DecodeError, PeerId, PeerIdError, base};
use crate::go::number::NumberError;
use crate::go::query::{escape, unescape};
use crate::go::quote::quote;

/// Text that is no multiaddress. The messages are those of go-multiaddr.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to parse multiaddr {}: {fault}", quote(&excerpt(.text)))]
pub struct MultiaddrError {
    text: String,
    // Boxed, because many other errors contain this one.
    fault: Box<Fault>,
}

impl MultiaddrError {
    fn new(text: &str, fault: Fault) -> Self {
        Self {
            text: text.to_owned(),
            fault: Box::new(fault),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    TooLong(TooLong),
    #[error("empty multiaddr")]
    Empty,
    #[error("must begin with /")]
    Relative,
    #[error("unknown protocol {0}")]
    UnknownProtocol(String),
    #[error("unexpected end of multiaddr")]
    NoValue,
    #[error("invalid value {} for protocol {name}: {cause}", quote(&excerpt(.value)))]
    Value {
        name: String,
        value: String,
        cause: ValueFault,
    },
}

/// Why a protocol does not accept its value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum ValueFault {
    #[error("failed to parse {0} addr: {1}")]
    Ip(&'static str, String),
    #[error("failed to parse port addr: {0}")]
    Port(Box<Self>),
    #[error("strconv.ParseUint: parsing {}: {}", quote(.0), .1)]
    Number(String, NumberError),
    #[error("empty dns addr")]
    EmptyName,
    #[error("empty ip6zone")]
    EmptyZone,
    #[error("empty http path is not allowed")]
    EmptyPath,
    #[error("invalid URL escape in {}", quote(.0))]
    Escape(String),
    #[error("failed to parse p2p addr: {} {}", excerpt(.0), p2p_reason(.1))]
    P2p(String, PeerIdError),
    #[error("invalid digest length {0} for sha256 addr: expected 32")]
    DigestLength(u8),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The message of the `multiaddr` crate, whose error cannot be cloned or compared.
    #[error("{0}")]
    Library(String),
}

/// Returns go-multiaddr's words for an invalid peer ID, which differ from those of go-libp2p.
fn p2p_reason(error: &PeerIdError) -> String {
    match error {
        PeerIdError::Hash(cause) => cause.to_string(),
        PeerIdError::Cid(cause) => cause.to_string(),
        PeerIdError::Codec(codec) => format!("has the invalid codec {codec}"),
    }
}

/// Parses a multiaddress.
pub fn parse_multiaddr(text: &str) -> Result<Multiaddr, MultiaddrError> {
    check_multiaddr_length(text)?;
    parse_any_length(text)
}

fn check_multiaddr_length(text: &str) -> Result<(), MultiaddrError> {
    check_length(text.as_bytes(), MAX_MULTIADDR_BYTES)
        .map_err(|cause| MultiaddrError::new(text, Fault::TooLong(cause)))
}

/// Parses a multiaddress without a length limit. This takes linear time, because the components
/// that are slow to decode have their own limit.
fn parse_any_length(text: &str) -> Result<Multiaddr, MultiaddrError> {
    let text = text.trim_end_matches('/');
    parse_trimmed(text).map_err(|fault| MultiaddrError::new(text, fault))
}

fn parse_trimmed(text: &str) -> Result<Multiaddr, Fault> {
    // Input that consists only of slashes is empty after trimming.
    if text.is_empty() {
        return Err(Fault::Empty);
    }
    let rest = text.strip_prefix('/').ok_or(Fault::Relative)?;

    let mut addr = Multiaddr::empty();
    let mut parts = rest.split('/');
    while let Some(name) = parts.next() {
        if let Some(protocol) = parse_flag(name) {
            addr.push(protocol);
            continue;
        }

        if !takes_value(name) {
            return Err(Fault::UnknownProtocol(name.to_owned()));
        }
        let first = parts.next().ok_or(Fault::NoValue)?;

        if name == "unix" {
            // A Unix path consumes all remaining components. It cannot be empty, because the text
            // does not end with a slash.
            let path = parts
                .by_ref()
                .fold(first.to_string(), |path, part| path + "/" + part);
            addr.push(Protocol::Unix(path.into()));
            break;
        }

        let name = if name == "ipfs" { "p2p" } else { name };
        let protocol = parse_value(name, first).map_err(|cause| Fault::Value {
            name: name.to_owned(),
            value: first.to_owned(),
            cause,
        })?;
        addr.push(protocol);
    }
    Ok(addr)
}

/// Returns the ID of the peer that an address leads to. In a relayed address, that is the ID after
/// `/p2p-circuit`.
pub fn multiaddr_peer(addr: &Multiaddr) -> Option<PeerId> {
    let mut found = None;
    for protocol in addr {
        match protocol {
            Protocol::P2p(peer) => found = found.or(Some(peer)),
            Protocol::P2pCircuit => found = None,
            _ => {}
        }
    }
    found
}

/// Parses a multiaddress protocol that takes no value.
fn parse_flag(name: &str) -> Option<Protocol<'static>> {
    Some(match name {
        "p2p-circuit" => Protocol::P2pCircuit,
        "utp" => Protocol::Utp,
        "udt" => Protocol::Udt,
        "quic" => Protocol::Quic,
        "quic-v1" => Protocol::QuicV1,
        "webtransport" => Protocol::WebTransport,
        "http" => Protocol::Http,
        "https" => Protocol::Https,
        "p2p-webrtc-direct" => Protocol::P2pWebRtcDirect,
        "tls" => Protocol::Tls,
        "noise" => Protocol::Noise,
        "ws" => Protocol::Ws("/".into()),
        "wss" => Protocol::Wss("/".into()),
        "webrtc-direct" => Protocol::WebRTCDirect,
        "webrtc" => Protocol::WebRTC,
        _ => return None,
    })
}

fn takes_value(name: &str) -> bool {
    const NAMES: [&str; 23] = [
        "ip4",
        "tcp",
        "dns",
        "dns4",
        "dns6",
        "dnsaddr",
        "udp",
        "dccp",
        "ip6",
        "ipcidr",
        "ip6zone",
        "sctp",
        "onion",
        "onion3",
        "garlic64",
        "garlic32",
        "certhash",
        "http-path",
        "p2p",
        "ipfs",
        "unix",
        "sni",
        "memory",
    ];
    NAMES.contains(&name)
}

fn parse_value(name: &str, value: &str) -> Result<Protocol<'static>, ValueFault> {
    let text = || value.to_string().into();
    Ok(match name {
        "ip4" => match value.parse::<IpAddr>().ok().map(|ip| ip.to_canonical()) {
            Some(IpAddr::V4(ip)) => Protocol::Ip4(ip),
            _ => return Err(ValueFault::Ip("ip4", value.to_owned())),
        },
        "ip6" => match value.parse() {
            Ok(IpAddr::V6(ip)) => Protocol::Ip6(ip),
            Ok(IpAddr::V4(ip)) => Protocol::Ip6(ip.to_ipv6_mapped()),
            Err(_) => return Err(ValueFault::Ip("ip6", value.to_owned())),
        },
        "tcp" => Protocol::Tcp(parse_port(value)?),
        "udp" => Protocol::Udp(parse_port(value)?),
        "dccp" => Protocol::Dccp(parse_port(value)?),
        "sctp" => Protocol::Sctp(parse_port(value)?),
        "dns" | "dns4" | "dns6" | "dnsaddr" | "sni" if value.is_empty() => {
            return Err(ValueFault::EmptyName);
        }
        "dns" => Protocol::Dns(text()),
        "dns4" => Protocol::Dns4(text()),
        "dns6" => Protocol::Dns6(text()),
        "dnsaddr" => Protocol::Dnsaddr(text()),
        "sni" => Protocol::Sni(text()),
        "ip6zone" if value.is_empty() => return Err(ValueFault::EmptyZone),
        "ip6zone" => Protocol::Ip6zone(text()),
        "ipcidr" => Protocol::Ipcidr(parse_uint(value, u64::from(u8::MAX))? as u8),
        "memory" => Protocol::Memory(parse_uint(value, u64::MAX)?),
        "p2p" => Protocol::P2p(parse_p2p(value)?),
        "certhash" => {
            let bytes = base::decode(value.as_bytes())?;
            Protocol::Certhash(read_multihash(&bytes)?.0)
        }
        "http-path" => match unescape(value) {
            Some(path) if !path.is_empty() => Protocol::HttpPath(path.into()),
            Some(_) => return Err(ValueFault::EmptyPath),
            None => return Err(ValueFault::Escape(value.to_owned())),
        },
        // Other protocols are parsed by the `multiaddr` crate, whose error messages differ from
        // Go's.
        _ => Protocol::from_str_parts([name, value].into_iter())
            .map_err(|error| ValueFault::Library(error.to_string()))?
            .acquire(),
    })
}

fn parse_port(value: &str) -> Result<u16, ValueFault> {
    match parse_uint(value, u64::from(u16::MAX)) {
        Ok(port) => Ok(port as u16),
        Err(cause) => Err(ValueFault::Port(Box::new(cause))),
    }
}

/// Parses a decimal number like Go's `strconv.ParseUint`.
fn parse_uint(value: &str, max: u64) -> Result<u64, ValueFault> {
    let failed = |cause| ValueFault::Number(value.to_owned(), cause);
    // Rust's parser would accept a leading `+`.
    if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(failed(NumberError::Syntax));
    }

    value
        .parse()
        .ok()
        .filter(|n| *n <= max)
        .ok_or_else(|| failed(NumberError::Range))
}

fn parse_p2p(value: &str) -> Result<PeerId, ValueFault> {
    let hash = parse_peer_hash(value).map_err(|cause| ValueFault::P2p(value.to_owned(), cause))?;
    if hash.code() == 0x12 && hash.size() != 32 {
        return Err(ValueFault::DigestLength(hash.size()));
    }
    Ok(peer_of_hash(hash)?)
}

/// Formats an address as go-multiaddr does. The result differs from `to_string` for `/http-path`.
pub fn multiaddr_text(addr: &Multiaddr) -> String {
    AddrText(addr).to_string()
}

/// Displays an address as go-multiaddr does.
struct AddrText<'a>(&'a Multiaddr);

impl fmt::Display for AddrText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for protocol in self.0 {
            match protocol {
                Protocol::P2p(peer) => write!(f, "/p2p/{}", &*peer_text(&peer))?,
                Protocol::HttpPath(path) => write!(f, "/http-path/{}", escape(&path))?,
                protocol => write!(f, "{protocol}")?,
            }
        }
        Ok(())
    }
}

thread_local! {
    static TEXTS: Memo<Multiaddr> = const { memo() };
}

/// Calls `read` with the text of an address. Recently formatted addresses are cached.
pub(super) fn with_addr_text<R>(addr: &Multiaddr, read: impl FnOnce(&str) -> R) -> R {
    with_text(&TEXTS, addr.as_ref(), addr, || multiaddr_text(addr), read)
}

/// Serialises an address as a JSON string.
struct AddrJson<'a>(&'a Multiaddr);

impl Serialize for AddrJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        with_addr_text(self.0, |text| serializer.serialize_str(text))
    }
}

/// Serialises a list of addresses as JSON, and `None` as `null`.
pub(super) struct AddrsJson<'a>(pub(super) Option<&'a [Multiaddr]>);

impl Serialize for AddrsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(addrs) => serializer.collect_seq(addrs.iter().map(AddrJson)),
            None => serializer.serialize_none(),
        }
    }
}

/// Deserialises a list of addresses or `null`. Valid addresses have no length limit here: a long
/// one can reach a peer in binary form, and must not make that peer's listings and exports
/// unreadable.
pub(super) fn deserialize_addrs<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<Multiaddr>>, D::Error> {
    let texts = Option::<Vec<String>>::deserialize(deserializer)?;
    let parse = |text: &String| {
        parse_any_length(text)
            .map_err(|error| D::Error::custom(check_multiaddr_length(text).err().unwrap_or(error)))
    };
    texts
        .map(|texts| texts.iter().map(parse).collect())
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: &str = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";

    #[test]
    fn addresses_print_as_they_were_written() {
        let cases = [
            ("/ip4/127.0.0.1/tcp/9096", "/ip4/127.0.0.1/tcp/9096"),
            (
                "/ip4/::ffff:1.2.3.4/udp/1/quic-v1/",
                "/ip4/1.2.3.4/udp/1/quic-v1",
            ),
            ("/ip6/::1/tcp/0/ws", "/ip6/::1/tcp/0/ws"),
            ("/ip6/1.2.3.4/tcp/1", "/ip6/::ffff:1.2.3.4/tcp/1"),
            (
                "/dns4/a.b/tcp/443/tls/sni/x/http",
                "/dns4/a.b/tcp/443/tls/sni/x/http",
            ),
            ("/unix/run/a b/sock", "/unix/run/a b/sock"),
            ("/memory/12", "/memory/12"),
            (
                "/dns/x/tcp/1/http-path/a%2Fb",
                "/dns/x/tcp/1/http-path/a%2Fb",
            ),
        ];
        for (input, expected) in cases {
            assert_eq!(
                parse_multiaddr(input).map(|addr| AddrText(&addr).to_string()),
                Ok(expected.to_string())
            );
            assert_eq!(
                parse_multiaddr(input).map(|addr| addr.to_string()),
                Ok(expected.to_string())
            );
        }
        for name in ["p2p", "ipfs"] {
            let text = format!("/ip4/1.2.3.4/tcp/1/{name}/{PEER}/p2p-circuit");
            let expected = format!("/ip4/1.2.3.4/tcp/1/p2p/{PEER}/p2p-circuit");
            assert_eq!(
                parse_multiaddr(&text).map(|addr| AddrText(&addr).to_string()),
                Ok(expected)
            );
        }
    }

    #[test]
    fn invalid_address_errors_match_go() {
        let cases = [
            ("x", r#"failed to parse multiaddr "x": must begin with /"#),
            ("", r#"failed to parse multiaddr "": empty multiaddr"#),
            ("//", r#"failed to parse multiaddr "": empty multiaddr"#),
            (
                "/x/1",
                r#"failed to parse multiaddr "/x/1": unknown protocol x"#,
            ),
            (
                "/ip4",
                r#"failed to parse multiaddr "/ip4": unexpected end of multiaddr"#,
            ),
            (
                "/ip4/1.2.3/tcp/1",
                r#"failed to parse multiaddr "/ip4/1.2.3/tcp/1": invalid value "1.2.3" for protocol ip4: failed to parse ip4 addr: 1.2.3"#,
            ),
            (
                "/ip4/1.2.3.4/tcp/70000",
                r#"failed to parse multiaddr "/ip4/1.2.3.4/tcp/70000": invalid value "70000" for protocol tcp: failed to parse port addr: strconv.ParseUint: parsing "70000": value out of range"#,
            ),
            (
                "/ip4/127.0.0.1/tcp/1/p2p/x",
                r#"failed to parse multiaddr "/ip4/127.0.0.1/tcp/1/p2p/x": invalid value "x" for protocol p2p: failed to parse p2p addr: x invalid cid: cid too short"#,
            ),
        ];
        for (input, expected) in cases {
            assert_eq!(
                parse_multiaddr(input).unwrap_err().to_string(),
                expected,
                "{input}"
            );
        }
    }
}
