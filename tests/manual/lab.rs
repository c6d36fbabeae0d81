//! Runs shell commands on simulated machines, each with its own home directory, host name and
//! network interfaces.
//!
//! All processes of a lab are in one PID namespace. Its first process is a shell that reads a pipe
//! from the test, so the kernel kills them all when the lab is dropped or the test dies.
//! `functions.sh` creates the machines.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use regex::Regex;
use tempfile::TempDir;

/// The time after which a command is considered to hang. It exceeds the 90 seconds of `retry` in
/// `functions.sh`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(240);

/// Prepares the namespaces, and uses every kernel feature that a lab needs.
const PREPARE: &str = r#"ip link add bridge up type bridge && ip link add left type veth peer name right &&
    mount --bind "$LAB/hosts" /etc/hosts && type nsenter hostname curl jq >/dev/null"#;

/// Matches the lines in which bash reports that a background job has ended.
static JOB_NOTICE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?m)^(\[[0-9]+\][+ -] .*|.*: line [0-9]+: +[0-9]+ (Killed|Terminated).*)$")
        .unwrap()
});

/// Matches a progress bar, which some versions of Kubo draw even without a terminal.
static PROGRESS_BAR: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?m)^.*\x1b\[2K\r|^\r.*$").unwrap());

pub(crate) struct Lab {
    init: Child,
    /// The input of each machine's shell.
    shells: HashMap<String, File>,
    n_commands: usize,
    dir: TempDir,
}

/// The result of a command.
pub(crate) struct Finished {
    pub(crate) succeeded: bool,
    /// The file with its stdout and stderr. A background job keeps writing to it.
    pub(crate) output: PathBuf,
}

impl Lab {
    /// Creates a lab without machines, or returns the reason why this system cannot run one.
    pub(crate) fn new() -> Result<Self, String> {
        let dir = tempfile::tempdir().unwrap();
        for name in ["bin", "commands", "logs", "machines", "shells"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        fs::write(
            dir.path().join("functions.sh"),
            include_str!("functions.sh"),
        )
        .unwrap();
        fs::write(dir.path().join("hosts"), "127.0.0.1 localhost\n").unwrap();
        let probe = unshare(dir.path())
            .args(["-c", PREPARE])
            .output()
            .map_err(|cause| cause.to_string())?;
        if !probe.status.success() {
            return Err(String::from_utf8_lossy(&probe.stderr)
                .lines()
                .next()
                .unwrap_or_default()
                .to_owned());
        }
        let log = File::create(dir.path().join("logs/lab")).unwrap();
        let mut command = unshare(dir.path());
        let mut init = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        // Without job control, background jobs would ignore SIGINT.
        writeln!(
            init.stdin.as_mut().unwrap(),
            "set -m; . \"$LAB/functions.sh\"; {PREPARE}"
        )
        .unwrap();
        Ok(Self {
            init,
            shells: HashMap::new(),
            n_commands: 0,
            dir,
        })
    }

    /// Puts a program on the `PATH` of all machines.
    pub(crate) fn install(&self, name: &str, program: &Path) {
        let link = self.dir.path().join("bin").join(name);
        if !link.exists() {
            symlink(fs::canonicalize(program).unwrap(), link).unwrap();
        }
    }

    /// Runs a script in the shell of a machine, which keeps its variables, directory and jobs
    /// between calls.
    pub(crate) fn run(&mut self, machine: &str, script: &str) -> Result<Finished, String> {
        self.n_commands += 1;
        let path = self
            .dir
            .path()
            .join(format!("commands/{}", self.n_commands));
        fs::write(&path, format!("{script}\n")).unwrap();
        let line = format!(
            ". '{0}' >'{0}.out' 2>&1 </dev/null; echo $? >'{0}.status'",
            path.display()
        );
        writeln!(self.shell(machine), "{line}").unwrap();
        let output = path.with_extension("out");
        let start = Instant::now();
        while start.elapsed() < COMMAND_TIMEOUT {
            let status = fs::read_to_string(path.with_extension("status")).unwrap_or_default();
            if status.ends_with('\n') {
                return Ok(Finished {
                    succeeded: status == "0\n",
                    output,
                });
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Err(format!(
            "did not finish in {COMMAND_TIMEOUT:?}; its output:\n{}",
            self.read(&output)
        ))
    }

    /// Returns the input of a machine's shell, and creates both at the first call.
    fn shell(&mut self, machine: &str) -> &File {
        self.shells.entry(machine.to_owned()).or_insert_with(|| {
            let fifo = self.dir.path().join("shells").join(machine);
            assert!(
                Command::new("mkfifo")
                    .arg(&fifo)
                    .status()
                    .unwrap()
                    .success()
            );
            // Opening a FIFO for both reading and writing does not wait for the other end.
            let mut input = File::options().read(true).write(true).open(&fifo).unwrap();
            writeln!(input, "set -m -o pipefail; . \"$LAB/functions.sh\"").unwrap();
            writeln!(
                self.init.stdin.as_mut().unwrap(),
                "on {machine} bash <'{}' &",
                fifo.display()
            )
            .unwrap();
            input
        })
    }

    /// Reads a file of output as the reader would see it, with home directories under `/home`.
    pub(crate) fn read(&self, output: &Path) -> String {
        let text = String::from_utf8_lossy(&fs::read(output).unwrap_or_default()).into_owned();
        let text = PROGRESS_BAR.replace_all(&text, "");
        JOB_NOTICE
            .replace_all(&text, "")
            .replace(&format!("{}/home/", self.dir.path().display()), "/home/")
    }

    /// Includes the output of a background job in [`Self::logs`].
    pub(crate) fn keep_log(&self, name: &str, output: &Path) {
        symlink(output, self.dir.path().join("logs").join(name)).unwrap();
    }

    /// Returns the last lines of each background job.
    pub(crate) fn logs(&self) -> String {
        let mut report = String::new();
        for entry in fs::read_dir(self.dir.path().join("logs"))
            .unwrap()
            .map(Result::unwrap)
        {
            let log = self.read(&entry.path());
            let lines: Vec<&str> = log.lines().collect();
            if !lines.is_empty() {
                let last = lines[lines.len().saturating_sub(8)..].join("\n");
                report += &format!(
                    "--- end of the log {}\n{last}\n",
                    entry.file_name().display()
                );
            }
        }
        report
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // `wait` closes the pipe, and returns when the namespace is empty.
        let _ = self.init.wait();
    }
}

/// Builds a command that runs bash in new namespaces, without the environment of the test.
fn unshare(lab: &Path) -> Command {
    let mut command = Command::new("unshare");
    if fs::metadata(lab).unwrap().uid() != 0 {
        command.args(["--user", "--map-root-user"]);
    }
    command.args([
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "--net",
        "--uts",
        "bash",
    ]);
    let path = format!(
        "{}/bin:{}:/usr/sbin:/sbin",
        lab.display(),
        std::env::var("PATH").unwrap_or_default()
    );
    command
        .env_clear()
        .env("PATH", path)
        .env("LAB", lab)
        .env("LC_ALL", "C.UTF-8")
        .env("TZ", "UTC");
    command
        .env("REPOSITORY", env!("CARGO_MANIFEST_DIR"))
        .env("TMPDIR", lab)
        .current_dir(lab);
    command
}
