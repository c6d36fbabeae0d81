//! A machine's disk: an ext4 file system in a sparse file, which can fail, fill up and be restored.
//!
//! It is mounted only in a mount namespace of its own. A `cat` that reads a pipe holds the
//! namespace, so the mount ends with the test process.

use std::cell::RefCell;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use cluster_compat::testing::skip;
use tempfile::TempDir;
use test_support::eventually;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use super::requests::output;

const FORMAT: &str = "mkdir mount && truncate --size 16G image && \
    mkfs.ext4 -q -m 0 -N 200000 -E lazy_journal_init=1 image";

const MOUNT: &str = "mount -o loop,discard,noinit_itable image mount && echo && exec cat";

/// Sends `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. The first command makes sure that
/// it cannot hit the file system that contains the mount point.
const SHUT_DOWN: &str = r#"mountpoint -q mount && python3 -c 'import fcntl, os, struct
fcntl.ioctl(os.open("mount", os.O_RDONLY), 0x8004587D, struct.pack("I", 2))'"#;

const TAKE_SNAPSHOT: &str = "mountpoint -q mount && fsfreeze --freeze mount && \
    trap 'fsfreeze --unfreeze mount' EXIT && cp --sparse=always image snapshot";

/// `fallocate` fails when the disk is full, and keeps what it has got.
const FILL: &str = "mountpoint -q mount && ! fallocate --length 16G mount/filler";

pub(super) struct Disk {
    holder: RefCell<Option<Child>>,
    dir: TempDir,
}

impl Disk {
    /// Records the test as skipped if this machine cannot make such disks.
    pub(super) async fn is_supported() -> bool {
        let probe = async { Self::new().await?.run(SHUT_DOWN).await };
        let Err(cause) = probe.await else {
            return true;
        };

        let cause = cause.lines().next().unwrap_or_default();
        skip(format_args!(
            "disk faults need loop devices, mkfs.ext4 and python3 ({cause})"
        ));
        false
    }

    pub(super) async fn new() -> Result<Self, String> {
        let disk = Self {
            holder: RefCell::default(),
            dir: tempfile::tempdir().unwrap(),
        };
        let mut format = Command::new("sh");
        output(format.args(["-c", FORMAT]).current_dir(&disk.dir)).await?;

        disk.mount().await?;
        Ok(disk)
    }

    /// Returns the path of a file for the programs that [`Disk::attach`] has given the disk.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("mount").join(name)
    }

    /// Returns the path of a file for the test process.
    pub(super) fn outside_path(&self, name: &str) -> PathBuf {
        let path = self.path(name);
        format!("/proc/{}/root{}", self.holder_pid(), path.display()).into()
    }

    /// Returns a command with the same program and arguments, which sees the disk.
    pub(super) fn attach(&self, command: &std::process::Command) -> Command {
        let mut attached = Command::new("nsenter");
        attached.arg(format!("--mount=/proc/{}/ns/mnt", self.holder_pid()));
        attached.arg(command.get_program()).args(command.get_args());
        attached
    }

    /// Makes every access fail. What was not synced is lost, as in a power cut.
    pub(super) async fn fail(&self) {
        self.run(SHUT_DOWN).await.unwrap();
    }

    pub(super) async fn sync(&self) {
        self.run("sync --file-system mount").await.unwrap();
    }

    /// Takes all space that is free at the moment.
    pub(super) async fn fill(&self) {
        self.run(FILL).await.unwrap();
    }

    pub(super) async fn remove_filler(&self) {
        self.run("rm mount/filler").await.unwrap();
    }

    /// Copies the disk under its running programs, whose writes hang meanwhile.
    pub(super) async fn take_snapshot(&self) {
        self.run(TAKE_SNAPSHOT).await.unwrap();
    }

    /// Puts the snapshot in the disk's place. No program may be using the disk.
    pub(super) async fn restore_snapshot(&self) {
        self.unmount().await;
        let dir = self.dir.path();
        fs::rename(dir.join("snapshot"), dir.join("image")).unwrap();
        self.mount().await.unwrap();
    }

    /// Makes a failed disk work again. No program may be using it.
    pub(super) async fn remount(&self) {
        self.unmount().await;
        self.mount().await.unwrap();
    }

    /// Changes a bit wherever one of the texts is stored, and returns the number of changes.
    pub(super) async fn change_bits(&self, texts: &[String]) -> usize {
        fs::write(self.dir.path().join("texts"), texts.join("\n")).unwrap();

        // grep also fails if a collection removes a file under it.
        let search = "cd mount; LC_ALL=C grep --recursive --text --byte-offset --only-matching \
            --fixed-strings --file ../texts --include '*.data' --include '*.pack' . || true";
        let matches = self.run(search).await.unwrap();

        let mut n_changed = 0;
        for line in matches.lines() {
            let fields: Vec<&str> = line.split(':').collect();
            if change_bit(&self.outside_path(fields[0]), fields[1].parse().unwrap()).is_ok() {
                n_changed += 1;
            }
        }
        n_changed
    }

    async fn mount(&self) -> Result<(), String> {
        let mut holder = Command::new("unshare")
            .args(["--mount", "sh", "-c", MOUNT])
            .current_dir(&self.dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();

        if holder.stdout.take().unwrap().read_u8().await.is_err() {
            let output = holder.wait_with_output().await.unwrap();
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        self.holder.replace(Some(holder));
        Ok(())
    }

    async fn unmount(&self) {
        let mut holder = self.holder.take().unwrap();
        holder.kill().await.unwrap();

        let mut list = Command::new("losetup");
        list.arg("--associated").arg(self.dir.path().join("image"));
        let is_detached = async || output(&mut list).await.unwrap().is_empty();
        eventually("the disk is unmounted", is_detached)
            .await
            .unwrap();
    }

    async fn run(&self, script: &str) -> Result<String, String> {
        let mut shell = self.attach(&std::process::Command::new("sh"));
        shell.arg("-c").arg(format!("cd \"$0\" || exit; {script}"));
        output(shell.arg(self.dir.path())).await
    }

    fn holder_pid(&self) -> u32 {
        self.holder.borrow().as_ref().unwrap().id().unwrap()
    }
}

fn change_bit(path: &Path, offset: u64) -> std::io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ 1], offset)
}
