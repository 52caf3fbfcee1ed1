//! The allocator of packaged programs. jemalloc needs a sixth less CPU time per pin than the system's allocator, and
//! returns memory sooner, but takes minutes to compile. So it is a feature, which `cargo dist` enables.
//!
//! Its page size is fixed by the build. For Linux on arm64, its `configure` chooses 64 KiB, which also suits smaller pages.

use std::ffi::CStr;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Two arenas are enough, threads cache nothing above 8 KiB, and memory that is free for 0.1 s returns to the system,
/// also while the peer is idle. Adding 100,000 files needs 10 MiB less than with 1 s and 32 KiB, and a pin up to 5 %
/// more CPU time. The variable `_RJEM_MALLOC_CONF` overrides this.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
const TEXT: &CStr = c"background_thread:true,narenas:2,lg_tcache_max:13,dirty_decay_ms:100,muzzy_decay_ms:0";

/// jemalloc has no background threads on macOS, and `tikv-jemalloc-sys` lists them as broken with musl.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
const TEXT: &CStr = c"narenas:2,lg_tcache_max:13,dirty_decay_ms:100,muzzy_decay_ms:0";

#[allow(unsafe_code)] // jemalloc declares this symbol as a weak `const char *`, for programs to define.
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static SETTINGS: &u8 = &TEXT.to_bytes_with_nul()[0];
