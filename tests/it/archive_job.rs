//! Runs the script of the packaged archive job with a stand-in for ctl.

use std::fs;
use std::path::Path;
use std::process::Command;

use test_support::write_script;

#[test]
fn packaged_job_begins_no_archive_unasked_and_prunes_after_a_failed_run() {
    let unit = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/systemd/ipfs-cluster-archive.service");
    let (unit, dir) = (fs::read_to_string(unit).unwrap(), tempfile::tempdir().unwrap());
    let ctl = dir.path().join("ctl");
    write_script(&ctl, "echo \"$2 $3\"; [ $2 = prune ] || exit $CODE");
    let script = unit.split_once("ExecStart=/bin/sh -ec '").unwrap().1.split_once('\'').unwrap().0;
    let script =
        script.replace("$$", "$").replace("/usr/bin/ipfs-cluster-ctl", &format!("sh {}", ctl.display()));
    for (begins, code, expected) in [
        ("", 0, "create --require-existing\nprune --retry-lock\n"),
        ("true", 1, "create --retry-lock\nprune --retry-lock\n"),
        ("false", 3, "create --require-existing\n"),
    ] {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]).env("CODE", code.to_string()).env("BEGIN_ARCHIVE", begins);
        let output =
            shell.env("ARCHIVE", "offsite").env("KEEP_WITHIN", "30d").env("CTL_FLAGS", "").output().unwrap();
        assert_eq!((output.status.code(), &*String::from_utf8_lossy(&output.stdout)), (Some(code), expected));
    }
}
