//! A network link that can be paused, and that keeps the peers at its two ends in step.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use cluster_types::Multiaddr;
use libp2p::multiaddr::Protocol;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::replication::Member;

/// The time between two deliveries.
const TICK: Duration = Duration::from_millis(50);

/// Maximum number of bytes that one delivery has for one direction.
const DELIVERY_BYTES: usize = 1 << 20;

/// Forwards one connection to a member, and delivers the data of both directions together.
pub(super) struct SlowLink {
    /// The address at which another member dials the link's member.
    pub(super) addr: Multiaddr,
    is_open: watch::Sender<bool>,
    _forwarding: AbortOnDropHandle<io::Result<()>>,
}

impl SlowLink {
    pub(super) async fn to(member: &Member) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let addr = Multiaddr::from(Ipv4Addr::LOCALHOST)
            .with(Protocol::Tcp(listener.local_addr().unwrap().port()))
            .with(Protocol::P2p(member.network.local_peer()));

        let Some(Protocol::Tcp(port)) = member.network.listen_addrs()[0].pop() else {
            panic!("the member does not listen on a TCP port");
        };
        let target = SocketAddr::from((Ipv4Addr::LOCALHOST, port));

        let (is_open, opened) = watch::channel(true);
        #[expect(clippy::disallowed_methods, reason = "the link owns the task")]
        let forwarding = tokio::spawn(forward(listener, target, opened));
        Self {
            addr,
            is_open,
            _forwarding: AbortOnDropHandle::new(forwarding),
        }
    }

    pub(super) fn pause(&self) {
        self.is_open.send_replace(false);
    }

    pub(super) fn resume(&self) {
        self.is_open.send_replace(true);
    }
}

async fn forward(
    listener: TcpListener,
    target: SocketAddr,
    is_open: watch::Receiver<bool>,
) -> io::Result<()> {
    let (mut dialler, _) = listener.accept().await?;
    let mut member = TcpStream::connect(target).await?;
    dialler.set_nodelay(true)?;
    member.set_nodelay(true)?;

    loop {
        sleep(TICK).await;
        if !*is_open.borrow() {
            continue;
        }

        let to_member = read_waiting(&dialler)?;
        let to_dialler = read_waiting(&member)?;
        member.write_all(&to_member).await?;
        dialler.write_all(&to_dialler).await?;
    }
}

/// Returns the data that has arrived, without waiting for more.
fn read_waiting(stream: &TcpStream) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(DELIVERY_BYTES);
    match stream.try_read_buf(&mut data) {
        Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
        Err(cause) if cause.kind() != io::ErrorKind::WouldBlock => Err(cause),
        _ => Ok(data),
    }
}
