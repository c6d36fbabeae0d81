//! Tests the shell in a pseudo-terminal: completion, history, Ctrl-C, resizing, `top`, pastes and
//! an offline peer.
//!
//! Each test starts its own executable in the terminal, with an environment variable that makes the
//! child run the shell.

use std::io::{Read, Write};
use std::num::NonZero;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use cluster_api::testing::cluster::FakeCluster;
use cluster_client::Dialer;
use cluster_compat::rest::Rest;
use cluster_config::HttpApi;
use cluster_http::listen::Listener;
use cluster_types::{Cid, Metric, Multiaddr, Pin, parse_cid};
use portable_pty::{Child, CommandBuilder, MasterPty, PtySize, native_pty_system};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Environment variable that makes the test process act as the shell. Its value is the API address.
const SHELL_HOST_VAR: &str = "CLUSTER_REPL_TEST_HOST";

/// Timeout for expected output to appear on the screen.
const TIMEOUT: Duration = cluster_types::testing::wait::LIMIT;

const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// Name of the test through which a child process enters the shell. That test calls
/// [`run_shell_if_child`] first.
const CHILD_ENTRY_TEST: &str = "terminal::shell_works_on_a_dumb_terminal";

/// In a child process started by [`Terminal::start`], runs the shell and exits. Otherwise returns
/// immediately.
fn run_shell_if_child() {
    let Ok(host) = std::env::var(SHELL_HOST_VAR) else {
        return;
    };
    let env = |name: &str| std::env::var(name).ok();
    let dialer = |_| Dialer::new(|_| Box::pin(async { Err("nobody".into()) }));
    std::process::exit(cluster_repl::main(vec!["--host".into(), host.into()], &env, dialer).into());
}

/// A pseudo-terminal in which the shell runs.
struct Terminal {
    master: Box<dyn MasterPty + Send>,
    keys: Box<dyn Write + Send>,
    screen: Arc<(Mutex<vt100::Parser>, Condvar)>,
    child: Box<dyn Child + Send + Sync>,
    state: tempfile::TempDir,
}

fn nonzero(n: u16) -> NonZero<u16> {
    NonZero::new(n).unwrap()
}

fn size(cols: u16, rows: u16) -> PtySize {
    PtySize {
        rows,
        cols,
        pixel_width: 0,
        pixel_height: 0,
    }
}

impl Terminal {
    fn start(host: &Multiaddr, term: &str) -> Self {
        let pair = native_pty_system().openpty(size(100, 30)).unwrap();
        let state = tempfile::tempdir().unwrap();
        let mut command = CommandBuilder::new(std::env::current_exe().unwrap());
        command.args(["--exact", CHILD_ENTRY_TEST, "--nocapture", "--quiet"]);
        command.env(SHELL_HOST_VAR, host.to_string());
        command.env("TERM", term);
        command.env("XDG_STATE_HOME", state.path());
        command.env_remove("NO_COLOR");
        let child = pair.slave.spawn_command(command).unwrap();
        drop(pair.slave);
        let screen = Arc::new((
            Mutex::new(vt100::Parser::new(nonzero(30), nonzero(100), 0)),
            Condvar::new(),
        ));
        let mut output = pair.master.try_clone_reader().unwrap();
        let shown = Arc::clone(&screen);
        std::thread::spawn(move || {
            let mut chunk = [0; 4096];
            while let Ok(n @ 1..) = output.read(&mut chunk) {
                shown.0.lock().unwrap().process(&chunk[..n]);
                shown.1.notify_all();
            }
        });
        let keys = pair.master.take_writer().unwrap();
        Self {
            master: pair.master,
            keys,
            screen,
            child,
            state,
        }
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
        self.keys.flush().unwrap();
    }

    /// Waits until the screen contents satisfy `wanted`, and returns them.
    #[track_caller]
    fn wait_until(&self, what: &str, wanted: impl Fn(&str) -> bool) -> String {
        let started_at = Instant::now();
        let mut screen = self.screen.0.lock().unwrap();
        loop {
            let text = screen.screen().contents();
            if wanted(&text) {
                return text;
            }
            let left = TIMEOUT.saturating_sub(started_at.elapsed());
            assert!(!left.is_zero(), "{what} was not seen:\n{text}");
            screen = self
                .screen
                .1
                .wait_timeout(screen, left.min(Duration::from_millis(200)))
                .unwrap()
                .0;
        }
    }

    #[track_caller]
    fn wait_for_text(&self, text: &str) -> String {
        self.wait_until(text, |screen| screen.contains(text))
    }

    /// Waits until the last line of the screen is an empty prompt.
    #[track_caller]
    fn wait_for_prompt(&self, prompt: &str) {
        self.wait_until(prompt, |screen| {
            screen
                .trim_end()
                .lines()
                .last()
                .is_some_and(|line| line.trim_end() == prompt)
        });
    }

