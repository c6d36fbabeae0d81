//! Runs the examples of the README, the tutorial and the how-to pages, and compares their output.
//!
//! "Tested examples" in CONTRIBUTING.md explains how to write them.
#![allow(clippy::unwrap_used, reason = "tests")]

mod lab;
mod output;
mod page;

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use cluster_compat::testing::{program_of, skip};

use crate::lab::Lab;
use crate::output::{ELLIPSIS, Expected, Values};
use crate::page::{Action, Mode, Program};

/// How long the output of a `retry` or `background` block may take to appear.
const TIMEOUT: Duration = Duration::from_secs(90);

const PROGRAMS: [&str; 4] = [
    env!("CARGO_BIN_EXE_ipfs-cluster-service"),
    env!("CARGO_BIN_EXE_ipfs-cluster-ctl"),
    env!("CARGO_BIN_EXE_ipfs-cluster-follow"),
    env!("CARGO_BIN_EXE_ipfs-cluster-repl"),
];

/// The state of a reader who follows one page.
struct Reader {
    lab: Lab,
    machine: String,
    values: Values,
    timeout: Duration,
}

impl Reader {
    /// Returns `None`, and records the test as skipped, if this system cannot simulate machines.
    fn new(timeout: Duration) -> Option<Self> {
        let needs = "the examples of the manual need namespaces, util-linux, ip, curl and jq";
        let lab = Lab::new()
            .inspect_err(|cause| skip(format_args!("{needs} ({cause})")))
            .ok()?;
        for program in PROGRAMS.map(Path::new) {
            let name = program.file_name().unwrap().to_str().unwrap();
            let other = env::var_os("MANUAL_BIN_DIR").map(|dir| Path::new(&dir).join(name));
            lab.install(name, other.as_deref().unwrap_or(program));
        }
        Some(Self {
            lab,
            machine: "node1".to_owned(),
            values: Values::default(),
            timeout,
        })
    }

    /// Follows a page up to its first failure. The error begins with a line number.
    fn follow(&mut self, text: &str) -> Result<(), String> {
        let mut go_programs = None;
        for step in page::parse(text)? {
            let result = match step.action {
                Action::On(machine) => {
                    self.machine = machine;
                    self.export_go_programs(go_programs.as_deref())
                }
                Action::Needs(Program::Kubo) => {
                    let Some(kubo) = program_in("KUBO_BIN") else {
                        break;
                    };
                    self.lab.install("ipfs", &kubo);
                    Ok(())
                }
                Action::Needs(Program::Go) => {
                    let Some(path) = program_in("IPFS_CLUSTER_GO") else {
                        break;
                    };
                    go_programs = Some(if path.is_dir() {
                        path
                    } else {
                        path.parent().unwrap().to_owned()
                    });
                    self.export_go_programs(go_programs.as_deref())
                }
                Action::Setup(script) => self.hidden(&script).map(drop),
                Action::Let {
                    placeholder,
                    command,
                } => self
                    .hidden(&command)
                    .map(|value| self.values.insert(&placeholder, value.trim())),
                Action::Run {
                    command,
                    shown,
                    mode,
                } => self
                    .check(step.line, &command, &shown, mode)
                    .map_err(|cause| format!("$ {command}\n{cause}")),
            };
            result.map_err(|cause| format!("{}: on {}: {cause}", step.line, self.machine))?;
        }
        Ok(())
    }

    fn export_go_programs(&mut self, dir: Option<&Path>) -> Result<(), String> {
        dir.map_or(Ok(()), |dir| {
            self.hidden(&format!("export GO_BIN='{}'", dir.display()))
                .map(drop)
        })
    }

    /// Runs hidden commands up to the first that fails, and returns their output.
    fn hidden(&mut self, script: &str) -> Result<String, String> {
        let script = self.values.substitute(script);
        let function = format!(
            "hidden() {{ trap 'echo \"failed: $BASH_COMMAND\"; return 1' ERR\n{script}\n}}\n\
             hidden; hidden_status=$?; trap - ERR; return $hidden_status"
        );
        let finished = self
            .lab
            .run(&self.machine, &format!("unset -f hidden\n{function}"))?;
        let output = self.lab.read(&finished.output);
        if finished.succeeded {
            Ok(output)
        } else {
            Err(format!("the hidden commands failed:\n{output}"))
        }
    }

