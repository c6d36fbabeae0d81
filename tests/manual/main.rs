//! Runs the examples of the README, the tutorial and the how-to pages, and compares their output.
//!
//! "Tested examples" in CONTRIBUTING.md explains how to write them.
#![allow(clippy::unwrap_used, reason = "tests")]

mod lab;
mod output;
mod page;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use cluster_compat::testing::{program_of, skip};

use crate::lab::Lab;
use crate::output::{ELLIPSIS, Expected, Values};
use crate::page::{Action, Mode, Program};

/// How long the output of a `retry` or `background` block may take to appear.
const TIMEOUT: Duration = Duration::from_secs(90);

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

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
                Action::OnlyIf(command) => {
                    if self.hidden(&command).is_err() {
                        skip(format_args!("the example needs `{command}` to succeed"));
                        break;
                    }
                    Ok(())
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
    let mut pages = vec!["README.md".to_owned()];
    pages.extend(["kubo", "raft", "troubleshooting"].map(|name| format!("docs/{name}.md")));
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

/// Follows a page, and fails if a command does not print what the page shows.
fn check_page(page: &str) {
    let timeout = env::var("MANUAL_TIMEOUT")
        .map_or(TIMEOUT, |text| Duration::from_secs(text.parse().unwrap()));
    let Some(mut reader) = Reader::new(timeout) else {
        return;
    };

    let text = fs::read_to_string(Path::new(ROOT).join(page)).unwrap();
    if let Err(failure) = reader.follow(&text) {
        eprintln!("{}", reader.lab.logs());
        panic!("{page}:{failure}");
    }
}

/// Declares a test for each page, and the list of those pages.
macro_rules! tested_pages {
    ($($test:ident: $page:literal,)*) => {
        const TESTED_PAGES: &[&str] = &[$($page),*];

        $(
            #[test]
            fn $test() {
                check_page($page);
            }
        )*
    };
}

tested_pages! {
    readme: "README.md",
    kubo: "docs/kubo.md",
    raft: "docs/raft.md",
    troubleshooting: "docs/troubleshooting.md",
    concepts: "docs/getting-started/concepts.md",
    first_week: "docs/getting-started/first-week.md",
    backup: "docs/how-to/backup.md",
    collaborative: "docs/how-to/collaborative.md",
    deploy: "docs/how-to/deploy.md",
    files: "docs/how-to/files.md",
    follow: "docs/how-to/follow.md",
    form_a_cluster: "docs/how-to/form-a-cluster.md",
    http: "docs/reference/http.md",
    import_pins: "docs/how-to/import-pins.md",
    kubernetes_upgrade: "docs/how-to/kubernetes-upgrade.md",
    kubernetes: "docs/how-to/kubernetes.md",
    make_private: "docs/how-to/make-private.md",
    migrate: "docs/how-to/migrate.md",
    monitor: "docs/how-to/monitor.md",
    publish: "docs/how-to/publish.md",
    replace_a_gateway: "docs/how-to/replace-a-gateway.md",
    replace_peers: "docs/how-to/replace-peers.md",
    reverse_proxy: "docs/how-to/reverse-proxy.md",
    secure: "docs/how-to/secure.md",
    serve_publicly: "docs/how-to/serve-publicly.md",
    share: "docs/how-to/share.md",
    stack_clusters: "docs/how-to/stack-clusters.md",
    upgrade: "docs/how-to/upgrade.md",
    upload_from_code: "docs/how-to/upload-from-code.md",
    use_kubo_tools: "docs/how-to/use-kubo-tools.md",
}

#[test]
fn every_page_with_examples_has_a_test() {
    let mut untested = pages(Path::new(ROOT));
    untested.retain(|page| !TESTED_PAGES.contains(&page.as_str()));
    assert!(untested.is_empty(), "add {untested:?} to `tested_pages!`");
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
