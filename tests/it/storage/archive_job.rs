//! Runs the script of the packaged archive job with a stand-in for ctl.

use std::fs;
use std::path::Path;
use std::process::Command;

use test_support::write_script;

const CREATE: &str = "--retry-lock 1h --prune-if-full 30d offsite\n";
const PRUNE: &str = "--retry-lock 1h --keep-within 30d --keep-last 7 offsite\n";

#[test]
fn packaged_job_begins_no_archive_unasked_and_does_not_prune_after_a_failed_run() {
    let unit = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("packaging/systemd/ipfs-cluster-archive.service");
    let unit = fs::read_to_string(unit).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let ctl = dir.path().join("ctl");
    write_script(&ctl, "echo \"$*\"; [ $2 = prune ] || exit $CODE");
    let script = unit
        .split_once("ExecStart=/bin/sh -ec '")
        .unwrap()
        .1
        .split_once('\'')
        .unwrap()
        .0;
    let script = script.replace("$$", "$").replace(
        "/usr/bin/ipfs-cluster-ctl",
        &format!("sh {}", ctl.display()),
    );
    for (begins, code, expected) in [
        (
            "",
            0,
            format!("archive create --require-existing {CREATE}archive prune {PRUNE}"),
        ),
        ("true", 1, format!("archive create {CREATE}")),
        (
            "false",
            3,
            format!("archive create --require-existing {CREATE}"),
        ),
    ] {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &script])
            .env("CODE", code.to_string())
            .env("BEGIN_ARCHIVE", begins);
        let output = shell
            .env("ARCHIVE", "offsite")
            .env("KEEP_WITHIN", "30d")
            .env("CTL_FLAGS", "")
            .output()
            .unwrap();
        assert_eq!(
            (
                output.status.code(),
                &*String::from_utf8_lossy(&output.stdout)
            ),
            (Some(code), &*expected)
        );
    }
}
