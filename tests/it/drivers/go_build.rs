//! Builds the Go programs in `tests/interop`, without network access.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Builds a package as the program `name`. Returns its path, or the reason why it is unavailable.
pub(crate) fn build(package: &str, name: &str) -> Result<PathBuf, String> {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let built = Command::new("go")
        .args(["build", "-buildvcs=false", "-o"])
        .arg(&path)
        .arg(package)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/interop"))
        // These settings make `go build` fail at once if a module is missing, and keep `go.mod`
        // unchanged.
        .envs([
            ("GOPROXY", "off"),
            ("GOFLAGS", "-mod=readonly"),
            ("GOTOOLCHAIN", "local"),
            ("GOWORK", "off"),
        ])
        .stdin(Stdio::null())
        .output()
        .map_err(|cause| format!("go cannot be run: {cause}"))?;
    if built.status.success() {
        return Ok(path);
    }

    let stderr = String::from_utf8_lossy(&built.stderr);
    Err(format!(
        "go build fails: {}",
        stderr.lines().last().unwrap_or_default()
    ))
}
