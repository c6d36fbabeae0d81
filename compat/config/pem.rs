//! Loading of certificate chains and private keys from PEM data, by the rules of Go's `crypto/tls`.

use std::sync::Arc;

use pem::Pem as Block;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{Error, InconsistentKeys};

/// The prefix of every error about an unusable certificate or private key.
pub const LOAD_ERROR: &str = "error loading TLS certificate/key";

const CERTIFICATE: &str = "CERTIFICATE";

/// Parses a PEM certificate chain and its PEM private key. Errors use Go's message if there is an
/// equivalent.
pub fn key_pair(certificate: &[u8], key: &[u8]) -> Result<CertifiedKey, String> {
    let chain = chain(blocks(certificate, "certificate")?)?;
    let key = signing_key(blocks(key, "key")?)?;

    let pair = CertifiedKey::new(chain, key);
    match pair.keys_match() {
        // If the public key cannot be derived from the private key, a mismatch only shows in the
        // first handshake.
        Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(pair),
        Err(Error::InconsistentKeys(_)) => Err("tls: private key does not match public key".into()),
        Err(e) => Err(format!("x509: the first certificate cannot be read: {e}")),
    }
}

fn chain(blocks: Vec<Block>) -> Result<Vec<CertificateDer<'static>>, String> {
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
        [] => "tls: failed to find any PEM data in certificate input".into(),
        [one] if one.tag().ends_with("PRIVATE KEY") => {
            "tls: failed to find certificate PEM data in certificate input, but did find a \
             private key; PEM inputs may have been switched"
                .into()
        }
        others => format!(
            "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping \
             PEM blocks of the following types: [{}]",
            labels(others)
        ),
    })
}

fn signing_key(mut blocks: Vec<Block>) -> Result<Arc<dyn SigningKey>, String> {
    let is_key =
        |block: &Block| block.tag() == "PRIVATE KEY" || block.tag().ends_with(" PRIVATE KEY");
    if let Some(at) = blocks.iter().position(is_key) {
        return parse(&blocks.swap_remove(at));
    }

    Err(match &blocks[..] {
        [] => "tls: failed to find any PEM data in key input".into(),
        [one] if one.tag() == CERTIFICATE => {
            "tls: found a certificate rather than a key in the PEM for the private key".into()
        }
        others => format!(
            "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input \
             after skipping PEM blocks of the following types: [{}]",
            labels(others)
        ),
    })
}

/// Parses a private key. PEM labels are unreliable, so PKCS #1, PKCS #8 and SEC 1 are all tried.
fn parse(block: &Block) -> Result<Arc<dyn SigningKey>, String> {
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

    let why = if block.headers().get("DEK-Info").is_some() || block.tag().starts_with("ENCRYPTED") {
        "it is encrypted; store it without a passphrase"
    } else {
        "it is no RSA key of 2048 to 8192 bits, no ECDSA key on P-256, P-384 or P-521, and no \
        Ed25519 key"
    };
    Err(format!("tls: failed to parse private key: {why}"))
}

fn labels(blocks: &[Block]) -> String {
    blocks
        .iter()
        .map(|block| block.tag())
        .collect::<Vec<_>>()
        .join(" ")
}

/// Splits the PEM data of an input into blocks. Text between blocks is skipped.
fn blocks(data: &[u8], input: &str) -> Result<Vec<Block>, String> {
    // Go allows blank lines in a block. The crate takes each for the end of the block's headers.
    let mut lines: Vec<&[u8]> = Vec::new();
    for line in data.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii) {
        let follows_header = lines.last().is_some_and(|last| last.contains(&b':'));
        if !line.is_empty() || follows_header {
            lines.push(line);
        }
    }

    pem::parse_many(lines.join(&b'\n'))
        .map_err(|cause| format!("tls: malformed PEM block in {input} input: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pem(label: &str) -> Vec<u8> {
        format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n").into_bytes()
    }

    fn refused(certificate: &[u8], key: &[u8]) -> String {
        key_pair(certificate, key).unwrap_err()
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
