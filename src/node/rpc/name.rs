//! The `key/*` and `name/*` endpoints. Go: Kubo `core/commands/{keystore.go,name}`, also for the
//! error messages.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::PeerId;
use cluster_types::go::path::from_uri;
use cluster_types::go::time::Duration as GoDuration;
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::base;
use futures::stream;
use ipld::read::path;
use libp2p::identity::{KeyType, Keypair};
use multibase::Base;
use serde::Serialize;

use super::options::{first_arg, resolver};
use crate::Core;
use crate::names::keystore::{KeyFormat, MAX_KEY_BYTES, PrivateKey};
use crate::names::{self, Names, PublishArgs, SELF, ipns};

/// The size of an RSA key if the request names none, as in Kubo.
const DEFAULT_RSA_BITS: i64 = 2048;

#[derive(Serialize)]
struct Key {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Id")]
    id: String,
}

#[derive(Serialize)]
struct Keys {
    #[serde(rename = "Keys")]
    keys: Vec<Key>,
}

#[derive(Serialize)]
struct Renamed {
    #[serde(rename = "Was")]
    was: String,
    #[serde(rename = "Now")]
    now: String,
    #[serde(rename = "Id")]
    id: String,
    #[serde(rename = "Overwrite")]
    overwrite: bool,
}

/// Formats an IPNS name as `b58mh` or in a multibase encoding, by default base 36. Go: Kubo
/// `keyencode`.
pub(super) fn encode_name(encoding: &str, peer: &PeerId) -> Result<String, Failure> {
    let cid = ipns::name_cid(peer);
    Ok(match encoding {
        "" => multibase::encode(Base::Base36Lower, cid.to_bytes()),
        "b58mh" | "v0" => peer.to_base58(),
        name => {
            let base = base(name)
                .ok_or_else(|| Failure::new(format!("unsupported multibase encoding: {name}")))?;
            multibase::encode(base, cid.to_bytes())
        }
    })
}

fn key_row(call: &Call, name: String, key: &Keypair) -> Result<Key, Failure> {
    Ok(Key {
        name,
        id: encode_name(call.text("ipns-base"), &key.public().to_peer_id())?,
    })
}

fn rows(call: &Call, keys: Vec<(String, Keypair)>) -> Result<Reply, Failure> {
    let keys = keys
        .into_iter()
        .map(|(name, key)| key_row(call, name, &key))
        .collect::<Result<_, _>>()?;
    Ok(Reply::one(&Keys { keys }))
}

/// Handles the `key/gen` endpoint.
pub(super) async fn generate(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let name = call.args[0].clone();
    if name == SELF {
        return Err(Failure::new("cannot create key with name 'self'"));
    }
    // The `ipns-base` option is validated before the key is stored.
    encode_name(call.text("ipns-base"), &core.keypair.public().to_peer_id())?;

    let size = call.number("size").filter(|size| *size != -1);
    let key = match (call.text("type"), size) {
        ("rsa", size) => {
            let n_bits = size.unwrap_or(DEFAULT_RSA_BITS);
            crate::blocking(move || PrivateKey::generate_rsa(n_bits)).await?
        }
        ("ed25519", None | Some(256)) => PrivateKey::of(Keypair::generate_ed25519())?,
        ("secp256k1", None | Some(256)) => PrivateKey::of(Keypair::generate_secp256k1())?,
        (kind @ ("ed25519" | "secp256k1"), Some(size)) => {
            return Err(Failure::new(format!(
                "invalid key size {size}: {kind} keys are always 256 bits"
            )));
        }
        (other, _) => return Err(Failure::new(format!("unrecognized key type: {other}"))),
    };

    let row = key_row(&call, name.clone(), &key.keypair)?;
    core.names.store(&name, key).await?;
    Ok(Reply::one(&row))
}

/// Handles the `key/list` endpoint.
pub(super) async fn list(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    rows(&call, core.names.all().await?)
}

/// Handles the `key/rename` endpoint.
pub(super) async fn rename(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let was = call.args[0].clone();
    let now = call.args[1].clone();
    let (key, overwrite) = core.names.rename(&was, &now, call.flag("force")).await?;
    let id = encode_name(call.text("ipns-base"), &key.public().to_peer_id())?;
    Ok(Reply::one(&Renamed {
        was,
        now,
        id,
        overwrite,
    }))
}

/// Handles the `key/rm` endpoint.
pub(super) async fn remove(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let keys = core.names.remove(&call.take_args().await?).await?;
    rows(&call, keys)
}

/// Handles the `key/import` endpoint.
pub(super) async fn import(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let name = call.args[0].clone();
    if name == SELF {
        return Err(Failure::new("cannot import key with name 'self'"));
    }

    let format = call.text("format");
    let format = KeyFormat::parse(format)
        .ok_or_else(|| Failure::new(format!("unrecognized import format: {format}")))?;
    encode_name(call.text("ipns-base"), &core.keypair.public().to_peer_id())?;
    let base_name = call.text("ipns-base").to_owned();
    let allows_any = call.flag("allow-any-key-type");

    let bytes = call.file("a key", MAX_KEY_BYTES).await?;
    let private = PrivateKey::decode(&bytes, format)?;
    let key = private.keypair.clone();
    let is_common_type = matches!(
        key.key_type(),
        KeyType::RSA | KeyType::Ed25519 | KeyType::Secp256k1
    );
    if !allows_any && !is_common_type {
        return Err(Failure::new(format!(
            "key type {} is not allowed to be imported, only RSA, Ed25519, or Secp256k1; use flag \
             --allow-any-key-type if you are sure of what you're doing",
            key.key_type()
        )));
    }

    core.names.store(&name, private).await?;
    core.names.mark_imported(&key);
    let id = encode_name(&base_name, &key.public().to_peer_id())?;
    Ok(Reply::one(&Key { name, id }))
}

