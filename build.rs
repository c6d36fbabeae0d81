//! Finds the commit that the programs are built from, and passes it to the compiler as
//! `IPFS_CLUSTER_COMMIT`.
//!
//! A new commit recompiles the root crate and its tests, so only release builds ask git.

use std::path::Path;
use std::process::Command;

/// The environment variable that supplies the commit to a build without git, such as that of the
/// container image.
const VARIABLE: &str = "IPFS_CLUSTER_COMMIT";

/// `git archive` replaces this placeholder with the commit; see `.gitattributes`.
const ARCHIVED_COMMIT: &str = "$Format:%h$";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let commit = std::env::var(VARIABLE)
        .ok()
        .filter(|commit| !commit.is_empty())
        .or_else(checked_out_commit)
        .or_else(|| (!ARCHIVED_COMMIT.starts_with('$')).then(|| ARCHIVED_COMMIT.to_owned()));
    println!("cargo::rustc-env={VARIABLE}={}", commit.unwrap_or_default());
}

/// Returns the commit of the git checkout, and makes Cargo run this script again when it changes.
fn checked_out_commit() -> Option<String> {
    if std::env::var("PROFILE").as_deref() != Ok("release") {
        return None;
    }

    // Without this check, sources that are unpacked inside another repository would get that
    // repository's commit.
    if !Path::new(".git").exists() {
        return None;
    }
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo would run the script in every build if it watched a file that does not exist.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short", "HEAD"])
}

/// Runs git and returns its output, or `None` if git is not installed or fails.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