    /// Runs a command and compares its output. If the page shows none, the command must succeed.
    fn check(
        &mut self,
        line: usize,
        command: &str,
        shown: &[String],
        mode: Mode,
    ) -> Result<(), String> {
        let mut command = self.values.substitute(command);
        let margin = mode.background.then_some(ELLIPSIS);
        let lines = margin
            .into_iter()
            .chain(shown.iter().map(String::as_str))
            .chain(margin);
        let expected = Expected::new(lines, mode.unordered);
        if mode.background && !command.ends_with('&') {
            command += " &";
        }
        let start = Instant::now();
        let mut finished = self.lab.run(&self.machine, &command)?;
        if mode.background {
            self.lab.keep_log(&format!("line-{line}"), &finished.output);
        }
        loop {
            let output = self.lab.read(&finished.output);
            let passed = if expected.is_anything() {
                finished.succeeded
            } else {
                expected.matches(&output, &mut self.values)
            };
            if passed {
                if env::var_os("MANUAL_VERBOSE").is_some() {
                    eprintln!(
                        "[line {line}, {:.1?}] {}$ {command}\n{output}",
                        start.elapsed(),
                        self.machine
                    );
                }
                return Ok(());
            }
            if !(mode.retry || mode.background) || start.elapsed() > self.timeout {
                let shown = if expected.is_anything() {
                    "(exit code 0)".to_owned()
                } else {
                    shown.join("\n")
                };
                return Err(format!("--- expected\n{shown}\n--- actual\n{output}"));
            }
            thread::sleep(Duration::from_millis(300));
            if !mode.background {
                finished = self.lab.run(&self.machine, &command)?;
            }
        }
    }
}

/// Returns the absolute path in an environment variable, or records the test as skipped.
fn program_in(variable: &str) -> Option<PathBuf> {
    program_of(variable).map(|path| fs::canonicalize(path).unwrap())
}

/// Returns the paths of the pages with examples, relative to `root`.
fn pages(root: &Path) -> Vec<String> {
    let mut pages = vec!["README.md".to_owned(), "docs/troubleshooting.md".to_owned()];
    for dir in ["docs/getting-started", "docs/how-to"] {
        let names = fs::read_dir(root.join(dir))
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        pages.extend(
            names
                .map(|name| format!("{dir}/{}", name.display()))
                .filter(|page| page.ends_with(".md")),
        );
    }
    pages.sort();
    pages
}

#[test]
fn examples_print_what_the_manual_shows() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let filter = env::var("MANUAL_PAGE").unwrap_or_default();
    let timeout = env::var("MANUAL_TIMEOUT")
        .map_or(TIMEOUT, |text| Duration::from_secs(text.parse().unwrap()));
    let mut pages = pages(root);
    pages.retain(|page| page.contains(&filter));
    assert!(!pages.is_empty(), "MANUAL_PAGE={filter} matches no page");

    let follow = |page: &str| {
        let mut reader = Reader::new(timeout)?;
        let start = Instant::now();
        let failure = reader
            .follow(&fs::read_to_string(root.join(page)).unwrap())
            .err();
        eprintln!("{page}: {:.0?}", start.elapsed());
        failure.map(|failure| format!("{}=== {page}:{failure}", reader.lab.logs()))
    };
    let queue = Mutex::new(pages.iter());
    let failures = Mutex::new(Vec::new());
    let next_page = || queue.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while let Some(page) = next_page() {
                    // A skipped test is recorded under the name of its thread.
                    let named = thread::Builder::new().name(page.clone());
                    let failure = named
                        .spawn_scoped(scope, || follow(page))
                        .unwrap()
                        .join()
                        .unwrap();
                    failures.lock().unwrap().extend(failure);
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
fn a_wrong_example_fails_with_its_line() {
    let Some(mut reader) = Reader::new(Duration::ZERO) else {
        return;
    };
    let machines = "```console\n$ name=$(hostname); touch file\n$ echo $name ~\nnode1 /home/ann\n```\n\
        <!-- test: on node2 -->\n```console\n$ echo \"[$name]\" $(hostname) $(ls)\n[] node2\n```";
    assert_eq!(reader.follow(machines), Ok(()));
    for (page, error) in [
        (
            "```console\n$ echo a\nb\n```",
            "2: on node2: $ echo a\n--- expected\nb\n--- actual\na\n",
        ),
        (
            "```console\n$ false | cat\n```",
            "2: on node2: $ false | cat\n--- expected\n(exit code 0)\n",
        ),
        ("```console\n$ false\n...\n```", "2: on node2: $ false\n"),
        (
            "<!-- test: retry -->\n```console\n$ echo a\nb\n```",
            "3: on node2: $ echo a\n",
        ),
        (
            "<!-- test: background -->\n```console\n$ echo a\nb\n```",
            "3: on node2: $ echo a\n",
        ),
        (
            "<!-- test: setup\nfalse\ntrue\n-->",
            "1: on node2: the hidden commands failed",
        ),
    ] {
        let failure = reader.follow(page).unwrap_err();
        assert!(failure.starts_with(error), "{failure}");
    }
}
