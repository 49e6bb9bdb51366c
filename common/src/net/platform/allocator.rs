//! Returns the allocator's free memory to the operating system.

/// Trims the heaps of glibc's allocator until the runtime stops. It does nothing with another C library.
///
/// glibc itself releases only the end of each thread's heap. Histories that keep replacing their entries leave free pages
/// before that end, so a node would keep the sum of its heaps' peaks.
pub(in crate::net) fn spawn_heap_trimming(runtime: &tokio::runtime::Runtime) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[allow(unsafe_code, reason = "malloc_trim is only available through libc")]
    {
        runtime.spawn(async {
            loop {
                tokio::time::sleep(std::time::Duration::from_secs(10)).await;
                // SAFETY: the function takes no pointer, and locks each heap while it trims it.
                unsafe { libc::malloc_trim(0) };
            }
        });
    }
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let _ = runtime;
}
