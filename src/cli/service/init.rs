//! The `init` command: creates the configuration, the identity and the peerstore file.

use std::io::{self, BufRead};
use std::net::{IpAddr, TcpListener, UdpSocket};

use cluster_compat::config::{
    Config, Consensus, Engine, Identity, flat, parse_secret, peerstore, read_text, write_private,
};
use cluster_compat::types::{Multiaddr, PeerId, multiaddr_peer, parse_multiaddr};
use libp2p::multiaddr::Protocol;

use super::{Context, prompt, release_lock};
use crate::cli::exit::{Failure, failed, print_error};
use crate::cli::table::Run;
use crate::daemon::database_marker;
use crate::daemon::service_json::read_to_rewrite;

pub(super) fn run(context: &Context, run: &Run) -> Result<(), Failure> {
    let consensus = match run.flags.string("consensus") {
        "crdt" => Consensus::Crdt,
        "raft" => Consensus::Raft,
        _ => {
            return Err(Failure::new(
                "choosing consensus",
                "flag value must be set to 'raft' or 'crdt'",
            ));
        }
    };
    let engine = match run.flags.string("datastore") {
        "badger" => Engine::Badger,
        "badger3" => Engine::Badger3,
        "leveldb" => Engine::Leveldb,
        "lmdb" => Engine::Lmdb,
        "pebble" => Engine::Pebble,
        _ => {
            let cause = "flag value must be set to 'leveldb', 'badger', 'badger3' or 'pebble'";
            return Err(Failure::new("choosing datastore", cause));
        }
    };

    let input = &mut io::stdin().lock();
    let is_initialized = context.service_json().exists() || context.identity_json().exists();
    if !is_initialized && !run.flags.bool("convert") {
        return write(context, run, (consensus, engine), input);
    }

    // The directory is already initialized, so a peer may be running in it.
    let lock = context.lock()?;
    let result = replace(context, run, (consensus, engine), input);
    release_lock(lock, result)
}

/// Handles `init` in a directory that already has a configuration or an identity: converts,
/// overwrites or keeps the configuration, depending on the flags and the user's confirmation.
fn replace(
    context: &Context,
    run: &Run,
    kind: (Consensus, Engine),
    input: &mut impl BufRead,
) -> Result<(), Failure> {
    if run.flags.bool("convert") {
        require_flat(context)?;
        return convert(context, run, kind);
    }
    if run.flags.bool("force") {
        return start_over(context, run, kind, input);
    }
    if !context.service_json().exists() {
        return write(context, run, kind, input);
    }

    if require_flat(context).is_ok()
        && run.args.is_empty()
        && prompt::confirm(
            "The configuration file is from a version 0.0.x. Convert it?",
            input,
        ) == Ok(true)
    {
        return convert(context, run, kind);
    }

    let question = "The configuration file will be overwritten. Continue?";
    match prompt::confirm(question, input) {
        Ok(true) => return start_over(context, run, kind, input),
        Ok(false) => {}
        // Scripts run `init` before every start, and rely on Go's exit code.
        Err(_) => print_error(&format!("Warning: {}.\n", prompt::UNANSWERED)),
    }
    Ok(())
}

/// Overwrites the configuration on purpose, so the next start may begin without a database, and
/// may found a new Raft cluster.
fn start_over(
    context: &Context,
    run: &Run,
    kind: (Consensus, Engine),
    input: &mut impl BufRead,
) -> Result<(), Failure> {
    write(context, run, kind, input)?;
    database_marker::remove(&context.folder);
    raft::forget_members(&context.folder).map_err(failed("removing raft-member.json"))
}

/// Fails unless `service.json` has the flat layout of versions 0.0.x.
fn require_flat(context: &Context) -> Result<(), Failure> {
    let operation = "converting the configuration";
    let path = context.service_json();
    let text = read_text(&path).map_err(failed(operation))?;

    if flat::is_flat(&text) {
        Ok(())
    } else {
        Err(Failure::new(
            operation,
            format!("{} is not in the layout of versions 0.0.x", path.display()),
        ))
    }
}

