//! The TLS client, used by ctl to reach a peer and by the IPFS proxy to reach its daemon.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, InvalidMessage,
    SignatureScheme,
};
use rustls_platform_verifier::Verifier;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::Error;
use super::HandshakeError;

/// A TLS client configuration, which determines how server certificates are verified.
#[derive(Clone)]
pub struct Client(Arc<ClientConfig>);

impl PartialEq for Client {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Client {}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

impl Client {
    /// Creates a client that verifies certificates against the system's roots, including
    /// `SSL_CERT_FILE` and `SSL_CERT_DIR`.
    pub fn checking() -> Result<Self, Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = Verifier::new(Arc::clone(&provider))?;
        Self::with(provider, Some(Arc::new(verifier)), OnceLock::new())
    }

    /// Creates a client that accepts any certificate, for `--no-check-certificate`.
    pub fn unchecking() -> Result<Self, Error> {
        Self::with(
            Arc::new(aws_lc_rs::default_provider()),
            None,
            OnceLock::new(),
        )
    }

    /// Creates a TLS client that trusts only the first certificate in `pem`.
    #[cfg(test)]
    pub(crate) fn trusting_pem(pem: &[u8]) -> Self {
        Self::trusting(
            rustls::pki_types::pem::PemObject::from_pem_slice(pem).unwrap(),
            aws_lc_rs::default_provider(),
        )
    }

    /// Creates a TLS client that trusts only `certificate`.
    #[cfg(test)]
    pub(super) fn trusting(certificate: CertificateDer<'static>, provider: CryptoProvider) -> Self {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certificate.clone()).unwrap();
        let provider = Arc::new(provider);
        let verifier = rustls::client::WebPkiServerVerifier::builder_with_provider(
            Arc::new(roots),
            Arc::clone(&provider),
        );
        Self::with(
            provider,
            Some(verifier.build().unwrap()),
            vec![certificate].into(),
        )
        .unwrap()
    }

    fn with(
        provider: Arc<CryptoProvider>,
        trusted: Option<Arc<dyn ServerCertVerifier>>,
        roots: OnceLock<Vec<CertificateDer<'static>>>,
    ) -> Result<Self, Error> {
        let verifier = CertVerifier {
            trusted,
            roots,
            algorithms: provider.signature_verification_algorithms,
        };

        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(Self(Arc::new(config)))
    }

    /// Performs a TLS handshake over `stream` with the server `host`, which is a host name or an IP
    /// address.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let unbracketed = host.trim_start_matches('[').trim_end_matches(']');
        let name = match unbracketed.parse::<IpAddr>() {
            Ok(ip) => ServerName::from(ip),
            Err(_) => ServerName::try_from(host.to_owned()).map_err(io::Error::other)?,
        };

        TlsConnector::from(Arc::clone(&self.0))
            .connect(name, stream)
            .await
    }
}

/// Returns whether a handshake failed because the server's data was not a TLS record.
pub(super) fn is_not_tls(error: &io::Error) -> bool {
    let cause = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(
        cause,
        Some(rustls::Error::InvalidMessage(
            InvalidMessage::InvalidContentType
        ))
    )
}

/// Describes a failed TLS handshake, using Go's message if there is an equivalent.
pub fn error_text(error: &io::Error) -> String {
    let Some(cause) = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<rustls::Error>())
    else {
        return match error.kind() {
            io::ErrorKind::UnexpectedEof => "EOF".into(),
            _ => error.to_string(),
        };
    };

    match cause {
        rustls::Error::InvalidCertificate(cause) => {
            format!(
                "tls: failed to verify certificate: x509: {}",
                certificate_error_text(cause)
            )
        }
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            HandshakeError::PlainPort.to_string()
        }
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            "remote error: tls: handshake failure".into()
        }
        rustls::Error::AlertReceived(AlertDescription::ProtocolVersion) => {
            "remote error: tls: protocol version not supported".into()
        }
        cause => format!("tls: {cause}"),
    }
}

fn certificate_error_text(cause: &CertificateError) -> String {
    match cause {
        CertificateError::NotValidForNameContext {
            expected: ServerName::IpAddress(ip),
            presented,
        } => {
            let ip = IpAddr::from(*ip);
            let ips = names_of_kind(presented, "IpAddress(");
            if ips.is_empty() {
                format!(
                    "cannot validate certificate for {ip} because it doesn't contain any IP SANs"
                )
            } else {
                format!("certificate is valid for {ips}, not {ip}")
            }
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let name = expected.to_str();
            let names = names_of_kind(presented, "DnsName(");
            if names.is_empty() {
                format!("certificate is not valid for any names, but wanted to match {name}")
            } else {
                format!("certificate is valid for {names}, not {name}")
            }
        }
        CertificateError::UnknownIssuer => "certificate signed by unknown authority".into(),
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            format!("certificate has expired or is not yet valid: {cause}")
        }
        cause => cause.to_string(),
    }
}

/// Extracts the names of one kind from rustls's list of a certificate's names, and joins them with
/// commas.
fn names_of_kind(presented: &[String], kind: &str) -> String {
    let of_kind = presented
        .iter()
        .filter_map(|name| name.strip_prefix(kind)?.strip_suffix(')'));
    let plain = of_kind.map(|name| match name.parse::<IpAddr>() {
        Ok(ip) => ip.to_string(),
        Err(_) => name.trim_matches('"').to_owned(),
    });
    plain.collect::<Vec<_>>().join(", ")
}

/// Verifies a server's handshake signature and, unless verification is off, its certificate.
#[derive(Debug)]
struct CertVerifier {
    /// The verifier for certificate chains. `None` accepts any certificate.
    trusted: Option<Arc<dyn ServerCertVerifier>>,
    /// The certificates that `trusted` has as roots. Few connections need them, so they are loaded
    /// at first use.
    roots: OnceLock<Vec<CertificateDer<'static>>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for CertVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(trusted) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };

        // As in Go, the name is checked before the chain, because the name error is more useful if
        // both checks fail.
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;

        match trusted.verify_server_cert(certificate, chain, name, ocsp, now) {
            // `openssl req -x509` marks its certificate as a CA. webpki refuses that from a server,
            // after it has checked the validity period. Go and curl accept it if the certificate
            // itself is a trusted root.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(cause)))
                if cause.0.to_string() == "CaUsedAsEndEntity" =>
            {
                let roots = self
                    .roots
                    .get_or_init(|| rustls_native_certs::load_native_certs().certs);
                let is_root = roots
                    .iter()
                    .any(|root| root.as_ref() == certificate.as_ref());
                if is_root {
                    Ok(ServerCertVerified::assertion())
                } else {
                    Err(CertificateError::UnknownIssuer.into())
                }
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
