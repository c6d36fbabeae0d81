//! Selects jemalloc for the programs that run a peer. After a burst of allocations, glibc's
//! allocator keeps most of the freed memory until the process exits. That of musl is slow with
//! several threads.
//!
//! A 32-bit program keeps the system's. jemalloc would be built for pages of 4 KiB there, and would
//! abort on the kernel of a Raspberry Pi 5.

#![cfg(all(target_os = "linux", target_pointer_width = "64"))]

use std::ffi::CStr;

#[global_allocator]
static HEAP: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Free pages return to the operating system within two seconds. Every arena and thread cache
/// retains some memory, so arenas are few and caches are small.
///
/// A background thread returns the pages even while the peer is idle. With musl, jemalloc has no
/// such thread, and later allocations do its work.
const SETTINGS: &CStr = if cfg!(target_env = "musl") {
    c"dirty_decay_ms:2000,narenas:2,tcache_max:16384"
} else {
    c"background_thread:true,max_background_threads:1,dirty_decay_ms:2000,narenas:2,tcache_max:16384"
};

#[allow(
    unsafe_code,
    reason = "jemalloc reads its options from the C string of this name"
)]
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &u8 = &SETTINGS.to_bytes_with_nul()[0];
