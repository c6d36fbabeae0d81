//! Loading of certificate chains and private keys from PEM data, by the rules of Go's `crypto/tls`.

use std::sync::Arc;

use pem::Pem as Block;
use rustls::Error::InconsistentKeys;
use rustls::InconsistentKeys::Unknown;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};
use rustls::sign::{CertifiedKey, SigningKey};

/// The prefix of every error about an unusable certificate or private key.
pub const LOAD_ERROR: &str = "error loading TLS certificate/key";

const CERTIFICATE: &str = "CERTIFICATE";

/// Why a certificate or a private key is unusable. The message is Go's if it has an equivalent.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("tls: malformed PEM block in {0} input: {1}")]
    Malformed(&'static str, pem::PemError),
    #[error("tls: failed to find any PEM data in {0} input")]
    NoData(&'static str),
    #[error(
        "tls: failed to find certificate PEM data in certificate input, but did find a private \
         key; PEM inputs may have been switched"
    )]
    KeyForCertificate,
    #[error("tls: found a certificate rather than a key in the PEM for the private key")]
    CertificateForKey,
    #[error(
        "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM \
         blocks of the following types: [{}]", .0.join(" ")
    )]
    NoCertificate(Vec<String>),
    #[error(
        "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after \
         skipping PEM blocks of the following types: [{}]", .0.join(" ")
    )]
    NoKey(Vec<String>),
    #[error("tls: failed to parse private key: it is encrypted; store it without a passphrase")]
    EncryptedKey,
    #[error(
        "tls: failed to parse private key: it is no RSA key of 2048 to 8192 bits, no ECDSA key on \
         P-256, P-384 or P-521, and no Ed25519 key"
    )]
    UnsupportedKey,
    #[error("tls: private key does not match public key")]
    Mismatch,
    #[error("x509: the first certificate cannot be read: {0}")]
    BadCertificate(rustls::Error),
}

/// Parses a PEM certificate chain and its PEM private key.
pub fn key_pair(certificate: &[u8], key: &[u8]) -> Result<CertifiedKey, Error> {
    let chain = chain(blocks(certificate, "certificate")?)?;
    let key = signing_key(blocks(key, "key")?)?;

    let pair = CertifiedKey::new(chain, key);
    match pair.keys_match() {
        // If the public key cannot be derived from the private key, a mismatch only shows in the
        // first handshake.
        Ok(()) | Err(InconsistentKeys(Unknown)) => Ok(pair),
        Err(InconsistentKeys(_)) => Err(Error::Mismatch),
        Err(cause) => Err(Error::BadCertificate(cause)),
    }
}

fn chain(blocks: Vec<Block>) -> Result<Vec<CertificateDer<'static>>, Error> {
    let (found, others): (Vec<Block>, Vec<Block>) = blocks
        .into_iter()
        .partition(|block| block.tag() == CERTIFICATE);
    if !found.is_empty() {
        return Ok(found
            .into_iter()
            .map(|block| block.into_contents().into())
            .collect());
    }

    Err(match &others[..] {
        [] => Error::NoData("certificate"),
        [one] if one.tag().ends_with("PRIVATE KEY") => Error::KeyForCertificate,
        others => Error::NoCertificate(labels(others)),
    })
}

fn signing_key(mut blocks: Vec<Block>) -> Result<Arc<dyn SigningKey>, Error> {
    let is_key =
        |block: &Block| block.tag() == "PRIVATE KEY" || block.tag().ends_with(" PRIVATE KEY");
    if let Some(at) = blocks.iter().position(is_key) {
        return parse(&blocks.swap_remove(at));
    }

    Err(match &blocks[..] {
        [] => Error::NoData("key"),
        [one] if one.tag() == CERTIFICATE => Error::CertificateForKey,
        others => Error::NoKey(labels(others)),
    })
}

