//! Records fixtures from a running IPFS daemon or cluster, or compares its responses with existing
//! fixtures.
//!
//! ```text
//! record --rest 127.0.0.1:9094 --proxy 127.0.0.1:9095 --pinsvc 127.0.0.1:9097 requests.json > fixture.json
//! record --check --rest 127.0.0.1:9094 fixture.json …
//! ```
//!
//! `--port 9096=cluster` writes `{cluster}` in place of a port that differs between runs. `--whole`
//! also replays the steps that a fake cluster cannot serve.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Result, anyhow, bail};
use cluster_compat::testing::golden::record::{Ports, record};
use cluster_compat::testing::golden::replay::Apis;
use cluster_compat::testing::golden::{Api, Recording, Replay};

const USAGE: &str = "usage: record [--check] [--whole] [--rest ADDR] [--proxy ADDR] [--pinsvc ADDR] \
                     [--port NUMBER=NAME]... FILE...";

/// The parsed command line.
#[derive(Default)]
struct Args {
    checks: bool,
    all_steps: bool,
    apis: Apis,
    ports: Ports,
    files: Vec<String>,
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Args> {
    let mut args = Args::default();
    while let Some(word) = words.next() {
        let api = match word.as_str() {
            "--rest" => Api::Rest,
            "--proxy" => Api::Proxy,
            "--pinsvc" => Api::Pinsvc,
            "--check" => {
                args.checks = true;
                continue;
            }
            "--whole" => {
                args.all_steps = true;
                continue;
            }
            "--port" => {
                let value = words.next().unwrap_or_default();
                let pair = value
                    .split_once('=')
                    .and_then(|(port, name)| Some((port.parse().ok()?, name)));
                let (port, name) =
                    pair.ok_or_else(|| anyhow!("--port {value}: NUMBER=NAME is wanted"))?;
                args.ports.insert(port, name.to_owned());
                continue;
            }
            other if other.starts_with('-') => {
                bail!("{other} is not known\n{USAGE}");
            }
            file => {
                args.files.push(file.to_owned());
                continue;
            }
        };
        let value = words.next().unwrap_or_default();
        let addr: SocketAddr = value
            .parse()
            .map_err(|error| anyhow!("{word} {value}: {error}"))?;
        args.apis.insert(api, addr);
    }
    let is_valid =
        !args.apis.is_empty() && (args.checks && !args.files.is_empty() || args.files.len() == 1);
    if is_valid {
        Ok(args)
    } else {
        Err(anyhow!(USAGE))
    }
}

async fn run(args: Args, command: &str) -> Result<bool> {
    let mut all_match = true;
    for file in &args.files {
        let failed = |error: std::io::Error| anyhow!("{file}: {error}");
        if args.checks {
            let replay = Replay::load(Path::new(file), args.apis.clone()).map_err(failed)?;
            let replay = if args.all_steps {
                replay.whole()
            } else {
                replay
            };
            let outcome = replay.with_ports(args.ports.clone()).run(None).await;
            all_match &= outcome.differences.is_empty();
            println!(
                "{file}: {} of {} steps differ",
                outcome.differences.len(),
                outcome.n_compared
            );
            for difference in outcome.differences {
                println!("{difference}");
            }
        } else {
            let requests = Recording::load(Path::new(file)).map_err(failed)?;
            let recording = record(requests, &args.apis, &args.ports, command)
                .await
                .map_err(failed)?;
            std::io::stdout()
                .write_all(recording.to_text().as_bytes())
                .map_err(failed)?;
        }
    }
    Ok(all_match)
}

#[tokio::main]
async fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let command = format!("record {}", words.join(" "));
    let outcome = match parse(words.into_iter()) {
        Ok(args) => run(args, &command).await,
        Err(message) => Err(message),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::from(2)
        }
    }
}
