//! Reads the backbone's counts of what a machine has sent over IPv4.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::Internet;

/// What one machine has sent to another. The bytes are those of whole IP packets.
#[derive(Deserialize)]
pub(crate) struct Traffic {
    pub(crate) bytes: u64,
    pub(crate) packets: u64,
    /// The TCP and QUIC handshakes, whether or not they have succeeded.
    pub(crate) dials: u64,
    pub(crate) dns_queries: u64,
}

impl Internet {
    /// Returns what the machine at `ip` has sent to each other one since the last call. The first
    /// call starts the count. The network must have a delay.
    pub(crate) async fn take_traffic(&self, ip: &str) -> Vec<Traffic> {
        let delay = self.delay.as_ref().unwrap();
        let response = delay.post(&format!("take/{ip}")).await;

        let by_receiver: BTreeMap<String, Traffic> = serde_json::from_str(&response).unwrap();
        by_receiver.into_values().collect()
    }
}
