//! The `demo` command: runs several peers with embedded IPFS nodes in this process, and shows a
//! live status table.

use std::cell::RefCell;
use std::io::IsTerminal as _;
use std::time::Duration;

use cluster_compat::config::Consensus;
use cluster_compat::go::size;
use cluster_compat::types::Multiaddr;

use crate::cli::exit::{Failure, print};
use crate::cli::table::Run;
use crate::daemon::demo::{Demo, Doing, MAX_PEERS};

/// Interval between refreshes of the status table.
const REFRESH_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn run(run: &Run) -> Result<(), Failure> {
    let requested = run.flags.int("peers");
    let n_peers = usize::try_from(requested)
        .ok()
        .filter(|n| (1..=MAX_PEERS).contains(n));
    let n_peers = n_peers.ok_or_else(|| {
        Failure::new(
            "starting the demo",
            format!("--peers must be between 1 and {MAX_PEERS}, not {requested}"),
        )
    })?;

    let consensus = match run.flags.string("consensus") {
        "crdt" => Consensus::Crdt,
        "raft" => Consensus::Raft,
        other => {
            return Err(Failure::new(
                "starting the demo",
                format!("--consensus must be crdt or raft, not {other}"),
            ));
        }
    };

    let folder = std::env::temp_dir().join(format!("ipfs-cluster-demo-{}", std::process::id()));
    let failed = |cause: crate::daemon::Error| Failure {
        line: cause.to_string(),
        code: 1,
    };
    let demo = Demo::start_with(consensus, folder, n_peers)
        .await
        .map_err(failed)?;
    print(&addresses(&demo));

    let names: Vec<String> = demo.peers().iter().map(|peer| peer.name.clone()).collect();
    let is_terminal = std::io::stdout().is_terminal();
    let last: RefCell<Option<Vec<Doing>>> = RefCell::new(None);

    demo.run(|stats| {
        let is_first = last.borrow().is_none();
        if last.borrow().as_ref() != Some(&stats) {
            let table = table(&names, &stats);
            if is_terminal && !is_first {
                // Move the cursor up and erase the previous table.
                print(&format!("\x1b[{}A\x1b[J", table.lines().count()));
            }
            print(&table);
            *last.borrow_mut() = Some(stats);
        }
        tokio::time::sleep(REFRESH_EVERY)
    })
    .await
    .map_err(failed)
}

/// Formats a multiaddress as the `host:port` part of a URL.
fn authority(addr: &Multiaddr) -> String {
    let text = addr.to_string();
    let parts: Vec<&str> = text.split('/').collect();
    match parts[..] {
        [_, _, host, _, port, ..] => format!("{host}:{port}"),
        _ => text,
    }
}

fn addresses(demo: &Demo) -> String {
    let mut text = format!(
        "A cluster of {} peers, each with its own IPFS node.\n\n",
        demo.peers().len()
    );

    for peer in demo.peers() {
        text.push_str(&format!(
            "{}  {}\n  REST API         http://{}\n  IPFS proxy       http://{}\n  Pinning \
             service  http://{}\n  Gateway          http://{}\n",
            peer.name,
            peer.id,
            authority(&peer.rest),
            authority(&peer.proxy),
            authority(&peer.pinsvc),
            authority(&peer.gateway)
        ));
    }

    if let Some(peer) = demo.peers().first() {
        text.push_str(&format!(
            "\nIn a browser:  http://{}/ui/\nAdd a file:    ipfs-cluster-ctl --host {} add \
             FILE\nCtrl-C stops the cluster and removes what it has stored.\n\n",
            authority(&peer.rest),
            peer.rest
        ));
    }
    text
}

fn table(names: &[String], stats: &[Doing]) -> String {
    let mut text = format!(
        "{:<10} {:>5} {:>8} {:>8} {:>8} {:>10}\n",
        "PEER", "SEES", "PINNED", "OTHERS", "BLOCKS", "STORED"
    );
    for (name, stats) in names.iter().zip(stats) {
        text.push_str(&format!(
            "{name:<10} {:>5} {:>8} {:>8} {:>8} {:>10}\n",
            stats.n_peers,
            stats.n_pinned,
            stats.n_others,
            stats.n_blocks,
            size::bytes(stats.n_bytes)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_one_line_per_peer() {
        let stats = Doing {
            n_peers: 3,
            n_pinned: 2,
            n_others: 1,
            n_blocks: 40,
            n_bytes: 2_000_000,
        };
        let text = table(&["peer0".into(), "peer1".into()], &[stats.clone(), stats]);
        assert_eq!(text.lines().count(), 3);
        assert!(
            text.lines()
                .nth(1)
                .unwrap()
                .starts_with("peer0          3        2        1       40"),
            "{text}"
        );
        assert_eq!(
            authority(&"/ip4/127.0.0.1/tcp/9094".parse().unwrap()),
            "127.0.0.1:9094"
        );
    }
}
