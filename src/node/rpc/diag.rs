//! The `diag` endpoints: the health check, and a description of the machine.

use std::path::Path;
use std::sync::Arc;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::Multiaddr;
use cluster_types::rpc::Failure;
use serde_json::{Value, json};

use super::KUBO_VERSION;
use super::system::{RUNTIME_VERSION, architecture};
use crate::error::Error;
use crate::{Core, blocking};

/// Handles `diag/healthy`, the health check of containers. It ignores the network and the cluster,
/// because one offline peer must not get the others restarted.
pub(super) async fn healthy(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    if core.stop_requested.is_cancelled() {
        return Err(Failure::new("daemon is shutting down"));
    }

    let repo = core.repo.clone();
    blocking(move || {
        repo.get(&blockstore::gc::empty_directory())?;
        // A read alone does not notice that the disk of the blocks is gone.
        repo.probe().map_err(|fault| Error::message(fault.text))
    })
    .await?;
    Ok(Reply::one("ok"))
}

/// Handles `diag/sys`, with Kubo's fields. Tasks stand for goroutines.
pub(super) async fn system(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    let metrics = tokio::runtime::Handle::current().metrics();
    let runtime = json!({
        "arch": architecture(),
        "compiler": "rustc",
        "gomaxprocs": metrics.num_workers(),
        "numcpu": std::thread::available_parallelism().map_or(1, usize::from),
        "numgoroutines": metrics.num_alive_tasks(),
        "os": std::env::consts::OS,
        "version": RUNTIME_VERSION,
    });

    let directory = core.repo.dir().to_owned();
    let description = blocking(move || {
        Ok(json!({
            "diskinfo": describe_disk(&directory)?,
            "environment": { "GOPATH": "", "IPFS_PATH": directory.display().to_string() },
            "ipfs_commit": "",
            "ipfs_version": KUBO_VERSION,
            "memory": describe_memory(),
            "net": { "interface_addresses": interface_addresses()?, "online": true },
            "runtime": runtime,
        }))
    });
    Ok(Reply::one(&description.await?))
}

fn describe_disk(directory: &Path) -> Result<Value, Error> {
    let failed = |cause| Error::message(format!("examining {}: {cause}", directory.display()));
    let space = rustix::fs::statvfs(directory).map_err(failed)?;
    let file_system = rustix::fs::statfs(directory).map_err(failed)?;

    Ok(json!({
        "free_space": space.f_bavail.saturating_mul(space.f_frsize),
        "fstype": file_system.f_type.to_string(),
        "total_space": space.f_blocks.saturating_mul(space.f_frsize),
    }))
}

/// Returns the memory of this process in bytes. Without `/proc` that is zero, as in Kubo.
fn describe_memory() -> Value {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let n_bytes = |field: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(field))?;
        let n_kib: u64 = value.trim_end_matches("kB").trim().parse().ok()?;
        n_kib.checked_mul(1024)
    };

    json!({
        "swap": n_bytes("VmSwap:").unwrap_or(0),
        "virt": n_bytes("VmSize:").unwrap_or(0),
    })
}

fn interface_addresses() -> Result<Vec<String>, Error> {
    let interfaces = if_addrs::get_if_addrs()
        .map_err(|cause| Error::message(format!("listing the network interfaces: {cause}")))?;

    let addresses = interfaces.iter().map(|it| Multiaddr::from(it.ip()));
    Ok(addresses.map(|address| address.to_string()).collect())
}
