//! Hands out TCP ports that no other test uses, in this process or in another.
//!
//! A process reserves a block of ports by listening on the first of them until it exits.

use std::net::TcpListener;
use std::ops::Range;
use std::sync::Mutex;

/// The first port of the first block. All blocks are below the system's range of ephemeral ports.
const FIRST_PORT: u16 = 20_000;
const PORTS_PER_BLOCK: u16 = 50;
const N_BLOCKS: u16 = 240;

struct Reservations {
    listeners: Vec<TcpListener>,
    /// The ports of the latest block that have not been handed out.
    unused: Range<u16>,
}

static RESERVATIONS: Mutex<Reservations> = Mutex::new(Reservations {
    listeners: Vec::new(),
    unused: 0..0,
});

/// Returns a free TCP port for a peer that must keep its address across restarts. Successive calls
/// return different ports.
pub fn free_port() -> u16 {
    let mut reservations = RESERVATIONS.lock().unwrap();
    loop {
        match reservations.unused.next() {
            Some(port) if listen(port).is_some() => return port,
            Some(_) => {}
            None => reservations.reserve_block(),
        }
    }
}

impl Reservations {
    fn reserve_block(&mut self) {
        // Processes begin at different blocks, so a test rarely gets the ports of its predecessor.
        let offset = u16::try_from(std::process::id() % u32::from(N_BLOCKS)).unwrap();
        for step in 0..N_BLOCKS {
            let first = FIRST_PORT + (offset + step) % N_BLOCKS * PORTS_PER_BLOCK;
            if let Some(listener) = listen(first) {
                self.listeners.push(listener);
                self.unused = first + 1..first + PORTS_PER_BLOCK;
                return;
            }
        }
        panic!("all {N_BLOCKS} blocks of ports from {FIRST_PORT} are reserved");
    }
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind(("127.0.0.1", port)).ok()
}