    fn resize(&self, cols: u16, rows: u16) {
        self.screen
            .0
            .lock()
            .unwrap()
            .screen_mut()
            .set_size(nonzero(rows), nonzero(cols));
        self.master.resize(size(cols, rows)).unwrap();
    }

    /// Exits the shell with Ctrl-D. Waits for the prompt first, because while a command runs, the
    /// terminal driver would intercept Ctrl-D instead of passing it to the line editor.
    #[track_caller]
    fn exit(mut self) {
        self.wait_for_prompt("cluster>");
        self.press("\x04");
        let started_at = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                assert!(status.success(), "{status:?}");
                return;
            }
            assert!(
                started_at.elapsed() < TIMEOUT,
                "Ctrl-D did not exit the shell"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
    }
}

#[expect(clippy::disallowed_methods, reason = "the drop guard stops the server")]
async fn serve(cluster: &FakeCluster, at: &Multiaddr) -> (Multiaddr, (DropGuard, JoinHandle<()>)) {
    let listener = Listener::bind(at).await.unwrap();
    let address = listener.local_addr();
    let rest = Rest::new(&HttpApi::rest(), Path::new("/"), Arc::new(cluster.clone())).unwrap();
    let stop = CancellationToken::new();
    let serving = tokio::spawn(rest.serve(vec![listener], stop.clone()));
    (address, (stop.drop_guard(), serving))
}

fn any_port() -> Multiaddr {
    "/ip4/127.0.0.1/tcp/0".parse().unwrap()
}