/// Parses a private key. PEM labels are unreliable, so PKCS #1, PKCS #8 and SEC 1 are all tried.
fn parse(block: &Block) -> Result<Arc<dyn SigningKey>, Error> {
    let der = || block.contents().to_vec();
    let forms: [PrivateKeyDer<'static>; 3] = [
        PrivatePkcs1KeyDer::from(der()).into(),
        PrivatePkcs8KeyDer::from(der()).into(),
        PrivateSec1KeyDer::from(der()).into(),
    ];

    let key = forms
        .iter()
        .find_map(|form| aws_lc_rs::sign::any_supported_type(form).ok());
    if let Some(key) = key {
        return Ok(key);
    }

    if block.headers().get("DEK-Info").is_some() || block.tag().starts_with("ENCRYPTED") {
        return Err(Error::EncryptedKey);
    }
    Err(Error::UnsupportedKey)
}

fn labels(blocks: &[Block]) -> Vec<String> {
    blocks.iter().map(|block| block.tag().to_owned()).collect()
}

/// Splits the PEM data of an input into blocks. Text between blocks is skipped.
fn blocks(data: &[u8], input: &'static str) -> Result<Vec<Block>, Error> {
    // Go allows blank lines in a block. The crate takes each for the end of the block's headers.
    let mut lines: Vec<&[u8]> = Vec::new();
    for line in data.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii) {
        let follows_header = lines.last().is_some_and(|last| last.contains(&b':'));
        if !line.is_empty() || follows_header {
            lines.push(line);
        }
    }

    pem::parse_many(lines.join(&b'\n')).map_err(|cause| Error::Malformed(input, cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pem(label: &str) -> Vec<u8> {
        format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n").into_bytes()
    }

    fn refused(certificate: &[u8], key: &[u8]) -> String {
        key_pair(certificate, key).unwrap_err().to_string()
    }

    #[test]
    fn missing_pem_blocks_fail_with_go_messages() {
        let certificate = pem(CERTIFICATE);
        let cases = [
            (
                refused(b"x", b""),
                "tls: failed to find any PEM data in certificate input",
            ),
            (
                refused(&pem("EC PRIVATE KEY"), b""),
                "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM \
                 inputs may have been switched",
            ),
            (
                refused(&[pem("A"), pem("B C")].concat(), b""),
                "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM blocks of \
                 the following types: [A B C]",
            ),
            (
                refused(&certificate, b"x"),
                "tls: failed to find any PEM data in key input",
            ),
            (
                refused(&certificate, &certificate),
                "tls: found a certificate rather than a key in the PEM for the private key",
            ),
            (
                refused(&certificate, &pem("PUBLIC KEY")),
                "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after skipping PEM \
                 blocks of the following types: [PUBLIC KEY]",
            ),
        ];
        for (refusal, expected) in cases {
            assert_eq!(refusal, expected);
        }
        let key = refused(&certificate, &pem("PRIVATE KEY"));
        assert!(
            key.starts_with("tls: failed to parse private key: it is no RSA key"),
            "{key}"
        );
        let key = refused(&certificate, &pem("ENCRYPTED PRIVATE KEY"));
        assert!(
            key.starts_with("tls: failed to parse private key: it is encrypted"),
            "{key}"
        );
    }

    #[test]
    fn blocks_are_found_among_other_text_and_blank_lines() {
        let text =
            b"bag attributes: \xfc\r\n-----BEGIN A-----\r\nDEK-Info: x\r\n\r\nAAAA\r\nAA==\r\n\
            -----END A-----\r\n-----BEGIN B----- \n\nAAAA\n\nAAAA\n\n-----END B-----";
        let found = blocks(text, "key").unwrap();

        let found = found
            .iter()
            .map(|block| (block.tag(), block.contents().len()));
        assert_eq!(Vec::from_iter(found), [("A", 4), ("B", 6)]);
    }

    #[test]
    fn malformed_block_is_an_error() {
        let chain = [
            pem(CERTIFICATE),
            b"-----BEGIN B-----\n!\n-----END B-----".to_vec(),
        ];
        let refusal = refused(&chain.concat(), b"");
        assert!(refusal.starts_with("tls: malformed PEM block in certificate input"));
    }
}