/// Converts a 0.0.x configuration to the current layout. The old file is kept as
/// `service.json.0.0`.
fn convert(context: &Context, run: &Run, kind: (Consensus, Engine)) -> Result<(), Failure> {
    let operation = "converting the configuration";
    let text = &read_to_rewrite(&context.service_json()).map_err(failed(operation))?;
    let mut converted = flat::convert(text, kind, &context.folder).map_err(failed(operation))?;
    let config = &mut converted.config;
    if run.flags.bool("embedded") {
        embed(config);
    }
    config
        .apply_env(&context.env, true)
        .map_err(failed("applying environment variables to configuration"))?;
    config.validate().map_err(failed(operation))?;

    let old = context.folder.join("service.json.0.0");
    write_private(&old, text).map_err(failed(operation))?;
    print_error(&format!("old configuration kept as {}\n", old.display()));
    if !converted.dropped.is_empty() {
        print_error(&format!(
            "not carried over: {}\n",
            converted.dropped.join(", ")
        ));
    }

    if let Some(identity) = converted.identity
        && !context.identity_json().exists()
    {
        identity
            .save(&context.identity_json())
            .map_err(failed("saving identity.json"))?;
        print_error(&format!(
            "identity of the old configuration written to {}\n",
            context.identity_json().display()
        ));
    }

    save(context, &converted.config, &converted.peers, print_error)
}

/// Writes a default configuration without prompting, for `daemon --init`. The caller holds the lock
/// and has checked that no configuration exists.
pub(super) fn write_defaults(context: &Context, embedded: bool) -> Result<(), Failure> {
    let mut config = Config::defaults(Consensus::Crdt, Engine::Pebble, &context.folder);
    if embedded {
        embed(&mut config);
    }

    let operation = "applying environment variables to configuration";
    config
        .apply_env(&context.env, true)
        .map_err(failed(operation))?;
    save(context, &config, &[], print_error)
}

/// Adds the embedded IPFS node's section to a new configuration. The `ipfshttp` section is omitted,
/// because its daemon address would be ignored and its other settings have defaults.
pub(super) fn embed(config: &mut Config) {
    config.embedded.present = true;
    config.ipfshttp.present = false;
}

fn write(
    context: &Context,
    run: &Run,
    (consensus, engine): (Consensus, Engine),
    input: &mut impl BufRead,
) -> Result<(), Failure> {
    let source = run
        .args
        .first()
        .map(|source| source.to_string_lossy().into_owned());
    let mut config = Config::defaults(consensus, engine, &context.folder);
    config.source = source.filter(|source| !source.is_empty());
    if run.flags.bool("embedded") {
        embed(&mut config);
    }
    if run.flags.bool("randomports") {
        randomize_ports(&mut config).map_err(failed("randomizing ports"))?;
    }

    let operation = "applying environment variables to configuration";
    config
        .apply_env(&context.env, true)
        .map_err(failed(operation))?;
    if run.flags.bool("custom-secret") && run.args.is_empty() {
        let typed = prompt::ask("Enter cluster secret (32-byte hex string): ", input);
        config.cluster.secret =
            parse_secret(&typed).map_err(failed("parsing user-provided secret"))?;
    }

    let addrs = parse_peers(run.flags.string("peers"))?;
    if !run.flags.string("peers").is_empty() {
        let peers = peers_of(&addrs);
        config.raft.init_peerset.clone_from(&peers);
        config.crdt.trust_all = false;
        config.crdt.trusted_peers = peers;
    }

    save(context, &config, &addrs, print_error)
}

/// Writes the configuration, an identity if there is none, and the peerstore file unless the
/// configuration is remote. `report` gets a line for each file.
pub(super) fn save(
    context: &Context,
    config: &Config,
    addrs: &[Multiaddr],
    report: fn(&str),
) -> Result<(), Failure> {
    config
        .save(&context.service_json())
        .map_err(failed("saving default configuration"))?;
    report(&format!(
        "configuration written to {}.\n",
        context.service_json().display()
    ));

    if !context.identity_json().exists() {
        let operation = "applying environment variables to the identity";
        let identity = Identity::generate()
            .and_then(|identity| identity.with_env(&context.env))
            .map_err(failed(operation))?;
        identity
            .save(&context.identity_json())
            .map_err(failed("saving identity.json"))?;
        report(&format!(
            "new identity written to {}\n",
            context.identity_json().display()
        ));
    }

    if config.source.is_some() {
        // The path of the peerstore file is unknown until the remote configuration is fetched.
        report("new empty peerstore written to .\n");
        return Ok(());
    }

    if addrs.iter().any(|addr| multiaddr_peer(addr).is_none()) {
        return Err(Failure::new(
            "getting AddrInfos from peer multiaddresses",
            "invalid p2p multiaddr",
        ));
    }

    let path = config.peerstore_path();
    let lines: Vec<String> = addrs.iter().map(Multiaddr::to_string).collect();
    peerstore::write(&path, &lines).map_err(failed("saving peers to peerstore"))?;
    report(&match lines.len() {
        0 => format!("new empty peerstore written to {}.\n", path.display()),
        n => format!(
            "peerstore written to {} with {n} entries.\n",
            path.display()
        ),
    });
    Ok(())
}

