//! Puts one side of the comparison through restarts and changes of its internet access.

use std::time::Duration;

use cluster_compat::testing::wait::LIMIT;
use rustix::process::Signal;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::network::multi_host::internet::Internet;
use crate::network::multi_host::internet::crowd::RESERVATION_LIFETIME;
use crate::network::multi_host::internet::daemon::{Daemon, Program};
use crate::network::multi_host::internet::home::{Home, Nat};
use crate::network::multi_host::poll_until;

const LOSS_PERCENT: u8 = 3;

/// The time that a daemon gets to notice broken connections. It is QUIC's idle timeout in Go.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

/// A Go relay removes expired reservations at this interval.
const RELAY_CLEANUP_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Condition {
    Undisturbed,
    ForwardedPort,
    Restart,
    Crash,
    PacketLoss,
    /// The first relay reservations of the process have expired, unless it has renewed them.
    ExpiredReservations,
    Ipv6,
    SymmetricNat,
    /// The router has a new address, and a cone NAT again.
    NewAddress,
}

impl Condition {
    /// A restart follows the forwarded port, because Kubo needs many minutes to notice its end.
    pub(super) const OPENING: [Self; 4] = [
        Self::Undisturbed,
        Self::ForwardedPort,
        Self::Restart,
        Self::Crash,
    ];

    pub(super) const CYCLE: [Self; 5] = [
        Self::PacketLoss,
        Self::ExpiredReservations,
        Self::Ipv6,
        Self::SymmetricNat,
        Self::NewAddress,
    ];
}

/// A daemon under comparison, and its home.
pub(super) struct Side {
    pub(super) daemon: Daemon,
    home: Home,
    reserved_at: Instant,
}

impl Side {
    pub(super) async fn start(internet: &Internet, program: Program, name: &str) -> Self {
        let home = Home::new(internet, Nat::Cone);
        let daemon = Daemon::init(internet, program, name, &home.host);
        let mut side = Self {
            daemon,
            home,
            reserved_at: Instant::now(),
        };
        side.start_daemon().await;
        side
    }

    /// Brings a condition about, and returns when the operations may begin.
    pub(super) async fn enter(&mut self, condition: Condition, internet: &Internet) {
        match condition {
            Condition::Undisturbed => {}
            Condition::ForwardedPort => self.home.forward_ports(&[4001]),
            Condition::Restart => self.restart(Signal::TERM).await,
            Condition::Crash => self.restart(Signal::KILL).await,
            Condition::PacketLoss => self.home.set_loss(LOSS_PERCENT),
            Condition::ExpiredReservations => {
                sleep_until(self.reserved_at + RESERVATION_LIFETIME + RELAY_CLEANUP_EVERY).await;
            }
            Condition::Ipv6 => self.home.enable_ipv6(),
            Condition::SymmetricNat => self.renumber(internet, Nat::Symmetric).await,
            Condition::NewAddress => self.renumber(internet, Nat::Cone).await,
        }
    }

    pub(super) fn leave(&self, condition: Condition) {
        match condition {
            Condition::ForwardedPort => self.home.forward_ports(&[]),
            Condition::PacketLoss => self.home.set_loss(0),
            Condition::Ipv6 => self.home.disable_ipv6(),
            _ => {}
        }
    }

    async fn renumber(&mut self, internet: &Internet, nat: Nat) {
        self.home.renumber(internet, nat);
        sleep(RECOVERY_TIME).await;
    }

    async fn restart(&mut self, signal: Signal) {
        self.daemon.stop(signal).await;
        self.start_daemon().await;
    }

    /// Starts the daemon, and waits until it has found a relay. If it finds none, the run
    /// continues, and the operations that need one fail.
    async fn start_daemon(&mut self) {
        let started_at = Instant::now();
        self.daemon.start().await;

        let program = self.daemon.program;
        match timeout(LIMIT, poll_until(async || self.daemon.has_relay().await)).await {
            Ok(()) => println!(
                "{program:?} has a relay after {:.1?}.",
                started_at.elapsed()
            ),
            Err(_elapsed) => println!("{program:?} has no relay after {LIMIT:?}."),
        }
        self.reserved_at = Instant::now();
    }
}
