//! Tests the container image's entrypoint script, the systemd unit and the Debian package, with
//! stubs for the programs that they call.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use cluster_compat::testing::skip;

/// Writes an executable script through a child process. If this process wrote it, a concurrent test
/// could fork while the file is open for writing, and executing the script would fail with
/// `ETXTBSY`.
fn write_program(path: &Path, script: &str) {
    let mut child = Command::new("sh")
        .args(["-c", "cat > \"$1\" && chmod 755 \"$1\"", "sh"])
        .arg(path)
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(script.as_bytes())
        .unwrap();
    assert!(child.wait().unwrap().success());
}

/// A simulated container: a directory of stub programs that record their calls, and a data
/// directory for a peer.
struct Image {
    dir: tempfile::TempDir,
}

impl Image {
    /// Creates the stubs. The `id` stub reports `user_id`.
    fn new(user_id: u32) -> Self {
        let image = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        std::fs::create_dir(image.bin()).unwrap();
        std::fs::create_dir(image.data()).unwrap();
        image.stub("id", &format!("echo {user_id}"));
        image.stub(
            "ipfs-cluster-service",
            "[ -z \"$FAIL\" ] || [ \"$1\" != \"$FAIL\" ] || exit 7",
        );
        image.stub("chown", "");
        // The `su-exec` stub runs nothing; `UNWRITABLE` sets the result of its writability check.
        image.stub(
            "su-exec",
            "if [ \"$2\" = test ]; then exit \"${UNWRITABLE:-0}\"; fi",
        );
        image
    }

    fn bin(&self) -> PathBuf {
        self.dir.path().join("bin")
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data folder")
    }

    fn stub(&self, name: &str, then: &str) {
        let path = self.bin().join(name);
        let calls = self.dir.path().join("calls");
        let script = format!(
            "#!/bin/sh\n{{ printf '{name}'; for arg in \"$@\"; do printf ' [%s]' \"$arg\"; done; echo; }} >> '{}'\n{then}\n",
            calls.display()
        );
        let script = if name == "id" {
            format!("#!/bin/sh\n{then}\n")
        } else {
            script
        };
        write_program(&path, &script);
    }

    fn run(&self, args: &[&str], env: &[(&str, &str)]) -> (Output, Vec<String>) {
        let path = format!(
            "{}:{}",
            self.bin().display(),
            std::env::var("PATH").unwrap()
        );
        let output = Command::new("sh")
            .arg(script())
            .args(args)
            .env("PATH", path)
            .env("IPFS_CLUSTER_PATH", self.data())
            .env("IPFS_CLUSTER_CONSENSUS", "crdt")
            .envs(env.iter().copied())
            .output()
            .unwrap();
        (output, self.calls())
    }

    /// Returns and clears the recorded calls of the stubs.
    fn calls(&self) -> Vec<String> {
        let calls = self.dir.path().join("calls");
        let lines = std::fs::read_to_string(&calls)
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect();
        let _ = std::fs::remove_file(calls);
        lines
    }
}

