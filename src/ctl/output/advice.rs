//! The next step after errors whose own words are fixed by the Go implementation.

use std::io::IsTerminal as _;
use std::net::SocketAddr;

use args::table::Run;
use cluster_client::{ErrorKind, TransportFailure, parse_path};

use super::Failure;
use crate::is_from_go;

const START_PEER: &str = "No peer responds there. Start one with \"ipfs-cluster-service up\", or choose another with --host.";

const OPEN_PORT: &str = "By default, a peer accepts only its own machine. Run \"ipfs-cluster-service \
    config set api.remote.listen_multiaddress /ip4/0.0.0.0/tcp/9093\" there, restart it, and use \
    port 9093 with a token.";

/// Returns what to try after a failed command. A script that runs one of Go's commands gets only
/// Go's text.
pub fn advice(run: &Run, failure: &Failure) -> Option<&'static str> {
    let is_script = !std::io::stderr().is_terminal() || super::is_quiet(run);
    if is_from_go(&run.path) && is_script {
        return None;
    }

    match failure {
        Failure::Call(error) => about_connection(&error.kind),
        Failure::CallAsLine(_, kind) => about_connection(kind).or_else(|| about_arguments(run)),
        Failure::Line(_) => about_arguments(run),
        Failure::Gone => None,
    }
}

fn about_connection(kind: &ErrorKind) -> Option<&'static str> {
    let ErrorKind::Transport(TransportFailure::Dial { target, .. }) = kind else {
        return None;
    };
    // Neither advice fits a Unix socket or a name without an address.
    let address: SocketAddr = target.parse().ok()?;

    Some(if address.ip().is_loopback() {
        START_PEER
    } else {
        OPEN_PORT
    })
}

fn about_arguments(run: &Run) -> Option<&'static str> {
    let mut paths = run.args.iter().map(std::path::Path::new);
    match run.path[..] {
        ["add"] if !run.flags.bool("recursive") && paths.any(|path| path.is_dir()) => {
            Some("To store a directory, run \"add -r PATH\".")
        }
        ["archive", "restore"] if run.args.first().is_some_and(|arg| arg == "latest") => Some(
            "The archive comes first, and its latest run is the default: \"archive restore ARCHIVE\".",
        ),
        ["pin", "add"] if paths.any(|path| parse_path(&path.to_string_lossy()).is_err()) => Some(
            "pin add takes a CID. \"add FILE\" stores a file, and \"pin edit NAME\" changes the \
             options of a pin.",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use args::table::Parsed;

    use super::*;

    #[test]
    fn refused_connection_gets_the_advice_for_its_machine() {
        for (address, expected) in [("127.0.0.1:9094", START_PEER), ("10.0.0.1:9094", OPEN_PORT)] {
            let kind = ErrorKind::Transport(TransportFailure::Dial {
                target: address.into(),
                reason: "connect: connection refused".into(),
            });
            assert_eq!(about_connection(&kind), Some(expected));
        }
        assert_eq!(about_connection(&ErrorKind::MissingRoute), None);
    }

    #[test]
    fn only_a_mistaken_argument_gets_advice() {
        for (line, is_mistaken) in [
            ("add .", true),
            ("add -r .", false),
            ("pin add a.txt", true),
            ("pin add bafkqaaa", false),
        ] {
            let args = line.split(' ').map(Into::into).collect();
            let Parsed::Run(run) = crate::app().parse(args, &|_| None) else {
                panic!("{line}");
            };
            assert_eq!(about_arguments(&run).is_some(), is_mistaken, "{line}");
        }
    }
}
