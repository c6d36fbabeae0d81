//! The allocator of the programs that run a peer. glibc's keeps most of what a burst has freed for as long as the process runs.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

#[global_allocator]
static HEAP: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A thread gives free pages back to the system within two seconds, also while the peer is idle. Each arena and each thread's
/// cache keeps some of its own, so they are few and small.
#[allow(unsafe_code, reason = "jemalloc reads its options from the C string of this name")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &u8 =
    &c"background_thread:true,max_background_threads:1,dirty_decay_ms:2000,narenas:2,tcache_max:16384"
        .to_bytes_with_nul()[0];