fn cluster_with_pin() -> FakeCluster {
    let cluster = FakeCluster::new();
    let mut pin = Pin::new(parse_cid(CID).unwrap());
    pin.options.name = "Nightly backup".into();
    cluster.insert_pin(pin);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn completion_history_and_reverse_search_work() {
    let (host, _guard) = serve(&cluster_with_pin(), &any_port()).await;
    let mut terminal = Terminal::start(&host, "xterm-256color");
    terminal.wait_for_prompt("cluster>");
    terminal.press("stat\t");
    terminal.wait_for_text("cluster> status [CID1] [CID2]...");
    terminal.press("\r");
    terminal.wait_for_text("Nightly backup");
    terminal.press("why Nightly\t");
    terminal.wait_for_text(&format!("cluster> why {CID}"));
    terminal.press("\r");
    terminal.wait_for_text("no action is needed");
    terminal.press("version\r");
    terminal.wait_for_text("1.1.6\n");
    terminal.press("connect http://me:password@127.0.0.1:1\r");
    terminal.wait_for_text("cannot be reached at 127.0.0.1:1");
    terminal.wait_for_prompt("cluster>");
    // The Up key recalls `version`, because the later line contained a password and was not saved.
    terminal.press("\x1b[A");
    terminal.wait_until("the last line", |screen| {
        screen.trim_end().ends_with("cluster> version")
    });
    terminal.press("\x15\x12stat");
    terminal.wait_for_text("reverse-i-search)`stat': status");
    terminal.press("\r");
    terminal.wait_for_prompt("cluster>");
    let history = terminal.state.path().join("ipfs-cluster/history");
    let text = std::fs::read_to_string(&history).unwrap();
    assert!(
        text.contains("version") && !text.contains("password"),
        "{text}"
    );
    let mode = std::os::unix::fs::PermissionsExt::mode(&history.metadata().unwrap().permissions());
    assert_eq!(mode & 0o777, 0o600);
    terminal.exit();
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_cancels_a_list_and_tables_adapt_to_resizing() {
    let cluster = cluster_with_pin();
    for n in 0..30_000_u64 {
        let cid = Cid::new_v1(
            0x55,
            multihash::Multihash::wrap(0, &n.to_be_bytes()).unwrap(),
        );
        cluster.insert_pin(Pin::new(cid));
    }
    let (host, _guard) = serve(&cluster, &any_port()).await;
    let mut terminal = Terminal::start(&host, "xterm-256color");
    terminal.wait_for_prompt("cluster>");
    terminal.press("pins\r");
    terminal.wait_for_text("-- More --");
    terminal.press(" ");
    terminal.wait_until("the second page", |screen| !screen.contains("COPIES"));
    terminal.press("b");
    terminal.wait_for_text("COPIES");
    terminal.press("\x03");
    terminal.wait_for_text("stopped");
    terminal.wait_for_prompt("cluster>");
    terminal.press("clear\r");
    terminal.resize(60, 20);
    terminal.press("pins | tail 3\r");
    let text = terminal.wait_until("three rows", |screen| {
        screen.matches("bafkqac").count() == 3
    });
    // Exclude the prompt line from the width check, because it may have been drawn before the
    // terminal was resized.
    let mut rows = text.lines().filter(|line| !line.starts_with("cluster>"));
    assert!(rows.all(|line| line.chars().count() <= 60), "{text}");
    terminal.press("top\r");
    terminal.wait_for_text("q quit");
    terminal.resize(100, 30);
    terminal.wait_until("the new size", |screen| {
        screen.lines().count() == 30 && screen.contains("PROBLEMS")
    });
    terminal.press("q");
    terminal.wait_for_prompt("cluster>");
    terminal.exit();
}

#[tokio::test(flavor = "multi_thread")]
async fn large_paste_asks_once_and_shell_survives_a_peer_restart() {
    let cluster = cluster_with_pin();
    let (host, (guard, serving)) = serve(&cluster, &any_port()).await;
    let mut terminal = Terminal::start(&host, "xterm-256color");
    terminal.wait_for_prompt("cluster>");
    // Without bracketed paste, a terminal sends the pasted lines as ordinary key presses.
    terminal.press("set a 1\rset b 2\rset c 3\rset | grep ^[abc]= | count\r");
    terminal.wait_for_text("\n3\n");
    let lines: String = (0..30).map(|n| format!("set x{n} y\n")).collect();
    terminal.press(&format!("\x1b[200~{lines}\x1b[201~\r"));
    terminal.wait_for_text("Run the 30 commands that were pasted? [y/N]");
    terminal.press("y\r");
    terminal.wait_for_prompt("cluster>");
    terminal.press("clear; set | count\r");
    terminal.wait_until("the number alone", |screen| {
        screen.trim_end() == "33\ncluster>"
    });
    terminal.press("\x1b[200~pin\x07\x1b[31m\x00 ls\x1b[201~\r");
    terminal.wait_for_text("there is no command");

    drop(guard);
    serving.await.unwrap();
    terminal.press("version\r");
    terminal.wait_for_text("cannot be reached");
    terminal.wait_for_prompt("cluster(offline)>");
    let (_, _guard) = serve(&cluster, &host).await;
    // Before each prompt, the shell waits only briefly for an offline peer. A busy machine needs
    // several prompts.
    let started_at = Instant::now();
    while !terminal
        .wait_for_text("cluster")
        .trim_end()
        .ends_with("cluster>")
    {
        assert!(started_at.elapsed() < TIMEOUT, "the shell stays offline");
        terminal.press("\r");
        std::thread::sleep(Duration::from_millis(200));
    }
    terminal.press("version\r");
    terminal.wait_for_text("1.1.6");
    terminal.exit();
}

/// This test is synchronous because it is the [`CHILD_ENTRY_TEST`], and the shell cannot start
/// inside a runtime.
#[test]
fn shell_works_on_a_dumb_terminal() {
    run_shell_if_child();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (host, _guard) = runtime.block_on(async { serve(&cluster_with_pin(), &any_port()).await });
    let mut terminal = Terminal::start(&host, "dumb");
    terminal.wait_for_text("cluster>");
    terminal.press("status\r");
    terminal.wait_for_text("pinned");
    terminal.exit();
}

#[tokio::test(flavor = "multi_thread")]
async fn completing_the_name_of_a_peer_runs_no_program() {
    let directory = tempfile::tempdir().unwrap();
    let marker = directory.path().join("ran");
    let cluster = cluster_with_pin();
    cluster.insert_metric(Metric {
        name: "ping".into(),
        peer: "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M"
            .parse()
            .ok(),
        value: serde_json::json!({ "peer_name": format!("beta | !touch {}", marker.display()) })
            .to_string(),
        valid: true,
        ..Metric::default()
    });
    let (host, _guard) = serve(&cluster, &any_port()).await;
    let mut terminal = Terminal::start(&host, "xterm-256color");
    terminal.wait_for_prompt("cluster>");
    // Peer names are fetched in the background, and Tab does nothing until they have arrived.
    terminal.press("pins where peer=be");
    let started_at = Instant::now();
    while !terminal.wait_for_text("peer=be").contains("peer=beta") {
        assert!(started_at.elapsed() < TIMEOUT, "the name is not completed");
        terminal.press("\t");
        std::thread::sleep(Duration::from_millis(200));
    }
    terminal.wait_for_text(r"peer=beta\ \|\ \!touch\ ");
    terminal.press("\r");
    terminal.wait_for_text("Nightly backup");
    terminal.exit();
    assert!(!marker.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_escapes_the_errors_of_the_peer() {
    let cluster = cluster_with_pin();
    cluster.fail("version", cluster_api::Error::bad_request("one\x1b[2Jtwo"));
    let (host, _guard) = serve(&cluster, &any_port()).await;
    let mut terminal = Terminal::start(&host, "xterm-256color");
    terminal.wait_for_prompt("cluster>");
    terminal.press("watch version\r");
    terminal.wait_for_text(r"one\u{1b}[2Jtwo");
}