fn repo_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn script() -> PathBuf {
    repo_root().join("packaging/entrypoint.sh")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn entrypoint_initialises_a_missing_configuration_and_runs_the_service() {
    let image = Image::new(1000);
    let service = |args: &str| format!("ipfs-cluster-service {args}");
    let (output, calls) = image.run(&["daemon", "--stats", "--leave"], &[]);
    assert!(output.status.success());
    let init = service("[init] [--consensus] [crdt]");
    assert_eq!(
        calls,
        [
            service("[--version]"),
            init,
            service("[daemon] [--stats] [--leave]")
        ]
    );
    // The entrypoint script passes an empty `IPFS_CLUSTER_CONSENSUS` on to `init`, and exits with
    // the code of the failed `init`.
    let (output, calls) = image.run(
        &["daemon"],
        &[("IPFS_CLUSTER_CONSENSUS", ""), ("FAIL", "init")],
    );
    assert_eq!(output.status.code(), Some(7));
    assert_eq!(calls[1..], [service("[init] [--consensus] []")]);
    // If the service cannot print its version, the script starts nothing.
    let (output, calls) = image.run(&["daemon"], &[("FAIL", "--version")]);
    assert_eq!((output.status.code(), calls.len()), (Some(7), 1));
    std::fs::write(image.data().join("service.json"), "{}").unwrap();
    let (output, calls) = image.run(&["daemon --debug *"], &[("DOCKER_DEBUG", "1")]);
    let found = format!(
        "Found IPFS cluster configuration at {}\n",
        image.data().display()
    );
    assert!(
        text(&output.stdout).ends_with(&found),
        "{}",
        text(&output.stdout)
    );
    assert!(text(&output.stderr).contains("+ "), "a trace");
    assert_eq!(
        calls[1..],
        [service("[daemon] [--debug] [*]")],
        "an argument is split at spaces"
    );
}

#[test]
fn entrypoint_as_root_fixes_ownership_and_drops_privileges() {
    let image = Image::new(0);
    let data = image.data();
    let checked = format!("su-exec [ipfs] [test] [-w] [{}]", data.display());
    let drops_privileges = format!("su-exec [ipfs] [{}] [daemon] [a b]", script().display());
    let (output, calls) = image.run(&["daemon", "a b"], &[]);
    assert_eq!(text(&output.stdout), "Changing user to ipfs\n");
    assert_eq!(calls, [checked.clone(), drops_privileges.clone()]);
    let (_, calls) = image.run(&["daemon", "a b"], &[("UNWRITABLE", "1")]);
    assert_eq!(
        calls,
        [
            checked,
            format!("chown [-R] [--] [ipfs] [{}]", data.display()),
            drops_privileges
        ]
    );
}

#[test]
fn entrypoint_starts_the_real_service_without_a_terminal_or_secret() {
    let image = Image::new(1000);
    let service = image.bin().join("ipfs-cluster-service");
    std::fs::remove_file(&service).unwrap();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_ipfs-cluster-service"), &service).unwrap();
    for _ in 0..2 {
        let (output, _) = image.run(&["state", "export"], &[("CLUSTER_SECRET", "")]);
        assert!(output.status.success(), "{}", text(&output.stderr));
    }
    assert!(image.data().join("service.json").exists());
}

#[test]
fn dockerfile_matches_the_paths_ports_and_variables_of_the_go_image() {
    let file = std::fs::read_to_string(repo_root().join("packaging/Dockerfile")).unwrap();
    for line in [
        "ENV IPFS_CLUSTER_PATH=/data/ipfs-cluster",
        "ENV IPFS_CLUSTER_CONSENSUS=crdt",
        "EXPOSE 9094",
        "EXPOSE 9095",
        "EXPOSE 9096",
        "VOLUME $IPFS_CLUSTER_PATH",
        "ENTRYPOINT [\"/sbin/tini\", \"--\", \"/usr/local/bin/entrypoint.sh\"]",
        "CMD [\"daemon\"]",
    ] {
        assert!(file.lines().any(|known| known == line), "{line}");
    }
    assert!(file.contains("adduser -D -h \"$IPFS_CLUSTER_PATH\" -u 1000 -G users ipfs"));
}

#[test]
fn debian_package_contains_binaries_unit_and_scripts() {
    if Command::new("dpkg-deb").arg("--version").output().is_err() {
        skip("there is no dpkg-deb");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    for program in ["service", "ctl", "follow", "repl"] {
        let path = dir.path().join(format!("ipfs-cluster-{program}"));
        write_program(&path, "#!/bin/sh\necho \"$*\" of $(basename \"$0\")\n");
    }
    let build = repo_root().join("packaging/debian/build");
    let made = Command::new("sh")
        .arg(build)
        .args([dir.path(), dir.path()])
        .arg("0.1.0")
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", text(&made.stderr));
    let mut package = std::fs::read_dir(dir.path())
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let is_package = |path: &PathBuf| path.extension().is_some_and(|end| end == "deb");
    let package = package.find(is_package).unwrap();
    let dpkg_deb = |what: &str| {
        text(
            &Command::new("dpkg-deb")
                .arg(what)
                .arg(&package)
                .output()
                .unwrap()
                .stdout,
        )
    };
    let contents = dpkg_deb("--contents");
    let info = dpkg_deb("--info");
    for path in [
        "usr/bin/ipfs-cluster-service",
        "usr/bin/ipfs-cluster-follow",
        "usr/bin/ipfs-cluster-repl",
        "usr/share/man/man1/ipfs-cluster-repl.1.gz",
        "usr/share/bash-completion/completions/ipfs-cluster-ctl",
        "usr/share/man/man1/ipfs-cluster-follow.1.gz",
        "system/ipfs-cluster.service",
        "usr/share/ipfs-cluster/monitoring/alerts.yaml",
        "usr/share/ipfs-cluster/monitoring/grafana.json",
        "usr/share/ipfs-cluster/proxy/nginx.conf",
        "docs/how-to/migrate.md",
        "docs/reference/commands/ctl.md",
    ] {
        assert!(contents.contains(path), "{path} is not in\n{contents}");
    }
    assert!(contents.contains("-rwxr-xr-x root/root"), "{contents}");
    for line in [
        "Package: ipfs-cluster",
        "Version: 0.1.0",
        "Depends: adduser, ca-certificates\n",
        "postinst",
        "prerm",
    ] {
        assert!(info.contains(line), "{line} is not in\n{info}");
    }
}

#[test]
fn symlink_name_selects_the_program() {
    let dir = tempfile::tempdir().unwrap();
    for (program, arg) in [
        ("ctl", "--version"),
        ("follow", "--version"),
        ("repl", "--version"),
    ] {
        let name = format!("ipfs-cluster-{program}");
        let link = dir.path().join(&name);
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_ipfs-cluster-service"), &link).unwrap();
        let printed =
            |program: &Path| text(&Command::new(program).arg(arg).output().unwrap().stdout);
        let own = Path::new(env!("CARGO_BIN_EXE_ipfs-cluster-service")).with_file_name(&name);
        assert_eq!(printed(&link), printed(&own));
        assert!(printed(&link).contains(&name), "{}", printed(&link));
    }
}

/// Runs the unit's `ExecStart` with stubs, and returns the arguments of the service.
fn start_unit(image: &Image, env: &[(&str, &str)]) -> String {
    let unit = std::fs::read_to_string(repo_root().join("packaging/systemd/ipfs-cluster.service"))
        .unwrap();
    let unit = unit.replace("\\\n", " ").replace("$$", "$");
    let command = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart="))
        .unwrap();
    let command = command.replace("/usr/bin/", &format!("{}/", image.bin().display()));
    let (shell, line) = command.split_once(" -c ").unwrap();
    let mut start = Command::new(shell);
    start
        .args(["-c", line.trim_matches('\'')])
        .env_clear()
        .envs(env.iter().copied());
    assert!(
        start
            .env("PATH", image.bin())
            .env("IPFS_CLUSTER_PATH", image.data())
            .status()
            .unwrap()
            .success()
    );
    image.calls().concat().replace("ipfs-cluster-service ", "")
}

#[test]
fn systemd_unit_creates_a_private_peer_unless_told_otherwise() {
    let image = Image::new(1000);
    for name in [
        "IPFS_CLUSTER_JOIN",
        "IPFS_CLUSTER_JOIN_FILE",
        "CLUSTER_IPFSHTTP_NODEMULTIADDRESS",
    ] {
        assert_eq!(start_unit(&image, &[(name, "x")]), "[up]");
    }
    let flags = ("IPFS_CLUSTER_UP_FLAGS", "--public --storage 1GB");
    assert_eq!(
        start_unit(&image, &[(flags.0, "--kubo x")]),
        "[up] [--kubo] [x]"
    );
    match std::net::TcpStream::connect("127.0.0.1:5001") {
        Ok(_) => skip("a daemon runs on this machine"),
        Err(_) => assert_eq!(start_unit(&image, &[]), "[up]"),
    }
    image.stub("ipfs", "");
    assert_eq!(
        start_unit(&image, &[]),
        "[up] [--kubo] [/ip4/127.0.0.1/tcp/5001]"
    );
    assert_eq!(
        start_unit(&image, &[flags]),
        "[up] [--public] [--storage] [1GB]"
    );
}

#[test]
fn entrypoint_leaves_the_configuration_to_up_and_never_traces_a_token() {
    let image = Image::new(1000);
    let check = |args: &[&str], env: &[(&str, &str)], expected: &str| {
        let (output, calls) = image.run(args, &[env, &[("DOCKER_DEBUG", "1")]].concat());
        assert_eq!(calls, [format!("ipfs-cluster-service {expected}")]);
        assert!(
            !text(&output.stderr).contains("join1_"),
            "{}",
            text(&output.stderr)
        );
    };
    check(&["daemon"], &[("IPFS_CLUSTER_JOIN", "join1_x")], "[up]");
    check(&["up --join join1_x"], &[], "[up] [--join] [join1_x]");
    check(
        &["--debug", "daemon"],
        &[("IPFS_CLUSTER_JOIN_FILE", "/token")],
        "[--debug] [up]",
    );
    check(
        &["up"],
        &[("IPFS_CLUSTER_CONSENSUS", "raft")],
        "[up] [--consensus] [raft]",
    );
    check(&["doctor"], &[], "[doctor]");
}

#[test]
fn systemd_unit_keeps_the_settings_of_an_existing_peer() {
    let image = Image::new(1000);
    std::fs::write(image.data().join("service.json"), "{}").unwrap();
    let kubo = ("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", "x");
    assert_eq!(
        start_unit(&image, &[("IPFS_CLUSTER_UP_FLAGS", "--private")]),
        "[up]"
    );
    assert_eq!(start_unit(&image, &[kubo]), "[daemon]");
    assert_eq!(
        start_unit(&image, &[kubo, ("IPFS_CLUSTER_JOIN", "join1_x")]),
        "[up]"
    );
}

#[test]
fn first_compose_service_needs_no_kubo() {
    let file = std::fs::read_to_string(repo_root().join("packaging/compose.yaml")).unwrap();
    let (_, services) = file.split_once("\nservices:\n").unwrap();
    let first = services.split("\n\n").next().unwrap();
    assert!(
        first.starts_with("  cluster0:\n") && first.contains("[\"daemon\", \"--embedded\"]"),
        "{first}"
    );
    assert!(!first.contains("depends_on"), "{first}");
    let ignored = std::fs::read_to_string(repo_root().join(".gitignore")).unwrap();
    assert!(
        ignored.lines().any(|line| line == "/packaging/compose/"),
        "the directory holds the peers' secrets"
    );
}

#[test]
fn compose_file_refuses_to_start_without_a_secret() {
    let file = std::fs::read_to_string(repo_root().join("packaging/compose.yaml")).unwrap();
    let compose: serde_json::Value = serde_norway::from_str(&file).unwrap();
    let secret = compose["x-environment"]["CLUSTER_SECRET"].as_str().unwrap();

    // Compose substitutes variables as a shell does.
    for (value, starts) in [("", false), ("5a", true)] {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!(": \"{secret}\"")]);
        let output = shell.env("CLUSTER_SECRET", value).output().unwrap();
        assert_eq!(output.status.success(), starts, "{output:?}");
    }
}

