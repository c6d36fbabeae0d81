//! Runs the Go program in `tests/interop/internet`, which is built on first use.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::LazyLock;

use cluster_compat::testing::skip;
use cluster_compat::testing::wait::within;
use test_support::hosts::Host;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::Internet;
use super::daemon::unix_client;
use crate::drivers::go_build;

static PROGRAM: LazyLock<Result<PathBuf, String>> =
    LazyLock::new(|| go_build::build("./internet", "interop-internet"));

/// A running command of the program. Dropping it kills the process.
pub(super) struct Simulator {
    _process: Child,
    client: reqwest::Client,
    /// The lines that it printed before it was ready.
    pub(super) output: Vec<String>,
}

impl Simulator {
    /// Starts a command and waits until it is ready. If the program cannot be built, records the
    /// test as skipped and returns `None`.
    pub(super) async fn start(
        internet: &Internet,
        host: &Host,
        command: &str,
        flags: &[String],
    ) -> Option<Self> {
        let program = match &*PROGRAM {
            Ok(program) => program,
            Err(cause) => {
                skip(cause);
                return None;
            }
        };

        let socket = internet.lab.dir().join(format!("{command}-socket"));
        let mut process = Command::from(host.command(program))
            .arg(command)
            .args(flags)
            .arg(format!("-socket={}", socket.display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(internet.log_path(command)).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();

        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut output = Vec::new();
        while let Some(line) = within(command, lines.next_line()).await.unwrap() {
            if line == "ready" {
                return Some(Self {
                    _process: process,
                    client: unix_client(&socket),
                    output,
                });
            }
            output.push(line);
        }
        panic!("the {command} has exited before it was ready");
    }

    /// Sends a request to the command, and returns the response. There is no timeout.
    pub(super) async fn post(&self, path: &str) -> String {
        let request = self.client.post(format!("http://simulator/{path}"));
        let response = request.send().await.unwrap().error_for_status().unwrap();
        response.text().await.unwrap()
    }
}
