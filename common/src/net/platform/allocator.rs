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

/// Starts a thread that makes glibc return its free pages to the kernel every 10 s. It does nothing with another C library.
///
/// By itself, glibc shrinks a heap only at its end. Each thread has its own heap, so the process would keep the sum of
/// their peaks. The call waits for each heap's lock, which a thread of low priority may hold.
pub fn trim_heaps_periodically() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[allow(unsafe_code, reason = "malloc_trim is only available through libc")]
    // Without the thread, the process only uses more memory.
    let _ = std::thread::Builder::new().name("trim".to_owned()).spawn(|| {
        loop {
            crate::base::clock::sleep_thread(std::time::Duration::from_secs(10));
            // SAFETY: the function takes no pointer, and releases only pages that no allocation uses.
            unsafe { libc::malloc_trim(0) };
        }
    });
}
