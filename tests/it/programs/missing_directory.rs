//! Tests that `up` starts no new cluster in a directory whose peer has vanished, as it does if a
//! disk is not mounted.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use cluster_compat::testing::skip;
use test_support::{eventually, service};

const REFUSAL: &str = "but its files are gone";

/// A temporary directory that holds a home directory and the directories of peers. Commands run in
/// it.
struct Machine {
    dir: tempfile::TempDir,
    home: PathBuf,
}

impl Machine {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("home");
        Self { dir, home }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn records(&self) -> PathBuf {
        self.home.join(".local/state/ipfs-cluster/peer-directories")
    }

    fn command(&self, folder: &str, args: &[&str]) -> Command {
        let mut command = service(Path::new(folder), args);
        command.current_dir(&self.dir);
        command.env("HOME", &self.home).env_remove("XDG_STATE_HOME");

        for listener in [
            "CLUSTER_LISTENMULTIADDRESS",
            "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS",
            "CLUSTER_IPFSPROXY_LISTENMULTIADDRESS",
            "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS",
            "CLUSTER_EMBEDDED_GATEWAYLISTENMULTIADDRESS",
            "CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS",
        ] {
            command.env(listener, "/ip4/127.0.0.1/tcp/0");
        }
        command.env("CLUSTER_EMBEDDED_BOOTSTRAP", "");
        command.env("CLUSTER_EMBEDDED_MDNS", "false");
        command.env("CLUSTER_MDNSINTERVAL", "0s");
        command
    }

    fn up(&self, folder: &str, flags: &[&str]) -> Command {
        let mut command = self.command(folder, &["up", "--private"]);
        command.args(flags);
        command
    }

    /// Runs a peer until it is ready or has failed, and returns its output for either outcome.
    async fn start(&self, command: Command) -> Result<String, String> {
        let path = self.path("log");
        let log = File::create(&path).unwrap();
        let mut command = tokio::process::Command::from(command);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let mut child = command.kill_on_drop(true).spawn().unwrap();

        let output = || fs::read_to_string(&path).unwrap();
        let is_ready = || output().contains("IPFS Cluster is READY");
        let is_decided = async || is_ready() || child.try_wait().unwrap().is_some();
        let decided = eventually("the peer is ready or has failed", is_decided).await;
        decided.unwrap_or_else(|missing| panic!("{missing}\n{}", output()));

        if is_ready() {
            child.kill().await.unwrap();
            return Ok(output());
        }
        assert_eq!(child.wait().await.unwrap().code(), Some(1), "{}", output());
        Err(output())
    }

    async fn expect_refusal(&self, command: Command) {
        let output = self.start(command).await.unwrap_err();
        assert!(output.contains(REFUSAL), "{output}");
        assert!(output.contains("--new-cluster"), "{output}");
    }

    /// Moves the content of a directory to `unmounted`.
    fn unmount(&self, mount_point: &str) {
        fs::rename(self.path(mount_point), self.path("unmounted")).unwrap();
        fs::create_dir(self.path(mount_point)).unwrap();
    }

    fn delete(&self, folder: &str) {
        fs::remove_dir_all(self.path(folder)).unwrap();
    }
}

#[tokio::test]
async fn up_starts_no_new_cluster_while_the_disk_is_not_mounted() {
    let machine = Machine::new();
    machine.start(machine.up("disk/peer", &[])).await.unwrap();
    machine.unmount("disk");

    machine.expect_refusal(machine.up("disk/peer", &[])).await;
    assert!(!machine.path("disk/peer").exists());

    // Other directories are not affected, and do not displace the record.
    machine.start(machine.up("other", &[])).await.unwrap();
    machine.expect_refusal(machine.up("disk/peer", &[])).await;

    fs::rename(machine.path("unmounted"), machine.path("disk")).unwrap();
    let output = machine.start(machine.up("disk/peer", &[])).await.unwrap();
    assert!(!output.contains("new identity"), "{output}");
}

#[tokio::test]
async fn deleted_directory_needs_only_the_flag_an_invitation_or_init() {
    let machine = Machine::new();
    machine.start(machine.up("peer", &[])).await.unwrap();

    machine.delete("peer");
    for _first_start_and_restart in 0..2 {
        let up = machine.up("peer", &["--new-cluster"]);
        machine.start(up).await.unwrap();
    }

    let mut invite = machine.command("peer", &["invite", "--address", "127.0.0.1:1"]);
    let line = String::from_utf8(invite.output().unwrap().stdout).unwrap();
    let invitation = line.split_whitespace().next_back().unwrap();
    machine.delete("peer");
    let both = machine.up("peer", &["--join", invitation, "--new-cluster"]);
    let output = machine.start(both).await.unwrap_err();
    assert!(output.contains("use one of them"), "{output}");
    let join = machine.up("peer", &["--join", invitation]);
    machine.start(join).await.unwrap();

    machine.delete("peer");
    let init = machine.command("peer", &["init", "--embedded"]).output();
    assert!(init.unwrap().status.success());
    let up = machine.command("peer", &["up"]);
    machine.start(up).await.unwrap();
}