fn parse_peers(text: &str) -> Result<Vec<Multiaddr>, Failure> {
    if text.is_empty() {
        return Ok(Vec::new());
    }

    let addrs = text.split(',').map(str::trim);
    addrs
        .map(|addr| {
            parse_multiaddr(addr).map_err(failed(&format!("parsing peer multiaddress: {addr}")))
        })
        .collect()
}

/// Returns the distinct peer ids in `addrs`, in order. Addresses without a peer id are skipped.
pub(super) fn peers_of(addrs: &[Multiaddr]) -> Vec<PeerId> {
    let mut peers = Vec::new();
    for peer in addrs.iter().filter_map(multiaddr_peer) {
        if !peers.contains(&peer) {
            peers.push(peer);
        }
    }
    peers
}

/// Replaces the port of every listen address with a free port.
fn randomize_ports(config: &mut Config) -> io::Result<()> {
    for addrs in [
        &mut config.cluster.listen_multiaddress,
        &mut config.restapi.http_listen_multiaddress,
        &mut config.ipfsproxy.listen_multiaddress,
        &mut config.pinsvcapi.http_listen_multiaddress,
        &mut config.embedded.swarm_listen_multiaddress,
    ] {
        // The sockets stay bound until every address of this setting has a port, so that no port is
        // chosen twice.
        let mut reserved = Vec::new();
        for addr in addrs {
            *addr = with_free_ports(addr, &mut reserved)?;
        }
    }
    Ok(())
}

/// A bound socket that prevents the operating system from assigning its port again.
enum ReservedPort {
    Tcp { _socket: TcpListener },
    Udp { _socket: UdpSocket },
}

fn with_free_ports(addr: &Multiaddr, reserved: &mut Vec<ReservedPort>) -> io::Result<Multiaddr> {
    let failed = |reason: io::Error| io::Error::new(reason.kind(), format!("{addr}: {reason}"));
    let mut ip = IpAddr::from([0, 0, 0, 0]);
    let mut changed = Multiaddr::empty();

    for part in addr {
        changed.push(match part {
            Protocol::Ip4(own) => {
                ip = own.into();
                part
            }
            Protocol::Ip6(own) => {
                ip = own.into();
                part
            }
            Protocol::Tcp(_) => {
                let socket = TcpListener::bind((ip, 0)).map_err(failed)?;
                let port = socket.local_addr().map_err(failed)?.port();
                reserved.push(ReservedPort::Tcp { _socket: socket });
                Protocol::Tcp(port)
            }
            Protocol::Udp(_) => {
                let socket = UdpSocket::bind((ip, 0)).map_err(failed)?;
                let port = socket.local_addr().map_err(failed)?.port();
                reserved.push(ReservedPort::Udp { _socket: socket });
                Protocol::Udp(port)
            }
            part => part,
        });
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_ports_leave_the_rest_of_an_address_unchanged() {
        let mut reserved = Vec::new();
        for text in ["/ip4/127.0.0.1/tcp/9096", "/ip4/127.0.0.1/udp/9096/quic"] {
            let changed = with_free_ports(&text.parse().unwrap(), &mut reserved)
                .unwrap()
                .to_string();
            let port: u16 = changed.split('/').nth(4).unwrap().parse().unwrap();
            assert_eq!(changed, text.replace("9096", &port.to_string()));
            assert!(port != 0 && port != 9096);
        }
        assert_eq!(reserved.len(), 2);
    }

    #[test]
    fn peer_ids_are_parsed_and_deduplicated() {
        let id = |n: &str| {
            format!(
                "/ip4/10.0.0.{n}/tcp/1/p2p/12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt"
            )
        };
        let addrs = parse_peers(&format!("{}, /ip4/1.1.1.1/tcp/1 ,{}", id("1"), id("2"))).unwrap();
        assert_eq!(addrs.len(), 3);
        assert_eq!(peers_of(&addrs).len(), 1);
        let failure = parse_peers("foo").unwrap_err();
        let expected = "error parsing peer multiaddress: foo: failed to parse multiaddr \"foo\": must begin with /";
        assert_eq!(failure.line, expected);
    }
}