#[derive(Serialize)]
pub(super) struct Published {
    #[serde(rename = "Name")]
    pub(super) name: String,
    #[serde(rename = "Value")]
    pub(super) value: String,
}

/// The `ttl` that Kubo's command line sends up to version 0.42 if the user gives none.
const IMPLICIT_TTL: &str = "5m0s";

/// Returns the lifetime and the TTL of a new record. The default TTL is capped to the lifetime.
fn validity(call: &Call) -> Result<(Duration, Duration), Failure> {
    let lifetime = match call.text("lifetime") {
        "" => names::LIFETIME,
        text => match GoDuration::parse(text) {
            Ok(lifetime) if lifetime.0 > 0 => lifetime.to_std(),
            Ok(_) => {
                return Err(Failure::new(format!(
                    "lifetime must be greater than zero, got {text}"
                )));
            }
            Err(cause) => {
                return Err(Failure::new(format!(
                    "error parsing lifetime option: {cause}"
                )));
            }
        },
    };

    let text = call.text("ttl");
    if matches!(text, "" | IMPLICIT_TTL) {
        return Ok((lifetime, names::TTL.min(lifetime)));
    }

    let ttl = GoDuration::parse(text).map_err(|cause| Failure::new(cause.to_string()))?;
    if ttl.0 < 0 {
        return Err(Failure::new(format!(
            "ttl must not be negative, got {text}"
        )));
    }
    if ttl.to_std() > lifetime {
        let lifetime = GoDuration(i64::try_from(lifetime.as_nanos()).unwrap_or(i64::MAX));
        return Err(Failure::new(format!(
            "ttl ({ttl}) must not be greater than lifetime ({lifetime})"
        )));
    }

    Ok((lifetime, ttl.to_std()))
}

/// Handles the `name/publish` endpoint.
pub(super) async fn publish(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let (lifetime, ttl) = validity(&call)?;
    let sequence = call.number("sequence").map(u64::try_from).transpose();
    let sequence = sequence.map_err(|_| {
        Failure::new(format!(
            "sequence must be >= 0, but is {}",
            call.text("sequence")
        ))
    })?;
    let source = core.source(call.is_offline());
    let checks = call.flag("resolve");
    let key = call.text("key").to_owned();
    let allow_offline = call.flag("allow-offline");
    let arg = first_arg(&mut call).await?;

    let parsed = path::parse_arg(&arg)?;
    if checks {
        let resolved = source.resolve(&parsed).await?;
        source.block(resolved.cid).await?;
    }

    let value = String::from_utf8(cluster_types::byte_text::to_bytes(&parsed.to_string()))
        .map_err(|_| {
            Failure::new(format!(
                "the path {arg} is not UTF-8; publish its CID instead"
            ))
        })?;

    let key = core
        .names
        .key_of(if key.is_empty() { SELF } else { &key })
        .await?;
    let name = encode_name(call.text("ipns-base"), &key.public().to_peer_id())?;

    let args = PublishArgs {
        value: value.clone(),
        lifetime,
        ttl,
        sequence,
        allow_offline,
        is_offline: call.is_offline(),
    };
    core.names.publish(&key, args).await?;
    Ok(Reply::one(&Published { name, value }))
}

#[derive(Serialize)]
struct Path {
    #[serde(rename = "Path")]
    path: String,
}

/// Handles the `name/resolve` endpoint.
pub(super) async fn resolve(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let own = || core.keypair.public().to_peer_id().to_base58();
    let arg = call.args.first().cloned().unwrap_or_else(own);
    let path = from_uri(&arg);
    if path.starts_with("/ipfs/") || path.starts_with("/ipld/") {
        return Err(Failure::new(format!("{arg:?} is not an IPNS name")));
    }

    let arg = path.strip_prefix("/ipns/").unwrap_or(&path);
    let names = resolver(&core, &call)?;
    let found = resolve_name(&names, arg, call.flag("recursive"), call.is_offline()).await;

    if !call.flag("stream") {
        return Ok(Reply::one(&Path { path: found? }));
    }
    // In streaming mode, a failed resolution yields an empty stream instead of an error.
    Ok(Reply::many(stream::iter(
        found.ok().map(|path| Ok(Path { path })),
    )))
}

/// Resolves the name at the start of `NAME/PATH`, and returns the result with the rest of the path
/// appended.
pub(super) async fn resolve_name(
    names: &Names,
    text: &str,
    is_recursive: bool,
    is_offline: bool,
) -> Result<String, Failure> {
    let (name, rest) = text.split_at(text.find('/').unwrap_or(text.len()));
    let found = if is_recursive {
        names.resolve(name, is_offline).await?
    } else {
        names.resolve_once(name, is_offline).await?
    };
    Ok(found.path + rest)
}

#[derive(Serialize)]
struct PubsubState {
    #[serde(rename = "Enabled")]
    enabled: bool,
}

/// Handles `name/pubsub/state`. IPNS over pubsub is not supported, so it is always reported as
/// disabled.
pub(super) async fn pubsub_state(_: Arc<Core>, _: Call) -> Result<Reply, Failure> {
    Ok(Reply::one(&PubsubState { enabled: false }))
}
