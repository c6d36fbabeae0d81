//! The WebSocket transport, and the certificates of its secure variant.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Duration;

use base::task::Tasks;
use cluster_types::Multiaddr;
use libp2p::core::Transport;
use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::websocket::{self, tls};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::addrs;

/// Maximum size of a WebSocket message, which is read before the peer is authenticated. Go peers
/// send each write, at most 64 KiB, as one message.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Interval at which the certificate files are read again.
const RELOAD_EVERY: Duration = Duration::from_secs(5);

/// The certificate of the secure WebSocket listeners. It follows its files, so a renewal needs no
/// restart.
#[derive(Clone)]
pub struct Certificate(watch::Receiver<tls::Config>);

/// Why the files of a [`Certificate`] cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// This file cannot be read, for this reason of the system.
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, String),
    /// This file has no certificate, or a malformed one.
    #[error("{0} is not a certificate chain in PEM format")]
    NoChain(PathBuf),
    /// This file has no key in a format that libp2p knows.
    #[error("{0} is not an unencrypted private key in PEM format")]
    NoKey(PathBuf),
    /// TLS refuses this key with this chain, for this reason.
    #[error("the key {0} cannot be used with the certificate {1}: {2}")]
    Unusable(PathBuf, PathBuf, String),
}

/// The contents of the certificate file and of the key file.
type PemFiles = [Vec<u8>; 2];

impl Certificate {
    /// Loads a certificate chain and its private key from PEM files, and starts to watch them.
    pub async fn watch(
        chain: PathBuf,
        key: PathBuf,
        tasks: &Tasks,
    ) -> Result<Self, CertificateError> {
        let mut seen = read(&chain, &key).await;
        let (current, receiver) = watch::channel(parse(seen.clone()?, &chain, &key)?);

        tasks.spawn_until_stopped("certificate", async move {
            loop {
                tokio::time::sleep(RELOAD_EVERY).await;
                let files = read(&chain, &key).await;
                // Errors are compared too, so that a file which stays unreadable is logged once.
                if files == seen {
                    continue;
                }
                seen.clone_from(&files);

                match files.and_then(|files| parse(files, &chain, &key)) {
                    Ok(config) => {
                        current.send_replace(config);
                        info!(target: "node", "using the new certificate in {}", chain.display());
                    }
                    Err(cause) => {
                        warn!(target: "node", "{cause}; the previous certificate stays in use");
                    }
                }
            }
        });

        Ok(Self(receiver))
    }
}

async fn read(chain: &Path, key: &Path) -> Result<PemFiles, CertificateError> {
    Ok([read_file(chain).await?, read_file(key).await?])
}

async fn read_file(path: &Path) -> Result<Vec<u8>, CertificateError> {
    let read = tokio::fs::read(path).await;
    read.map_err(|cause| CertificateError::Unreadable(path.into(), cause.to_string()))
}

fn parse(
    [chain_pem, key_pem]: PemFiles,
    chain: &Path,
    key: &Path,
) -> Result<tls::Config, CertificateError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&chain_pem)
        .collect::<Result<_, _>>()
        .ok()
        .filter(|found: &Vec<_>| !found.is_empty())
        .ok_or_else(|| CertificateError::NoChain(chain.into()))?;

    // libp2p panics if it cannot tell the format of a key, so that is tried first.
    let der = PrivateKeyDer::from_pem_slice(&key_pem)
        .ok()
        .map(|key| key.secret_der().to_vec())
        .filter(|der| PrivateKeyDer::try_from(der.as_slice()).is_ok())
        .ok_or_else(|| CertificateError::NoKey(key.into()))?;

    let certificates = certificates
        .iter()
        .map(|certificate| tls::Certificate::new(certificate.to_vec()));
    tls::Config::new(tls::PrivateKey::new(der), certificates)
        .map_err(|cause| CertificateError::Unusable(key.into(), chain.into(), cause.to_string()))
}

/// Returns the TLS settings for dials, which trust the system's root certificates besides libp2p's
/// built-in ones.
fn client_config() -> tls::Config {
    static CONFIG: OnceLock<tls::Config> = OnceLock::new();
    let load = || {
        let mut builder = tls::Config::builder();
        for root in rustls_native_certs::load_native_certs().certs {
            if let Err(cause) = builder.add_trust(&tls::Certificate::new(root.to_vec())) {
                debug!(target: "swarm2", "a root certificate of the system is unusable: {cause}");
            }
        }
        builder.finish()
    };
    CONFIG.get_or_init(load).clone()
}

/// A WebSocket transport over `T`. libp2p copies its TLS settings into each connection when that is
/// dialled or accepted, so they are set just before.
pub(super) struct WebSockets<T: Transport>
where
    T::Output: futures::AsyncRead + futures::AsyncWrite + Send + Unpin + 'static,
{
    inner: websocket::Config<T>,
    certificate: Option<Certificate>,
}

impl<T> WebSockets<T>
where
    T: Transport<Error: Send + 'static, Dial: Send, ListenerUpgrade: Send> + Send + Unpin + 'static,
    T::Output: futures::AsyncRead + futures::AsyncWrite + Send + Unpin + 'static,
{
    pub(super) fn new(sockets: T, certificate: Option<Certificate>) -> Self {
        let mut inner = websocket::Config::new(sockets);
        inner.set_max_data_size(MAX_MESSAGE_BYTES);
        Self { inner, certificate }
    }

    fn use_certificate(&mut self) {
        if let Some(Certificate(current)) = &self.certificate {
            self.inner.set_tls_config(current.borrow().clone());
        }
    }
}

impl<T> Transport for WebSockets<T>
where
    T: Transport<Error: Send + 'static, Dial: Send, ListenerUpgrade: Send> + Send + Unpin + 'static,
    T::Output: futures::AsyncRead + futures::AsyncWrite + Send + Unpin + 'static,
{
    type Output = <websocket::Config<T> as Transport>::Output;
    type Error = <websocket::Config<T> as Transport>::Error;
    type ListenerUpgrade = <websocket::Config<T> as Transport>::ListenerUpgrade;
    type Dial = <websocket::Config<T> as Transport>::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<Self::Error>> {
        self.use_certificate();
        self.inner.listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<Self::Error>> {
        if addrs::is_secure_websocket(&addr) {
            self.inner.set_tls_config(client_config());
        }
        self.inner.dial(addr, options)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        self.use_certificate();
        Pin::new(&mut self.inner).poll(cx)
    }
}
