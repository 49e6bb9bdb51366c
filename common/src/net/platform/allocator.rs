//! Configures the C library's allocator for a long-running program.

/// Makes glibc return every large buffer to the kernel when it is freed. It does nothing with another C library.
///
/// By default, glibc raises this threshold to the largest buffer that it has freed. Each thread's heap then keeps the
/// space of its snapshots, backups and views.
pub(in crate::net) fn fix_mmap_threshold() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[allow(unsafe_code, reason = "mallopt is only available through libc")]
    // SAFETY: the function takes no pointer, and the threshold affects only later allocations.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 128 << 10);
    }
}
