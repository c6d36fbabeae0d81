//! The blocks that the daemon is waiting for, and its traffic with other daemons.

use cluster_types::{Cid, PeerId, parse_cid};

use super::json::{self, Text};
use super::{Client, Error};

json::object! {
    /// One block in a wantlist.
    WantedBlock {
        cid: Text<'a> = "/",
    }
}

json::object! {
    /// The response of `bitswap/stat`.
    StatReply {
        wantlist: Vec<WantedBlock<'a>> = "Wantlist",
        n_blocks_received: u64 = "BlocksReceived",
    }
}

json::object! {
    /// The response of `stats/bw`.
    BandwidthReply {
        total_in: u64 = "TotalIn",
        total_out: u64 = "TotalOut",
    }
}

/// The state of all downloads of a daemon, whoever has started them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Downloads {
    /// The blocks that the daemon is waiting for.
    pub wantlist: Vec<Cid>,
    /// Number of blocks that have arrived since the daemon started.
    pub n_blocks_received: u64,
}

/// The bytes that a daemon has exchanged since it started. Those of incomplete blocks count too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Traffic {
    pub n_bytes_received: u64,
    pub n_bytes_sent: u64,
}

impl Client {
    /// Returns the state of the daemon's downloads. CIDs that this peer cannot represent are left
    /// out.
    pub async fn downloads(&self) -> Result<Downloads, Error> {
        let body = self.request("bitswap/stat").await?;
        let reply: StatReply<'_> = json::document(&body)?;

        let wanted = reply.wantlist.iter();
        Ok(Downloads {
            wantlist: wanted
                .filter_map(|block| parse_cid(&block.cid.0).ok())
                .collect(),
            n_blocks_received: reply.n_blocks_received,
        })
    }

    /// Returns the daemon's traffic with another one. The embedded node does not count by peer, so
    /// all its Bitswap traffic is returned.
    pub async fn traffic_with(&self, other: &PeerId) -> Result<Traffic, Error> {
        let path = if self.is_embedded() {
            "stats/bw?proto=%2Fipfs%2Fbitswap%2F1.2.0".to_owned()
        } else {
            format!("stats/bw?peer={other}")
        };

        let body = self.request(&path).await?;
        let reply: BandwidthReply<'_> = json::document(&body)?;
        Ok(Traffic {
            n_bytes_received: reply.total_in,
            n_bytes_sent: reply.total_out,
        })
    }
}