#[tokio::test]
async fn invitation_makes_no_second_member_while_the_disk_is_not_mounted() {
    let Ok(disk) = tempfile::tempdir_in("/dev/shm") else {
        return skip("there is no second file system at /dev/shm");
    };
    let machine = Machine::new();
    symlink(disk.path(), machine.path("disk")).unwrap();
    machine.start(machine.up("disk/peer", &[])).await.unwrap();

    let mut invite = machine.command("disk/peer", &["invite", "--address", "127.0.0.1:1"]);
    let line = String::from_utf8(invite.output().unwrap().stdout).unwrap();
    let invitation = line.split_whitespace().next_back().unwrap();
    let join = || machine.up("disk/peer", &["--join", invitation]);

    machine.unmount("disk");
    let output = machine.start(join()).await.unwrap_err();
    assert!(output.contains("Mount its disk"), "{output}");
    assert!(!machine.path("disk/peer").exists());

    let (_, remedy) = output.split_once("first run: ").unwrap();
    let removal = Command::new("sh").args(["-c", remedy]).status();
    assert!(removal.unwrap().success(), "{remedy}");
    machine.start(join()).await.unwrap();
}

/// Older releases wrote no record, and the systemd unit starts some peers with `daemon`.
#[tokio::test]
async fn every_start_records_the_directory() {
    for command in ["up", "daemon"] {
        let machine = Machine::new();
        let init = machine.command("peer", &["init", "--embedded"]).output();
        assert!(init.unwrap().status.success());
        assert!(!machine.records().exists());

        let start = machine.command("peer", &[command]);
        machine.start(start).await.unwrap();
        machine.unmount("peer");
        machine.expect_refusal(machine.up("peer", &[])).await;
    }
}

#[tokio::test]
async fn directory_is_recognised_under_each_of_its_paths() {
    let machine = Machine::new();
    fs::create_dir(machine.path("disk")).unwrap();
    symlink("disk", machine.path("link")).unwrap();
    symlink("disk", machine.path("other-link")).unwrap();
    machine.start(machine.up("link/peer", &[])).await.unwrap();
    machine.unmount("disk");
    fs::remove_file(machine.path("link")).unwrap();

    let absolute = machine.path("disk/peer");
    for folder in [
        "link/peer",
        "other-link/peer",
        "./disk/../disk/peer/",
        absolute.to_str().unwrap(),
    ] {
        machine.expect_refusal(machine.up(folder, &[])).await;
    }
}

#[tokio::test]
async fn home_that_cannot_be_written_causes_only_a_warning() {
    let machine = Machine::new();
    // Permissions would not stop root.
    fs::write(&machine.home, "").unwrap();

    let output = machine.start(machine.up("peer", &[])).await.unwrap();
    assert!(output.contains("Set XDG_STATE_HOME"), "{output}");
}

/// The user of the container image and that of the systemd unit have such a home.
#[tokio::test]
async fn home_in_the_peers_directory_gets_no_record_but_xdg_state_home_does() {
    let machine = Machine::new();
    let output = machine.start(machine.up("home", &[])).await.unwrap();
    assert!(!output.contains("XDG_STATE_HOME"), "{output}");
    assert!(!machine.records().exists());

    let with_state = || {
        let mut up = machine.up("home", &[]);
        up.env("XDG_STATE_HOME", machine.path("state"));
        up
    };
    machine.start(with_state()).await.unwrap();
    machine.unmount("home");
    machine.expect_refusal(with_state()).await;
}

#[tokio::test]
async fn temporary_directory_gets_no_permanent_record() {
    let machine = Machine::new();
    fs::create_dir(machine.path("tmp")).unwrap();
    let mut up = machine.up("tmp/peer", &[]);
    up.env("TMPDIR", machine.path("tmp"));

    machine.start(up).await.unwrap();
    assert!(!machine.home.exists());
}

#[tokio::test]
async fn records_of_the_peers_that_started_longest_ago_are_removed() {
    let machine = Machine::new();
    machine.start(machine.up("old", &[])).await.unwrap();
    let mut records = fs::read_dir(machine.records()).unwrap();
    let oldest = File::open(records.next().unwrap().unwrap().path()).unwrap();
    oldest.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    for n in 0..1100 {
        fs::write(machine.records().join(n.to_string()), [0xff]).unwrap();
    }

    // This start renews the oldest record.
    machine.start(machine.up("old", &[])).await.unwrap();
    machine.start(machine.up("new", &[])).await.unwrap();
    assert_eq!(fs::read_dir(machine.records()).unwrap().count(), 1000);

    for folder in ["old", "new"] {
        machine.delete(folder);
        machine.expect_refusal(machine.up(folder, &[])).await;
    }
}