#[test]
fn release_archive_has_working_programs_and_a_checksum() {
    let dir = tempfile::tempdir().unwrap();
    write_program(
        &dir.path().join("ipfs-cluster-service"),
        "#!/bin/sh\nbasename \"$0\"\n",
    );
    let run = |script: &str| {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .current_dir(dir.path())
            .env("R", repo_root().join("packaging/release"));
        shell.output().unwrap()
    };
    let made = run(
        r#""$R/archive" . dist >&2; "$R/checksums" dist >&2; "$R/checksums" dist >&2
        tar -xzf dist/*.tar.gz; ipfs-cluster-rs-*/bin/ipfs-cluster-ctl; cat dist/SHA256SUMS"#,
    );
    assert!(made.status.success(), "{}", text(&made.stderr));
    let printed = text(&made.stdout);
    let [program, sum, file] = printed.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{printed}")
    };
    assert_eq!((program, sum.len()), ("ipfs-cluster-ctl", 64));
    assert!(
        file.starts_with(concat!("ipfs-cluster-rs-", env!("CARGO_PKG_VERSION"), "-")),
        "{file}"
    );

    assert!(
        run(concat!(r#""$R/version" v"#, env!("CARGO_PKG_VERSION")))
            .status
            .success()
    );
    for script in [
        r#""$R/version" v0.0.0"#,
        r#"mkdir empty; "$R/checksums" empty"#,
        r#""$R/archive" none dist"#,
    ] {
        assert!(!run(script).status.success(), "{script}");
    }
}
