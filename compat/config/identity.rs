//! `identity.json`: the peer's ID and private key.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_types::{PeerId, parse_peer_id};
use libp2p_identity::Keypair;

use super::json::{Json, Writer, parse};
use super::section::{Env, read_env_table, read_table, table, write_table};
use super::{Error, write_private};

/// A peer's ID and key pair.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The peer ID, derived from the public key.
    pub id: PeerId,
    /// The key pair. Generated keys are Ed25519, but RSA, Secp256k1 and ECDSA keys can be loaded
    /// too.
    pub keypair: Keypair,
    /// The private key as encoded in the file. It is kept because RSA keys cannot be re-encoded.
    private_key: String,
}

table! {
    IdentityTable = "config.identityJSON" {
        id: String = "ID",
        private_key: String = "PrivateKey",
    }
}

impl Identity {
    /// Generates a new identity with a random Ed25519 key.
    pub fn generate() -> Result<Self, Error> {
        Self::new(Keypair::generate_ed25519())
    }

    /// Creates an identity from a key pair. Fails for RSA keys, which cannot be encoded.
    pub fn new(keypair: Keypair) -> Result<Self, Error> {
        let bytes = keypair
            .to_protobuf_encoding()
            .map_err(Error::UnencodableKey)?;
        Ok(Self {
            id: keypair.public().to_peer_id(),
            keypair,
            private_key: STANDARD.encode(bytes),
        })
    }

    /// Parses the content of `identity.json`. Errors are the Go implementation's messages.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Self::from_json(&parse(text).map_err(Error::Syntax)?)
    }

    /// Reads `id` and `private_key` from a JSON object and ignores its other keys.
    pub(super) fn from_json(json: &Json<'_>) -> Result<Self, Error> {
        let mut table = IdentityTable::default();
        read_table(&mut table, json, "")?;
        Self::from_table(&table)
    }

    fn from_table(table: &IdentityTable) -> Result<Self, Error> {
        let id = parse_peer_id(&table.id)
            .map_err(|reason| Error::within("error decoding cluster ID", reason))?;
        let bytes = decode_base64(&table.private_key)
            .map_err(|reason| Error::within("error decoding private_key", reason))?;
        let keypair = decode_key(&bytes)
            .map_err(|reason| Error::within("error parsing private_key ID", reason))?;

        if keypair.public().to_peer_id() != id {
            return Err(Error::ForeignKey);
        }

        Ok(Self {
            id,
            keypair,
            private_key: table.private_key.clone(),
        })
    }

    fn to_table(&self) -> IdentityTable {
        IdentityTable {
            id: self.id.to_base58(),
            private_key: self.private_key.clone(),
        }
    }

    /// Applies the environment variables `CLUSTER_ID` and `CLUSTER_PRIVATEKEY`. Fails if the ID
    /// does not match the key.
    pub fn with_env(self, env: &Env) -> Result<Self, Error> {
        let mut table = self.to_table();
        read_env_table(&mut table, "CLUSTER", env)?;
        Self::from_table(&table)
    }

    /// Returns the content of `identity.json`, indented by four spaces and without a final line
    /// feed.
    pub fn to_json(&self) -> String {
        let mut out = Writer::new("    ");
        write_table(&mut self.to_table(), &mut out, false);
        out.finish()
    }

    /// Writes the identity to `path`, readable only by its owner.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        tracing::info!(target: "config", routine = true, "Saving identity");
        write_private(path, &self.to_json())
    }

    /// Loads the identity from `path` and applies the environment variables. If that file is
    /// missing, the identity is taken from the `cluster` section of `service_json`, where versions
    /// before 0.11 stored it, and saved to `path`.
    ///
    /// The returned flag is true if the identity was taken from `service_json`.
    pub fn load(path: &Path, service_json: &Path, env: &Env) -> Result<(Self, bool), Error> {
        let is_missing =
            std::fs::metadata(path).is_err_and(|e| e.kind() == std::io::ErrorKind::NotFound);
        let identity = if is_missing {
            let identity = Self::extract(service_json)
                .map_err(|reason| Error::within("error loading identity", reason))?;
            identity
                .save(path)
                .map_err(|reason| Error::within("error saving identity", reason))?;
            identity
        } else {
            let context = format!("error loading identity from {}", path.display());
            super::read_text(path)
                .and_then(|text| Self::parse(&text))
                .map_err(|reason| Error::within(&context, reason))?
        };

        let identity = identity.with_env(env).map_err(|reason| {
            Error::within(
                "error applying environment variables to the identity",
                reason,
            )
        })?;
        Ok((identity, is_missing))
    }

    /// Reads the identity from the `cluster` section of an old `service.json`.
    fn extract(service_json: &Path) -> Result<Self, Error> {
        let text = super::read_text(service_json)?;
        let file = service_json.display().to_string();
        let json = parse(&text).map_err(|cause| Error::SyntaxInFile { file, cause })?;

        match super::file::cluster_section(&json) {
            Some(section) => Self::from_json(section),
            None => Self::from_table(&IdentityTable::default()),
        }
    }
}

/// Decodes padded standard base64, ignoring line breaks. Errors are Go's messages.
pub(super) fn decode_base64(text: &str) -> Result<Vec<u8>, Error> {
    let compact: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
    STANDARD.decode(&compact).map_err(|reason| {
        let at = match reason {
            base64::DecodeError::InvalidByte(at, _)
            | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => at,
            base64::DecodeError::InvalidLength(length) => length,
            base64::DecodeError::InvalidPadding => compact.len(),
        };
        Error::Base64(at)
    })
}

/// Decodes the libp2p protobuf of a private key.
pub(super) fn decode_key(bytes: &[u8]) -> Result<Keypair, Error> {
    if bytes.is_empty() {
        return Err(Error::EmptyKey);
    }
    Keypair::from_protobuf_encoding(bytes).map_err(|reason| Error::within("proto", reason))
}
